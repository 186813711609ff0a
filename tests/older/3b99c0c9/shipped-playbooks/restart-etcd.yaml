# Restart the container of an unresponsive etcd member.
#
# Use when: the member accepts connections but has not responded for 30s, and
# the other members have lost contact with it. A member that has not responded
# since it started is loading its database or waiting for quorum, so defib does
# not treat it as hung. Requires SSH, and etcd in a static pod.
#
# Why it is safe: etcd keeps quorum without this member, and the member keeps
# its data. Two independent sources must report the failure. The playbook does
# not run if the node is starved of CPU, has disk errors or a full disk, or if
# etcd has an alarm. A restart cannot be undone.
name: restart-etcd
when: { finding: etcd-member-hung, for: 30s }
require: [ container-restartable, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: etcd, deadline: 30s }
verify: { cleared: [ etcd-member-hung, etcd-member-down ],
          within: 4m, steady-for: 20s }
on-failure: notify
