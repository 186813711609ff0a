# Defragment an etcd member before its database reaches the space quota.
#
# Use when: much of a member's database file is free space, which only a
# defragmentation returns. The playbook starts only during the cluster's
# `defragment-window`. At any other time, name it and the node with
# `defib recover`. Requires an `etcd` credential.
#
# Why it is safe: no key and no revision is deleted. The member does not respond
# while it is defragmented, so each member has its own run, and the leader comes
# last. A run starts only if every member and every API server is healthy, and
# if the disk has room for a second copy of the data. Requests to the API server
# on the same node wait until the member responds again.
name: defragment
when: { finding: etcd-fragmented, for: 30s }
require: [ defragmentation-due, all-voters-serving, etcd-data-sound ]
limits: { per-node: 1 per 24h, per-cluster: 7 per 24h, cooldown: 10m }
steps:
  - collect-evidence
  - defragment: { deadline: 5m }
verify: { cleared: etcd-fragmented, within: 2m, steady-for: 20s }
on-failure: notify
