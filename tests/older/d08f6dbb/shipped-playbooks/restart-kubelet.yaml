# Restart a kubelet whose API server stays down in crash-loop back-off.
#
# Helps when: the API server crashed several times, and the cause is over. The
# kubelet waits longer after each crash: 10 s, then twice as long each time, at
# most 5 min. A restarted kubelet forgets this back-off. On real components an
# API server was ready 7 s after the cause was gone, instead of 165 s (medians
# of ten tests with defib and three without). It can take up to 35 s if the
# container runtime's network is not ready. defib does this only if more than 45
# s of back-off remain.
#
# If the API server ran out of memory twice since the last restart, defib does
# not restart the kubelet again within the hour. Give the machine more memory.
#
# Kubernetes 1.35 and newer can limit the back-off without defib: set
# `crashLoopBackOff: { maxContainerRestartPeriod: 60s }` in the kubelet's
# configuration (on Talos: `machine.kubelet.extraConfig`, or from 1.14 on
# `config` in the document `KubeletConfig`).
#
# Safe because: on Talos, etcd is not a static pod, so no etcd member is
# touched. Running containers keep running, with one known exception: some
# kubelets end pods that use devices (kubernetes issues 124345, 133382 and
# 138446). A node that holds the VIP of Talos gives it up for a moment. That
# costs nothing here, because no API server of the cluster is ready.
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
