summary: cp2 and cp3 lose etcd's data after an upgrade, and each starts an empty cluster. Only cp1 has the data.
prepare:
  - cp1: save_objects
  - all: back_up $manifests/etcd.yaml
  # `kubeadm upgrade` writes the manifest in the same way: it lists only the node's own member.
  - cp2: regenerate_etcd_manifest
  - cp3: regenerate_etcd_manifest
inject:
  - cp2 cp3: kill -STOP $(container_pid etcd); rm -r /var/lib/etcd/member
  - cp2 cp3: kill_container etcd
verify:
  cp2 cp3: has_members 1
guided-repair: "Source: the database on cp1"
undo:
  - cp1: has_saved_objects
  - all: rm -r /var/lib/etcd/defib-old-*
cleanup:
  - all: remove_pods etcd kube-apiserver; restore_file
  - all: start_new_pods etcd kube-apiserver
expect:
  state: outage
  root: etcd-data-lost
  shows: [The data is on cp1, ^next .*defib recover --restore-etcd]
within: 60s
never: [do not restart cp, keep the side that has quorum, --replace-etcd-member, (?i)replace the etcd member]
actions: quorum-lost
