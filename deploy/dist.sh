#!/usr/bin/env bash
# Builds a static binary, a Debian package and a container image for x86-64 and ARM, with checksums, in dist/.
# Requires Debian or Ubuntu on x86-64. Does not require root or a container engine.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

max_binary_bytes=16000000
target_dir=${CARGO_TARGET_DIR:-target}
work=$PWD/target/dist
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Unreleased versions include the commit time, so that apt can upgrade from one build to the next.
[ -n "${RELEASE:-}" ] || git describe --exact-match --match "v$version" > /dev/null 2>&1 \
  || version+="~$(TZ=UTC0 git log -1 --format=%cd --date=format-local:%Y%m%d%H%M)"
# Use the commit time as the timestamp of every file.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH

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

# Runs the binary $1 to fill the directory $2 with the files that both architectures share: completions, man pages,
# documentation, examples and the licenses of linked code.
stage_shared_files() {
  local binary=$1 usr=$2/usr command about
  about=$(sed -n 's/^description = "\(.*\)"/\1/p' Cargo.toml)
  rm -rf "$2"
  install -D -m 0644 deploy/defib.service -t "$usr/lib/systemd/system"
  install -D -m 0644 deploy/package/sysusers.conf "$usr/lib/sysusers.d/defib.conf"

  install -d "$usr/share/"{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  "$binary" completions bash > "$usr/share/bash-completion/completions/defib"
  "$binary" completions zsh > "$usr/share/zsh/vendor-completions/_defib"
  "$binary" completions fish > "$usr/share/fish/vendor_completions.d/defib.fish"

  local pages=$usr/share/man/man1
  install -d "$pages"
  man_page defib "$binary" "$about" > "$pages/defib.1"
  while read -r command about; do
    man_page "defib-$command" "$binary $command" "$about" > "$pages/defib-$command.1"
  # A command's description can continue on the next line.
  done < <("$binary" --help | sed -n '/^Commands:/,/^$/p' | sed -e ':a;N;$!ba;s/\n   \+/ /g' | sed -n 's/^  \([a-z]\)/\1/p')
  gzip -9n "$pages"/*

  local documents=$usr/share/doc/defib
  install -d "$documents"
  cp -r README.md CONTRIBUTING.md SECURITY.md CHANGELOG.md LICENSE docs playbooks "$documents"
  # Keep the paths that the documentation links to.
  find deploy \( -name '*.yaml' -o -name '*.json' -o -name defib-node.sh \) ! -name '*.test.yaml' -exec cp --parents {} "$documents" \;
  list_licenses > "$documents/copyright"
}

# Writes a man page from a name, a command and a description. The --help output is included verbatim, because
# reflowing it would join the example lines.
man_page() {
  printf '.TH %s 1 "%s" "defib %s"\n.SH NAME\n%s \\- %s\n.SH DESCRIPTION\n.nf\n' \
    "${1^^}" "$(date -u -d "@$SOURCE_DATE_EPOCH" +%F)" "$version" "$1" "$3"
  COLUMNS=72 $2 --help | sed -e 's/\\/\\e/g; s/-/\\-/g' -e "s/^[.']/\\\\\&&/" -e 's/^\([A-Z][^:]*\):$/.SH \U\1\E\n.nf/'
}

# Lists each crate with its license, then each distinct license text.
list_licenses() {
  local crates crate license_file
  crates=$(cargo tree --locked -p defib --edges normal --target all --prefix none --format '{p}|{l}' \
    | sed 's/ (\*)$//; /^defib/d' | sort -u)
  echo "defib is licensed under the Apache License 2.0. The binary contains SQLite (public domain) and these crates:"
  echo
  # shellcheck disable=SC2001 # Parameter expansion cannot replace the first | of every line.
  sed 's/|/: /' <<< "$crates"
  while read -r crate; do
    for license_file in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate"/{LICEN[SC]E,COPYING,COPYRIGHT,NOTICE}*; do
      [ ! -f "$license_file" ] || sha256sum "$license_file"
    done
  done < <(sed -n 's/^\([^ ]*\) v\([^ |]*\).*/\1-\2/p' <<< "$crates") | sort -u -k 1,1 | while read -r _ license_file; do
    printf '\n---- %s\n\n' "${license_file#*/registry/src/*/}"
    cat "$license_file"
  done
}

build_deb() {
  local arch=$1 binary=$2 root=$work/package-$1
  rm -rf "$root"
  cp -r "$work/shared" "$root"
  install -D -m 0755 "$binary" "$root/usr/bin/defib"
  # kubectl finds a plugin by this name in the PATH.
  ln -s defib "$root/usr/bin/kubectl-defib"
  install -d "$root/etc/defib" "$root/DEBIAN"
  install -m 0755 deploy/package/{postinst,prerm,postrm} "$root/DEBIAN"
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
  cat > "$root/DEBIAN/control" <<END
Package: defib
Version: $version
Architecture: $arch
Maintainer: The defib developers <defib@localhost>
Installed-Size: $(du -sk "$root/usr" | cut -f 1)
Depends: systemd (>= 250)
Recommends: ca-certificates, openssh-client
Section: admin
Priority: optional
Description: defibrillator for Kubernetes control planes
 defib monitors etcd, the API servers, the VIP and the nodes from outside the
 cluster and identifies the root cause of an outage. If you allow it, defib
 also restores service, within rate limits that persist across restarts.
END
  dpkg-deb --root-owner-group --build "$root" "dist/defib_${version}_$arch.deb" > /dev/null
}

set_up_arm_musl
echo "== building defib for x86-64 and for ARM (about 7 minutes each)"
# Each architecture as RUST_NAME:DEBIAN_AND_OCI_NAME.
architectures=(x86_64:amd64 aarch64:arm64)
targets=("${architectures[@]/%:*/-unknown-linux-musl}")
rustup target add "${targets[@]}"
cargo build --profile dist --locked -p defib "${targets[@]/#/--target=}"

echo "== packaging"
rm -rf dist
mkdir dist
stage_shared_files "$target_dir/x86_64-unknown-linux-musl/dist/defib" "$work/shared"
for arch in "${architectures[@]}"; do
  binary=$target_dir/${arch%:*}-unknown-linux-musl/dist/defib
  check_binary "$binary"
  install -m 0755 "$binary" "dist/defib-$version-linux-${arch#*:}"
  build_deb "${arch#*:}" "$binary"
  deploy/image.sh "${arch#*:}" "$binary" "$work/shared/usr/share/doc/defib/copyright" "${version/\~/-}" \
    "dist/defib-$version-image-${arch#*:}.tar"
done
(cd dist && sha256sum defib* > SHA256SUMS)
ls -l dist
