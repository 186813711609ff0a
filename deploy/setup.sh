#!/usr/bin/env bash
# Installs the missing dependencies for one purpose:
#
#   build    a Protocol Buffers compiler. Works on any system without root
#   lint     shellcheck
#   lab      lab dependencies: containerd, runc and network tools
#   judges   test dependencies: Prometheus, Alertmanager, HAProxy, a JSON Schema validator, a browser, npm, pip,
#            age, and the tools used in the commands that defib prints
#   bench    Prometheus and blackbox_exporter, for the comparison in `make bench`
#   kubeadm  tools for building the root file system of the kubeadm lab
#   fencing  the fence agents and OpenIPMI's BMC simulator
#   dist     tools for building the packages
#   install  tools for testing the packages
#   pictures tools for the pictures in the documentation
#
# All but `build` install Debian or Ubuntu packages, as root or with sudo. If neither works, the script lists them.
# It never removes a package.
set -euo pipefail

purpose=${1:-lab}
protox_version=0.10.0
# Prints an error and exits. For the lab, lab-possible.sh prints it together with an alternative.
fail() {
  [ "$purpose" != lab ] || "$(dirname "$0")/lab-possible.sh" "$1"
  echo "$1" >&2
  exit 1
}

command -v cargo > /dev/null || { echo "cargo not found; install Rust with rustup" >&2; exit 1; }

# Whether there is a compiler that also has the standard definitions, which Debian packages separately.
has_protoc() {
  local dir status=0
  dir=$(mktemp -d)
  echo 'syntax = "proto3"; import "google/protobuf/struct.proto";' > "$dir/check.proto"
  "$(dirname "$0")/protoc.sh" -I "$dir" -o "$dir/out" "$dir/check.proto" 2> /dev/null || status=$?
  rm -r "$dir"
  return "$status"
}

case $purpose in
  build)
    command -v cc > /dev/null || fail "no C compiler found; on Debian or Ubuntu, run: apt-get install build-essential"
    has_protoc && exit 0
    tools=${XDG_CACHE_HOME:-$HOME/.cache}/defib-tools
    echo "== protoc not found; installing protox $protox_version, a Rust replacement, to $tools (first run only)" >&2
    cargo install --quiet --force --debug --config profile.dev.debug=false --locked --root "$tools" \
      --version "$protox_version" --features bin protox
    exit 0 ;;
  lint)
    command -v shellcheck > /dev/null && exit 0
    packages=(shellcheck) ;;
  dist)
    packages=(gcc-aarch64-linux-gnu musl-tools ca-certificates rpm) ;;
  install)
    packages=(systemd-container debootstrap podman runc qemu-user-static curl python3 rpm) ;;
  pictures)
    packages=(termtosvg curl fonts-dejavu-core) ;;
  bench)
    packages=(prometheus prometheus-blackbox-exporter musl-tools) ;;
  kubeadm)
    packages=(mmdebstrap debian-archive-keyring openssh-client) ;;
  fencing)
    packages=(fence-agents ipmitool openipmi) ;;
  judges)
    packages=(prometheus prometheus-alertmanager python3-jsonschema python3-yaml python3-pip
      systemd netcat-openbsd iputils-ping tcpdump sysstat procps haproxy openssh-client curl age) ;;
  lab)
    needs_go="building etcd and the Talos components requires Go 1.26.6 or newer"
    command -v go > /dev/null || fail "$needs_go, but go was not found"
    # Check the module that needs the newest Go. An older Go downloads that toolchain unless GOTOOLCHAIN prevents it.
    go_output=$(cd "$(dirname "$0")/../tests/lab/programs/talos" && go list -m 2>&1) || fail "$needs_go: ${go_output##*$'\n'}"
    packages=(containerd runc containernetworking-plugins iproute2 nftables iputils-arping openssl) ;;
  *)
    fail "usage: setup.sh [build|lint|lab|judges|bench|kubeadm|fencing|dist|install|pictures]" ;;
esac

missing=()
for package in "${packages[@]}"; do
  # Docker's containerd.io has both programs, and conflicts with the packages of these names.
  if [[ $package =~ ^(containerd|runc)$ ]] && command -v "$package" > /dev/null; then continue; fi
  [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2> /dev/null || true)" = installed ] || missing+=("$package")
done
if [ "$purpose" = judges ] || [ "$purpose" = pictures ]; then
  # The dashboard test is skipped if the distribution has no browser package.
  command -v chromium-headless-shell > /dev/null || command -v chromium > /dev/null || command -v google-chrome > /dev/null \
    || missing+=(chromium-headless-shell)
fi
[ "$purpose" != judges ] || command -v npm > /dev/null || missing+=(npm)
[ ${#missing[@]} -gt 0 ] || exit 0

if ! command -v apt-get > /dev/null; then
  fail "missing packages (Debian names): ${missing[*]}"
fi
if [ "$(id -u)" = 0 ]; then
  as_root=()
elif command -v sudo > /dev/null; then
  as_root=(sudo)
else
  fail "packages are missing; install them as root with: apt-get install ${missing[*]}"
fi
echo "== installing ${missing[*]}"
"${as_root[@]}" apt-get update -qq
# Skip chromium-headless-shell where it does not exist, as on Ubuntu. This check needs the updated package list.
for index in "${!missing[@]}"; do
  [ "${missing[index]}" != chromium-headless-shell ] || [ -n "$(apt-cache policy chromium-headless-shell)" ] || unset 'missing[index]'
done
# The system-wide services are not needed, because the lab runs one containerd per node.
"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends --no-remove \
  "${missing[@]}" > /dev/null \
  || fail "cannot install the packages. To see why, run as root: apt-get install ${missing[*]}"
# The tests start their own Prometheus, Alertmanager, blackbox_exporter and HAProxy.
for service in prometheus prometheus-alertmanager prometheus-blackbox-exporter haproxy; do
  if [[ " ${missing[*]} " = *" $service "* ]] && [ -d /run/systemd/system ]; then
    "${as_root[@]}" systemctl disable --now --quiet "$service"
  fi
done
