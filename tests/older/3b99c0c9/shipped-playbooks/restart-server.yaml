# Restart k3s or RKE2 on a node whose etcd member is unresponsive.
#
# Use when: the member accepts connections but has not responded for 60s, and
# the other members have lost contact with it. On k3s, etcd is embedded in the
# k3s process. On RKE2, etcd runs in a container, so the playbook applies only
# while the kubelet or the container runtime is down. In that case, defib kills
# etcd first, because RKE2 cannot start while the old etcd hangs (RKE2 issue
# 11056). Requires SSH.
#
# Why it is safe: etcd keeps quorum without this member, the member keeps its
# data, and workload pods keep running. Two independent sources must report the
# failure. The playbook does not run if the service was stopped, if the node is
# starved of CPU, has disk errors or a full disk, or if etcd has an alarm. A
# restart cannot be undone.
name: restart-server
when: { finding: etcd-member-hung, for: 60s }
require: [ server-restart-needed, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 10m }
steps:
  - collect-evidence
  - restart-server: { deadline: 30s }
verify: { cleared: [ etcd-member-hung, etcd-member-down, kubelet-down ],
          within: 6m, steady-for: 20s }
on-failure: notify
