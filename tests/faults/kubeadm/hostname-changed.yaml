summary: cloud-init renames cp3. Its kubelet restarts under the new name, for which its certificate has no rights.
inject:
  cp3: |
    test "$(hostname)" = cp3
    echo "$ADDRESS ip-192-0-2-3" >> /etc/hosts
    echo ip-192-0-2-3 > /etc/hostname; hostname ip-192-0-2-3
    # As after a reboot, no pod of the old name runs.
    remove_pods kube-apiserver kube-controller-manager kube-scheduler etcd; systemctl start kubelet
    retry is_api_ready $ADDRESS
verify:
  cp3: unit_logged kubelet 'ip-192-0-2-3.* is forbidden'
undo:
  cp3: |
    remove_pods kube-apiserver kube-controller-manager kube-scheduler etcd
    echo cp3 > /etc/hostname; hostname cp3
    hosts=$(grep -v ip-192-0-2-3 /etc/hosts); echo "$hosts" > /etc/hosts
    start_new_pods kube-apiserver kube-controller-manager kube-scheduler etcd
cleanup:
  cp1: retry kubectl wait --for condition=Ready node/cp3
expect:
  state: [risk, degraded]
  node: cp3
  shows: ["ip-192-0-2-3", "(?i)host ?name|renamed|node.s name|node name|(new|another|different) name|identity"]
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubectl delete node]
