#!/bin/sh
# The node's part of `defib recover --restore-etcd` and `--replace-etcd-member` on kubeadm.
#
# This script is never installed. defib sends it through the operator's own SSH login, to call one function each time.
# Every function can be repeated after an interruption. None deletes a member's data. Follows common.sh.
MANUAL='; see the manual procedure in docs/recovery.md'
# config-backup.sh leaves it, because /run is empty after a reboot.
CLUSTER_API_MARKER=/var/lib/defib-config/cluster-api
PATH=$WORK/bin:$PATH
# etcdctl exits if a variable repeats one of its flags.
for variable in $(env | grep -oE '^ETCDCTL_[A-Z0-9_]+'); do unset "$variable"; done

# The lock on the database also reveals an etcd that the container runtime does not list.
is_etcd_running() {
  ids=$(containers etcd --state=running) || fail 'the container runtime does not respond'
  [ -n "$ids" ] || { [ -f "$database" ] && ! flock -n "$database" true; }
}

require_manifest() {
  [ -f "$(manifest_of "$1")" ] ||
    fail "$MANIFESTS/$1.yaml is missing. Put it back, or into $STOPPED if the pod must stay stopped"
}

require_etcd_stopped() {
  if [ -e "$MANIFESTS/etcd.yaml" ] || is_etcd_running; then fail 'etcd was started again after defib stopped it'; fi
}

# The peer certificate is also a client certificate, and the member cannot work without it anyway.
local_etcdctl() { etcdctl --endpoints "$client_url" --cacert "$ca" --cert "$peer_cert" --key "$peer_key" -w json "$@"; }
local_curl() { curl --disable -sSf -m 5 --http1.1 --cacert "$ca" --cert "$peer_cert" --key "$peer_key" "$1"; }

# Images of etcd 3.5 may have only etcdctl, which has the same commands in that version.
snapshot_tool() {
  if [ -x "$WORK/bin/etcdctl" ] && [ ! -x "$WORK/bin/etcdutl" ] || ! has etcdutl; then
    etcdctl snapshot "$@"
  else
    etcdutl snapshot "$@"
  fi
}

# Copies the tools out of etcd's image, so that their version matches. Without containerd, they must be installed.
extract_tools() {
  mount_point=/run/defib-etcd-image
  rm -rf "${WORK:?}/bin" "$WORK/image"
  mkdir -p "$WORK/bin" $mount_point
  if ctr -n k8s.io images mount "$image" $mount_point > /dev/null 2>&1; then
    status=0
    find $mount_point '(' -name etcdctl -o -name etcdutl ')' -exec cp -Lt "$WORK/bin" '{}' + || status=$?
    ctr -n k8s.io images unmount --rm $mount_point > /dev/null
    [ $status = 0 ] || fail "cannot copy etcdctl to $WORK"
  fi
  rmdir $mount_point
  echo "$image" > "$WORK/image"
}

# Arguments: CERTIFICATE KEY CA PURPOSE [URL].
require_valid_certificate() {
  for file in "$1" "$2" "$3"; do [ -f "$file" ] || fail "$file is missing; restore it or correct the manifest"; done
  host=$(echo "${5:-}" | sed -E 's|^https://\[?||; s|\]?:[0-9]+/?$||')
  case $host in
    '') name_check= ;;
    *:*) name_check="-verify_ip $host" ;;
    *[!0-9.]*) name_check="-verify_hostname $host" ;;
    *) name_check="-verify_ip $host" ;;
  esac
  # shellcheck disable=SC2086
  errors=$(openssl verify -partial_chain -CAfile "$3" -untrusted "$1" -purpose "$4" $name_check "$1" 2>&1) ||
    fail "$1 is not valid ($(echo "$errors" | sed -n 's/.*lookup: *//p' | head -n 1)); renew or reissue it"
  [ "$(openssl x509 -noout -pubkey -in "$1")" = "$(openssl pkey -pubout -in "$2")" ] ||
    fail "$2 is not the key of $1; reissue the certificate"
}

# A restored member with unusable certificates would leave the control plane stopped.
check_certificates() {
  server_cert=$(manifest_value etcd --cert-file=)
  server_key=$(manifest_value etcd --key-file=)
  peer_ca=$(manifest_value etcd --peer-trusted-ca-file=)
  require_valid_certificate "$server_cert" "$server_key" "$ca" sslserver "$client_url"
  require_valid_certificate "$peer_cert" "$peer_key" "$peer_ca" sslserver "$peer_url"
  require_valid_certificate "$peer_cert" "$peer_key" "$ca" sslclient
  client_cert=$(manifest_value kube-apiserver --etcd-certfile=)
  client_key=$(manifest_value kube-apiserver --etcd-keyfile=)
  require_valid_certificate "$client_cert" "$client_key" "$ca" sslclient
  # The last step reads a lease with it.
  admin=/etc/kubernetes/admin.conf
  [ -f $admin ] || fail "$admin is missing; create it with: kubeadm init phase kubeconfig admin"
  data=$(sed -n 's/^ *client-certificate-data: *//p' $admin | head -n 1)
  [ -z "$data" ] || echo "$data" | base64 -d | openssl x509 -noout -checkend 3600 > /dev/null ||
    fail "the certificate in $admin has expired; renew it with: kubeadm certs renew admin.conf"
}

# The paths in a manifest are those inside the container, and this script uses them on the node.
check_layout() {
  if grep -qE -e '--(wal-dir|config-file)' "$(manifest_of etcd)"; then
    fail "etcd with --wal-dir or --config-file is not supported$MANUAL"
  fi
  if grep -E '^[ -]*["'"'"']?--force-new-cluster' "$(manifest_of etcd)" | grep -qv '=false'; then
    fail "etcd would remove all other members at its next start; delete --force-new-cluster from $(manifest_of etcd)"
  fi
  grep -qE "^ *path: \"?$data_dir/?\"?\$" "$(manifest_of etcd)" ||
    fail "etcd's --data-dir differs from its hostPath, which is not supported$MANUAL"
  manifest_value etcd --initial-cluster= > /dev/null
  apiserver_endpoint > /dev/null
  if [ -d "$data_dir" ] && [ ! -w "$data_dir" ]; then fail "$data_dir is read-only; repair its file system"; fi
}

check_requirements() {
  require_programs crictl curl kubectl openssl sha256sum systemctl
  snapshot_tool restore --help 2>&1 | grep -q bump-revision ||
    fail "install etcdctl and etcdutl in etcd's version, which must be 3.5.10 or later"
  minor=$(echo "$image" | sed -nE 's/.*:v?([0-9]+\.[0-9]+)\..*/\1/p')
  [ -x "$WORK/bin/etcdctl" ] || { etcdutl version || etcdctl version; } | grep -qF "tl version: $minor." ||
    fail "the installed etcdutl does not match etcd $minor"
  for pod in $PODS; do
    require_manifest "$pod"
    if has_second_manifest "$pod"; then fail "$MANIFESTS contains a second manifest for $pod; move it elsewhere"; fi
  done
  check_layout
  check_certificates
  if grep -qsx kubeadm /proc/[0-9]*/comm; then fail 'kubeadm is running; wait until it has finished'; fi
}

require_free_space() {
  [ "$(df -Pk "$1" | awk 'NR == 2 { print $4 }')" -gt $(($(stat -c %s "$2") * 2 / 1024)) ] ||
    fail "$1 needs free space for two copies of the database"
}

# Runs etcd's integrity check on a temporary file. A failure of the node itself proves nothing.
check_database() {
  [ -f "$WORK/$1" ] || fail "$WORK/$1 is missing"
  result=$(snapshot_tool status -w json "$WORK/$1" 2> "$WORK/check.log") || {
    if [ $? -ge 124 ] || grep -qE 'allocate memory|out of memory|output error|permission denied' "$WORK/check.log"; then
      fail "cannot check the database ($(head -n 1 "$WORK/check.log"))"
    fi
    result=damaged
  }
  printf '\ndatabase=%s\n' "$result"
}

# Prints what the running member reports. A value is empty if the member does not respond.
describe_member() {
  printf '\nstatus=%s\n' "$(local_etcdctl endpoint status 2> /dev/null)"
  # The peer port also responds while the member waits for a leader.
  printf 'members=%s\n' "$(local_curl "$peer_url/members" 2> /dev/null)"
  # Listing the members requires quorum. Unlike a read, it works during a CORRUPT alarm.
  if local_etcdctl member list > /dev/null 2>&1; then quorum=true && echo quorum=true; fi
}

# A member that rejects the connection may be serving others, unlike one that does not respond.
require_working_tls() {
  error=$(local_curl "$client_url/version" 2>&1 > /dev/null) || true
  if echo "$error" | grep -qiE 'certificate|alert'; then
    fail "etcd does not use the certificates in its manifest; restart it ($(echo "$error" | head -n 1))"
  fi
}

# Prints the start of the stored namespace kube-system, whose UID identifies the cluster. No tool reads a key from the
# file of a stopped member. In the file, the key is followed by the tag of the next protobuf field.
print_namespace() {
  offset=$(grep -aobFm 1 "$(printf '/namespaces/kube-system\020')" "$1" | head -n 1 | cut -d : -f 1)
  [ -n "$offset" ] || { echo namespace=missing && return; }
  printf 'namespace=%s\n' "$(tail -c "+$offset" "$1" | head -c 256 | tr -c '[:alnum:]-' .)"
}

# etcd may be stopped, so this reads its image: the tag, and the tools in it. An image may be named by its digest.
print_versions() {
  tools=$({ etcdutl version || etcdctl version; } 2> /dev/null | sed -n 's/.*tl version: //p')
  printf '\nversion=%s\n' "$tools" "$(echo "${image%@*}" | sed -nE 's/.*:v?([3-9]\.[0-9]+)[^/]*$/\1/p')"
}

# shellcheck disable=SC2012 # The kubelet names the log files.
inspect() {
  check_requirements
  printf '\nname=%s\npeer_url=%s\ndata_dir=%s\n' "$name" "$peer_url" "$data_dir"
  if [ -d /run/cluster-api ] || [ -f "$CLUSTER_API_MARKER" ]; then echo owner=cluster-api; fi
  [ ! -f "$database" ] || print_namespace "$database"
  quorum=false
  if is_etcd_running; then
    require_working_tls
    describe_member
    # A crash-looping member has exited by now.
    if is_etcd_running; then echo running=true; fi
  fi
  if $quorum; then return; fi
  log=$(ls -t /var/log/pods/kube-system_etcd-*/etcd/*.log 2> /dev/null | head -n 1)
  [ -z "$log" ] || tail -n 200 "$log" | grep -E '"level":"(fatal|panic)"' | cut -c 1-2000 | sed 's/^/fatal=/'
  if [ -d "$STOPPED" ] && [ ! -e "$data_dir/member" ] && ls -d "$data_dir"/defib-old-*/member > /dev/null 2>&1; then
    echo moved_aside=true
  fi
  rm -f "$WORK/member.db"
  [ -f "$database" ] || { echo database=missing && return; }
  require_free_space "$WORK" "$database"
  cp "$database" "$WORK/member.db"
  echo "idle_seconds=$(($(date +%s) - $(stat -c %Y "$database")))"
  check_database member.db
}

hash_keys() { local_etcdctl --command-timeout 2m endpoint hashkv --rev "$1"; }
count_keys() { local_etcdctl --command-timeout 2m get '' --from-key --keys-only --limit 1 --rev "$1"; }

save_snapshot() {
  require_free_space "$WORK" "$database"
  local_etcdctl snapshot save "$WORK/member.db" > /dev/null
}

read_file() { cat "$WORK/$1"; }
write_file() { cat > "$WORK/$1"; }
checksum() { printf '\nsha256=%.64s\n' "$(sha256sum "$WORK/$1")"; }

# Builds a new one-member cluster beside the live data. The token gives it a new cluster ID, so it rejects old members.
# Arguments: FILE TOKEN REVISION_BUMP.
prepare_restore() {
  # Only a snapshot ends with a hash. A database file consists of whole pages.
  skip_hash=false
  [ $(($(stat -c %s "$WORK/$1") % 512)) != 0 ] || skip_hash=true
  discard_prepared_restore
  mkdir -p "$data_dir"
  require_free_space "$data_dir" "$WORK/$1"
  snapshot_tool restore "$WORK/$1" --data-dir "$data_dir/defib-restored" --skip-hash-check=$skip_hash --name "$name" \
    --initial-cluster "$name=$peer_url" --initial-advertise-peer-urls "$peer_url" --initial-cluster-token "$2" \
    --bump-revision "$3" --mark-compacted
  chown -R --reference="$data_dir" "$data_dir/defib-restored"
  sync -f "$data_dir"
}

require_prepared_restore() { [ -d "$data_dir/defib-restored/member" ] || fail "$data_dir/defib-restored is missing"; }
discard_prepared_restore() { rm -rf "$data_dir/defib-restored"; }

# Without their manifests, the pods also stay stopped after a reboot.
stop_control_plane() {
  mkdir -p "$STOPPED"
  for pod in $PODS; do [ ! -f "$MANIFESTS/$pod.yaml" ] || mv "$MANIFESTS/$pod.yaml" "$STOPPED/"; done
  sync -f "$STOPPED"
  # The old kubelet process might still be starting a container.
  systemctl restart kubelet
  ids=$(containers "($(echo "$PODS" | tr ' ' '|'))" --state=running)
  # A container may exit by itself in the meantime, so only the result counts.
  echo "$ids" | xargs -r -n 1 -P 4 crictl --timeout 30s stop --timeout 5 > /dev/null || true
  for pod in $PODS; do
    ids=$(containers "$pod" --state=running)
    [ -z "$ids" ] || fail "$pod did not stop"
  done
  require_etcd_stopped
}

# The data directory may be a mount point, so the old data stays inside it. Argument: DIRECTORY_NAME.
move_data_aside() {
  require_etcd_stopped
  mkdir -p "$data_dir/$1"
  cp "$STOPPED/etcd.yaml" "$data_dir/$1/"
  [ ! -e "$data_dir/member" ] || mv -T "$data_dir/member" "$data_dir/$1/member"
  sync -f "$data_dir"
}

# Keeps a manifest that an administrator has put in place.
start_pod() { [ -e "$MANIFESTS/$1.yaml" ] || mv "$STOPPED/$1.yaml" "$MANIFESTS/"; }

start_restored_etcd() {
  if [ -d "$data_dir/defib-restored/member" ]; then
    require_etcd_stopped
    mv -T "$data_dir/defib-restored/member" "$data_dir/member"
    rmdir "$data_dir/defib-restored"
    sync -f "$data_dir"
  fi
  [ -f "$database" ] || fail "the restored data in $data_dir is missing"
  start_pod etcd
}

# Sets the two flags as `kubeadm join` does. Otherwise, the first node would start a cluster of its own.
# Argument: INITIAL_CLUSTER.
start_joining_etcd() {
  [ ! -e "$MANIFESTS/etcd.yaml" ] || return 0
  case $1 in *[!][:alnum:].,:/=_[-]*) fail 'the member list contains an unexpected character' ;; esac
  sed -i -e '/--initial-cluster-state=/d' \
    -e "s|^\( *- \)[\"']*--initial-cluster=.*|\1--initial-cluster=$1\n\1--initial-cluster-state=existing|" \
    "$STOPPED/etcd.yaml"
  start_pod etcd
}

# Also cancels a recovery that has not moved any data yet. The restart clears the kubelet's caches and backoffs.
start_control_plane() {
  [ -d "$STOPPED" ] || return 0
  # Without data, the first node would start an empty cluster.
  [ -e "$data_dir/member" ] || return 0
  for pod in $PODS; do start_pod "$pod"; done
  systemctl restart kubelet
  rmdir --ignore-fail-on-non-empty "$STOPPED"
}

lock_node
if systemctl -q is-active etcd.service || systemctl -q is-enabled etcd.service 2> /dev/null; then
  [ ! -f "$(manifest_of etcd)" ] || fail 'etcd.service could start beside the static pod; stop and disable it'
  fail "etcd runs as etcd.service. Use its installer's procedure, such as kubespray's recover-control-plane.yml"
fi
require_manifest etcd
image=$(manifest_value etcd 'image: ')
name=$(manifest_value etcd --name=)
peer_url=$(manifest_value etcd --initial-advertise-peer-urls=)
client_url=$(manifest_value etcd --advertise-client-urls=)
client_url=${client_url%%,*}
ca=$(manifest_value etcd --trusted-ca-file=)
peer_cert=$(manifest_value etcd --peer-cert-file=)
peer_key=$(manifest_value etcd --peer-key-file=)
data_dir=$(manifest_value etcd --data-dir=)
database=$data_dir/member/snap/db
# An interrupted run may have left the tools of an older etcd.
grep -qsFx "$image" "$WORK/image" || extract_tools
"$@"
