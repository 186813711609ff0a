# Reboot a node whose kubelet still does not start the API server after a
# restart (escalation of unwedge-kubelet).
#
# Use when: static pods only come back after a reboot, not after a kubelet
# restart (siderolabs/talos issues 10511 and 10980).
#
# Why it is safe: etcd keeps quorum without this member, and a ready API server
# is only disrupted if another one is ready. Two independent sources must report
# the node as unhealthy. defib does not reboot a node that is starved of CPU or
# whose etcd data is corrupt or out of space, because a reboot would not fix
# that. The reboot is announced one minute in advance and only counts as
# successful if the node has actually rebooted. If the reboot also fails to fix
# the problem, both playbooks are blocked on this node until you run
# `defib ack`.
name: reboot-wedged
when: { finding: kubelet-wedged, for: 30s }
require: [ talos-reachable, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ kubelet-wedged, apiserver-down, etcd-member-down,
                     etcd-member-hung ],
          within: 10m, steady-for: 20s }
on-failure: notify
