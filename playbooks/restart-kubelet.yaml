# Restart the kubelet to get the kube-apiserver pod out of CrashLoopBackOff.
#
# Use when: the API server crashed repeatedly and the cause is resolved. The
# restart backoff starts at 10s and doubles after each crash, up to 5 minutes.
# Restarting the kubelet resets it. In tests with real components, recovery
# took 7s with defib (median of 10 runs) and 165s without (median of 3), counted
# from the end of the fault. It can take up to 35s if the container runtime's
# network is not ready. The playbook only runs if more than 45s of backoff
# remain.
#
# If the API server is OOM-killed twice after defib restarts the kubelet, defib
# does not repeat that restart for an hour. Add memory to the node instead.
#
# Kubernetes 1.35 and later can cap the backoff without defib. Set
# `crashLoopBackOff: { maxContainerRestartPeriod: 60s }` in the kubelet
# configuration. On Talos, set it under `machine.kubelet.extraConfig`, or under
# `config` in the `KubeletConfig` document, if there is one.
#
# Why it is safe: on Talos and kubeadm, no etcd member is affected. On k3s and
# RKE2, the restart can also stop etcd, so the playbook only runs if the other
# members keep quorum. Containers keep running, although some kubelet versions
# terminate pods that use devices (Kubernetes issues 124345, 133382 and 138446).
# A node that holds the Talos VIP releases it briefly. This is harmless, because
# the playbook only runs when all API servers are already down.
name: restart-kubelet
when: { finding: apiserver-down, for: 20s }
require: [ talos-reachable, etcd-member-serving, no-ready-apiserver,
           pod-settled: 5m, back-off-remaining: 45s, memory-suffices ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: apiserver-down, within: 180s, steady-for: 20s }
on-failure: reboot-unrevived
