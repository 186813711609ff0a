#!/usr/bin/env bash
# Builds static binaries for x86-64 and ARM, and packages them in dist/.
# Requires Debian or Ubuntu on x86-64. Does not require root or a container engine.
set -euo pipefail
cd "$(dirname "$0")/.."

max_binary_bytes=16000000
target_dir=${CARGO_TARGET_DIR:-target}
work=$PWD/target/dist

# SQLite and ring contain C code, which needs the musl headers. Debian ships the ARM headers only in an arm64 package,
# so unpack that package without installing it.
set_up_arm_musl() {
  local musl=$work/musl
  if [ ! -e "$musl/gcc.specs" ]; then
    echo "== fetching musl for ARM"
    rm -rf "$musl"
    deploy/download-debs.sh arm64 "$musl" musl-dev
    dpkg-deb --extract "$musl"/musl-dev_*.deb "$musl"
    sed "s,/usr/,$musl/usr/,g" "$musl"/usr/lib/*/musl-gcc.specs > "$musl/gcc.specs"
  fi
  export CC_aarch64_unknown_linux_musl=aarch64-linux-gnu-gcc AR_aarch64_unknown_linux_musl=aarch64-linux-gnu-ar
  export CFLAGS_aarch64_unknown_linux_musl="-specs=$musl/gcc.specs"
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_MUSL_LINKER=aarch64-linux-gnu-gcc
}

# Checks the size of the binary, and that it is static so that it runs on any distribution.
check_binary() {
  local bytes
  bytes=$(stat -c %s "$1")
  # An oversized binary still works, so only warn.
  [ "$bytes" -le "$max_binary_bytes" ] || echo "WARNING: $1 is $bytes bytes (target is at most $max_binary_bytes)" >&2
  if readelf --program-headers "$1" | grep -q INTERP; then
    echo "$1 is not statically linked" >&2
    return 1
  fi
}

set_up_arm_musl
echo "== building defib for x86-64 and for ARM (7 to 15 minutes each)"
targets=(x86_64-unknown-linux-musl aarch64-unknown-linux-musl)
rustup target add "${targets[@]}"
cargo build --profile dist --locked -p defib "${targets[@]/#/--target=}"
binaries=()
for target in "${targets[@]}"; do
  binaries+=("$target_dir/$target/dist/defib")
  check_binary "${binaries[-1]}"
done
deploy/package.sh "${binaries[@]}"
