#!/bin/sh
# Keeps the last known good configuration of each control plane component, for `defib recover --revert-config`.
# A systemd timer calls `record`, which writes only below BACKUPS. Follows common.sh.
BACKUPS=/var/lib/defib-config
KUBESPRAY_CONFIG=etc/kubernetes/kubelet-config.yaml KUBESPRAY_FLAGS=etc/kubernetes/kubelet.env

# Prints the components, each before those that depend on it.
components() {
  for unit in kubelet k3s rke2-server; do if systemctl -q is-enabled $unit 2> /dev/null; then echo $unit; fi; done
  for pod in $PODS; do [ ! -f "$MANIFESTS/$pod.yaml" ] || echo "$pod"; done
}

is_service() { case $1 in kubelet | k3s | rke2-server) ;; *) return 1 ;; esac; }

# Prints the files of a component, relative to a root directory. Arguments: COMPONENT ROOT.
files_of() (
  cd "$2" 2> /dev/null || return 0
  case $1 in
    kubelet) set -- var/lib/kubelet/config.yaml var/lib/kubelet/kubeadm-flags.env etc/default/kubelet \
      etc/sysconfig/kubelet
      if $tracks_kubespray_files; then set -- "$@" $KUBESPRAY_CONFIG $KUBESPRAY_FLAGS; fi ;;
    k3s | rke2-server) set -- "etc/rancher/${1%-server}/config.yaml" "etc/rancher/${1%-server}"/config.yaml.d/*.y*ml ;;
    *) set -- "${MANIFESTS#/}/$1.yaml" ;;
  esac
  for file in "$@"; do [ ! -f "$file" ] || echo "$file"; done
)

# Runs a command on those files, if there are any. Arguments: COMPONENT ROOT COMMAND...
with_files() (
  files=$(files_of "$1" "$2")
  [ -n "$files" ] || return 0
  cd "$2" && shift 2 && echo "$files" | xargs -d '\n' "$@"
)

checksum_of() { with_files "$1" "$2" sha256sum | sha256sum | cut -c 1-16; }
is_changed() { [ "$(checksum_of "$1" /)" != "$(checksum_of "$1" "$BACKUPS/$1/good")" ]; }
copy_files() { mkdir -p "$2" && with_files "$1" / cp -pL --parents -t "$2" && sync -f "$2"; }

# The times below are in seconds since the epoch. `cp -p` and `rsync` keep the modification time, but not the change
# time. A deleted file changes its nearest remaining directory.
change_time() {
  {
    echo 0
    with_files "$1" / stat -Lc %Z
    with_files "$1" / stat -c %Z
    files_of "$1" "$BACKUPS/$1/good" | while read -r file; do
      path=/$file
      until stat -c %Z "$path" 2> /dev/null; do path=$(dirname "$path"); done
    done
  } | sort -n | tail -n 1
}

upgrade_time() { { is_service "$1" && stat -Lc %Z "$(command -v "${1%-server}")" 2> /dev/null; } || echo 0; }
backup_time() { cat "$BACKUPS/$1/good/saved-at" 2> /dev/null || echo 0; }

start_time() {
  if is_service "$1"; then
    started=$(TZ=UTC systemctl show "$1" -p ExecMainStartTimestamp --value)
  else
    started=$(crictl inspect -o go-template --template '{{.status.startedAt}}' "$(containers "$1" --state=running)")
  fi
  [ -n "$started" ] && date -d "$started" +%s
}

kubelet_config() { [ -f /$KUBESPRAY_FLAGS ] && echo /$KUBESPRAY_CONFIG || echo /var/lib/kubelet/config.yaml; }
kubelet_setting() { sed -n "s/^$1: *//p" "$(kubelet_config)" | tr -d "\"'\r" | grep . || echo "$2"; }
host_and_port() { case $1 in *:*) echo "[$1]:$2" ;; *) echo "$1:$2" ;; esac; }

# Arguments: POD DEFAULT_PORT.
is_controller_ready() {
  host=$(manifest_value "$1" --bind-address=) || host=127.0.0.1
  port=$(manifest_value "$1" --secure-port=) || port=$2
  responds "https://$(host_and_port "$host" "$port")/healthz"
}

is_ready() {
  case $1 in
    kubelet)
      host=$(kubelet_setting healthzBindAddress 127.0.0.1)
      responds "http://$(host_and_port "$host" "$(kubelet_setting healthzPort 10248)")/healthz" ;;
    etcd) responds "$(manifest_value etcd --listen-metrics-urls= | cut -d , -f 1)/health" ;;
    kube-apiserver) is_apiserver_ready "$(apiserver_endpoint)" /etc/kubernetes/pki/apiserver-kubelet-client ;;
    kube-controller-manager) is_controller_ready "$1" 10257 ;;
    kube-scheduler) is_controller_ready "$1" 10259 ;;
    *)
      endpoint=$(kubeconfig_endpoint "/var/lib/rancher/${1%-server}/server/cred/admin.kubeconfig")
      systemctl -q is-active "$1" &&
        is_apiserver_ready "$endpoint" "/var/lib/rancher/${1%-server}/server/tls/client-admin" ;;
  esac 2> /dev/null
}

# Prints how long ago the configuration changed, or "unchanged".
describe_failure() { if is_changed "$1"; then echo $(($(date +%s) - $(change_time "$1"))); else echo unchanged; fi; }

# Saves the files if a process that started with them has worked for long enough. Arguments: COMPONENT SECONDS.
save_if_proven() {
  is_changed "$1" || [ "$(upgrade_time "$1")" -ge "$(backup_time "$1")" ] || return 0
  if has_second_manifest "$1"; then return; fi
  started=$(start_time "$1") || return 0
  last_failure=$(cat "$BACKUPS/last-failure" 2> /dev/null || echo 0)
  now=$(date +%s)
  [ $((now - started)) -ge "$2" ] && [ $((now - last_failure)) -ge "$2" ] || return 0
  [ "$(change_time "$1")" -le "$started" ] && [ "$(upgrade_time "$1")" -le "$started" ] || return 0
  rm -rf "$BACKUPS/$1/new"
  copy_files "$1" "$BACKUPS/$1/new"
  # An edit during the copy must not become the backup.
  [ "$(change_time "$1")" -le "$started" ] || return 0
  echo "$now" > "$BACKUPS/$1/new/saved-at"
  rm -f "$BACKUPS/$1/good/saved-at"
  rm -rf "$BACKUPS/$1/good"
  mv "$BACKUPS/$1/new" "$BACKUPS/$1/good"
}

# Argument: the SECONDS for which a configuration must have worked.
record() {
  mkdir -p $BACKUPS
  # Cluster API's directory is gone after a reboot.
  [ ! -d /run/cluster-api ] || touch $BACKUPS/cluster-api
  is_node_healthy=true
  for component in $(components); do
    mkdir -p "$BACKUPS/$component"
    if is_ready "$component"; then rm -f "$BACKUPS/$component/failure" && continue; fi
    is_node_healthy=false
    date +%s > $BACKUPS/last-failure
    # An administrator may stop a service before editing its files.
    if is_service "$component" && [ "$(systemctl is-active "$component")" = inactive ]; then continue; fi
    # Keeps the first observation, because later edits are usually attempts at a repair.
    [ -s "$BACKUPS/$component/failure" ] || describe_failure "$component" > "$BACKUPS/$component/failure"
  done
  # A component can pass its own health check with a configuration that breaks another one.
  if $is_node_healthy; then for component in $(components); do save_if_proven "$component" "$1"; done; fi
}

# A backup by an older version of this script lacks kubespray's files. A revert must not delete them as additions.
tracks_kubespray_files=true
[ "$1" = record ] || [ -f $BACKUPS/kubelet/good/$KUBESPRAY_FLAGS ] || tracks_kubespray_files=false

lock_node
"$@"
