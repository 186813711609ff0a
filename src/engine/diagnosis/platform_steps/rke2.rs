//! The steps for RKE2, where one service runs the kubelet and containerd, and the control plane runs in static pods.
//!
//! Read, not run. Sources: `reference/cli_tools.md`, `reference/logging.md`, `security/certificates.md` and
//! `datastore/backup_restore.md` in rancher/rke2-docs, and `pkg/executor/staticpod`, `pkg/podtemplate` and
//! `rke2-server.service` in rancher/rke2. Pod logs are read from files, because containerd stops with the service.

use super::topic::StepTopic;
use super::{DistributionSteps, RestoreStep};

pub(super) static STEPS: DistributionSteps = DistributionSteps {
    by_topic: &[
        (
            StepTopic::CheckServices,
            "Check the status of RKE2, which runs the kubelet and containerd: `systemctl status rke2-server \
             --no-pager`. Also check the disk space: `df -h`.",
        ),
        (
            StepTopic::KubeletLog,
            "On the affected node, as root, check the RKE2 and kubelet logs: `journalctl -u rke2-server -u \
             rke2-agent -n 100 --no-pager` and `tail -n 100 /var/lib/rancher/rke2/agent/logs/kubelet.log`.",
        ),
        (
            StepTopic::ResetBackoff,
            "If the pod stays in CrashLoopBackOff after you fix the cause, restart RKE2 on one node at a time to \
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
             PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl \
             stop --timeout 30 $(crictl ps -q --name '^kube-apiserver$')`.",
        ),
        (
            StepTopic::RestartEtcd,
            "Restart etcd on {node}, as root: `export PATH=$PATH:/var/lib/rancher/rke2/bin \
             CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop --timeout 10 $(crictl ps -q \
             --name '^etcd$')`.",
        ),
        (
            StepTopic::VipLog,
            "If no node holds the VIP, check the logs of the program that moves it. For keepalived, run `journalctl \
             -u keepalived -n 50`. For kube-vip, run `tail -n 50 \
             /var/log/pods/kube-system_kube-vip-*/kube-vip/*.log`.",
        ),
        (
            StepTopic::FailOverVip,
            "On that node, force a VIP failover. For keepalived, run `systemctl stop keepalived`, and start it again \
             once the node's API server is ready. For kube-vip, run `export PATH=$PATH:/var/lib/rancher/rke2/bin \
             CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop --timeout 10 $(crictl ps -q \
             --name '^kube-vip$')`.",
        ),
        // The container mounts only the server's certificate, which is also valid for clients.
        (
            StepTopic::SetUpEtcdctl,
            "On a server node, as root, define an etcdctl shell function: `export \
             PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; \
             etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert \
             /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt --cert \
             /var/lib/rancher/rke2/server/tls/etcd/server-client.crt --key \
             /var/lib/rancher/rke2/server/tls/etcd/server-client.key \"$@\"; }`.",
        ),
        (
            StepTopic::KubeletCertificate,
            "Check whether the kubelet client certificate has expired: `openssl x509 -noout -enddate -in \
             /var/lib/rancher/rke2/agent/client-kubelet.crt`. Restarting RKE2 on that node renews the certificate.",
        ),
        (
            StepTopic::CheckCertificates,
            "On a server node, as root, check which certificates have expired: `rke2 certificate check`.",
        ),
        (
            StepTopic::RenewAllCertificates,
            "If the CAs are still valid, restart RKE2 on each server node in turn, which renews expired \
             certificates: `systemctl restart --no-block rke2-server`.",
        ),
        (
            StepTopic::RenewNodeCertificates,
            "Renew the certificates on {node}, as root, one node at a time: `systemctl stop rke2-server; rke2 \
             certificate rotate; systemctl start --no-block rke2-server`. This restarts etcd and the API server. If \
             the CA has also expired, replace the CA first.",
        ),
        (
            StepTopic::IssueCredentials,
            "For the etcd certificate, or if the API is down, issue new files on a server node, as root: `cd \
             /var/lib/rancher/rke2/server/tls && defib credentials issue --kubernetes client-ca.crt client-ca.key \
             --server-ca server-ca.crt --etcd etcd/server-ca.crt etcd/server-ca.key --out ~/pki --force`. Then \
             replace the files on defib's host.",
        ),
        (
            StepTopic::EtcdDisk,
            "If etcd hangs again, check the disk on {node}: `df -h /var/lib/rancher/rke2/server/db` and `dmesg -T | \
             tail`.",
        ),
        (
            StepTopic::EtcdMetrics,
            "Add `etcd-expose-metrics: true` to `/etc/rancher/rke2/config.yaml` on {node}, and restart RKE2 on one \
             node at a time. Allow access to port 2381 only from defib's host.",
        ),
        (
            StepTopic::EtcdQuota,
            "If that does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under \
             `etcd-arg` in `/etc/rancher/rke2/config.yaml`.",
        ),
        (
            StepTopic::EtcdCaUnknown,
            "If the certificate is signed by an unknown CA, compare the CA files in \
             `/var/lib/rancher/rke2/server/tls/etcd` on {node} with those on a healthy node.",
        ),
        (
            StepTopic::ForceNewCluster,
            "If etcd previously had a single member, reset the membership on that node as described in \
             docs/k3s-rke2-k0s.md. No data is lost because the new member has none.",
        ),
        (StepTopic::ReplaceMember, "Replace the etcd member as described in docs/k3s-rke2-k0s.md."),
    ],
    // RKE2 replaces a static pod whose certificates have changed.
    unneeded_topics: &[StepTopic::RestartAfterRenewal],
    restore: &[
        RestoreStep {
            purpose: "As root on every server node, stop RKE2. Power off unreachable server nodes",
            command: "systemctl stop rke2-server",
        },
        RestoreStep {
            purpose: "On {node}, back up the etcd data",
            command: "cp -a /var/lib/rancher/rke2/server/db /root/db.backup",
        },
        RestoreStep {
            purpose: "On {node}, remove all other members. First remove the server option, as described in \
                      docs/k3s-rke2-k0s.md",
            command: "rke2 server --cluster-reset",
        },
        RestoreStep {
            purpose: "On {node}, start RKE2 and verify your objects",
            command: "systemctl start --no-block rke2-server",
        },
        RestoreStep {
            purpose: "On each other server node in turn, set the server option to {node} and move the old data away",
            command: "mv /var/lib/rancher/rke2/server/db /var/lib/rancher/rke2/server/db.old",
        },
        RestoreStep {
            purpose: "Start that node, and wait until it is Ready",
            command: "systemctl start --no-block rke2-server",
        },
    ],
};
