# Reboot a node whose API server is still down after a kubelet restart
# (escalation of restart-kubelet).
#
# Use when: restarting the kubelet did not bring its static pods back (in
# siderolabs/talos issues 10511 and 10980, a reboot did). If several API servers
# went down within a minute, the cause is not on this node, so defib does not
# reboot it.
#
# Why it is safe: etcd keeps quorum without this member, and no API server is
# ready, so none is disrupted. Two independent sources must report the node as
# unhealthy. defib does not reboot a node that is starved of CPU or whose etcd
# data is corrupt or out of space, because a reboot would not fix that. The
# reboot is announced one minute in advance and only counts as successful if the
# node has actually rebooted. If the reboot also fails to fix the problem, both
# playbooks are blocked on this node until you run `defib ack`.
name: reboot-unrevived
when: { finding: apiserver-down, for: 20s }
require: [ talos-reachable, no-ready-apiserver, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ apiserver-down, etcd-member-down, etcd-member-hung ],
          within: 10m, steady-for: 20s }
on-failure: notify
