# Start keepalived after a crash.
#
# Use when: keepalived crashed. Its unit usually has no restart policy, so the
# VIP cannot move to this node. Requires SSH.
#
# Why it is safe: the playbook only starts a service that is not running. It
# does not run if an administrator stopped the service. It also requires a ready
# API server on the node, because keepalived may take over the VIP.
name: start-keepalived
when: { finding: keepalived-down, for: 10s }
require: [ apiserver-ready ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - start-service: { service: keepalived, deadline: 30s }
verify: { cleared: keepalived-down, within: 90s, steady-for: 20s }
on-failure: notify
