# Replace the one etcd member whose data is corrupt. Only an operator can start
# this.
#
# Helps when: the alarm CORRUPT names one member. etcd takes no writes until
# that member is gone. defib removes the member, and Talos erases its machine's
# partition EPHEMERAL and reboots it: etcd's data, images, and all pod volumes
# on that partition. Then the member joins again, with the data of the others.
#
# Safe because: defib starts it only if you name the playbook and the node. The
# other members keep quorum without this one. defib compares the data of all
# members at one revision first, and goes on only if this one alone differs. It
# saves a snapshot of a healthy member before. Until the member votes again,
# etcd may not be able to lose another one.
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
