# Make a node with a broken API server give up the VIP of Talos.
#
# Helps when: the API server behind the VIP is not ready, and another node's API
# server is. Talos decides by an election in etcd which node holds the VIP, and
# does not check /readyz. So a broken API server can keep the VIP for as long as
# its machine runs (siderolabs/talos 4604, 14033). Talos releases the VIP when
# the kubelet service stops. Another node takes it within seconds.
#
# Safe because: another API server is ready to take over, no etcd member is
# touched, and running containers keep running, with one known exception: some
# kubelets end pods that use devices (kubernetes issues 124345, 133382 and
# 138446). defib does not do this with kube-vip, which holds the VIP from a
# container of its own. It does it once an hour on a node, and not while the VIP
# keeps moving between nodes: an operator must find the cause of that.
name: release-vip
when: { finding: vip-on-sick-node, for: 30s }
require: [ talos-reachable, holds-vip, another-apiserver-ready, no-kube-vip,
           vip-settled ]
limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: [ vip-on-sick-node, vip-lost ],
          within: 120s, steady-for: 20s }
on-failure: notify
