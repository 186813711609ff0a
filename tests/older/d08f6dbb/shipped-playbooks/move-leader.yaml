# Move etcd's leadership away from a member that sends its heartbeats late.
#
# Helps when: the leader's machine lacks processor time or its disk hangs, and
# the other machines are fine. Every write waits for the leader. Members that
# miss its heartbeats elect a new leader again and again (etcd's FAQ on slow
# disks).
#
# Safe because: the leader itself hands over to a voter that has all data
# (etcd's MoveLeader). No write is lost, and no write waits longer than an
# election takes. The new leader must serve, be up to date, and have enough
# processor time, enough memory and a fast disk. Nothing is restarted. If all
# machines are overloaded, defib does not do this: the host needs help.
name: move-leader
when: { finding: etcd-starved, for: 60s }
require: [ etcd-member-serving, etcd-not-corrupt, another-voter-fit ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 15m }
steps:
  - collect-evidence
  - move-leader: { deadline: 15s }
verify: { cleared: etcd-starved, within: 4m, steady-for: 30s }
on-failure: notify
