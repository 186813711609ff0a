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
rm -rf /etc/defib-node /etc/sudoers.d/defib-node /var/lib/defib-config
for script in /usr/local/sbin/defib-node /usr/local/sbin/defib-config-backup /opt/bin/defib-node \
  /opt/bin/defib-config-backup; do
  # On a read-only file system, `rm -f` can fail even for a missing file.
  [ ! -e $script ] || rm $script
done
for user in defib-node-operator defib-node; do
  id $user > /dev/null 2>&1 || continue
  # Ends the open sessions. A container may use the same user ID.
  pkill -KILL --ns 1 --nslist pid,ipc -u $user || true
  userdel --force $user
done
