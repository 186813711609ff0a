# Reboot a machine whose kubelet still does not start its API server after a
# restart: the second level of unwedge-kubelet.
#
# Helps when: static pods do not come back with a new kubelet, but with a reboot
# (siderolabs/talos 10511, 10980).
#
# Safe because: etcd keeps a majority without this member, and no ready API
# server is lost unless another one is ready. Two independent sources must
# report the node as unhealthy. defib does not reboot a node whose etcd data is
# corrupt or full, or whose machine lacks processor time: a reboot does not help
# there. It announces the reboot one minute before. It is a success only if the
# machine has really booted again. If this does not help either, defib runs
# neither playbook again on this node until you run `defib ack`.
name: reboot-wedged
when: { finding: kubelet-wedged, for: 30s }
require: [ talos-reachable, etcd-data-sound, not-starved ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - collect-evidence
  - reboot-node: { mode: default, deadline: 60s }
verify: { cleared: [ kubelet-wedged, apiserver-down, etcd-member-down,
                     etcd-member-hung ],
          within: 10m, steady-for: 20s }
on-failure: notify
