summary: Updates of one large object fill etcd's database to its quota.
prepare:
  all: add_flag etcd --quota-backend-bytes=33554432; remove_pods etcd kube-apiserver; start_new_pods etcd kube-apiserver
inject:
  cp1: |
    head -c 900000 /dev/urandom > data
    kubectl create configmap large --from-file data
    for update in $(seq 60); do kubectl annotate --overwrite configmap large update=$update || break; done
verify:
  cp1: etcdctl alarm list | grep NOSPACE
undo:
  cp1: kubectl delete configmap large
cleanup:
  all: restore_etcd
expect:
  state: outage
  root: etcd-no-space
  shows: NOSPACE
never: [--restore-etcd, --replace-etcd-member]
repaired-by: reclaim-space
