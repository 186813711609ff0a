# Remove the VIP from a node that kept it after a kube-vip failover.
#
# Use when: two nodes have had the address for 30s. kube-vip leaves it behind if
# it is killed or hangs, or loses its lease during a network failure (kube-vip
# issue 996). defib also restarts the stale holder's kube-vip, if it runs.
# Requires SSH, an IPv4 VIP with a /32 prefix, and permission to read the lease.
#
# Why it is safe: another node holds both the lease and the address, and its API
# server is ready. Clients that were connected to the stale holder must
# reconnect. The node's own IP address is never removed. There is no undo,
# because kube-vip adds the address again whenever the node gets the lease.
name: remove-stale-vip
when: { finding: vip-assigned-twice, for: 10s }
require: [ vip-stale ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - remove-vip: { deadline: 15s }
verify: { cleared: [ vip-assigned-twice, vip-split, vip-lost ],
          within: 60s, steady-for: 20s }
on-failure: notify
