# The steps that the history of a root cause adds to those of its finding. The engine names the situation.

situations:
  manifest-missing:
    placement: instead
    steps: [move-manifests-back, recreate-manifests]
  nospace-with-all-members-down:
    placement: instead
    steps:
      - when: [talos]
        steps: [raise-quota-offline, talos-disarm-after-start]
      - steps: [raise-quota-offline, set-up-etcdctl, disarm-after-start]
  guided-data-repair:
    placement: instead
    steps:
      - when: [only-backup-has-data]
        steps: [restore-last-backup, accept-etcd-data]
      - steps: [recover-restore-etcd, accept-etcd-data]
  defragment:
    placement: second
    steps:
      - when: [talos]
        steps: [talos-defragment-under-load]
      - steps: [set-up-etcdctl, defragment-under-load]
  large-database:
    placement: second
    steps: [shrink-database]
  outdated-peer-addresses:
    placement: first
    steps: [restore-peer-addresses]
  unknown-voter:
    placement: second
    steps: [remove-unknown-voter]
  member-removed:
    placement: first
    steps: [finish-removal]
  stuck-start:
    placement: instead
    steps:
      - when: [talos]
        steps: [talos-check-last-etcd-logs, interpret-stuck-start]
      - steps: [check-etcd-logs, interpret-stuck-start]
  stuck-join:
    placement: instead
    steps: [talos-check-etcd-service, talos-check-join-path]
  stuck-join-without-quorum:
    placement: instead
    steps: [talos-check-join-without-quorum, restore-before-join]
  workers-cannot-reach-api:
    placement: first
    steps: [check-worker-path]
  member-exits:
    placement: after-logs
    steps: [interpret-etcd-exit]
  member-exits-without-quorum:
    placement: after-logs
    steps: [interpret-etcd-exit-without-quorum]
  apiserver-exits:
    placement: after-logs
    steps: [interpret-apiserver-exit]
  apiserver-container-absent:
    placement: instead
    steps:
      - when: [talos]
        steps: [talos-check-static-pod, talos-restart-kubelet-for-static-pod]
      - steps: [check-manifest, check-kubelet-logs, restart-kubelet]
  controller-exits:
    placement: after-logs
    steps: [interpret-controller-exit]
  readyz-datastore-check-fails:
    placement: first
    steps:
      - when: [talos]
        steps: [talos-check-last-etcd-logs]
      - steps: [check-etcd-logs]
  k3s-waits-for-datastore:
    placement: instead
    steps: [check-apiserver-logs, check-k3s-datastore]
  stuck-readyz-check:
    placement: first
    steps:
      - when: [talos]
        steps: [talos-check-apiserver-logs, fix-readiness-check]
      - steps: [check-apiserver-logs, fix-readiness-check]
  stuck-readyz-check-before-exit:
    placement: first
    steps: [fix-readiness-check]
  server-error:
    placement: first
    steps:
      - when: [talos]
        steps: [talos-check-apiserver-logs, interpret-server-errors]
      - steps: [check-apiserver-logs, interpret-server-errors]
  overload:
    placement: first
    steps: [find-busiest-client]
  possible-overload:
    placement: second
    steps: [find-busiest-client]

steps:
  move-manifests-back:
    kind: fix
    intro: >-
      Unless the node is under maintenance or etcd is being restored, move the missing manifests back to
      `/etc/kubernetes/manifests`.
    text: "Find them on that node, as root: {command}. Those below `tmp` are from before an upgrade."
    command: "grep -rl 'tier: control-plane' /etc/kubernetes"
    needs: [shell]
  recreate-manifests:
    kind: fix
    text: >-
      If no copy is left, restore the manifests from a backup, or generate them from the cluster's own configuration. Do
      not start etcd with an empty data directory, because that can create a second cluster.
  raise-quota-offline:
    kind: fix
    text: >-
      Raise etcd's `quota-backend-bytes` on every member and start the members again, or defragment the stopped members
      with etcdutl. Do not restore from a snapshot; no data was lost.
  talos-disarm-after-start:
    kind: fix
    text: When etcd is running again, compact the database, defragment each member, and clear the alarm
    command: talosctl -n {any} etcd alarm disarm
    needs: [any-talos-api]
  disarm-after-start:
    kind: fix
    text: When etcd is running again, compact the database, defragment each member, and clear the alarm
    command: etcdctl alarm disarm
  recover-restore-etcd:
    kind: restore
    cost: A restore stops the API, and keeps only one side's data.
    text: Do not erase any data. Review and confirm the repair, which backs up every side first
    command: defib recover --restore-etcd
  talos-defragment-under-load:
    kind: fix
    text: If etcd itself is causing the load, defragment it[[ while the other members are healthy]]
    command: talosctl -n {address} etcd defrag
    needs: [talos-api, etcd]
    stops: etcd
  defragment-under-load:
    kind: fix
    text: If etcd itself is causing the load, defragment it on {node}[[ while the other members are healthy]]
    command: etcdctl defrag --command-timeout 120s
    needs: [etcd]
    stops: etcd
  shrink-database:
    kind: fix
    intro: Stop the client that is filling etcd, delete the unneeded objects, and defragment.
    text: To count objects by type, run {command}.
    command: kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'
    needs: [any-apiserver]
  remove-unknown-voter:
    kind: fix
    text: >-
      If a voting member's node no longer exists, remove that member once etcd has quorum. If quorum cannot be restored,
      rebuild etcd from a surviving member's data.
  finish-removal:
    kind: inspect
    text: >-
      Find out why {node} left etcd. If the node is being replaced, finish its removal and delete it from defib.yaml
      instead of restarting it.
  talos-check-last-etcd-logs:
    kind: inspect
    text: Check the etcd logs on {node}
    command: talosctl -n {address} logs etcd --tail 50
    needs: [talos-api]
  interpret-stuck-start:
    kind: fix
    if-cause-unknown: true
    intro: >-
      If the logs show peer timeouts or TLS errors, fix the peer addresses, port 2380 or the certificates. If etcd is
      still loading its database, wait and do not restart it.
    text: For a cluster ID mismatch or damaged data, replace the member.
    erases: etcd-data
  talos-check-etcd-service:
    kind: inspect
    text: Check why Talos has not started etcd on {node}
    command: talosctl -n {address} service etcd
    needs: [talos-api]
    variants:
      - { when: [talos-etcd-membership], use: talos-check-etcd-membership }
  talos-check-etcd-membership:
    kind: inspect
    text: Check why Talos has not started etcd on {node}
    command: talosctl -n {address} get etcdmembershipstatus -o yaml
    note: In the phase `joining`, this node has no etcd data.
    needs: [talos-api]
  talos-check-join-path:
    kind: inspect
    text: If etcd cannot join, check ports 2379 and 2380 between the nodes, and look for a stale member to remove
    command: talosctl -n {other} etcd members
    needs: [any-talos-api, any-etcd, peers]
  talos-check-join-without-quorum:
    kind: inspect
    text: Check why Talos has not started etcd on {node}
    command: talosctl -n {address} service etcd
    note: If etcd is waiting to join a cluster, this node has no etcd data.
    needs: [talos-api]
    variants:
      - { when: [talos-etcd-membership], use: talos-check-etcd-membership }
  restore-before-join:
    kind: fix
    text: >-
      A node cannot join without quorum. Do not bootstrap it, which creates an empty cluster, and do not reset a node
      that has data. If too few members with data can return, restore from one of them as {command} shows, or from a
      snapshot.
    command: defib explain
  check-worker-path:
    kind: inspect
    text: >-
      Test the connection from an affected node to the API server address in its kubelet configuration. Check DNS,
      routes, firewalls, proxies and the load balancer. Make sure that no Service uses that address.
  interpret-etcd-exit:
    kind: fix
    if-cause-unknown: true
    intro: If the logs report a bad flag, file, address or version, fix it.
    text: >-
      If the node was rebuilt or its data is damaged,[[ and the other members are healthy]], remove this member and add
      it again with an empty data directory. If the logs end without an error, look for an OOM kill, a failed liveness
      probe or a cgroup driver mismatch.
    erases: etcd-data
    variants:
      - { when: [only-node], use: interpret-etcd-exit-without-quorum }
  interpret-etcd-exit-without-quorum:
    kind: fix
    if-cause-unknown: true
    text: >-
      If the logs report a bad flag, file, address or version, fix it. If they show damaged data and no member has an
      intact copy, back up the data directory and restore a snapshot. If the logs end without an error, look for an OOM
      kill, a failed liveness probe or a cgroup driver mismatch.
  interpret-apiserver-exit:
    kind: revert
    if-cause-unknown: true
    text: >-
      If the logs report a bad flag, file or certificate, fix it or revert the last change. If they show timeouts, check
      the datastore or webhook involved. If the logs end without an error, look for an OOM kill, a failed liveness probe
      or a cgroup driver mismatch.
  talos-check-static-pod:
    kind: fix
    intro: The API server has no container and therefore no logs.
    text: >-
      Check that its static pod is listed, and why the kubelet has not started it: {command} and `$ talosctl -n
      {address} logs kubelet`.
    command: talosctl -n {address} get staticpods
    needs: [talos-api]
  talos-restart-kubelet-for-static-pod:
    kind: fix
    text: If the kubelet logs show no cause, restart the kubelet
    command: talosctl -n {address} service kubelet restart
    needs: [talos-api]
  check-manifest:
    kind: fix
    text: >-
      The API server has no container and therefore no logs. Check that its static pod manifest exists on {node} and is
      valid.
  interpret-controller-exit:
    kind: revert
    if-cause-unknown: true
    text: >-
      Fix the cause of the last error in the logs, or revert the last upgrade. If the error is Unauthorized, renew the
      client certificate and restart the component. If the error is a timeout or a lost leader election, check for a
      slow API server, datastore or admission webhook.
  check-k3s-datastore:
    kind: fix
    text: >-
      If k3s is waiting for etcd, start the other server nodes and check port 2380 between them. If it uses an external
      datastore, check that {node} can reach it.
  fix-readiness-check:
    kind: fix
    if-cause-unknown: true
    text: >-
      Fix whatever is blocking the readiness check, such as a webhook, an aggregated API, a KMS plugin, or an object
      that cannot be decrypted or decoded. If a webhook blocks startup, disable the admission webhook plugins on one API
      server and remove that webhook.
  interpret-server-errors:
    kind: fix
    if-cause-unknown: true
    text: >-
      If the logs show errors from the datastore, a webhook or an aggregated API, fix that dependency. If the logs do
      not show the failed requests, the error comes from a proxy or from another process on this port.
