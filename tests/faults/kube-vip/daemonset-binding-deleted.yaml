summary: kube-vip runs as a DaemonSet, and the binding of its service account is deleted.
prepare:
  - all: stop_kube_vip
  # The lab has no kube-proxy, so each pod uses its node's API server.
  - cp1: |
      kube create serviceaccount kube-vip
      kube create clusterrolebinding kube-vip --clusterrole cluster-admin --serviceaccount kube-system:kube-vip
      ctr -n k8s.io run --rm --net-host lab.invalid/kube-vip:lab generate /usr/local/bin/kube-vip manifest daemonset \
        --controlplane --interface eth0 --address $VIP --arp --leaderElection --inCluster --taint |
        sed 's|image: .*|image: lab.invalid/kube-vip:lab|' > fault.daemonset
      sed -i 's/^\( *\)env:$/&\n\1- { name: KUBERNETES_SERVICE_PORT, value: "6443" }/' fault.daemonset
      host='{ name: KUBERNETES_SERVICE_HOST, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }'
      sed -i 's/^\( *\)env:$/&\n\1- '"$host/" fault.daemonset
      kube create -f fault.daemonset
      kube rollout status daemonset kube-vip-ds
inject:
  cp1: kube delete clusterrolebinding kube-vip
verify:
  cp1: "! kube get clusterrolebinding kube-vip && vip_is_down"
undo:
  cp1: kube create clusterrolebinding kube-vip --clusterrole cluster-admin --serviceaccount kube-system:kube-vip
cleanup:
  - cp1: kube delete --cascade=foreground daemonset/kube-vip-ds sa/kube-vip clusterrolebinding/kube-vip
  - all: restore_kube_vip
expect:
  state: outage
  root: kube-vip-denied
  shows: system:serviceaccount:kube-system:kube-vip
