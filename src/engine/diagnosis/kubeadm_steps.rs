//! Steps that several rules give for machines that do not run Talos, such as those of kubeadm.
//!
//! defib repairs nothing on such machines. Steps that take more than three lines are in `docs/kubeadm.md`.

/// `etcdctl` runs in etcd's own container, with the files where kubeadm keeps them.
pub(super) const DEFINE_ETCDCTL_FUNCTION: &str = "On a control plane node, as root, define an etcdctl shell \
    function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert \
    /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key \
    /etc/kubernetes/pki/etcd/server.key \"$@\"; }`.";
pub(super) const READ_ETCD_LOG_STEP: &str =
    "Check the etcd logs on {node}, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.";
pub(super) const READ_APISERVER_LOG_STEP: &str = "Check the API server logs on {node}, as root: `crictl logs --tail 50 \
    $(crictl ps -l -q --name '^kube-apiserver$')`.";
pub(super) const READ_KUBELET_LOG: &str = "If the logs show no cause, check that the kubelet and containerd are \
    running: `systemctl is-active kubelet containerd`. If either is down, check the service logs: `journalctl -u \
    kubelet -u containerd -n 100 --no-pager`.";
pub(super) const END_CRASH_LOOP_BACK_OFF: &str = "If the pod stays in CrashLoopBackOff after you fix the cause, \
    restart the kubelet to reset the backoff: `systemctl restart kubelet`.";
pub(super) const RENEW_CERTS_ON_ALL_NODES: &str =
    "If the CAs at the end of that output are still valid, run `kubeadm certs renew all` on every control plane node.";
pub(super) const RENEW_NODE_CERTS: &str = "Renew the certificates on {node}, as root: `kubeadm certs renew all`. If \
    the CA has also expired, replace the CA first.";
pub(super) const RESTART_STATIC_PODS_STEP: &str = "After renewing certificates, restart the control plane static \
    pods on the same nodes, one node at a time: `crictl stop --timeout 30 $(crictl ps -q --name \
    '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.";
/// Applies with or without Talos.
pub(super) const USE_NODE_ADDRESS_STEP: &str =
    "As a workaround, connect directly to a control plane node: `kubectl -s https://{ready}:{port} get nodes`.";
pub(super) const FIND_VIP_HOLDER: &str =
    "Check each control plane node to find which one holds the VIP: `ip address | grep -F ' {vip-address}/'`.";
pub(super) const ISSUE_CREDENTIALS: &str = "On a control plane node, as root, issue new credentials from \
    `/etc/kubernetes/pki`: `defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out \
    ~/pki --force`.";
pub(super) const INSTALL_CREDENTIALS: &str = "Replace the old credential files on defib's host with the new files. \
    If defib runs as a service, restart it: `sudo systemctl restart defib`.";
pub(super) const REPLACE_ETCD_MEMBER: &str = "Replace the etcd member as described in docs/kubeadm.md.";

#[cfg(test)]
mod tests {
    use crate::diagnosis::{ALL_RULES, DiagnosisRule, RuleTag};
    use crate::observation::ProbeConfigPrerequisite;
    use crate::platform::Platform;

    #[test]
    fn non_talos_steps_mention_neither_talos_nor_playbooks() {
        let needs_talos = |step: &&str| ["talosctl", "Talos", "defib recover"].iter().any(|term| step.contains(term));
        let can_open = |rule: &&&DiagnosisRule| {
            let needs = rule.probe_kinds.iter().map(|kind| kind.spec().config_requirement);
            needs.into_iter().any(|needs| {
                !matches!(needs, ProbeConfigPrerequisite::TalosCredential | ProbeConfigPrerequisite::LogReceiver)
            })
        };
        let rules = ALL_RULES.iter().filter(can_open).filter(|rule| !rule.has_tag(RuleTag::RequiresTalos));
        let wrong: Vec<&str> = rules
            .filter(|rule| rule.next_steps_for_platform(Platform::Kubeadm).iter().any(needs_talos))
            .map(|rule| rule.name)
            .collect();
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn non_talos_steps_reset_back_off_of_every_down_static_pod() {
        for name in ["apiserver-down", "etcd-member-down", "controller-manager-down", "scheduler-down"] {
            let steps = crate::diagnosis::find_rule(name).unwrap().next_steps_for_platform(Platform::Kubeadm);
            assert!(steps.iter().any(|step| step.contains("`systemctl restart kubelet`")), "{name}");
        }
    }

    #[test]
    fn every_rule_has_one_to_three_steps() {
        for rule in ALL_RULES {
            let name = rule.name;
            let steps = rule.next_steps_for_platform(Platform::Kubeadm);
            assert!((1..=3).contains(&steps.len()) && steps.iter().all(|step| step.ends_with('.')), "{name}");
        }
    }
}
