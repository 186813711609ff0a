#!/usr/bin/env bash
# Checks that the version, changelog and public surface are consistent, then builds the release artifacts in dist/:
# those of `make dist`, the public surface and the release notes. If REPOSITORY_URL is set, also writes the Homebrew
# formula and the krew manifest. Does not tag or upload anything.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
  echo "cannot release: $*" >&2
  exit 1
}

# Checks that no released part of the public surface was removed. If SURFACE_OF names a binary and SURFACE_TO a file,
# records the surface of that binary in the file.
check_surface() {
  cargo test --quiet --locked --workspace --test cli released_interfaces_are_not_removed
}

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
tag=v$version
changelog_version=$(sed -n '/^## /{s///p;q}' CHANGELOG.md)
notes=$(awk '/^## /{ sections++; next } sections == 1' CHANGELOG.md | sed '/./,$!d')

[ -z "$(git status --porcelain)" ] || fail "there are uncommitted changes"
[ "$changelog_version" = "$version" ] || fail "Cargo.toml has version $version, but CHANGELOG.md begins with '$changelog_version'"
[ -n "$notes" ] || fail "CHANGELOG.md has no notes for $version"
[ "${RELEASE_TAG:-$tag}" = "$tag" ] || fail "the tag is $RELEASE_TAG, but Cargo.toml has version $version"
if tagged=$(git rev-parse --quiet --verify "refs/tags/$tag^{commit}") && [ "$tagged" != "$(git rev-parse HEAD)" ]; then
  fail "$tag points to a different commit; bump the version in Cargo.toml"
fi

echo "== checking backward compatibility"
cargo test --quiet --locked --workspace --test older || fail "cannot open files from a released version"
check_surface || fail "part of the released public surface was removed"

RELEASE=1 deploy/dist.sh

binary=$PWD/dist/defib-$version-linux-amd64
version_output=$("$binary" --version)
[[ "$version_output " == "defib $version "* ]] || fail "the binary reports '$version_output', expected version $version"
SURFACE_OF=$binary SURFACE_TO=$PWD/dist/defib-$version-surface.txt check_surface
if [ -n "${REPOSITORY_URL:-}" ]; then
  deploy/package-manifests.sh "$version" "$REPOSITORY_URL"
else
  echo "== skipping the Homebrew formula and the krew manifest, because REPOSITORY_URL is not set"
fi
(cd dist && sha256sum defib* > SHA256SUMS)
# Relative links to repository files do not work on a release page.
# shellcheck disable=SC2016 # The backticks are Markdown.
sed -E 's/\[([^]]*)\]\(([^):]*)\)/\1 (`\2`)/g' <<< "$notes" > dist/NOTES.md

cat <<END

defib $version is in dist. Next steps:
  1. git tag -a $tag -m 'defib $version' && git push origin $tag
  2. On GitHub, review and publish the draft that the release workflow creates from the tag. Elsewhere, upload
     dist/defib* and dist/SHA256SUMS, with dist/NOTES.md as the release notes.
  3. Create a directory in tests/older with this version's journal, recording and configuration, and its surface as surface.txt.
END
