#!/bin/sh
# The Protocol Buffers compiler for Cargo's build scripts: protox if `deploy/setup.sh build` has installed it, else protoc.
protox=${XDG_CACHE_HOME:-$HOME/.cache}/defib-tools/bin/protox
[ ! -x "$protox" ] || exec "$protox" "$@"
! command -v protoc > /dev/null || exec protoc "$@"
echo "protoc not found; run 'make build-tools' to install a replacement (no root required)" >&2
exit 127
