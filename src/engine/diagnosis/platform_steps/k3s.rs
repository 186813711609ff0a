//! The steps for k3s, where one process runs etcd, the control plane and the kubelet.
//!
//! Read, not run. Sources: `cli/certificate.md`, `cli/etcd-snapshot.md`, `advanced.md` and `faq.md` in k3s-io/docs, and
//! `k3s.service`, `pkg/cli` and `pkg/etcd` in k3s-io/k3s. The unit has no start timeout, hence `--no-block`.

use super::topic::StepTopic;
use super::{DistributionSteps, RestoreStep};

const LEADER_LOG: &str = "On each server node, as root, check the k3s logs, which include the controller manager \
    and the scheduler: `journalctl -u k3s -n 100 --no-pager`.";
const RESTART_K3S: &str = "If the other server nodes are healthy, restart k3s on {node}, as root: `systemctl \
    restart --no-block k3s`. This restarts both etcd and the API server, so restart only one node at a time.";

pub(super) static STEPS: DistributionSteps = DistributionSteps {
    by_topic: &[
        (
            StepTopic::CheckServices,
            "Check the status of k3s, which runs the kubelet and containerd: `systemctl status k3s --no-pager`. Also \
             check the disk space: `df -h`.",
        ),
        (
            StepTopic::KubeletLog,
            "On the affected node, check the k3s logs, which include the kubelet: `journalctl -u k3s -u k3s-agent -n \
             100 --no-pager`. containerd logs to `/var/lib/rancher/k3s/agent/containerd/containerd.log`.",
        ),
        (
            StepTopic::ApiserverLog,
            "Check the k3s logs on {node}, which include the API server: `journalctl -u k3s -n 100 --no-pager`.",
        ),
        (StepTopic::ControllerManagerLog, LEADER_LOG),
        (StepTopic::SchedulerLog, LEADER_LOG),
        (
            StepTopic::EtcdLog,
            "Check the k3s logs on {node}, which include etcd: `journalctl -u k3s -n 100 --no-pager`.",
        ),
        (StepTopic::RestartApiserver, RESTART_K3S),
        (StepTopic::RestartEtcd, RESTART_K3S),
        (
            StepTopic::VipLog,
            "If no node holds the VIP, check the logs of the program that moves it. For keepalived, run `journalctl \
             -u keepalived -n 50`. For kube-vip, run `k3s crictl logs --tail 50 $(k3s crictl ps -l -q --name \
             '^kube-vip$')`.",
        ),
        (
            StepTopic::FailOverVip,
            "On that node, force a VIP failover. For keepalived, run `systemctl stop keepalived`, and start it again \
             once the node's API server is ready. For kube-vip, run `k3s crictl stop --timeout 10 $(k3s crictl ps -q \
             --name '^kube-vip$')`.",
        ),
        (
            StepTopic::SetUpEtcdctl,
            "On a server node, as root, install etcdctl, which k3s does not include, and set its certificates: \
             `export ETCDCTL_CACERT=/var/lib/rancher/k3s/server/tls/etcd/server-ca.crt \
             ETCDCTL_CERT=/var/lib/rancher/k3s/server/tls/etcd/client.crt \
             ETCDCTL_KEY=/var/lib/rancher/k3s/server/tls/etcd/client.key`.",
        ),
        (
            StepTopic::KubeletCertificate,
            "Check whether the kubelet client certificate has expired: `openssl x509 -noout -enddate -in \
             /var/lib/rancher/k3s/agent/client-kubelet.crt`. Restarting k3s on that node renews the certificate.",
        ),
        (
            StepTopic::CheckCertificates,
            "On a server node, as root, check which certificates have expired: `k3s certificate check`.",
        ),
        (
            StepTopic::RenewAllCertificates,
            "If the CAs are still valid, restart k3s on each server node in turn, which renews expired certificates: \
             `systemctl restart --no-block k3s`.",
        ),
        (
            StepTopic::RenewNodeCertificates,
            "Renew the certificates on {node}, as root, one node at a time: `systemctl stop k3s; k3s certificate \
             rotate; systemctl start --no-block k3s`. This restarts etcd and the API server. If the CA has also \
             expired, replace the CA first.",
        ),
        (
            StepTopic::IssueCredentials,
            "For the etcd certificate, or if the API is down, issue new files on a server node, as root: `cd \
             /var/lib/rancher/k3s/server/tls && defib credentials issue --kubernetes client-ca.crt client-ca.key \
             --server-ca server-ca.crt --etcd etcd/server-ca.crt etcd/server-ca.key --out ~/pki --force`. Then \
             replace the files on defib's host.",
        ),
        (
            StepTopic::EtcdDisk,
            "If etcd hangs again, check the disk on {node}: `df -h /var/lib/rancher/k3s/server/db` and `dmesg -T | \
             tail`.",
        ),
        (
            StepTopic::EtcdMetrics,
            "Add `etcd-expose-metrics: true` to `/etc/rancher/k3s/config.yaml` on {node}, and restart k3s on one \
             node at a time. Allow access to port 2381 only from defib's host.",
        ),
        (
            StepTopic::EtcdQuota,
            "If that does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under \
             `etcd-arg` in `/etc/rancher/k3s/config.yaml`.",
        ),
        (
            StepTopic::EtcdCaUnknown,
            "If the certificate is signed by an unknown CA, compare the CA files in \
             `/var/lib/rancher/k3s/server/tls/etcd` on {node} with those on a healthy node.",
        ),
        (
            StepTopic::ForceNewCluster,
            "If etcd previously had a single member, reset the membership on that node as described in \
             docs/k3s-rke2-k0s.md. No data is lost because the new member has none.",
        ),
        (StepTopic::ReplaceMember, "Replace the etcd member as described in docs/k3s-rke2-k0s.md."),
    ],
    // systemd restarts k3s without a backoff, and a renewal includes the restart.
    unneeded_topics: &[StepTopic::ResetBackoff, StepTopic::RestartAfterRenewal],
    restore: &[
        RestoreStep {
            purpose: "As root on every server node, stop k3s. Power off unreachable server nodes",
            command: "systemctl stop k3s",
        },
        RestoreStep {
            purpose: "On {node}, back up the etcd data",
            command: "cp -a /var/lib/rancher/k3s/server/db /root/db.backup",
        },
        RestoreStep {
            purpose: "On {node}, remove all other members. First remove the server option, as described in \
                      docs/k3s-rke2-k0s.md",
            command: "k3s server --cluster-reset",
        },
        RestoreStep {
            purpose: "On {node}, start k3s and verify your objects",
            command: "systemctl start --no-block k3s",
        },
        RestoreStep {
            purpose: "On each other server node in turn, set the server option to {node} and move the old data away",
            command: "mv /var/lib/rancher/k3s/server/db /var/lib/rancher/k3s/server/db.old",
        },
        RestoreStep {
            purpose: "Start that node, and wait until it is Ready",
            command: "systemctl start --no-block k3s",
        },
    ],
};
