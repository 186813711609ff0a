//! The troubleshooting steps for k3s, where one process runs etcd, the control plane and the kubelet.
//!
//! `rancher.rs` has the steps that k3s shares with RKE2. The commands are untested. Sources: `cli/certificate.md`,
//! `cli/etcd-snapshot.md`, `advanced.md` and `faq.md` in k3s-io/docs, and `k3s.service`, `pkg/cli` and `pkg/etcd` in
//! k3s-io/k3s. The unit has no start timeout, hence `--no-block`.

use std::sync::LazyLock;

use super::rancher::RancherDistribution;
use super::topic::StepTopic;
use super::{DistributionSteps, RestoreStep};

const K3S: RancherDistribution = RancherDistribution {
    display_name: "k3s",
    binary: "k3s",
    systemd_unit: "k3s",
    stop_step: RestoreStep {
        purpose: "As root on every server node, stop k3s. Power off unreachable server nodes",
        command: "systemctl stop k3s",
    },
};

const CHECK_CONTROLLER_LOGS: &str = "On each server node, as root, check the k3s logs for controller manager and \
    scheduler errors: `journalctl -u k3s -n 100 --no-pager`.";
const RESTART_K3S: &str = "If the other server nodes are healthy, restart k3s on {node}, as root: `systemctl \
    restart --no-block k3s`. This restarts both etcd and the API server, so restart only one node at a time.";

pub(super) static STEPS: LazyLock<DistributionSteps> = LazyLock::new(|| DistributionSteps {
    by_topic: K3S.with_common_rancher_steps(K3S_ONLY_STEPS),
    // systemd restarts k3s without a backoff, and a renewal includes the restart.
    unneeded_topics: &[StepTopic::ResetCrashLoopBackoff, StepTopic::RestartAfterCertRenewal],
    restore: K3S.etcd_restore_steps(),
});

const K3S_ONLY_STEPS: &[(StepTopic, &str)] = &[
    (
        StepTopic::KubeletLog,
        "On the affected node, check the k3s logs, which include the kubelet logs: `journalctl -u k3s -u k3s-agent -n \
         100 \
         --no-pager`. The containerd logs are in `/var/lib/rancher/k3s/agent/containerd/containerd.log`.",
    ),
    (
        StepTopic::ApiserverLog,
        "Check the k3s logs on {node} for API server errors: `journalctl -u k3s -n 100 --no-pager`.",
    ),
    (StepTopic::ControllerManagerLog, CHECK_CONTROLLER_LOGS),
    (StepTopic::SchedulerLog, CHECK_CONTROLLER_LOGS),
    (StepTopic::EtcdLog, "Check the k3s logs on {node} for etcd errors: `journalctl -u k3s -n 100 --no-pager`."),
    (StepTopic::RestartApiserver, RESTART_K3S),
    (StepTopic::RestartKubelet, RESTART_K3S),
    (StepTopic::RestartEtcd, RESTART_K3S),
    (
        StepTopic::VipLog,
        "Check the logs of the VIP manager. For keepalived, run `journalctl -u keepalived -n 50`. For kube-vip, run \
         `k3s crictl logs --tail 50 $(k3s crictl ps -l -q --name '^kube-vip$' --label \
         io.kubernetes.pod.namespace=kube-system)`.",
    ),
    (
        StepTopic::FailOverVip,
        "On the node that holds the VIP, force a failover. For keepalived, run `systemctl stop keepalived`, and start \
         it again once the node's API server is ready. For kube-vip, run `k3s crictl stop --timeout 10 $(k3s crictl ps \
         -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.",
    ),
    (
        StepTopic::SetUpEtcdctl,
        "On a server node, as root, install etcdctl (not included in k3s) and export the certificate paths: `export \
         ETCDCTL_CACERT=/var/lib/rancher/k3s/server/tls/etcd/server-ca.crt \
         ETCDCTL_CERT=/var/lib/rancher/k3s/server/tls/etcd/client.crt \
         ETCDCTL_KEY=/var/lib/rancher/k3s/server/tls/etcd/client.key`.",
    ),
];
