# Ours: as shipped, and it waits a little longer before it acts.
name: restart-apiserver
when: { finding: apiserver-hung, for: 35s }
require: [ talos-reachable, etcd-member-serving, not-starved ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-apiserver, deadline: 30s }
verify: { cleared: [ apiserver-hung, apiserver-down, apiserver-not-ready ], within: 120s, steady-for: 20s }
on-failure: notify
