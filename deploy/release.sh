#!/usr/bin/env bash
# Makes in dist what a release needs: packages, images, static programs, the public surface, checksums and notes. Before that it checks
# that version, changelog and surface fit. It tags nothing and uploads nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

refuse() {
  echo "no release: $*" >&2
  exit 1
}

surface() {
  cargo test --quiet --locked -p defib --test cli what_was_released_is_still_there
}

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
tag=v$version
newest=$(sed -n '/^## /{s///p;q}' CHANGELOG.md)
notes=$(awk '/^## /{ sections++; next } sections == 1' CHANGELOG.md | sed '/./,$!d')

[ -z "$(git status --porcelain)" ] || refuse "there are changes that are not committed"
[ "$newest" = "$version" ] || refuse "Cargo.toml has version $version, but CHANGELOG.md begins with '$newest'"
[ -n "$notes" ] || refuse "CHANGELOG.md says nothing about $version"
if tagged=$(git rev-parse --quiet --verify "refs/tags/$tag^{commit}") && [ "$tagged" != "$(git rev-parse HEAD)" ]; then
  refuse "$tag is another commit; raise the version in Cargo.toml"
fi

echo "== checking that what was released still works"
cargo test --quiet --locked -p defib --test older || refuse "the files of a released version do not open"
surface || refuse "a part of the released surface is gone"

RELEASE=1 deploy/dist.sh

program=$PWD/dist/defib-$version-linux-amd64
said=$("$program" --version)
[[ "$said " == "defib $version "* ]] || refuse "the program says '$said', not $version"
SURFACE_OF=$program SURFACE_TO=$PWD/dist/defib-$version-surface.txt surface
(cd dist && sha256sum defib* > SHA256SUMS)
# On a release's page, a link to a file of the repository leads nowhere.
# shellcheck disable=SC2016 # The backticks are Markdown.
sed -E 's/\[([^]]*)\]\(([^):]*)\)/\1 (`\2`)/g' <<< "$notes" > dist/NOTES.md

cat <<END

defib $version is in dist. What is left for you:
  1. git tag -a $tag -m 'defib $version' && git push origin $tag
  2. Upload dist/defib* and dist/SHA256SUMS, with dist/NOTES.md as the text.
  3. Make a folder in tests/older with this version's journal, recording and configuration, and with its surface as surface.txt.
END
