# Let an etcd member join again after it was removed from the cluster. Only an
# operator can start this.
#
# Helps when: a member was removed, and its machine still has the old data: etcd
# exits as soon as it starts. Talos erases the machine's partition EPHEMERAL and
# reboots it: etcd's data, images, and all pod volumes on that partition. Then
# the member joins again.
#
# Safe because: defib starts it only if you name the playbook and the node. All
# other members agree that this one is not a member, and they keep quorum
# without it. defib saves a snapshot before.
name: replace-removed-member
when: { finding: etcd-member-down, for: 60s }
require: [ talos-reachable, member-lost ]
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 30m }
steps:
  - collect-evidence
  - replace-member: { deadline: 15m }
verify: { cleared: etcd-member-down, within: 20m, steady-for: 60s }
on-failure: notify
