# shellcheck shell=bash
# Functions for the scripts of this directory's faults. They run as root on a node, in /root.

manifests=/etc/kubernetes/manifests
pki=/etc/kubernetes/pki

# Files. A fault backs up at most one on each node.

back_up() { cp -p "$1" fault.original; echo "$1" > fault.path; }
restore_file() { if [ -e fault.original ]; then mv fault.original "$(cat fault.path)"; fi; }
remove_file() { back_up "$1"; rm "$1"; }
# Replaces the file with stdin, in one step. The content must change.
replace_file() {
  back_up "$1"; cp -p "$1" fault.edited; cat > fault.edited
  if cmp -s fault.edited "$1"; then echo "$1 is unchanged"; exit 1; fi
  mv fault.edited "$1"
}
edit_file() { sed "$2" "$1" > fault.input; replace_file "$1" < fault.input; }

# Units.

restart_broken_unit() { systemctl restart --no-block "$1"; }
restore_unit() { systemctl stop "$1"; restore_file; systemctl reset-failed "$1" || true; systemctl start "$1"; }
unit_is_down() { [ "$(systemctl show --value -p SubState "$1")" != running ]; }
# Whether the unit has logged a line with this pattern since its last start.
unit_logged() {
  journalctl --no-pager "_SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID "$1")" | grep -E -- "$2"
}

# Static pods.

cri() { crictl --timeout 30s "$@"; }
container_pid() { cri inspect -o go-template --template '{{.info.pid}}' "$(cri ps -q --name "^$1\$")"; }
kill_container() { kill -KILL "$(container_pid "$1")"; }
# Whether the latest container of this name has logged a line with this pattern.
container_logged() { cri logs --tail 200 "$(cri ps -l -q --name "^$1\$")" 2>&1 | grep -E -- "$2"; }
add_flag() { edit_file "$manifests/$1.yaml" "s|^    - $1\$|&\n    - $2|"; }
# Skips the graceful shutdown of the old process, once the kubelet has seen the change.
edit_manifest() { pid=$(container_pid "$1"); edit_file "$manifests/$1.yaml" "$2"; sleep 1; kill -KILL "$pid" || true; }
remove_pods() {
  systemctl stop kubelet
  for name; do
    for pod in $(cri pods -q --name "^$name-"); do cri rmp -f "$pod" || cri stopp "$pod" || true; done
  done
}
# A new label makes a new pod, without the restart count, the backoff and the logs of the old pod.
start_new_pods() {
  for name; do
    sed -i "/^    restored: /d; s/^  labels:\$/&\n    restored: at-$(date +%s)/" "$manifests/$name.yaml"
  done
  systemctl start kubelet
}
restore_pods() { remove_pods "$@"; restore_file; start_new_pods "$@"; }
restart_pods_and_wait() { remove_pods "$@"; start_new_pods "$@"; retry is_api_ready "$ADDRESS"; }
# Without etcd, the local API server would block the kubelet for 34 s per request.
restore_etcd() { restore_pods etcd kube-apiserver; }

# The cluster.

retry() { until "$@"; do sleep 1; done; }
is_api_ready() { curl -skf --max-time 2 "https://$1:6443/readyz"; }
holds_vip() { ip -o address | grep -F " $VIP/"; }
etcdctl() {
  cri exec "$(cri ps -q --name '^etcd$')" etcdctl --cacert $pki/etcd/ca.crt --cert $pki/etcd/server.crt \
    --key $pki/etcd/server.key "$@"
}
has_members() { [ "$(etcdctl member list | wc -l)" = "$1" ]; }
member_id() { etcdctl member list | grep -F "//$1:2380," | cut -d , -f 1; }
become_etcd_leader() {
  etcdctl --endpoints "$(echo https://192.0.2.{1,2,3}:2379 | tr ' ' ,)" move-leader "$(member_id "$ADDRESS")"
}
regenerate_etcd_manifest() {
  local pid
  pid=$(container_pid etcd)
  printf '%s\n' 'apiVersion: kubeadm.k8s.io/v1beta4' 'kind: InitConfiguration' \
    "localAPIEndpoint: { advertiseAddress: $ADDRESS }" --- > fault.config
  kubectl -n kube-system get configmap kubeadm-config -o jsonpath='{.data.ClusterConfiguration}' >> fault.config
  kubeadm init phase etcd local --config fault.config
  retry test ! -e "/proc/$pid"
  retry etcdctl endpoint health
}
list_objects() {
  kubectl get namespaces,configmaps,serviceaccounts,clusterroles,nodes -A -o custom-columns=:.metadata.uid | sort
}
save_objects() { kubectl create configmap "before-$(date +%s)"; list_objects > fault.objects; grep -q . fault.objects; }
has_saved_objects() { list_objects > fault.objects-now; [ -z "$(comm -23 fault.objects fault.objects-now)" ]; }
# Drops the old revisions, and returns their space to the disk.
shrink_etcd() {
  etcdctl compact --physical "$(etcdctl endpoint status -w fields | sed -n 's/^"Revision" : //p')"
  etcdctl defrag --cluster
}
# Usage: filter_peer_port -I|-D [MATCH...]
filter_peer_port() { for port in --dport --sport; do iptables "$1" INPUT -p tcp $port 2380 "${@:2}" -j DROP; done; }
# Writes an encryption configuration with these keys. A key's name gives the same secret on every node.
write_encryption_config() {
  local keys=
  for name; do
    keys+="{ name: $name, secret: $(openssl dgst -binary -sha256 -hmac "$name" $pki/ca.key | base64) },"
  done
  printf '%s\n' 'apiVersion: apiserver.config.k8s.io/v1' 'kind: EncryptionConfiguration' \
    "resources: [{ resources: [secrets], providers: [{ aescbc: { keys: [$keys] } }, { identity: {} }] }]" \
    > $pki/encryption.yaml
}
