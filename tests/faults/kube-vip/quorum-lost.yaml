summary: A firewall on every node drops etcd's peer traffic. The holder cannot renew its lease, and exits.
inject:
  all: filter_peer_port -I
verify:
  cp1: "! nc -z -w 1 192.0.2.3 2380"
undo:
  all: filter_peer_port -D
cleanup:
  all: restore_kube_vip
expect:
  state: outage
  root: [etcd-quorum-lost, etcd-no-leader, etcd-member-cut-off]
  findings: vip-lost
never: [restart kube-vip, revive-vip]
never-detects: [kube-vip-down, kube-vip-denied, kube-vip-stuck]
