//! The topics of the kubeadm steps that differ between distributions, and how each is recognized.

/// What a kubeadm step asks the operator to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepTopic {
    CheckServices,
    KubeletLog,
    KubeletCertificate,
    ResetCrashLoopBackoff,
    RestartKubelet,
    ApiserverLog,
    ControllerManagerLog,
    SchedulerLog,
    RestartApiserver,
    VipLog,
    FailOverVip,
    CheckCertificates,
    RenewAllCertificates,
    RenewNodeCertificates,
    RestartAfterCertRenewal,
    IssueCredentials,
    DatastoreAccess,
    ReorderEtcdServers,
    SetUpEtcdctl,
    EtcdLog,
    RestartEtcd,
    EtcdDisk,
    EtcdMemoryLimit,
    EtcdMetrics,
    EtcdQuota,
    EtcdCaExpired,
    EtcdCaUnknown,
    ForceNewCluster,
    ReplaceMember,
}

/// A step has the first topic whose text it contains.
pub(super) const TOPIC_BY_STEP_SUBSTRING: &[(&str, StepTopic)] = &[
    ("`etcdctl() {", StepTopic::SetUpEtcdctl),
    ("`systemctl is-active kubelet containerd`", StepTopic::CheckServices),
    ("`journalctl -u kubelet ", StepTopic::KubeletLog),
    ("/var/lib/kubelet/pki/", StepTopic::KubeletCertificate),
    ("backoff: `systemctl restart kubelet`", StepTopic::ResetCrashLoopBackoff),
    ("under maintenance, restart the ", StepTopic::RestartKubelet),
    ("etcd client certificate", StepTopic::DatastoreAccess),
    ("first in `--etcd-servers`", StepTopic::ReorderEtcdServers),
    ("`kubeadm certs check-expiration`", StepTopic::CheckCertificates),
    ("`kubeadm certs renew all` on every", StepTopic::RenewAllCertificates),
    ("`kubeadm certs renew all`", StepTopic::RenewNodeCertificates),
    ("ps -q --name '^(etcd|kube-(apiserver|", StepTopic::RestartAfterCertRenewal),
    ("defib credentials issue --kubernetes ca.crt", StepTopic::IssueCredentials),
    ("ps -l -q --name '^kube-apiserver$'", StepTopic::ApiserverLog),
    ("ps -l -q --name '^kube-controller-manager$'", StepTopic::ControllerManagerLog),
    ("ps -l -q --name '^kube-scheduler$'", StepTopic::SchedulerLog),
    ("ps -l -q --name '^kube-vip$'", StepTopic::VipLog),
    ("ps -l -q --name '^etcd$'", StepTopic::EtcdLog),
    ("ps -q --name '^kube-apiserver$'", StepTopic::RestartApiserver),
    ("ps -q --name '^kube-vip$'", StepTopic::FailOverVip),
    ("ps -q --name '^etcd$'", StepTopic::RestartEtcd),
    ("`df -h /var/lib/etcd`", StepTopic::EtcdDisk),
    ("describe pod etcd-", StepTopic::EtcdMemoryLimit),
    ("`--listen-metrics-urls=", StepTopic::EtcdMetrics),
    ("`--quota-backend-bytes`", StepTopic::EtcdQuota),
    ("CA first (`/etc/kubernetes/pki/etcd/", StepTopic::EtcdCaExpired),
    ("copy `/etc/kubernetes/pki/etcd/", StepTopic::EtcdCaUnknown),
    ("`--force-new-cluster`", StepTopic::ForceNewCluster),
    ("member as described in docs/etcd-recovery.md", StepTopic::ReplaceMember),
];

impl StepTopic {
    /// Returns `None` for a step that is the same on every distribution.
    pub(super) fn of_step(step: &str) -> Option<StepTopic> {
        TOPIC_BY_STEP_SUBSTRING.iter().find(|(marker, _)| step.contains(marker)).map(|(_, topic)| *topic)
    }

    pub(super) fn is_about_datastore(self) -> bool {
        matches!(
            self,
            StepTopic::DatastoreAccess
                | StepTopic::ReorderEtcdServers
                | StepTopic::SetUpEtcdctl
                | StepTopic::EtcdLog
                | StepTopic::RestartEtcd
                | StepTopic::EtcdDisk
                | StepTopic::EtcdMemoryLimit
                | StepTopic::EtcdMetrics
                | StepTopic::EtcdQuota
                | StepTopic::EtcdCaExpired
                | StepTopic::EtcdCaUnknown
                | StepTopic::ForceNewCluster
                | StepTopic::ReplaceMember
        )
    }
}
