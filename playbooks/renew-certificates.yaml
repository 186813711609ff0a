# Renew the control plane certificates on a node, before or after they expire.
#
# Use when: a certificate that kubeadm issued expires within seven days, or has
# expired. defib renews the certificates on one node at a time, even if etcd has
# no quorum or defib's own certificates have expired. It restarts the API
# server, the controller manager, the scheduler and, if it uses admin.conf,
# kube-vip. etcd reloads its certificates without a restart. Requires SSH, and
# the CA keys on the node. Copies of admin.conf elsewhere are not updated. The
# holder of the VIP goes last, and with kube-vip it first hands the VIP over.
#
# Why it is safe: no CA is changed and no etcd member is stopped. A working API
# server is only restarted while another one is ready. With a single API server,
# use `defib recover` to renew before expiration. To undo the renewal, extract
# the newest `defib-certificates` archive in /etc/kubernetes/tmp into
# /etc/kubernetes, and restart the same containers.
#
# On k3s and RKE2, defib renews the certificates by restarting the service. The
# restart can stop etcd, so the node must be an etcd follower and the other
# members must keep quorum. This renewal cannot be undone.
name: renew-certificates
when: { finding: certificate-file-expiring, for: 30s }
require: [ certificates-renewable, container-restartable ]
limits: { per-node: 1 per 6h, per-cluster: 7 per 6h, cooldown: 10m }
steps:
  - collect-evidence
  - renew-certificates: { deadline: 5m }
verify: { cleared: certificate-file-expiring, within: 6m, steady-for: 20s }
on-failure: notify
