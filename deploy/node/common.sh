#!/bin/sh
# defib puts these definitions in front of each recovery script, and of config-backup.sh. For a repair, it also
# sets HOLDER_ID, HOLDER_NAME and TAKE_OVER_FROM.
set -eu
umask 077
MANIFESTS=/etc/kubernetes/manifests
STOPPED=/etc/kubernetes/defib-stopped
WORK=/var/lib/defib-recovery
HOLDER_FILE=/run/defib-recovery.holder
FORMER_HOLDERS_FILE=/run/defib-recovery.former-holders
# Exit statuses.
LOCKED=75 TAKEN_OVER=76
# shellcheck disable=SC2034 # The other scripts use it.
PODS='etcd kube-apiserver kube-controller-manager kube-scheduler'
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin:/opt/rke2/bin"
export LC_ALL=C no_proxy='*' NO_PROXY='*'

fail() { echo "$1" >&2; exit 1; }
has() { command -v "$1" > /dev/null; }
require_programs() { for program in "$@"; do has "$program" || fail "$program is not installed"; done; }
manifest_of() { if [ -f "$MANIFESTS/$1.yaml" ]; then echo "$MANIFESTS/$1.yaml"; else echo "$STOPPED/$1.yaml"; fi; }
manifest_value() {
  sed -n "s|^[ -]*[\"']*$2||p" "$(manifest_of "$1")" | tr -d "\"'\r" | grep -m 1 . || fail "$1.yaml does not contain $2"
}
apiserver_endpoint() {
  manifest_value kube-apiserver 'kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint: '
}
# The kubelet also runs backup files.
has_second_manifest() { grep -slE "^ *name: $1\$" $MANIFESTS/* | grep -qvFx "$MANIFESTS/$1.yaml"; }
responds() { curl --disable -skf -m 5 "$@" > /dev/null; }
# Arguments: ENDPOINT CLIENT_CERTIFICATE, without its extension.
is_apiserver_ready() { responds --cert "$2.crt" --key "$2.key" "https://$1/readyz"; }
kubeconfig_endpoint() { sed -n 's|^ *server: .*https://||p' "$1" | tr -d "\"'\r" | head -n 1; }
containers() { crictl ps -q --label io.kubernetes.pod.namespace=kube-system --name "^$1\$" "$2"; }

# Prints the ID of the repair that holds this node, if any.
lock_holder() { cut -d ' ' -f 1 $HOLDER_FILE 2> /dev/null || true; }

refuse_other_holder() {
  if grep -qsFx "$HOLDER_ID" $FORMER_HOLDERS_FILE; then exit $TAKEN_OVER; fi
  case $(lock_holder) in '' | "$HOLDER_ID" | "$TAKE_OVER_FROM") return ;; esac
  echo "$(($(date +%s) - $(stat -c %Y $HOLDER_FILE))) $(cat $HOLDER_FILE)" >&2
  exit $LOCKED
}

# A function of an interrupted run may still be running.
await_turn() {
  exec 9> /run/defib-recovery.lock
  flock -w 300 9 || fail 'another defib recover is using this node'
}

# A repair holds the node from its first function until release_lock. The timer's backup is no repair, and has no ID.
lock_node() {
  [ -n "${HOLDER_ID:-}" ] || { await_turn && return; }
  refuse_other_holder
  await_turn
  refuse_other_holder
  [ "$(lock_holder)" = "$HOLDER_ID" ] || lock_holder >> $FORMER_HOLDERS_FILE
  echo "$HOLDER_ID $HOLDER_NAME" > $HOLDER_FILE
}

# Also deletes the holder's temporary files.
release_lock() {
  [ "$(lock_holder)" = "$HOLDER_ID" ] || return 0
  await_turn
  [ "$(lock_holder)" != "$HOLDER_ID" ] || rm -rf $WORK $HOLDER_FILE
  [ -s $FORMER_HOLDERS_FILE ] || rm -f $FORMER_HOLDERS_FILE
}

require_no_upgrade() {
  if grep -qsxE 'kubeadm|apt|apt-get|dpkg|dnf|dnf5|yum|rpm|zypper|pacman' /proc/[0-9]*/comm ||
    lslocks -u -o PATH | grep -qE '/dpkg/lock|/\.rpm\.lock'; then
    fail 'kubeadm or a package manager is running'
  fi
}

# Prints a lease from this node's API server, which must be ready. Arguments: NAMESPACE NAME.
print_lease() {
  lease=/apis/coordination.k8s.io/v1/namespaces/$1/leases/$2
  server=$(apiserver_endpoint)
  set -- --kubeconfig /etc/kubernetes/admin.conf --server "https://$server" --request-timeout 5s
  kubectl "$@" get --raw /readyz > /dev/null
  echo
  kubectl "$@" get --raw "$lease"
}
