# Rejoin an etcd member that was removed from the cluster. Only an operator can
# start this playbook.
#
# Use when: a member was removed but its node still has the old data, so etcd
# exits on startup. Talos erases the node's EPHEMERAL partition (etcd data,
# images and all pod volumes on it) and reboots the node. The member then
# rejoins.
#
# Why it is safe: the playbook only starts if you name both the playbook and the
# node. All other members must agree that this node is no longer a member, and
# they keep quorum without it. defib saves a snapshot first.
name: replace-removed-member
when: { finding: etcd-member-down, for: 60s }
require: [ talos-reachable, member-lost ]
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 30m }
steps:
  - collect-evidence
  - replace-member: { deadline: 15m }
verify: { cleared: etcd-member-down, within: 20m, steady-for: 60s }
on-failure: notify
