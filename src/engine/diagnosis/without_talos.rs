//! Steps that several rules give for machines that do not run Talos, such as those of kubeadm.
//!
//! defib repairs nothing on such machines. Steps that take more than three lines are in `docs/kubeadm.md`.

/// `etcdctl` runs in etcd's own container, with the files where kubeadm keeps them.
pub(super) const ETCDCTL: &str = "On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key \"$@\"; }`.";
pub(super) const ETCD_LOG: &str =
    "See its log on {node}, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.";
pub(super) const API_LOG: &str =
    "See its log on {node}, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$')`.";
pub(super) const KUBELET_LOG: &str = "If the log names no cause, see whether both services run: `systemctl is-active kubelet containerd`. If one does not, see why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.";
pub(super) const END_BACK_OFF: &str = "When the cause is gone, the kubelet may still wait for minutes in CrashLoopBackOff. End the wait: `systemctl restart kubelet`.";
pub(super) const RENEW: &str =
    "If the CAs at the end of that list are valid, run `kubeadm certs renew all` on every control-plane node.";
pub(super) const RENEW_HERE: &str =
    "Renew it on {node}, as root: `kubeadm certs renew all`. If the CA has expired, too, replace the CA first.";
pub(super) const RESTART: &str = "Then restart the control plane there, one node after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.";
pub(super) const USE_A_NODE: &str = "Use a node's own address for now: `kubectl -s https://{ready}:{port} get nodes`.";
pub(super) const HOLDER: &str = "See which node holds the address. On each: `ip address | grep -F ' {vip-address}/'`.";
pub(super) const ISSUE: &str = "On a control-plane node, as root, in `/etc/kubernetes/pki`: `defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out ~/pki --force`.";
pub(super) const PUT: &str = "Put the new files in place of the old ones on defib's host. If defib runs as a service: `sudo systemctl restart defib`.";
pub(super) const REPLACE: &str = "Then replace the member: docs/kubeadm.md says how.";

#[cfg(test)]
mod tests {
    use crate::diagnosis::{ALL, Rule, Tag};
    use crate::observation::Needs;

    #[test]
    fn without_talos_nobody_is_told_to_use_talosctl_or_a_playbook() {
        let foreign = |step: &&str| ["talosctl", "Talos", "defib recover"].iter().any(|word| step.contains(word));
        let opens = |rule: &&&Rule| {
            let needs = rule.reads.iter().map(|kind| kind.spec().needs);
            needs.into_iter().any(|needs| !matches!(needs, Needs::Talos | Needs::Logs))
        };
        let open = ALL.iter().filter(opens).filter(|rule| !rule.is(Tag::OnlyWithTalos));
        let wrong: Vec<&str> =
            open.filter(|rule| rule.steps(false).iter().any(foreign)).map(|rule| rule.name).collect();
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn without_talos_every_static_pod_that_is_down_has_the_step_that_ends_its_back_off() {
        for name in ["apiserver-down", "etcd-member-down", "controller-manager-down", "scheduler-down"] {
            let steps = crate::diagnosis::rule(name).unwrap().steps(false);
            assert!(steps.iter().any(|step| step.contains("`systemctl restart kubelet`")), "{name}");
        }
    }

    #[test]
    fn every_rule_says_what_to_do_in_three_lines_at_most() {
        for rule in ALL {
            let (name, steps) = (rule.name, rule.steps(false));
            assert!((1..=3).contains(&steps.len()) && steps.iter().all(|step| step.ends_with('.')), "{name}");
        }
    }
}
