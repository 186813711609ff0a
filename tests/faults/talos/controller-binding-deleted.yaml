summary: A cleanup script deletes the ReplicaSet controller's ClusterRoleBinding. The lab has no scheduler to deny.
prepare:
  cp1: |
    api /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:controller:replicaset-controller --fail \
      | sed '/"resourceVersion"/d; /"uid"/d' > $LAB_DIR/fault.binding
inject:
  cp1: |
    api /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:controller:replicaset-controller --fail -X DELETE
    sleep 2
    FORMAT=yaml api /apis/apps/v1/namespaces/default/replicasets --fail -d '
      metadata: { name: waiting }
      spec:
        selector: { matchLabels: { app: waiting } }
        template:
          metadata: { labels: { app: waiting } }
          spec: { containers: [{ name: main, image: lab.test/missing }] }'
    sleep 5
verify:
  cp1: |
    api /apis/apps/v1/namespaces/default/replicasets/waiting --fail
    ! api /api/v1/namespaces/default/pods | grep waiting
undo:
  cp1: |
    api /apis/apps/v1/namespaces/default/replicasets/waiting --fail -X DELETE
    api /apis/rbac.authorization.k8s.io/v1/clusterrolebindings --fail -d @$LAB_DIR/fault.binding
cleanup:
  ops: rm $LAB_DIR/fault.binding
# This lab has no job checks, so only the log shows the fault.
expect:
  state: risk
  root: controller-manager-denied
  shows: [forbidden, ClusterRoleBinding]
within: 3m
