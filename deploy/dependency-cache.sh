#!/usr/bin/env bash
# Keeps the compiled third-party crates in the user's cache, so that a fresh clone does not compile them again. The
# workspace's own crates are never cached. Only the newest set of dependencies is kept.
#
# Usage: dependency-cache.sh restore|save
set -euo pipefail
cd "$(dirname "$0")/.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/defib-dependencies
# Cargo checks each restored crate itself. The key only decides when the cache is replaced.
key=$({ rustc -vV; cat Cargo.lock Cargo.toml {src,tests}/*/Cargo.toml .cargo/config.toml; } | sha256sum | cut -c 1-16)

case ${1:-} in
  restore)
    [ -d "$cache/$key" ] && [ ! -e target ] || exit 0
    cp -a "$cache/$key" target
    echo "== restored the compiled dependencies from $cache" ;;
  save)
    [ ! -d "$cache/$key" ] || exit 0
    rm -rf "$cache"
    mkdir -p "$cache/incomplete/debug"
    cp -a target/debug/{.fingerprint,build,deps} "$cache/incomplete/debug"
    members=$(cargo tree --locked --workspace --depth 0 --prefix none | awk 'NF { print "--package=" $1 }')
    CARGO_TARGET_DIR=$cache/incomplete xargs cargo clean --quiet <<< "$members"
    mv "$cache/incomplete" "$cache/$key" ;;
  *)
    echo "usage: dependency-cache.sh restore|save" >&2
    exit 2 ;;
esac
