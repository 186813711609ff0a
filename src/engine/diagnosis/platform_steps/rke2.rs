//! The troubleshooting steps for RKE2, where one service runs the kubelet and containerd, and the control plane runs in
//! static pods.
//!
//! `rancher.rs` has the steps that RKE2 shares with k3s. The commands are untested. Sources: `reference/cli_tools.md`,
//! `reference/logging.md`, `security/certificates.md` and `datastore/backup_restore.md` in rancher/rke2-docs, and
//! `pkg/executor/staticpod`, `pkg/podtemplate` and `rke2-server.service` in rancher/rke2. Pod logs are read from files,
//! because containerd stops with the service.

use std::sync::LazyLock;

use super::rancher::RancherDistribution;
use super::topic::StepTopic;
use super::{DistributionSteps, RestoreStep};

const RKE2: RancherDistribution = RancherDistribution {
    display_name: "RKE2",
    binary: "rke2",
    systemd_unit: "rke2-server",
    // The unit has `KillMode=process`, so the static pods survive `systemctl stop`.
    stop_step: RestoreStep {
        purpose: "As root on every server node, stop RKE2 and all pods, including etcd. Power off unreachable server \
                  nodes",
        command: "PATH=$PATH:/usr/local/bin:/opt/rke2/bin rke2-killall.sh",
    },
};

pub(super) static STEPS: LazyLock<DistributionSteps> = LazyLock::new(|| DistributionSteps {
    by_topic: RKE2.with_common_rancher_steps(RKE2_ONLY_STEPS),
    // RKE2 replaces a static pod whose certificates have changed.
    unneeded_topics: &[StepTopic::RestartAfterCertRenewal],
    restore: RKE2.etcd_restore_steps(),
});

const RKE2_ONLY_STEPS: &[(StepTopic, &str)] = &[
    (
        StepTopic::RestartKubelet,
        "Fix any cause that the logs show. If the other server nodes are healthy, restart RKE2 on {node}, as root: \
         `systemctl restart --no-block rke2-server`.",
    ),
    (
        StepTopic::KubeletLog,
        "On the affected node, as root, check the RKE2 and kubelet logs: `journalctl -u rke2-server -u \
         rke2-agent -n 100 --no-pager` and `tail -n 100 /var/lib/rancher/rke2/agent/logs/kubelet.log`.",
    ),
    (
        StepTopic::ResetCrashLoopBackoff,
        "If the pod is in CrashLoopBackOff after you fix the cause, restart RKE2 on one node at a time to \
         reset the backoff: `systemctl restart --no-block rke2-server`.",
    ),
    (
        StepTopic::ApiserverLog,
        "Check the API server logs on {node}, as root: `tail -n 50 \
         /var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*.log`.",
    ),
    (
        StepTopic::ControllerManagerLog,
        "On each server node, as root, check the logs: `tail -n 50 \
         /var/log/pods/kube-system_kube-controller-manager-*/kube-controller-manager/*.log`.",
    ),
    (
        StepTopic::SchedulerLog,
        "On each server node, as root, check the logs: `tail -n 50 \
         /var/log/pods/kube-system_kube-scheduler-*/kube-scheduler/*.log`.",
    ),
    (
        StepTopic::EtcdLog,
        "Check the etcd logs on {node}, as root: `tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log`.",
    ),
    (
        StepTopic::RestartApiserver,
        "Restart the API server container on {node}, as root, one node at a time: `export \
         PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop \
         --timeout 30 $(crictl ps -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`.",
    ),
    (
        StepTopic::RestartEtcd,
        "Restart etcd on {node}, as root: `export PATH=$PATH:/var/lib/rancher/rke2/bin \
         CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop --timeout 10 $(crictl ps -q --name \
         '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`.",
    ),
    (
        StepTopic::EtcdMemoryLimit,
        "Check whether etcd reached its own memory limit: `kubectl -n kube-system describe pod etcd-{node}`.",
    ),
    (
        StepTopic::VipLog,
        "Check the logs of the VIP manager. For keepalived, run `journalctl \
         -u keepalived -n 50`. For kube-vip, run `tail -n 50 \
         /var/log/pods/kube-system_kube-vip-*/kube-vip/*.log`.",
    ),
    (
        StepTopic::FailOverVip,
        "On the node that holds the VIP, force a failover. For keepalived, run `systemctl stop keepalived`, and start \
         it again once the node's API server is ready. For kube-vip, run `export PATH=$PATH:/var/lib/rancher/rke2/bin \
         CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop --timeout 10 $(crictl ps -q --name \
         '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.",
    ),
    // The container mounts only the server's certificate, which is also valid for clients.
    (
        StepTopic::SetUpEtcdctl,
        "On a server node, as root, define an etcdctl shell function: `export PATH=$PATH:/var/lib/rancher/rke2/bin \
         CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; etcdctl() { crictl exec $(crictl ps -q --name \
         '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert \
         /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt --cert \
         /var/lib/rancher/rke2/server/tls/etcd/server-client.crt --key \
         /var/lib/rancher/rke2/server/tls/etcd/server-client.key \"$@\"; }`.",
    ),
];
