#!/bin/sh
# Removes defib's SSH access from a node. Run it as root.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

rm -rf /etc/defib-node /etc/sudoers.d/defib-node /usr/local/sbin/defib-node
id defib-node > /dev/null 2>&1 || exit 0
# Ends the open sessions.
pkill -u defib-node || true
userdel --force defib-node
