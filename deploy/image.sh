#!/usr/bin/env bash
# Builds an OCI image that `docker load` and `podman load` also accept. It contains defib, the distribution's SSH
# client, the public CA certificates, and directories for the journal and for rehearsals.
#
# Usage: image.sh ARCHITECTURE BINARY COPYRIGHT_FILE TAG OUTPUT
set -euo pipefail
umask 022

arch=$1 binary=$2 copyright=$3 tag=$4 output=$5
: "${SOURCE_DATE_EPOCH:=$(date +%s)}"
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
blobs=$root/layout/blobs/sha256

# Moves a file to the image's blobs and prints its checksum.
store_blob() {
  local sum
  sum=$(sha256sum "$1" | cut -d ' ' -f 1)
  mv "$1" "$blobs/$sum"
  echo "$sum"
}

# Prints the OCI descriptor of a blob from its media type, checksum and optional extra keys.
descriptor() {
  printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s%s}' \
    "$1" "$2" "$(stat -c %s "$blobs/$2")" "${3:-}"
}

# Copies the packaged file with the name $1 to the path $2 in the image, with its libraries. The package's license and
# its control file, which vulnerability scanners read, are copied too.
add_packaged_file() {
  local source package license
  [ ! -e "$root/files$2" ] || return 0
  source=$(find "$root/packages" -name "$1" \( -path "*/bin/$1" -o -path "*-linux-gnu/$1" \) -print -quit)
  [ -n "$source" ] || { echo "no downloaded package contains $1" >&2; return 1; }
  package=${source#"$root/packages/"}
  package=${package%%/*}
  install -D -m 0755 "$source" "$root/files$2"
  install -D -m 0644 "$root/packages/$package/DEBIAN/control" "$root/files/var/lib/dpkg/status.d/$package"
  license=usr/share/doc/$package/copyright
  install -D -m 0644 "$root/merged/$license" "$root/files/$license"
  add_libraries_of "$source"
}

# Reads the ELF headers, because ldd cannot run a binary of another architecture.
add_libraries_of() {
  local path
  for path in $(LC_ALL=C readelf --program-headers --dynamic "$1" \
    | sed -n 's/.*program interpreter: \(.*\)\]/\1/p; s,.*(NEEDED).*\[\(.*\)\],/lib/\1,p'); do
    add_packaged_file "${path##*/}" "$path"
  done
}

"$(dirname "$0")/download-debs.sh" "$arch" "$root/packages" openssh-client dash
for deb in "$root"/packages/*.deb; do
  dpkg-deb --raw-extract "$deb" "$root/packages/$(dpkg-deb --field "$deb" Package)"
  # A license may be a link into another package.
  dpkg-deb --extract "$deb" "$root/merged"
done
add_packaged_file ssh /usr/bin/ssh
# ssh starts the client for a jump host through a shell.
add_packaged_file dash /bin/sh
add_libraries_of "$binary"
install -D -m 0644 /etc/os-release -t "$root/files/etc"
cp -r /usr/share/common-licenses "$root/files/usr/share"
# ssh exits if its user has no entry here.
echo 'defib:x:65532:65532::/var/lib/defib:/bin/sh' > "$root/files/etc/passwd"

install -D -m 0755 "$binary" "$root/files/defib"
install -D -m 0644 /etc/ssl/certs/ca-certificates.crt -t "$root/files/etc/ssl/certs"
install -D -m 0644 "$copyright" "$root/files/usr/share/doc/defib/copyright"
install -d "$root/files/etc/defib" "$root/files/var/lib" "$root/state/var/lib/defib" "$blobs"
# Rehearsals keep their journal there.
install -d -m 1777 "$root/state/tmp"

tar=(tar --format=ustar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --numeric-owner)
"${tar[@]}" --owner=0 --group=0 -C "$root/files" -cf "$root/layer" .
"${tar[@]}" --owner=65532 --group=65532 -C "$root/state" -rf "$root/layer" ./var/lib/defib ./tmp

layer=$(store_blob "$root/layer")
printf '{"architecture":"%s","os":"linux","created":"%s","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
  "$arch" "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)" \
  '{"User":"65532:65532","Env":["PATH=/usr/bin"],"Entrypoint":["/defib"],"Cmd":["run"],"WorkingDir":"/var/lib/defib"}' \
  "$layer" > "$root/config"
config=$(store_blob "$root/config")
printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":%s,"layers":[%s]}' \
  "$(descriptor config.v1+json "$config")" "$(descriptor layer.v1.tar "$layer")" > "$root/manifest"
manifest=$(store_blob "$root/manifest")
printf '{"schemaVersion":2,"manifests":[%s]}' \
  "$(descriptor manifest.v1+json "$manifest" ",\"annotations\":{\"org.opencontainers.image.ref.name\":\"defib:$tag\"}")" > "$root/layout/index.json"
printf '{"imageLayoutVersion":"1.0.0"}' > "$root/layout/oci-layout"
# Docker's manifest format, for the same blobs.
printf '[{"Config":"blobs/sha256/%s","RepoTags":["defib:%s"],"Layers":["blobs/sha256/%s"]}]' \
  "$config" "$tag" "$layer" > "$root/layout/manifest.json"
"${tar[@]}" --owner=0 --group=0 -C "$root/layout" -cf "$output" .
