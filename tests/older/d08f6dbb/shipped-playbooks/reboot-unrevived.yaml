# Reboot a machine whose API server stays down after its kubelet was restarted:
# the second level of restart-kubelet.
#
# Helps when: the kubelet hangs in such a way that a restart does not bring its
# static pods back (siderolabs/talos 10511, 10980: a reboot did). If several API
# servers died within a minute, the cause is not on this machine: no reboot.
#
# Safe because: etcd keeps a majority without this member, and no API server is
# lost, because none is ready. Two independent sources must report the node as
# unhealthy. defib does not reboot a node whose etcd data is corrupt or full, or
# whose machine lacks processor time: a reboot does not help there. It announces
# the reboot one minute before. It is a success only if the machine has really
# booted again. If this does not help either, defib runs neither playbook again
# on this node until you run `defib ack`.
name: reboot-unrevived
when: { finding: apiserver-down, for: 20s }
require: [ talos-reachable, no-ready-apiserver, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ apiserver-down, etcd-member-down, etcd-member-hung ],
          within: 10m, steady-for: 20s }
on-failure: notify
