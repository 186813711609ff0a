summary: An edit of --controllers drops the "*" on every node. The leader is healthy, but runs only two controllers.
inject:
  - all: |
      edit_file $manifests/kube-controller-manager.yaml 's|--controllers=\*,|--controllers=|'
      remove_pods kube-controller-manager; start_new_pods kube-controller-manager
      retry curl -skf --max-time 2 https://127.0.0.1:10257/healthz
  # The old leader's lease must expire.
  - ops: sleep 20
verify:
  cp1: |
    kubectl create -f - << EOF
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: { name: web }
    spec:
      selector: { matchLabels: { app: web } }
      template:
        metadata: { labels: { app: web } }
        spec: { nodeSelector: { pool: none }, containers: [{ name: web, image: pause }] }
    EOF
    sleep 6; pods=$(kubectl get pods -l app=web -o name)
    kubectl delete replicaset web; kubectl delete pods -l app=web
    test -z "$pods"
undo:
  - all: restore_pods kube-controller-manager; retry curl -skf --max-time 2 https://127.0.0.1:10257/healthz
  - ops: sleep 20
cleanup:
  cp1: kubectl delete events --field-selector involvedObject.kind!=Node
expect:
  state: [degraded, outage]
  shows: ["(?i)controller.manager", "(?i)--controllers|ReplicaSet|reconcil"]
within: 6m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
