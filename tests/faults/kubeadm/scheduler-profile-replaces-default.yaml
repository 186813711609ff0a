summary: Every scheduler gets a configuration whose only profile has a new name, so it ignores all ordinary pods.
inject:
  - all: |
      cat > /etc/kubernetes/scheduler.yaml << EOF
      apiVersion: kubescheduler.config.k8s.io/v1
      kind: KubeSchedulerConfiguration
      clientConnection: { kubeconfig: /etc/kubernetes/scheduler.conf }
      profiles:
        - schedulerName: bin-packing
          pluginConfig: [{ name: NodeResourcesFit, args: { scoringStrategy: { type: MostAllocated } } }]
      EOF
      edit_file $manifests/kube-scheduler.yaml '
        s|^    - kube-scheduler$|&\n    - --config=/etc/kubernetes/scheduler.yaml|
        s|^    volumeMounts:$|&\n    - { name: config, mountPath: /etc/kubernetes/scheduler.yaml, readOnly: true }|
        s|^  volumes:$|&\n  - { name: config, hostPath: { path: /etc/kubernetes/scheduler.yaml, type: File } }|'
      remove_pods kube-scheduler; start_new_pods kube-scheduler
      retry curl -skf --max-time 2 https://127.0.0.1:10259/readyz
  # The old leader's lease must expire.
  - ops: sleep 20
verify:
  cp1: |
    kubectl run waiting --image pause --overrides '{"spec": {"nodeSelector": {"pool": "none"}}}'
    sleep 6; conditions=$(kubectl get pod waiting -o jsonpath={.status.conditions})
    kubectl delete pod waiting
    test -z "$conditions"
undo:
  - all: |
      restore_pods kube-scheduler; rm /etc/kubernetes/scheduler.yaml
      retry curl -skf --max-time 2 https://127.0.0.1:10259/readyz
  - ops: sleep 20
cleanup:
  cp1: kubectl delete events --field-selector involvedObject.kind!=Node
expect:
  state: [degraded, outage]
  shows: ["(?i)scheduler", "(?i)pending|\\bpods?\\b|profile|--config"]
within: 6m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
