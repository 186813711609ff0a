# Restart an API server that kept running while etcd was restored.
#
# Use when: etcd was rolled back, for example to a snapshot, and the API server
# still serves the newer data from its watch cache. Every health check passes,
# but writes from controllers fail (Kubernetes issue 95958). The playbook does
# not restart controllers or kubelets, which have caches of their own.
#
# Why it is safe: every etcd member is healthy again, and none is affected.
# defib restarts one API server at a time, and only while another one is ready.
# A restart cannot be undone.
name: restart-stale-apiserver
when: { finding: apiserver-older-than-etcd, for: 30s }
require: [ container-restartable, etcd-member-serving, all-voters-serving,
           not-starved ]
limits: { per-node: 1 per 1h, per-cluster: 7 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-apiserver, deadline: 30s }
verify: { cleared: [ apiserver-older-than-etcd, apiserver-down,
                     apiserver-hung, apiserver-not-ready ],
          within: 180s, steady-for: 20s }
on-failure: notify
