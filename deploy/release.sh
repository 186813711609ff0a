#!/usr/bin/env bash
# Checks that the version, changelog and public surface are consistent, then builds the release artifacts in dist/:
# packages, images, static binaries, the public surface, checksums and release notes. Does not tag or upload anything.
set -euo pipefail
cd "$(dirname "$0")/.."

refuse() {
  echo "cannot release: $*" >&2
  exit 1
}

surface() {
  cargo test --quiet --locked -p defib --test cli what_was_released_is_still_there
}

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
tag=v$version
newest=$(sed -n '/^## /{s///p;q}' CHANGELOG.md)
notes=$(awk '/^## /{ sections++; next } sections == 1' CHANGELOG.md | sed '/./,$!d')

[ -z "$(git status --porcelain)" ] || refuse "there are uncommitted changes"
[ "$newest" = "$version" ] || refuse "Cargo.toml has version $version, but CHANGELOG.md begins with '$newest'"
[ -n "$notes" ] || refuse "CHANGELOG.md has no notes for $version"
if tagged=$(git rev-parse --quiet --verify "refs/tags/$tag^{commit}") && [ "$tagged" != "$(git rev-parse HEAD)" ]; then
  refuse "$tag points to a different commit; bump the version in Cargo.toml"
fi

echo "== checking backward compatibility"
cargo test --quiet --locked -p defib --test older || refuse "cannot open files from a released version"
surface || refuse "part of the released public surface was removed"

RELEASE=1 deploy/dist.sh

program=$PWD/dist/defib-$version-linux-amd64
said=$("$program" --version)
[[ "$said " == "defib $version "* ]] || refuse "the binary reports '$said', expected version $version"
SURFACE_OF=$program SURFACE_TO=$PWD/dist/defib-$version-surface.txt surface
(cd dist && sha256sum defib* > SHA256SUMS)
# Relative links to repository files do not work on a release page.
# shellcheck disable=SC2016 # The backticks are Markdown.
sed -E 's/\[([^]]*)\]\(([^):]*)\)/\1 (`\2`)/g' <<< "$notes" > dist/NOTES.md

cat <<END

defib $version is in dist. Next steps:
  1. git tag -a $tag -m 'defib $version' && git push origin $tag
  2. Upload dist/defib* and dist/SHA256SUMS, with dist/NOTES.md as the release notes.
  3. Create a directory in tests/older with this version's journal, recording and configuration, and its surface as surface.txt.
END
