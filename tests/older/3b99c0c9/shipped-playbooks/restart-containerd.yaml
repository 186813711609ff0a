# Restart an unresponsive containerd on a kubeadm node.
#
# Use when: containerd has been unhealthy for two minutes, so pods cannot start
# or stop. systemd restarts containerd if it exits, but not if it hangs.
# Requires SSH.
#
# Why it is safe: running containers, including etcd and the API server, survive
# the restart. To guarantee this, the node rejects the restart unless the unit
# has KillMode=process. The playbook does not run if the node is starved of CPU,
# or if an administrator stopped containerd.
name: restart-containerd
when: { finding: runtime-unhealthy, for: 2m }
require: [ not-starved ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: containerd, deadline: 30s }
verify: { cleared: runtime-unhealthy, within: 180s, steady-for: 20s }
on-failure: notify
