summary: A firewall on cp3, which is a follower, drops all traffic on etcd's peer port.
prepare:
  cp1: become_etcd_leader
inject:
  cp3: filter_peer_port -I
verify:
  cp1: "! nc -z -w 1 192.0.2.3 2380"
undo:
  cp3: filter_peer_port -D
expect:
  state: degraded
  root: etcd-member-cut-off
  node: cp3
  shows: ^next .*nc -zvw3 \S+ 2380
never: [--restore-etcd, --replace-etcd-member, member remove]
