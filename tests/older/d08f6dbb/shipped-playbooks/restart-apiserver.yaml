# Restart the container of an API server that hangs.
#
# Helps when: the port accepts connections, but the API server has answered
# nothing for 30 s, not even /livez without etcd. An API server that answers 500
# is alive, and its problem is elsewhere. Up to Talos 1.13 the static pod has no
# liveness probe, so nothing else restarts it. From Talos 1.14 on, with a
# KubeAPIServerConfig, the kubelet does so after 80 s.
#
# Safe because: no etcd member is touched, and this API server answers nobody.
# The kubelet starts a new container at once. defib does not do this if the
# machine lacks processor time: then the API server is only slow, and a restart
# makes it worse.
name: restart-apiserver
when: { finding: apiserver-hung, for: 30s }
require: [ talos-reachable, etcd-member-serving, not-starved ]
limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-apiserver, deadline: 30s }
verify: { cleared: [ apiserver-hung, apiserver-down, apiserver-not-ready ],
          within: 120s, steady-for: 20s }
on-failure: notify
