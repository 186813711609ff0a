# Free space in an etcd that refuses all writes because its database reached its
# quota (alarm NOSPACE).
#
# Helps when: old revisions and free pages fill the database, for example after
# many changes or because compaction stopped. defib saves a snapshot beside the
# journal, compacts the history at the newest revision, and defragments every
# member. It clears the alarm only if this freed a fifth of the database (etcd's
# maintenance guide). If current data fills the database, the alarm stays, and
# the run says so: delete something, or raise the quota.
#
# Safe because: no current data is deleted, and the old revisions are in the
# snapshot. A member does not answer while it is defragmented. So defib takes
# one member at a time, the leader last, and goes on only while all members
# answer: a majority serves all the time. It does not begin if data is corrupt,
# a member is down, or somebody works on a machine. Clients whose watch is far
# behind must list again, as after any compaction.
name: reclaim-space
when: { finding: etcd-no-space, for: 30s }
require: [ etcd-member-serving, etcd-not-corrupt ]
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 15m }
steps:
  - collect-evidence
  - reclaim-space: { store: etcd, deadline: 10m }
verify: { cleared: etcd-no-space, within: 2m, steady-for: 30s }
on-failure: notify
