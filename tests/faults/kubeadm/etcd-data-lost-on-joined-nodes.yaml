# With the manifests of `kubeadm join`, quorum returns within seconds: cp3 joined last, so its manifest lists every
# member, and it gets the data from cp1. A restore would be the wrong advice.
summary: cp2 and cp3 lose etcd's data, and were never upgraded. cp3 rejoins by itself, but cp2 cannot.
prepare:
  - cp1: save_objects
  - all: back_up $manifests/etcd.yaml
inject:
  # A leader would remember that cp3 had the data, and make it crash.
  - cp2: become_etcd_leader
  - cp2 cp3: kill -STOP $(container_pid etcd); rm -r /var/lib/etcd/member
  - cp2 cp3: kill_container etcd
  - cp3: retry etcdctl endpoint health
verify:
  cp2: container_logged etcd 'member count is unequal'
guided-repair: Replace the etcd member on cp2
undo:
  - cp1: has_saved_objects
  - cp2: rm -r /var/lib/etcd/defib-old-*
cleanup:
  - all: remove_pods etcd kube-apiserver; restore_file
  - all: start_new_pods etcd kube-apiserver
expect:
  state: degraded
  root: etcd-member-down
  node: cp2
  quotes: { from: etcd, text: member count is unequal }
actions: quorum-lost
