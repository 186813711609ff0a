summary: The binding that gives admin.conf its rights is deleted. kube-vip uses that file.
inject:
  cp1: kube delete clusterrolebinding kubeadm:cluster-admins
verify:
  cp1: "! kube auth can-i update leases && vip_is_down"
undo:
  cp1: >-
    kube --kubeconfig /etc/kubernetes/super-admin.conf create clusterrolebinding kubeadm:cluster-admins
    --clusterrole cluster-admin --group kubeadm:cluster-admins
cleanup:
  all: restore_kube_vip
expect:
  state: outage
  root: kube-vip-denied
  shows: [is forbidden, super-admin.conf]
# Longer than `revive-vip` waits.
steady-for: 45s
