# Restart a kubelet that reports healthy but does not start the API server.
#
# Use when: the API server container has not been running for three minutes and
# is not in CrashLoopBackOff. The kubelet's health check still passes because it
# only covers the main loop. A restarted kubelet rereads the static pod
# manifests. This problem has been reported after restarts of etcd, the kubelet
# or the container runtime (siderolabs/talos issues 10511 and 10980). In some
# reports only a reboot fixed it, so this playbook escalates to reboot-wedged.
#
# Why it is safe: on Talos and kubeadm, no etcd member is affected. On k3s and
# RKE2, the restart can also stop etcd, so the playbook only runs if the other
# members keep quorum. Containers keep running, although some kubelet versions
# terminate pods that use devices (Kubernetes issues 124345, 133382 and 138446).
# The API server on this node is already down. The playbook does not run if the
# node is starved of CPU, because the kubelet is then only slow. If the API
# server is OOM-killed twice after defib restarts the kubelet, defib does not
# repeat that restart for an hour.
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
