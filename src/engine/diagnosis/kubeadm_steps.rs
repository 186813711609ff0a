//! Troubleshooting steps that several rules give for kubeadm. `platform_steps` replaces them on other distributions.
//!
//! Steps that take more than three lines are in `docs/kubeadm.md`.
//!
//! In the steps, `{ready}` is the address of a ready API server.

/// `etcdctl` runs in etcd's own container, with the files where kubeadm keeps them.
pub(super) const SET_UP_ETCDCTL_STEP: &str = "On a control plane node, as root, define an etcdctl shell function: \
    `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl \
    --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key \
    /etc/kubernetes/pki/etcd/server.key \"$@\"; }`.";
pub(super) const READ_ETCD_LOG_STEP: &str = "Check the etcd logs on {node}, as root: `crictl logs --tail 50 $(crictl \
    ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. \"ID cannot be empty\" means that the \
    container does not exist.";
pub(super) const READ_APISERVER_LOG_STEP: &str = "Check the API server logs on {node}, as root: `crictl logs --tail 50 \
    $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. \"ID cannot be \
    empty\" means that the container does not exist.";
pub(super) const READ_KUBELET_LOG_STEP: &str = "If there is no container or the logs show no cause, check that the \
    kubelet and containerd are running: `systemctl is-active kubelet containerd`. Then check their logs: `journalctl \
    -u kubelet -u containerd -n 100 --no-pager`.";
pub(super) const END_CRASH_LOOP_BACK_OFF_STEP: &str = "If the pod is in CrashLoopBackOff after you fix the cause, \
    restart the kubelet to reset the backoff: `systemctl restart kubelet`.";
pub(super) const RENEW_CERTS_ON_ALL_NODES_STEP: &str =
    "If the CAs are still valid, run `kubeadm certs renew all` on every control plane node.";
pub(super) const RENEW_NODE_CERTS_STEP: &str = "If the CA has expired, replace it first. Renew the certificates on \
    {node}, as root: `kubeadm certs renew all`.";
/// kube-vip reads `admin.conf` only when it starts.
pub(super) const RESTART_STATIC_PODS_STEP: &str = "After renewing certificates on a node, restart its control plane \
    static pods and any kube-vip: `crictl stop --timeout 30 $(crictl ps -q --name \
    '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label \
    io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time.";
/// Applies with or without Talos.
pub(super) const BYPASS_VIP_STEP: &str =
    "As a workaround, connect directly to a control plane node: `kubectl -s https://{ready}:{port} get nodes`.";
pub(super) const FIND_VIP_HOLDER_STEP: &str =
    "Look for the VIP on each control plane node: `ip address | grep -F ' {vip-address}/'`.";
pub(super) const RENEW_KUBERNETES_CREDENTIAL_STEP: &str = "Renew the Kubernetes certificate on defib's host, with an \
    admin kubeconfig: `defib credentials renew`.";
pub(super) const ISSUE_CREDENTIALS_STEP: &str = "For the etcd certificate, or if the API is down, issue new files on a \
    control plane node, as root: `cd /etc/kubernetes/pki && defib credentials issue --kubernetes ca.crt ca.key --etcd \
    etcd/ca.crt etcd/ca.key --out ~/pki --force`. Then replace the files on defib's host.";
pub(super) const REPLACE_ETCD_MEMBER_STEP: &str = "Replace the etcd member as described in docs/etcd-recovery.md.";
pub(super) const READ_KERNEL_LOG_STEP: &str = "Check the kernel log on {node}: `journalctl -k -n 200 --no-pager`.";
pub(super) const READ_SERVICE_LOGS_STEP: &str =
    "Check the kubelet and containerd logs on {node}: `journalctl -u kubelet -u containerd -n 100 --no-pager`.";
pub(super) const RESTART_KUBELET_STEP: &str = "Fix any cause that the logs show. Unless {node} is under maintenance, \
    restart the kubelet: `systemctl restart kubelet`.";
pub(super) const CHECK_DISK_USAGE_STEP: &str = "Check disk usage on {node}: `df -h`.";
pub(super) const CHECK_CLOCK_STEP: &str = "Check time synchronization on {node}: `timedatectl`.";
pub(super) const READ_VIP_MANAGER_LOG_STEP: &str = "Check the logs of the VIP manager. For keepalived, run `journalctl \
    -u keepalived -n 50`. For kube-vip, run `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$' --label \
    io.kubernetes.pod.namespace=kube-system)`.";
