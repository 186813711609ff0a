# Compact and defragment etcd after it exceeded its space quota (NOSPACE).
#
# Use when: etcd rejects all writes because old revisions and free pages fill
# the database, for example after heavy churn or because compaction stopped.
# defib saves a snapshot next to the journal, compacts to the latest revision
# and defragments every member. It disarms the alarm only if the database
# shrinks by at least 20% (see the etcd maintenance guide). If live data fills
# the database, the alarm stays active and the run reports that. In that case,
# delete data or raise the quota.
#
# Why it is safe: no live data is deleted, and the old revisions are kept in the
# snapshot. A member does not respond during defragmentation, so defib
# defragments one member at a time (the leader last) and continues only while
# all members respond. etcd keeps quorum throughout. The playbook does not start
# if data is corrupt, a member is down or a node is under maintenance. As after
# any compaction, clients whose watches are far behind must relist.
name: reclaim-space
when: { finding: etcd-no-space, for: 30s }
require: [ etcd-member-serving, etcd-not-corrupt ]
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 15m }
steps:
  - collect-evidence
  - reclaim-space: { store: etcd, deadline: 10m }
verify: { cleared: etcd-no-space, within: 2m, steady-for: 30s }
on-failure: notify
