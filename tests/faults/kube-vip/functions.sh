# shellcheck shell=bash
# Functions for this directory's faults, in addition to those of kubeadm. The lab leaves kube-vip's manifest in /root.

manifest=/etc/kubernetes/manifests/kube-vip.yaml

kube() { kubectl -s "https://$ADDRESS:6443" -n kube-system "$@"; }
signal_kube_vip() { kill "-$1" "$(container_pid kube-vip)"; }
is_frozen() { pgrep --runstates T -x kube-vip; }
has_no_kube_vip() { ! pgrep -x kube-vip; }
kube_vip_runs() { cri ps -q --name '^kube-vip$' | grep .; }
vip_is_down() { ! is_api_ready "$VIP"; }

stop_kube_vip() { rm -f $manifest; pkill -CONT -x kube-vip || true; retry has_no_kube_vip; }
# Starts a new pod, without the backoff and the logs of the last one. The argument is a sed script for the manifest.
start_kube_vip() {
  sed -e "s/^metadata:\$/&\n  labels: { started: at-$(date +%s%N) }/" -e "${1:-}" kube-vip.yaml > fault.edited
  mv fault.edited $manifest
}
restore_kube_vip() { stop_kube_vip; start_kube_vip "$@"; retry kube_vip_runs; }
