//! The troubleshooting steps for k0s, where one service runs etcd and the control plane as child processes, and logs
//! for all of them.
//!
//! The commands are untested. Sources: `troubleshooting/logs.md`, `backup.md`, `remove_controller.md`,
//! `configuration.md`, `pkg/certificate`, `pkg/component` and `pkg/supervisor` in k0sproject/k0s.

use super::topic::StepTopic;
use super::{DistributionSteps, RestoreStep};

const RESTART_K0S: &str = "If the other controller nodes are healthy, restart k0s on {node}, as root: `systemctl \
    restart k0scontroller`. This restarts both etcd and the API server, so restart only one node at a time.";

pub(super) static STEPS: DistributionSteps = DistributionSteps {
    by_topic: &[
        (
            StepTopic::CheckServices,
            "Check the status of k0s, which runs the kubelet and containerd if the node is also a worker: \
             `systemctl status k0scontroller --no-pager`. Also check the disk space: `df -h`.",
        ),
        (
            StepTopic::KubeletLog,
            "On the affected node, check the k0s logs for kubelet and containerd errors: `journalctl -u k0scontroller \
             -u k0sworker -n 100 --no-pager`.",
        ),
        (
            StepTopic::KubeletCertificate,
            "Check whether the kubelet client certificate has expired: `openssl x509 -noout -enddate -in \
             /var/lib/k0s/kubelet/pki/kubelet-client-current.pem`.",
        ),
        (
            StepTopic::ApiserverLog,
            "Check the API server logs on {node}: `journalctl -u k0scontroller -n 5000 --no-pager | grep \
             component=kube-apiserver | tail -n 50`.",
        ),
        (
            StepTopic::ControllerManagerLog,
            "On each controller node, check the logs: `journalctl -u k0scontroller -n 5000 --no-pager | grep \
             component=kube-controller-manager | tail -n 50`.",
        ),
        (
            StepTopic::SchedulerLog,
            "On each controller node, check the logs: `journalctl -u k0scontroller -n 5000 --no-pager | grep \
             component=kube-scheduler | tail -n 50`.",
        ),
        (
            StepTopic::EtcdLog,
            "Check the etcd logs on {node}: `journalctl -u k0scontroller -n 5000 --no-pager | grep component=etcd | \
             tail -n 50`.",
        ),
        (StepTopic::RestartApiserver, RESTART_K0S),
        (StepTopic::RestartEtcd, RESTART_K0S),
        (
            StepTopic::VipLog,
            "Check the logs of the VIP manager. For the load balancing built \
             into k0s, run `journalctl -u k0scontroller -n 5000 --no-pager | grep component=keepalived | tail -n \
             50`.",
        ),
        (
            StepTopic::CheckCertificates,
            "On a controller node, as root, check whether the CA has expired: `openssl x509 -noout -enddate -in \
             /var/lib/k0s/pki/ca.crt`.",
        ),
        (
            StepTopic::RenewAllCertificates,
            "If the CAs are still valid, restart k0s on each controller node in turn to issue new certificates: \
             `systemctl restart k0scontroller`.",
        ),
        (
            StepTopic::RenewNodeCertificates,
            "If the CA has expired, replace it first. Restart k0s on {node} to issue new certificates: `systemctl \
             restart k0scontroller`. This restarts etcd and the API server, so restart only one node at a time.",
        ),
        (
            StepTopic::IssueCredentials,
            "If the API is down, issue new files on a controller node, as root: `cd /var/lib/k0s/pki && defib \
             credentials issue --kubernetes ca.crt ca.key --out ~/pki --force`. Then replace the files on defib's \
             host.",
        ),
        (
            StepTopic::SetUpEtcdctl,
            "On a controller node, as root, install etcdctl (not included in k0s) and export the certificate paths: \
             `export ETCDCTL_CACERT=/var/lib/k0s/pki/etcd/ca.crt \
             ETCDCTL_CERT=/var/lib/k0s/pki/apiserver-etcd-client.crt \
             ETCDCTL_KEY=/var/lib/k0s/pki/apiserver-etcd-client.key`.",
        ),
        (
            StepTopic::EtcdDisk,
            "If etcd hangs again, check the disk on {node}: `df -h /var/lib/k0s/etcd` and `dmesg -T | tail`.",
        ),
        (
            StepTopic::EtcdQuota,
            "If defragmenting does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under \
             `spec.storage.etcd.extraArgs` in the k0s configuration.",
        ),
        (StepTopic::ReplaceMember, "Replace the etcd member as described in docs/k3s-rke2-k0s.md."),
    ],
    // k0s restarts its child processes without a backoff, and a renewal includes the restart.
    unneeded_topics: &[StepTopic::ResetCrashLoopBackoff, StepTopic::RestartAfterCertRenewal],
    restore: &[
        RestoreStep {
            purpose: "As root on {node}, while etcd is running, back up the cluster. If k0s has no configuration file, \
                      first create one as described in docs/k3s-rke2-k0s.md",
            command: "k0s backup --save-path /root",
        },
        RestoreStep {
            purpose: "Check that the archive has both files that a restore needs. Then follow docs/k3s-rke2-k0s.md, \
                      and do not reset {node} before the archive passes the checks there",
            command: "tar -tzf \"$(ls -t /root/k0s_backup_*.tar.gz | head -n 1)\" k0s.yaml etcd-snapshot.db",
        },
    ],
};
