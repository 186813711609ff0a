#!/usr/bin/env bash
# Replaces dist/ with the release files for two static Linux binaries: archives, deb and rpm packages, container images,
# the Helm chart, an SBOM and checksums. MACOS_DIR may name the output of `make macos`, which then gets archives too.
#
# Usage: package.sh X86_64_BINARY ARM_BINARY
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

work=$PWD/target/dist
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Unreleased versions include the commit time, so that apt can upgrade from one build to the next.
[ -n "${RELEASE:-}" ] || git describe --exact-match --match "v$version" > /dev/null 2>&1 \
  || version+="~$(TZ=UTC0 git log -1 --format=%cd --date=format-local:%Y%m%d%H%M)"
# Image tags and chart versions cannot contain a tilde.
semver=${version/\~/-}
# Use the commit time as the timestamp of every file.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH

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
  find deploy \( -name '*.yaml' -o -name '*.json' -o -path 'deploy/node/*.sh' \) ! -name '*.test.yaml' -exec cp --parents {} "$documents" \;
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

# Fills the directory $2 with the files that a package of the binary $1 installs.
stage_package() {
  rm -rf "$2"
  cp -r "$work/shared" "$2"
  install -D -m 0755 "$1" "$2/usr/bin/defib"
  # kubectl finds a plugin by this name in the PATH.
  ln -s defib "$2/usr/bin/kubectl-defib"
  install -d "$2/etc/defib"
}

build_deb() {
  local arch=$1 root=$work/deb-$1
  stage_package "$2" "$root"
  install -d "$root/DEBIAN"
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

build_rpm() {
  local arch=$1 root=$work/rpm-$1
  stage_package "$2" "$root"
  mv "$root/usr/share/zsh/"{vendor-completions,site-functions}
  rpmbuild -bb --quiet --target "$arch-linux" --define "_topdir $work/rpmbuild" --define "_rpmdir $PWD/dist" \
    --define "_sourcedir $PWD/deploy/package" --define "defib_version $version" --define "staged_files $root" \
    deploy/package/defib.spec > /dev/null
}

# Writes the directory $2 in $1 to the archive $3. Equal files give an equal archive.
write_archive() {
  tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -C "$1" -cf - "$2" | gzip -9n > "$3"
}

# The names of the archive and its directory are those that cargo-binstall tries by default.
build_binary_archive() {
  local name=defib-$1-v$version
  rm -rf "${work:?}/$name"
  install -D -m 0755 "$2" "$work/$name/defib"
  cp LICENSE README.md "$work/shared/usr/share/doc/defib/copyright" "$work/$name"
  write_archive "$work" "$name" "dist/$name.tar.gz"
}

build_chart() {
  rm -rf "$work/chart"
  mkdir "$work/chart"
  cp -rL deploy/helm/defib "$work/chart"
  sed -i "s/^version: .*/version: $semver/" "$work/chart/defib/Chart.yaml"
  write_archive "$work/chart" defib "dist/defib-$semver.tgz"
}

# Takes the architecture's name in Rust and rpm, its name in Debian and OCI, and the binary.
package_linux_binary() {
  install -m 0755 "$3" "dist/defib-$version-linux-$2"
  build_binary_archive "$1-unknown-linux-musl" "$3"
  build_deb "$2" "$3"
  build_rpm "$1" "$3"
  deploy/image.sh "$2" "$3" "$work/shared/usr/share/doc/defib/copyright" "$semver" "dist/defib-$version-image-$2.tar"
}

echo "== packaging"
rm -rf dist
mkdir dist
stage_shared_files "$1" "$work/shared"
package_linux_binary x86_64 amd64 "$1"
package_linux_binary aarch64 arm64 "$2"
if [ -n "${MACOS_DIR:-}" ]; then
  for target in x86_64-apple-darwin aarch64-apple-darwin; do
    build_binary_archive "$target" "$MACOS_DIR/$target"
  done
fi
build_chart
deploy/tool.sh cargo-sbom --cargo-package defib --output-format spdx_json_2_3 > "dist/defib-$version.spdx.json"
(cd dist && sha256sum defib* > SHA256SUMS)
ls -l dist
