#!/usr/bin/env bash
# Installs the last commit with the `cargo install --git` command of docs/installation.md, and rehearses an outage. Both
# run outside the checkout, so .cargo/config.toml does not apply.
set -euo pipefail
checkout=$(cd "$(dirname "$0")/.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

install_command=$(sed -n 's/^    \(cargo install .*\)/\1/p' "$checkout/docs/installation.md")
# The documentation requires protoc, which `make build-tools` provides here.
CLONE=$checkout PROTOC=$checkout/deploy/protoc.sh CARGO_INSTALL_ROOT=$work bash -c "$install_command"
bin/defib rehearse incident-a --speed max | tail -n 5
