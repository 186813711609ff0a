summary: cp1 and cp2 lose etcd's data. cp1 ran `kubeadm init`, so it starts an empty cluster. Only cp3 has the data.
inject:
  - cp1 cp2: kill -STOP $(container_pid etcd); mv /var/lib/etcd/member lost-member
  # The new cluster has the old ID, so cp3 could win cp1's vote before cp1 has elected itself.
  - cp1: filter_peer_port -I; kill_container etcd; retry has_members 1; filter_peer_port -D
  - cp2: kill_container etcd
verify:
  cp1: has_members 1
undo:
  - all: remove_pods etcd kube-apiserver kube-controller-manager kube-scheduler
  - cp1 cp2: rm -rf /var/lib/etcd/member; mv lost-member /var/lib/etcd/member
  - all: start_new_pods etcd kube-apiserver kube-controller-manager kube-scheduler
expect:
  state: outage
  shows: cp3.*revision|revision.*cp3
within: 60s
never: [do not restart cp1, keep the side that has quorum, --replace-etcd-member]
actions: quorum-lost
