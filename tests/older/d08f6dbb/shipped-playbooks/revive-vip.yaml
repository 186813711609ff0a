# Restart kube-vip if the VIP stays lost although an API server is ready.
#
# Helps when: etcd has quorum, the node's own API server is ready, and nothing
# has answered at the VIP for 75 s. That is five times the longest lease of
# kube-vip. kube-vip can keep running without doing anything after it lost its
# leadership (kube-vip 1747), or while an election stalls (kube-vip 1377). The
# usual remedy is to restart its pod.
#
# Safe because: nothing answers at the VIP, so nothing is lost. Neither etcd nor
# an API server is touched. If it does not help on one node, defib tries the
# next node with a ready API server an hour later at the earliest.
name: revive-vip
when: { finding: vip-lost, for: 75s }
require: [ talos-reachable, apiserver-ready, kube-vip-runs ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-vip, deadline: 30s }
verify: { cleared: vip-lost, within: 60s, steady-for: 20s }
on-failure: notify
