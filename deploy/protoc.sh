#!/bin/sh
# The Protocol Buffers compiler for Cargo's build scripts: protox if `deploy/setup.sh build` has installed it, else protoc.
protox=${XDG_CACHE_HOME:-$HOME/.cache}/defib-tools/bin/protox
[ ! -x "$protox" ] || exec "$protox" "$@"
! command -v protoc > /dev/null || exec protoc "$@"
echo "protoc is missing: 'make build-tools' provides a replacement, and needs no root" >&2
exit 127
