# Restart an API server that keeps waiting for the etcd member of a lost node.
#
# Use when: a node stopped responding, and since that moment the API server on
# another node has failed its etcd check, although etcd on its own node serves.
# An API server that lists several members in `--etcd-servers` can wait on the
# dead connection until TCP gives up, which takes about 20 minutes (Kubernetes
# issues 59074 and 66312).
#
# Why it is safe: this API server has not been ready for a minute, and no etcd
# member is affected. If the restart does not help, defib backs off on the other
# nodes. A restart cannot be undone, and it ends the API server's open watches.
name: reconnect-apiserver
when: { finding: apiserver-cannot-use-etcd, for: 30s }
require: [ etcd-connection-stale, container-restartable, etcd-member-serving,
           not-starved ]
limits: { per-node: 1 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
steps:
  - collect-evidence
  - restart-container: { container: kube-apiserver, deadline: 30s }
verify: { cleared: [ apiserver-cannot-use-etcd, apiserver-down,
                     apiserver-hung, apiserver-not-ready ],
          within: 180s, steady-for: 20s }
on-failure: notify
