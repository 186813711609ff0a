# Reboot a machine whose container runtime has been unhealthy for five minutes.
#
# Helps when: Talos reports that the container runtime does not run or fails its
# health check, so no pod can start or stop. Talos itself restarts a runtime
# that exits. A runtime that runs and does not answer needs a reboot.
#
# Safe because: etcd keeps a majority without this member, and no ready API
# server is lost unless another one is ready. Two independent sources must
# report the node as unhealthy. defib does not reboot a node whose etcd data is
# corrupt or full, or whose machine lacks processor time: a reboot does not help
# there. It announces the reboot one minute before. It is a success only if the
# machine has really booted again.
name: reboot-runtime
when: { finding: runtime-unhealthy, for: 5m }
require: [ talos-reachable, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ runtime-unhealthy, etcd-member-down, etcd-member-hung ],
          within: 10m, steady-for: 20s }
on-failure: notify
