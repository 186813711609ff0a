# Promote an etcd learner that has caught up but never became a voting member.
#
# Use when: a node joined etcd as a learner 15 minutes ago, and the tool that
# added it has given up. Talos, for example, tries for ten minutes. Until the
# promotion, the node's API server cannot work. Do not allow this playbook if
# you keep a learner as a standby. Requires an `etcd` credential.
#
# Why it is safe: the learner has all the data and all voting members are
# healthy, so etcd keeps quorum. Nothing is restarted. etcd cannot demote a
# member, so the only way to undo the promotion is to remove the member.
name: promote-learner
when: { finding: etcd-learner-stuck, for: 15m }
require: [ learner-caught-up, all-voters-serving, etcd-not-corrupt ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - promote-learner: { deadline: 30s }
verify: { cleared: etcd-learner-stuck, within: 3m, steady-for: 20s }
on-failure: notify
