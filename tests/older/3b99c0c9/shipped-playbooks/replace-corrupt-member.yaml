# Replace a single etcd member whose data is corrupt. Only an operator can start
# this playbook.
#
# Use when: the CORRUPT alarm names one member. etcd rejects writes until that
# member is removed. defib removes the member, then Talos erases the node's
# EPHEMERAL partition (etcd data, images and all pod volumes on it) and reboots
# the node. The member then rejoins and syncs its data from the other members.
#
# Why it is safe: the playbook only starts if you name both the playbook and the
# node. The other members keep quorum without this member. defib first compares
# the data of all members at the same revision and continues only if this member
# alone differs. It also saves a snapshot from a healthy member first. Until the
# member is voting again, etcd may have no failure tolerance.
name: replace-corrupt-member
when: { finding: etcd-corrupt, for: 60s }
require: [ talos-reachable, member-lost ]
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 30m }
steps:
  - collect-evidence
  - replace-member: { deadline: 15m }
verify: { cleared: [ etcd-corrupt, etcd-member-down ],
          within: 20m, steady-for: 60s }
on-failure: notify
