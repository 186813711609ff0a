# Start a kubelet that has been stopped for five minutes.
#
# Helps when: Talos answers and reports that the kubelet does not run. Talos
# itself restarts a kubelet that exits, after 5 s. So a kubelet that stays down
# was stopped by somebody, or by a restart that was cut off: Talos stops the
# service, and starts it again only if the caller is still connected. While the
# kubelet is down, nothing restarts the node's static pods.
#
# Safe because: it only starts what is stopped. On Talos, etcd is not a static
# pod, so no etcd member is touched. Allow this playbook only on clusters where
# nobody stops a kubelet on purpose for more than five minutes.
name: start-kubelet
when: { finding: kubelet-down, for: 5m }
require: [ talos-reachable ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - start-service: { service: kubelet, deadline: 60s }
verify: { cleared: kubelet-down, within: 120s, steady-for: 20s }
on-failure: notify
