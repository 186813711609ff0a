# Transfer etcd leadership away from a node whose runtime needs a reboot.
#
# Use when: reboot-runtime is blocked only because the node is the etcd leader.
# The reboot is a separate run, which waits for the node's cooldown and must
# pass every safety check again. Requires an `etcd` credential.
#
# Why it is safe: all voting members are healthy, and the new leader is up to
# date. Nothing is restarted, and no write is lost. No undo is needed, because
# any voting member can be the leader.
name: move-leader-for-reboot
when: { finding: runtime-unhealthy, for: 5m }
require: [ leadership-blocks-repair, another-voter-fit, all-voters-serving,
           etcd-not-corrupt ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - move-leader: { deadline: 15s }
verify: { cleared: etcd-no-leader, within: 2m, steady-for: 20s }
on-failure: notify
