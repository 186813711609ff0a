# Reboot a node whose etcd member is unresponsive while the others are healthy.
#
# Use when: the member accepts connections but has not responded for two
# minutes, even to requests that do not need quorum. Talos does not restart a
# hung etcd and rejects restart requests for it, so a reboot is the only option.
# Until the reboot, the cluster works, but etcd may have no failure tolerance. A
# member that has not responded since it started is loading its database or
# waiting for quorum, so defib does not treat it as hung.
#
# Why it is safe: etcd keeps quorum without this member, and a ready API server
# is only disrupted if another one is ready. Two independent sources must report
# the node as unhealthy. defib does not reboot a node that is starved of CPU or
# whose etcd data is corrupt or out of space, because a reboot would not fix
# that. The reboot is announced one minute in advance and only counts as
# successful if the node has actually rebooted.
name: reboot-hung-etcd
when: { finding: etcd-member-hung, for: 2m }
require: [ talos-reachable, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ etcd-member-hung, etcd-member-down ],
          within: 10m, steady-for: 20s }
on-failure: notify
