# Restart keepalived if it is running but no node holds the VIP.
#
# Use when: the VIP has been unreachable for 30s, no node has the address, and
# the node's API server is ready. keepalived normally elects a holder within
# seconds, but not if it hangs or misses the removal of the address. Allow this
# playbook only if keepalived on the nodes manages the VIP. Requires SSH.
#
# Why it is safe: the VIP is already unreachable, and neither etcd nor any API
# server is affected. The node briefly releases any other address that
# keepalived manages.
name: restart-keepalived
when: { finding: vip-lost, for: 30s }
require: [ apiserver-ready, keepalived-stuck ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: keepalived, deadline: 30s }
verify: { cleared: vip-lost, within: 180s, steady-for: 20s }
on-failure: notify
