# Restart an API server that is stuck on a dead etcd connection.
#
# Use when: a node became unreachable, and the API server on another node has
# failed its etcd check ever since, although its local etcd member is healthy.
# An API server that lists several members in `--etcd-servers` can wait on the
# dead connection until TCP gives up, which takes about 20 minutes (Kubernetes
# issues 59074 and 66312).
#
# Why it is safe: this API server has been unready for a minute, and no etcd
# member is affected. If the restart does not help, defib backs off on the other
# nodes. A restart cannot be undone, and it closes the API server's open
# watches.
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
