# Restart the container of an unresponsive API server.
#
# Use when: the API server accepts connections but has not responded for 30s,
# even to /livez with the etcd check excluded. An API server that returns HTTP
# 500 does not count as hung. On Talos 1.13 and earlier, the static pod has no
# liveness probe, so nothing else restarts a hung API server. On Talos 1.14 and
# later with a KubeAPIServerConfig, the kubelet restarts it after 80s.
#
# Why it is safe: no etcd member is affected, and this API server is not serving
# any requests. The kubelet starts a new container immediately. The playbook
# does not run if the node is starved of CPU, because the API server is then
# only slow and a restart would make it worse.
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
