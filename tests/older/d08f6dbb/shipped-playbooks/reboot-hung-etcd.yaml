# Reboot a machine whose etcd member hangs while the others serve.
#
# Helps when: the member's port accepts connections, but its process has
# answered nothing for two minutes, not even a question that needs no quorum.
# Talos does not restart a hung etcd, and refuses to do so over its API. Only a
# reboot is left. Until then the cluster works, but etcd may not be able to lose
# another member. A member that has not answered since its start is not hung: it
# reads its database or waits for a quorum, and defib leaves it alone.
#
# Safe because: etcd keeps a majority without this member, and no ready API
# server is lost unless another one is ready. Two independent sources must
# report the node as unhealthy. defib does not reboot a node whose etcd data is
# corrupt or full, or whose machine lacks processor time: a reboot does not help
# there. It announces the reboot one minute before. It is a success only if the
# machine has really booted again.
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
