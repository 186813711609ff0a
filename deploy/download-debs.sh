#!/usr/bin/env bash
# Downloads packages and their dependencies from this system's apt sources. Installs nothing and does not require root.
#
# Usage: download-debs.sh ARCHITECTURE DIRECTORY PACKAGE...
set -euo pipefail

arch=$1 output=$2
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$output" "$work/lists/partial" "$work/cache/archives/partial"
: > "$work/status"
apt=(apt-get -qq -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o APT::Sandbox::User=
  -o "Dir::State=$work" -o "Dir::State::status=$work/status" -o "Dir::Cache=$work/cache")
# shellcheck source=/dev/null
. /etc/os-release
# Ubuntu's usual mirrors have only x86 packages.
if [ "$ID" = ubuntu ] && [ "$arch" != "$(dpkg --print-architecture)" ]; then
  printf 'deb [signed-by=/usr/share/keyrings/ubuntu-archive-keyring.gpg] http://ports.ubuntu.com/ubuntu-ports %s main universe\n' \
    "$VERSION_CODENAME"{,-updates,-security} > "$work/sources.list"
  apt+=(-o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=-)
fi
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends "$@" > /dev/null
mv "$work"/cache/archives/*.deb "$output"
