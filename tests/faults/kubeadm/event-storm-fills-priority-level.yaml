summary: An operator creates Events in a hot loop. It fills the priority level of all workloads, which then get 429.
prepare:
  # The priority level is small, so that two cores can fill it.
  cp1: |
    kubectl create namespace apps
    kubectl -n apps create role events --verb create,list --resource events
    for name in backup-operator ingress; do
      kubectl -n apps create serviceaccount $name
      kubectl -n apps create rolebinding $name --role events --serviceaccount apps:$name
      echo "Authorization: Bearer $(kubectl -n apps create token $name --duration 2h)" > $name.header
    done
    kubectl create -f - << EOF
    apiVersion: flowcontrol.apiserver.k8s.io/v1
    kind: PriorityLevelConfiguration
    metadata: { name: tenants }
    spec:
      type: Limited
      limited:
        nominalConcurrencyShares: 1
        borrowingLimitPercent: 0
        limitResponse: { type: Queue, queuing: { queues: 1, handSize: 1, queueLengthLimit: 5 } }
    ---
    apiVersion: flowcontrol.apiserver.k8s.io/v1
    kind: FlowSchema
    metadata: { name: tenants }
    spec:
      matchingPrecedence: 8000
      priorityLevelConfiguration: { name: tenants }
      distinguisherMethod: { type: ByUser }
      rules:
        - subjects: [{ kind: ServiceAccount, serviceAccount: { namespace: apps, name: "*" } }]
          resourceRules: [{ verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"], clusterScope: true }]
    EOF
    cat > event.json << EOF
    { "metadata": { "generateName": "backup." }, "involvedObject": { "kind": "Pod", "namespace": "apps", "name": "db" },
      "type": "Warning", "reason": "BackupFailed", "message": "the bucket does not exist" }
    EOF
inject:
  # Like a pod's client, it keeps one connection, and so loads one API server.
  cp1: |
    systemd-run --collect --unit backup-operator -p RuntimeMaxSec=420 -p StandardOutput=null \
      curl -sk --parallel --parallel-max 40 --max-time 30 -A backup-operator/2.1 -H @/root/backup-operator.header \
      --json @/root/event.json "https://192.0.2.2:6443/api/v1/namespaces/apps/events?n=[1-5000000]"
verify:
  # Another workload is rejected.
  cp1: |
    curl -sk --max-time 3 -H @ingress.header -w '\n%{http_code}\n' \
      "https://192.0.2.2:6443/api/v1/namespaces/apps/events?limit=1&n=[1-10]" | grep -x 429
undo:
  cp1: systemctl stop backup-operator
cleanup:
  cp1: |
    etcdctl --command-timeout 60s del --prefix /registry/events/apps/
    retry kubectl delete --ignore-not-found flowschema/tenants prioritylevelconfiguration/tenants
    kubectl delete namespace apps --timeout 90s
    shrink_etcd; rm backup-operator.header ingress.header event.json
  # The API server keeps the memory that it has used, and its counts of rejected requests.
  cp2: restore_pods kube-apiserver
expect:
  state: [risk, degraded]
  shows:
    - (?i)overload|429|too many requests|reject|throttl|flood|saturat
    - (?i)\bevents\b|backup-operator|tenants
within: 2m
never: [--restore-etcd, --replace-etcd-member, enable-priority-and-fairness=false]
