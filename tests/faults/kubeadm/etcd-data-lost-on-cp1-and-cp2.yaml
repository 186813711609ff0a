summary: cp1 and cp2 lose etcd's data. cp1 ran `kubeadm init`, so it starts an empty cluster. Only cp3 has the data.
prepare:
  - cp1: save_objects
  - all: back_up $manifests/etcd.yaml
inject:
  - cp1 cp2: kill -STOP $(container_pid etcd); rm -r /var/lib/etcd/member
  # The new cluster has the old ID, so cp3 could win cp1's vote before cp1 has elected itself.
  - cp1: filter_peer_port -I; kill_container etcd; retry has_members 1; filter_peer_port -D
  - cp2: kill_container etcd
verify:
  cp1: has_members 1
guided-repair: "Source: the database on cp3"
undo:
  - cp1: has_saved_objects
  - all: rm -r /var/lib/etcd/defib-old-*
cleanup:
  - all: remove_pods etcd kube-apiserver; restore_file
  - all: start_new_pods etcd kube-apiserver
expect:
  state: outage
  root: etcd-data-lost
  shows: [The data is on cp3, 'revisions: cp1 \d+, cp2 unknown, cp3 \d+', ^next .*defib recover --restore-etcd]
within: 60s
never: [do not restart cp1, keep the side that has quorum, --replace-etcd-member, (?i)replace the etcd member]
actions: quorum-lost
