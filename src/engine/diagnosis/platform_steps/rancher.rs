//! The troubleshooting and etcd restore steps that k3s and RKE2 share. `k3s.rs` and `rke2.rs` list the sources.

use super::RestoreStep;
use super::topic::StepTopic;

/// The names that differ between k3s and RKE2. The methods leak their results, so call them only to initialize a
/// static.
pub(super) struct RancherDistribution {
    /// Replaces `{distribution}`.
    pub(super) display_name: &'static str,
    /// Replaces `{binary}`, which also names the data and configuration directories.
    pub(super) binary: &'static str,
    /// Replaces `{unit}`.
    pub(super) systemd_unit: &'static str,
    /// Stops the service and etcd on every server node.
    pub(super) stop_step: RestoreStep,
}

impl RancherDistribution {
    pub(super) fn with_common_rancher_steps(
        &self,
        own_steps: &[(StepTopic, &'static str)],
    ) -> &'static [(StepTopic, &'static str)] {
        let mut steps = own_steps.to_vec();
        steps.extend(SHARED_STEPS.iter().map(|&(topic, step)| (topic, self.fill_in_names(step))));
        steps.leak()
    }

    pub(super) fn etcd_restore_steps(&self) -> &'static [RestoreStep] {
        let steps = [&self.stop_step].into_iter().chain(RESTORE_STEPS).map(|step| RestoreStep {
            purpose: self.fill_in_names(step.purpose),
            command: self.fill_in_names(step.command),
        });
        Vec::from_iter(steps).leak()
    }

    fn fill_in_names(&self, template: &str) -> &'static str {
        template
            .replace("{distribution}", self.display_name)
            .replace("{binary}", self.binary)
            .replace("{unit}", self.systemd_unit)
            .leak()
    }
}

const SHARED_STEPS: &[(StepTopic, &str)] = &[
    (
        StepTopic::CheckServices,
        "Check the status of {distribution}, which runs the kubelet and containerd: `systemctl status {unit} \
         --no-pager`. Also check the disk space: `df -h`.",
    ),
    (
        StepTopic::KubeletCertificate,
        "Check whether the kubelet client certificate has expired: `openssl x509 -noout -enddate -in \
         /var/lib/rancher/{binary}/agent/client-kubelet.crt`. Restarting {distribution} on that node renews the \
         certificate.",
    ),
    (
        StepTopic::CheckCertificates,
        "On a server node, as root, check which certificates have expired: `{binary} certificate check`.",
    ),
    (
        StepTopic::RenewAllCertificates,
        "If the CAs are still valid, restart {distribution} on each server node in turn to renew the expired \
         certificates: `systemctl restart --no-block {unit}`.",
    ),
    (
        StepTopic::RenewNodeCertificates,
        "If the CA has expired, replace it first. Renew the certificates on {node}, as root, one node at a time: \
         `systemctl stop {unit}; {binary} certificate rotate; systemctl start --no-block {unit}`. This restarts etcd \
         and the API server.",
    ),
    (
        StepTopic::IssueCredentials,
        "For the etcd certificate, or if the API is down, issue new files on a server node, as root: `cd \
         /var/lib/rancher/{binary}/server/tls && defib credentials issue --kubernetes client-ca.crt client-ca.key \
         --server-ca server-ca.crt --etcd etcd/server-ca.crt etcd/server-ca.key --out ~/pki --force`. Then replace the \
         files on defib's host.",
    ),
    (
        StepTopic::EtcdDisk,
        "If etcd hangs again, check the disk on {node}: `df -h /var/lib/rancher/{binary}/server/db/etcd` and `dmesg -T \
         | tail`.",
    ),
    (
        StepTopic::EtcdMetrics,
        "Add `etcd-expose-metrics: true` to `/etc/rancher/{binary}/config.yaml` on {node}, and restart {distribution} \
         on one node at a time. Allow access to port 2381 only from defib's host.",
    ),
    (
        StepTopic::EtcdQuota,
        "If defragmenting does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under \
         `etcd-arg` in `/etc/rancher/{binary}/config.yaml`.",
    ),
    (
        StepTopic::EtcdCaUnknown,
        "If the certificate is signed by an unknown CA, compare the CA files in \
         `/var/lib/rancher/{binary}/server/tls/etcd` on {node} with those on a healthy node.",
    ),
    (
        StepTopic::ForceNewCluster,
        "If this was a single-member cluster, reset the membership on the original node as described in \
         docs/k3s-rke2-k0s.md. No data is lost because the new member has none.",
    ),
    (StepTopic::ReplaceMember, "Replace the etcd member as described in docs/k3s-rke2-k0s.md."),
];

/// The steps after [`RancherDistribution::stop_step`].
const RESTORE_STEPS: &[RestoreStep] = &[
    RestoreStep {
        purpose: "On every server node, check that etcd has stopped. Continue only if this prints nothing",
        command: "ss -Hltn 'sport = :2379'",
    },
    RestoreStep {
        purpose: "On {node}, back up the etcd data",
        command: "cp -a /var/lib/rancher/{binary}/server/db /root/db.backup",
    },
    RestoreStep {
        purpose: "On {node}, remove the server option as described in docs/k3s-rke2-k0s.md. Then remove all other \
                  members",
        command: "{binary} server --cluster-reset",
    },
    RestoreStep {
        purpose: "On {node}, start {distribution} and verify your objects",
        command: "systemctl start --no-block {unit}",
    },
    RestoreStep {
        purpose: "On {node}, print the token. On each other server node, set the token option to it, set the server \
                  option to {node} and remove cluster-init",
        command: "cat /var/lib/rancher/{binary}/server/token",
    },
    // `db` or `db/etcd` may be a mount point, so only the contents move.
    RestoreStep {
        purpose: "On each other server node in turn, move the old data aside, start {distribution} and wait until the \
                  node is Ready",
        command: "cd /var/lib/rancher/{binary}/server/db && mv etcd/* \"$(mktemp -d etcd.old.XXXX)\" && systemctl \
                  start --no-block {unit}",
    },
];
