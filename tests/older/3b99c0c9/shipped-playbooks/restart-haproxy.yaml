# Restart HAProxy if it is running but unresponsive.
#
# Use when: the VIP accepts connections but has not responded for 15s, although
# the API server on the node that holds the VIP is ready. systemd restarts
# HAProxy if it exits, but not if it hangs. Requires SSH.
#
# Why it is safe: the control plane endpoint is already down, and neither etcd
# nor any API server is affected. The restart closes all of HAProxy's
# connections, including those of its other frontends. HAProxy also stops
# responding when it reaches `maxconn`. In that case, a restart helps only
# briefly.
name: restart-haproxy
when: { finding: load-balancer-down, for: 15s }
require: [ apiserver-ready, haproxy-stuck ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: haproxy, deadline: 30s }
verify: { cleared: load-balancer-down, within: 180s, steady-for: 20s }
on-failure: notify
