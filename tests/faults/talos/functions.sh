# shellcheck shell=bash
# Functions for the scripts of this directory's faults. Talos has no shell, so they run on the defib host, and act on
# the node at $ADDRESS.

talosctl() { command talosctl --talosconfig "$LAB_DIR/talosconfig" --context admin -e "$ADDRESS" -n "$ADDRESS" "$@"; }
patch_config() { talosctl patch mc --mode no-reboot -p "$1"; }
restore_config() { talosctl apply-config --mode no-reboot -f "$LAB_DIR/talos/controlplane.yaml"; }
service_logged() { talosctl logs "$1" --tail 300 | grep -E -- "$2"; }
is_service_healthy() { talosctl service "$1" | grep -E '^HEALTH +OK'; }
# Prints the status of a static pod, as the kubelet reports it to Talos.
pod_status() { talosctl get staticpodstatus "kube-system/$1-$NODE" -o json; }

retry() { until "$@"; do sleep 1; done; }
# Usage: api PATH [CURL_ARGUMENT...]
api() {
  curl -sS --max-time 3 --cacert "$LAB_DIR/pki/kubernetes-ca.crt" --cert "$LAB_DIR/pki/admin.crt" \
    --key "$LAB_DIR/pki/admin.key" -H "Content-Type: application/${FORMAT:-json}" "https://$ADDRESS:6443$1" "${@:2}"
}
# Does what `DEFIB credentials rbac | kubectl apply -f -` does. Usage: grant_role DEFIB
grant_role() {
  local object kind namespace
  "$1" credentials rbac | sed 's/^---$/\x0/; $s/$/\x0/' | while read -r -d '' object; do
    kind=$(sed -n 's/^kind: "\(.*\)"/\L\1s/p' <<< "$object")
    namespace=$(sed -n 's|.*"namespace":"\([^"]*\)".*|/namespaces/\1|p' <<< "$object")
    [ -z "$kind" ] || FORMAT=yaml api "/apis/rbac.authorization.k8s.io/v1$namespace/$kind" --fail -d "$object"
  done
}
is_api_ready() { api /readyz --fail; }
holds_vip() { talosctl get addresses | grep -F " $VIP/"; }
# Talos keeps the VIP on a node whose API server is down, which is another fault. A kubelet restart releases it.
release_vip() {
  while holds_vip; do
    talosctl service kubelet restart
    retry is_service_healthy kubelet
  done
}
