# Remove an etcd learner that makes no progress, so that its node can rejoin.
#
# Use when: a learner is left over from an earlier attempt to join, or is behind
# and has applied nothing for 15 minutes. etcd rejects another member at the
# same address. A Talos node that is waiting to join then joins automatically.
# On other distributions, rejoin the node manually. Requires an `etcd`
# credential.
#
# Why it is safe: a learner does not count toward quorum, and all voting members
# are healthy. Just before the removal, the leader must confirm that the member
# is still a learner. No data is erased. The removal cannot be undone, so an
# operator must start the playbook with `defib recover`.
name: remove-stale-learner
when: { finding: etcd-learner-stuck, for: 15m }
require: [ learner-stalled: 15m, all-voters-serving, operator-confirmed ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 11m }
steps:
  - collect-evidence
  - remove-learner: { deadline: 30s }
verify: { cleared: [ etcd-learner-stuck, etcd-member-down ],
          within: 10m, steady-for: 20s }
on-failure: notify
