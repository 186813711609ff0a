# Move the Talos VIP off a node whose API server is unhealthy.
#
# Use when: the API server behind the VIP is not ready, but another API server
# is. Talos assigns the VIP through an etcd election and does not check /readyz,
# so a node with an unhealthy API server can hold the VIP indefinitely
# (siderolabs/talos issues 4604 and 14033). Talos releases the VIP when the
# kubelet service stops, and another node takes it over within seconds.
#
# Talos can miss a restart that coincides with its own poll of the kubelet,
# which runs every 15s. The node then keeps the VIP. If its API server stays
# down, defib restarts the kubelet again after the cooldown. Talos 1.13.9 missed
# 1 of 10 restarts that were timed to hit the poll, and the retry worked.
#
# Why it is safe: another API server is ready to take over, and no etcd member
# is affected. Running containers are not affected, except that some kubelet
# versions terminate pods that use devices (Kubernetes issues 124345, 133382 and
# 138446). The playbook does not run with kube-vip, which holds the VIP from its
# own container. It runs at most twice an hour per node, and never while the VIP
# is flapping between nodes, which an operator must investigate.
name: release-vip
when: { finding: vip-on-sick-node, for: 30s }
require: [ talos-reachable, holds-vip, another-apiserver-ready, no-kube-vip,
           vip-settled ]
limits: { per-node: 2 per 1h, per-cluster: 2 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: [ vip-on-sick-node, vip-lost ],
          within: 120s, steady-for: 20s }
on-failure: notify
