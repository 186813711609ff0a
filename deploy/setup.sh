#!/usr/bin/env bash
# Installs what is missing for one purpose:
#
#   build    a Protocol Buffers compiler. Needs no root, and works on every system
#   lint     shellcheck
#   lab      what the lab runs: containerd, runc and network tools
#   judges   what only tests run: Prometheus, Alertmanager, HAProxy, a JSON Schema validator, a browser, npm, pip,
#            and the programs whose commands defib prints
#   dist     what makes the packages
#   install  what tests the packages
#
# All but `build` install Debian or Ubuntu packages, as root or with sudo. If neither works, the script names them.
set -euo pipefail

purpose=${1:-lab}
protox_version=0.10.0
# Says why it cannot go on, and stops.
fail() {
  [ "$purpose" != lab ] || "$(dirname "$0")/lab-possible.sh" "$1"
  echo "$1" >&2
  exit 1
}

command -v cargo > /dev/null || { echo "defib needs cargo: install Rust (rustup)" >&2; exit 1; }

# Whether there is a compiler that also has the standard definitions, which Debian packages separately.
has_protoc() {
  local folder status=0
  folder=$(mktemp -d)
  echo 'syntax = "proto3"; import "google/protobuf/struct.proto";' > "$folder/check.proto"
  "$(dirname "$0")/protoc.sh" -I "$folder" -o "$folder/out" "$folder/check.proto" 2> /dev/null || status=$?
  rm -r "$folder"
  return "$status"
}

case $purpose in
  build)
    command -v cc > /dev/null || fail "defib needs a C compiler: on Debian and Ubuntu, apt-get install build-essential"
    has_protoc && exit 0
    tools=${XDG_CACHE_HOME:-$HOME/.cache}/defib-tools
    echo "== protoc is missing: building protox $protox_version, a replacement in Rust, once into $tools" >&2
    cargo install --quiet --force --debug --config profile.dev.debug=false --locked --root "$tools" \
      --version "$protox_version" --features bin protox
    exit 0 ;;
  lint)
    command -v shellcheck > /dev/null && exit 0
    packages=(shellcheck) ;;
  dist)
    packages=(gcc-aarch64-linux-gnu musl-tools ca-certificates) ;;
  install)
    packages=(systemd-container debootstrap podman runc qemu-user-static curl python3) ;;
  judges)
    packages=(prometheus prometheus-alertmanager python3-jsonschema python3-yaml python3-pip
      systemd netcat-openbsd iputils-ping tcpdump sysstat procps haproxy) ;;
  lab)
    needs_go="its etcd and what it has of Talos are built by Go 1.26.6 or newer"
    command -v go > /dev/null || fail "$needs_go, which is missing"
    # Asked where the newest Go is needed: an older one fetches that by itself, unless GOTOOLCHAIN forbids it.
    said=$(cd "$(dirname "$0")/../tests/lab/programs/talos" && go list -m 2>&1) || fail "$needs_go: ${said##*$'\n'}"
    packages=(containerd runc containernetworking-plugins iproute2 nftables iputils-arping openssl) ;;
  *)
    fail "setup.sh takes build, lint, lab, judges, dist or install" ;;
esac

missing=()
for package in "${packages[@]}"; do
  [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2> /dev/null || true)" = installed ] || missing+=("$package")
done
if [ "$purpose" = judges ]; then
  # Where the system packages no browser, the dashboard's test is skipped.
  command -v chromium-headless-shell > /dev/null || command -v chromium > /dev/null || command -v google-chrome > /dev/null \
    || missing+=(chromium-headless-shell)
  command -v npm > /dev/null || missing+=(npm)
fi
[ ${#missing[@]} -gt 0 ] || exit 0

if ! command -v apt-get > /dev/null; then
  fail "these packages are missing, by their Debian names: ${missing[*]}"
fi
if [ "$(id -u)" = 0 ]; then
  as_root=()
elif command -v sudo > /dev/null; then
  as_root=(sudo)
else
  fail "these packages are missing, and only root can install them: apt-get install ${missing[*]}"
fi
echo "== installing ${missing[*]}"
"${as_root[@]}" apt-get update -qq
# Ubuntu has no such package. Only a current package list shows that.
for index in "${!missing[@]}"; do
  [ "${missing[index]}" != chromium-headless-shell ] || [ -n "$(apt-cache policy chromium-headless-shell)" ] || unset 'missing[index]'
done
# A service that starts by itself is of no use here: the lab runs a containerd a node.
"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" > /dev/null
# The tests run a Prometheus, an Alertmanager and an HAProxy of their own.
for service in prometheus prometheus-alertmanager haproxy; do
  if [[ " ${missing[*]} " = *" $service "* ]] && [ -d /run/systemd/system ]; then
    "${as_root[@]}" systemctl disable --now --quiet "$service"
  fi
done
