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
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends "$@" > /dev/null
mv "$work"/cache/archives/*.deb "$output"
