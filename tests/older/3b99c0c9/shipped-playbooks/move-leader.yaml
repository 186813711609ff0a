# Transfer etcd leadership away from a member that sends heartbeats late.
#
# Use when: the leader's node is starved of CPU or its disk is stalling, while
# the other nodes are healthy. Every write goes through the leader, and missed
# heartbeats cause repeated leader elections (see the etcd FAQ on slow disks).
#
# Why it is safe: the leader hands over to a voting member that has all the data
# (etcd's MoveLeader). No write is lost or delayed for longer than a leader
# election. The new leader must be healthy and up to date, with enough CPU,
# enough memory and a fast disk. Nothing is restarted. If all nodes are
# overloaded, the playbook does not run, because the problem is on the host.
name: move-leader
when: { finding: etcd-starved, for: 60s }
require: [ etcd-member-serving, etcd-not-corrupt, another-voter-fit ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 15m }
steps:
  - collect-evidence
  - move-leader: { deadline: 15s }
verify: { cleared: etcd-starved, within: 4m, steady-for: 30s }
on-failure: notify
