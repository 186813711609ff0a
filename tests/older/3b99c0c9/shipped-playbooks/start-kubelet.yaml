# Start a kubelet that has been stopped for five minutes.
#
# Use when: Talos is responding and reports that the kubelet is not running.
# Talos restarts an exited kubelet after 5s, so a kubelet that stays down was
# stopped manually or by an interrupted restart (Talos only completes a restart
# if the client is still connected). While the kubelet is down, the node's
# static pods are not restarted.
#
# Why it is safe: the playbook only starts a stopped service. On Talos, etcd is
# not a static pod, so no etcd member is affected. Allow this playbook only on
# clusters where kubelets are never stopped intentionally for more than five
# minutes.
name: start-kubelet
when: { finding: kubelet-down, for: 5m }
require: [ talos-reachable ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - start-service: { service: kubelet, deadline: 60s }
verify: { cleared: kubelet-down, within: 120s, steady-for: 20s }
on-failure: notify
