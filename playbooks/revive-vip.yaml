# Restart kube-vip if the VIP stays unreachable while an API server is ready.
#
# Use when: etcd has quorum and the node's API server is ready, but the VIP has
# been unreachable for 75s (five times kube-vip's longest lease). kube-vip can
# get stuck after losing leadership (kube-vip issue 1747) or during a stalled
# leader election (kube-vip issue 1377). The usual fix is to restart its pod.
#
# Why it is safe: the VIP is already unreachable, and neither etcd nor any API
# server is affected. If the restart does not fix the problem, defib waits at
# least an hour before trying the next node with a ready API server. The last
# holder goes first, because it need not wait for the lease to expire.
name: revive-vip
when: { finding: vip-lost, for: 75s }
require: [ talos-reachable, apiserver-ready, kube-vip-runs ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-vip, deadline: 30s }
verify: { cleared: vip-lost, within: 60s, steady-for: 20s }
on-failure: notify
