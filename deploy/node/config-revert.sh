#!/bin/sh
# The node's part of `defib recover --revert-config`. This script is never installed. defib sends it through the
# operator's own SSH login, between common.sh and config-backup.sh.

# Prints the files that differ from the backup. Argument: COMPONENT.
changed_files() {
  { files_of "$1" /; files_of "$1" "$BACKUPS/$1/good"; } | sort -u | while read -r file; do
    cmp -s "/$file" "$BACKUPS/$1/good/$file" || echo "/$file"
  done
}

# Describes each failing component. Changes nothing.
inspect() {
  require_programs cmp curl diff
  require_no_upgrade
  [ ! -d "$STOPPED" ] || fail 'an etcd recovery is unfinished'
  printf '\nnow=%s\n' "$(date +%s)"
  if [ -d /run/cluster-api ] || [ -f "$BACKUPS/cluster-api" ]; then echo owner=cluster-api; fi
  for file in /etc/rancher/*/config.yaml.d/50-rancher.yaml; do [ ! -f "$file" ] || echo owner=rancher; done
  for component in $(components); do
    if is_ready "$component"; then continue; fi
    dir=$BACKUPS/$component
    checksum=$(checksum_of "$component" /)
    printf 'component=%s\nchecksum=%s\nsaved_at=%s\n' "$component" "$checksum" "$(backup_time "$component")"
    echo "upgraded_at=$(upgrade_time "$component")"
    echo "failed_after=$(grep -s . "$dir/failure" || describe_failure "$component")"
    [ -f "$dir/good/saved-at" ] || continue
    [ ! -f "$dir/rejected-$checksum/reverted" ] || echo reverted_before=true
    changed_files "$component" | while read -r file; do
      if [ -f "$file" ]; then echo "file=$file"; else echo "deleted_file=$file"; fi
      diff -aN -U 1 --label "$file (current)" --label "$file (last known good)" "$file" "$dir/good$file" |
        sed 's/^/diff=/'
    done
    with_files "$component" / grep -ah '' | sed 's/^/current=/'
    with_files "$component" "$dir/good" grep -ah '' | sed 's/^/good=/'
  done
}

# Prints nothing, because a write to a broken connection would end the script. Arguments: COMPONENT CHECKSUM.
revert() {
  [ -f "$BACKUPS/$1/good/saved-at" ] || fail 'the backup is missing'
  [ "$(checksum_of "$1" /)" = "$2" ] || fail 'the configuration changed again'
  copy_files "$1" "$BACKUPS/$1/rejected-$2"
  changed_files "$1" | while read -r file; do
    [ -f "$BACKUPS/$1/good$file" ] || { rm "$file"; continue; }
    target=$(realpath -m "$file")
    mkdir -p "${target%/*}"
    # The kubelet ignores a manifest whose name starts with a dot.
    cp -p "$BACKUPS/$1/good$file" "${target%/*}/.defib-new"
    sync "${target%/*}/.defib-new"
    mv "${target%/*}/.defib-new" "$target"
  done
  touch "$BACKUPS/$1/rejected-$2/reverted"
  rm -f "$BACKUPS/$1/failure"
  if is_service "$1"; then
    systemctl reset-failed "$1" || true
    systemctl restart --no-block "$1"
  fi
}

# Prints the start time of the process if it is ready. Argument: COMPONENT.
describe_process() {
  if is_changed "$1"; then printf '\nchanged=true\n'; fi
  if is_ready "$1"; then printf '\nstarted_at=%s\n' "$(start_time "$1")"; fi
}
