#!/bin/sh
# Follows install.sh. Installs the timer that keeps the last known good configuration, or upgrades an existing one.
is_requested='@IS_REQUESTED@'
# shellcheck disable=SC2154 # install.sh sets the directory.
script=$script_dir/defib-config-backup
unit=/etc/systemd/system/defib-config-backup
[ "$is_requested" = true ] || [ -f "$script" ] || exit 0

cat > "$script.new" <<'END_OF_SCRIPT'
@BACKUP_SCRIPT@
END_OF_SCRIPT
chmod 0755 "$script.new"
mv "$script.new" "$script"

cat > $unit.service <<END_OF_UNIT
[Unit]
Description=Save the last known good control plane configuration
[Service]
Type=oneshot
ExecStart=$script record 1800
TimeoutStartSec=120
SyslogLevel=warning
LogLevelMax=notice
END_OF_UNIT

cat > $unit.timer <<END_OF_UNIT
[Timer]
OnActiveSec=5min
OnUnitActiveSec=5min
[Install]
WantedBy=timers.target
END_OF_UNIT
systemctl daemon-reload
[ "$is_requested" != true ] || systemctl -q enable --now defib-config-backup.timer
