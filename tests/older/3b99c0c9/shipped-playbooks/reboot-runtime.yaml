# Reboot a node whose container runtime has been unhealthy for five minutes.
#
# Use when: Talos reports that the container runtime is not running or is
# failing its health check, so pods cannot start or stop. Talos restarts a
# runtime that exits, but a hung runtime needs a reboot.
#
# Why it is safe: etcd keeps quorum without this member, and a ready API server
# is only disrupted if another one is ready. Two independent sources must report
# the node as unhealthy. defib does not reboot a node that is starved of CPU or
# whose etcd data is corrupt or out of space, because a reboot would not fix
# that. The reboot is announced one minute in advance and only counts as
# successful if the node has actually rebooted.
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
