# Restart a controller manager that does not acquire its leader lease.
#
# Use when: no instance has renewed the lease for two minutes, although this one
# is running and its API server is ready. This happens if certificates were
# renewed without a restart, because the kubeconfig is read only at startup.
# defib restarts one instance, so you must restart the others manually. Requires
# SSH.
#
# Why it is safe: no instance is active, and neither etcd nor any API server is
# affected. The playbook does not run if the container keeps crashing, or if an
# instance has already restarted with the same certificates and did not acquire
# the lease. A restart cannot be undone.
name: restart-controller-manager
when: { finding: controller-manager-down, for: 90s }
require: [ controller-stuck, container-restartable, apiserver-ready,
           not-starved ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-controller-manager, deadline: 30s }
verify: { cleared: controller-manager-down, within: 180s, steady-for: 30s }
on-failure: notify
