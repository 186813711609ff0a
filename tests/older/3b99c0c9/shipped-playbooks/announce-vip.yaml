# Send gratuitous ARP if the VIP is unreachable although a node holds it.
#
# Use when: the VIP has been unreachable for 20s, although exactly one node has
# the address and its API server is ready. A router that missed the failover
# announcement keeps sending traffic to the previous node until its ARP entry
# expires, which can take hours. Requires SSH, an IPv4 VIP and `arping` on the
# node.
#
# Why it is safe: the node announces only an address that it already holds.
# Nothing is restarted or reconfigured, so there is nothing to undo.
name: announce-vip
when: { finding: vip-lost, for: 20s }
require: [ apiserver-ready, vip-unannounced ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - announce-vip: { deadline: 15s }
verify: { cleared: vip-lost, within: 30s, steady-for: 20s }
on-failure: notify
