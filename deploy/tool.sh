#!/usr/bin/env bash
# Runs a pinned development tool, and installs it into the user's cache first if necessary. With micromamba on the
# PATH, a tool that conda-forge has is downloaded. Otherwise it is compiled. Does not require root.
#
# Usage: tool.sh actionlint|cargo-deny|cargo-sbom [ARGUMENT...]
set -euo pipefail

tool=$1
shift
case $tool in
  actionlint) version=1.7.12 ;;
  cargo-deny) version=0.19.0 ;;
  cargo-sbom) version=0.10.0 ;;
  *) echo "unknown tool: $tool" >&2; exit 2 ;;
esac
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/defib-tools/$tool-$version

download() {
  [ "$tool" != cargo-sbom ] && command -v micromamba > /dev/null \
    && micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$tool=$version"
}

compile() {
  if [ "$tool" = actionlint ]; then
    GOBIN=$prefix/bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$version"
  else
    cargo install --quiet --debug --config profile.dev.debug=false --locked --root "$prefix" --version "$version" "$tool"
  fi
}

if [ ! -x "$prefix/bin/$tool" ]; then
  echo "== installing $tool $version once into $prefix" >&2
  rm -rf "$prefix"
  download >&2 || compile >&2
fi
exec "$prefix/bin/$tool" "$@"
