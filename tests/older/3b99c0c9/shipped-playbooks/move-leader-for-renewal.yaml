# Transfer etcd leadership away from a node whose certificates need renewal.
#
# Use when: renew-certificates is blocked only because the node is the etcd
# leader. This happens on k3s and RKE2, where a renewal can stop etcd.
# The renewal is a separate run, which waits for the node's cooldown and must
# pass every safety check again. Requires an `etcd` credential.
#
# Why it is safe: all voting members are healthy, and the new leader is up to
# date. Nothing is restarted, and no write is lost. No undo is needed, because
# any voting member can be the leader.
name: move-leader-for-renewal
when: { finding: certificate-file-expiring, for: 30s }
require: [ leadership-blocks-repair, another-voter-fit, all-voters-serving,
           etcd-not-corrupt ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - move-leader: { deadline: 15s }
verify: { cleared: etcd-no-leader, within: 2m, steady-for: 20s }
on-failure: notify
