summary: A second scheduler is deployed with the default name for its lease, and wins it. The real ones all stand by.
inject:
  # The loop stands in for that scheduler, which handles only the pods that name it.
  cp1: |
    cat > fault.renew << 'EOF'
    while true; do
      kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system patch lease kube-scheduler --type merge \
        --field-manager gpu-scheduler -p '{"spec": {"renewTime": "'"$(date -u +%FT%T.%6NZ)"'",
          "holderIdentity": "gpu-scheduler-6d9c7b5f4-x2k8q_0b6f3c1e-52a7-4d19-9c40-7e1d8a2f6b35"}}'
      sleep 2
    done
    EOF
    systemd-run --collect --unit gpu-scheduler -p RuntimeMaxSec=900 -p StandardOutput=null -E HOME=/root \
      bash /root/fault.renew
    # The old leader gives up after 10 s, and restarts.
    sleep 20
verify:
  cp1: |
    kubectl run waiting --image pause --overrides '{"spec": {"nodeSelector": {"pool": "none"}}}'
    sleep 6; conditions=$(kubectl get pod waiting -o jsonpath={.status.conditions})
    kubectl delete pod waiting
    test -z "$conditions"
undo:
  cp1: systemctl stop gpu-scheduler; rm fault.renew; sleep 20
cleanup:
  - all: restore_pods kube-scheduler; retry curl -skf --max-time 2 https://127.0.0.1:10259/readyz
  - cp1: kubectl delete events --field-selector involvedObject.kind!=Node
expect:
  state: [degraded, outage]
  shows: ["(?i)scheduler", "(?i)gpu-scheduler|\\blease\\b"]
within: 6m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
