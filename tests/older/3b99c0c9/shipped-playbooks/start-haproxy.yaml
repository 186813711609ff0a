# Start HAProxy after a crash.
#
# Use when: HAProxy crashed and systemd no longer restarts it. If the node holds
# the VIP, the control plane endpoint is down. Requires SSH.
#
# Why it is safe: the playbook only starts a service that is not running. It
# does not run if an administrator stopped the service.
name: start-haproxy
when: { finding: haproxy-down, for: 10s }
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - start-service: { service: haproxy, deadline: 30s }
verify: { cleared: haproxy-down, within: 90s, steady-for: 20s }
on-failure: notify
