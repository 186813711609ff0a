# Restart a kubelet that reports healthy but does not start its API server.
#
# Helps when: the API server's container has not run for three minutes, and the
# kubelet is not in back-off. Its health check passes, because that check only
# shows that the kubelet's main loop runs. A new kubelet process reads the
# static pods again. This was reported after restarts of etcd, the kubelet or
# the container runtime (siderolabs/talos 10511, 10980). In some of these
# reports only a reboot helped. That is the next level: reboot-wedged.
#
# Safe because: on Talos, etcd is not a static pod, so no etcd member is
# touched. Running containers keep running, with one known exception: some
# kubelets end pods that use devices (kubernetes issues 124345, 133382 and
# 138446). This node's API server is down already. defib does not do this if the
# machine lacks processor time, because then the kubelet is only slow. It does
# not do it again if the API server ran out of memory twice since the last
# restart.
name: unwedge-kubelet
when: { finding: kubelet-wedged, for: 30s }
require: [ talos-reachable, not-starved, memory-suffices ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: [ kubelet-wedged, apiserver-down ],
          within: 180s, steady-for: 20s }
on-failure: reboot-wedged
