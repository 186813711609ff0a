#!/bin/sh
# Removes defib's SSH access and configuration backups from a node. Run it as root.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

if [ -f /etc/systemd/system/defib-config-backup.timer ]; then
  systemctl -q disable --now defib-config-backup.timer
  systemctl stop defib-config-backup.service
  rm /etc/systemd/system/defib-config-backup.*
  systemctl daemon-reload
fi
rm -rf /usr/local/sbin/defib-config-backup /var/lib/defib-config
rm -rf /etc/defib-node /etc/sudoers.d/defib-node /usr/local/sbin/defib-node
id defib-node > /dev/null 2>&1 || exit 0
# Ends the open sessions.
pkill -u defib-node || true
userdel --force defib-node
