# Stop an old API server container that still holds the API server port.
#
# Use when: the API server's manifest changed, but the old container kept
# running, so the new one exits with `address already in use`. The new one
# starts when its restart backoff ends, which can take five minutes.
#
# Why it is safe: another API server is ready, the VIP does not depend on this
# one, and no etcd member is affected. The old container cannot be brought back,
# and the new configuration is untested, so an operator must start the playbook
# with `defib recover`.
name: stop-old-apiserver
when: { finding: apiserver-port-taken, for: 2m }
require: [ old-apiserver-running, operator-confirmed, another-apiserver-ready,
           container-restartable, etcd-member-serving ]
limits: { per-node: 1 per 1h, per-cluster: 3 per 6h, cooldown: 10m }
steps:
  - collect-evidence
  - restart-container: { container: kube-apiserver, deadline: 30s }
verify: { cleared: [ apiserver-port-taken, apiserver-down, apiserver-hung,
                     apiserver-not-ready ],
          within: 7m, steady-for: 20s }
on-failure: notify
