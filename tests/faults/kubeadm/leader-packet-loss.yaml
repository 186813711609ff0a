summary: The etcd leader, cp3, loses 30% of the packets on its peer port.
prepare:
  cp3: become_etcd_leader
inject:
  cp3: filter_peer_port -I -m statistic --mode random --probability 0.3
verify:
  # The first column counts the dropped packets.
  cp3: iptables -nvxL INPUT | grep -E '^ *[0-9]{2,} .*statistic'
undo:
  cp3: filter_peer_port -D -m statistic --mode random --probability 0.3
expect:
  state: [risk, degraded]
  node: cp3
  shows: (?i)^why .*(packet loss|loses packets|retransmi)
never: [--restore-etcd, --replace-etcd-member]
actions: move-leader
