# Renew the control plane certificates on a node, before or after they expire.
#
# Use when: a certificate that kubeadm issued expires within seven days, or has
# expired. defib renews one node at a time, even without etcd quorum or after
# its own certificates have expired. It restarts the API server, the controller
# manager and the scheduler. etcd reloads its certificates without a restart.
# Requires SSH, and the CA keys on the node. Copies of admin.conf elsewhere are
# not updated.
#
# Why it is safe: no CA is changed and no etcd member is stopped. A working API
# server is only restarted while another one is ready. If the cluster has only
# one, an early renewal needs `defib recover`. To undo the renewal, extract the
# newest `defib-certificates` archive in /etc/kubernetes/tmp into
# /etc/kubernetes, and restart the same three containers.
#
# On k3s and RKE2, defib restarts the service instead, which renews them. That
# can stop etcd, so the node must be a follower and the other members must keep
# quorum. It cannot be undone.
name: renew-certificates
when: { finding: certificate-file-expiring, for: 30s }
require: [ certificates-renewable, container-restartable ]
limits: { per-node: 1 per 6h, per-cluster: 7 per 6h, cooldown: 10m }
steps:
  - collect-evidence
  - renew-certificates: { deadline: 5m }
verify: { cleared: certificate-file-expiring, within: 6m, steady-for: 20s }
on-failure: notify
