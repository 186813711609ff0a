//! The troubleshooting steps for kubeadm with etcd as a systemd service. Other installers than kubespray keep etcd's
//! files elsewhere, so a step names kubespray before one of its paths.
//!
//! Sources: `roles/etcd/templates` and `docs/operations/recover-control-plane.md` in kubernetes-sigs/kubespray. The
//! unit becomes active only once etcd has quorum, hence `--no-block`.

use super::topic::StepTopic;

/// Returns `None` if the kubeadm step or the generic step applies. `is_about_etcd` distinguishes the steps that the
/// rules for etcd share with those for the static pods.
pub(super) fn step_for(topic: StepTopic, is_about_etcd: bool) -> Option<&'static str> {
    Some(match topic {
        StepTopic::RestartAfterCertRenewal => {
            "After renewing certificates on a node, restart its control plane static pods and any kube-vip: `crictl \
             stop --timeout 30 $(crictl ps -q --name '^kube-(apiserver|controller-manager|scheduler|vip)$' --label \
             io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time."
        }
        _ if !is_about_etcd => return None,
        StepTopic::EtcdLog => "Check the etcd logs on {node}, as root: `journalctl -u etcd -n 100 --no-pager`.",
        StepTopic::CheckServices => "Check the state of etcd.service on {node}: `systemctl status etcd --no-pager`.",
        StepTopic::ResetCrashLoopBackoff => {
            "Fix any cause that the logs show. Unless {node} is under maintenance or etcd is being restored, start \
             etcd, as root: `systemctl start --no-block etcd`."
        }
        StepTopic::RestartEtcd => {
            "If the other members are healthy, restart etcd on {node}, as root: `systemctl restart --no-block etcd`."
        }
        StepTopic::SetUpEtcdctl => {
            "On a control plane node, as root, give etcdctl the etcd CA and a client certificate. With kubespray, run \
             `export $(grep ^ETCDCTL_ /etc/etcd.env)`."
        }
        StepTopic::ReplaceMember => {
            "If the other members are healthy, replace the member with the tool that installed etcd. For kubespray's \
             recover-control-plane.yml, see docs/kubeadm.md."
        }
        _ => return None,
    })
}
