#!/bin/sh
# defib puts these definitions in front of each recovery script, and of config-backup.sh.
set -eu
umask 077
MANIFESTS=/etc/kubernetes/manifests
STOPPED=/etc/kubernetes/defib-stopped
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

# A function of an interrupted run may still be running.
lock_node() {
  exec 9> /run/defib-recovery.lock
  flock -w 300 9 || fail 'another defib recover is using this node'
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
