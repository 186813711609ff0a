//! The troubleshooting steps for an unknown distribution and for external etcd. They say what to look for, and name no
//! unit, path or tool that the node may not have.

use super::topic::StepTopic;

/// A troubleshooting step for every topic. Also the fallback where a distribution has no step of its own.
pub(super) static STEPS: &[(StepTopic, &str)] = &[
    (
        StepTopic::CheckServices,
        "Check that the kubelet and the container runtime are running, and that the node has free disk space.",
    ),
    (StepTopic::KubeletLog, "On the affected node, check the logs of the kubelet and the container runtime."),
    (StepTopic::KubeletCertificate, "Check whether the kubelet's client certificate has expired."),
    (
        StepTopic::ResetCrashLoopBackoff,
        "If the component is a static pod and stays in CrashLoopBackOff after you fix the cause, restart the kubelet \
         to reset the backoff.",
    ),
    (StepTopic::RestartKubelet, "Fix any cause that the logs show, then restart the kubelet on {node}."),
    (StepTopic::ApiserverLog, "Check the API server logs on {node}. Look for the last error before an exit."),
    (
        StepTopic::ControllerManagerLog,
        "On each control plane node, check that kube-controller-manager is running, and look for errors in its \
         logs.",
    ),
    (
        StepTopic::SchedulerLog,
        "On each control plane node, check that kube-scheduler is running, and look for errors in its logs.",
    ),
    (
        StepTopic::RestartApiserver,
        "Restart the API server on {node}, one node at a time. If the same service runs the datastore, first check \
         that the other nodes are healthy.",
    ),
    (StepTopic::VipLog, "Check the logs of the VIP manager, such as kube-vip or keepalived."),
    (
        StepTopic::FailOverVip,
        "On the node that holds the VIP, force a failover in the VIP manager, such as kube-vip or keepalived.",
    ),
    (
        StepTopic::CheckCertificates,
        "On a control plane node, check the expiry dates of the control plane certificates and their CAs.",
    ),
    (
        StepTopic::RenewAllCertificates,
        "If the CAs are still valid, renew the certificates on every node with your distribution's tools, and restart \
         the components that use them.",
    ),
    (
        StepTopic::RenewNodeCertificates,
        "If the CA has expired, replace it first. Renew the certificates on {node} with your distribution's tools.",
    ),
    (
        StepTopic::RestartAfterCertRenewal,
        "Restart any component that has not loaded the renewed certificates, one node at a time.",
    ),
    (
        StepTopic::IssueCredentials,
        "If the API is down, or if defib also has an etcd certificate, issue new files from the CAs (see `defib \
         credentials issue --help`). Then replace the files on defib's host.",
    ),
    (
        StepTopic::DatastoreAccess,
        "Check the API server's connection to its datastore, including the address, the client certificate and the \
         firewall rules.",
    ),
    (
        StepTopic::ReorderEtcdServers,
        "If the node cannot be recovered, configure the remaining API servers to use a healthy etcd member first.",
    ),
    (
        StepTopic::SetUpEtcdctl,
        "Set up etcdctl with the endpoint of one etcd member, the etcd CA and a client certificate.",
    ),
    (
        StepTopic::EtcdLog,
        "Check the etcd logs on {node}. Look for the last error before an exit, and for disk or certificate errors.",
    ),
    (StepTopic::RestartEtcd, "If the other members are healthy, restart etcd on {node}."),
    (
        StepTopic::EtcdDisk,
        "If etcd hangs again, check the free space on etcd's disk on {node}, and look for disk errors in the kernel \
         log.",
    ),
    (StepTopic::EtcdMemoryLimit, "Check whether the service or container that runs etcd on {node} has a memory limit."),
    (
        StepTopic::EtcdMetrics,
        "Add `http://{address}:2381` to etcd's `listen-metrics-urls` option on {node}. Allow access to that port \
         only from defib's host.",
    ),
    (
        StepTopic::EtcdQuota,
        "If defragmenting does not free enough space, delete unneeded objects or raise etcd's `quota-backend-bytes` \
         option.",
    ),
    (StepTopic::EtcdCaExpired, "If the etcd CA has expired, do not restart anything. Replace the CA first."),
    (
        StepTopic::EtcdCaUnknown,
        "If the certificate is signed by an unknown CA, compare the etcd CA on {node} with the CA on a healthy node.",
    ),
    (
        StepTopic::ForceNewCluster,
        "If this was a single-member cluster, restart the original member with etcd's `force-new-cluster` option, \
         then remove the option. No data is lost because the new member has none.",
    ),
    (
        StepTopic::ReplaceMember,
        "If the other members are healthy, remove the member, move its data directory aside and add it again. Follow \
         the documentation of the tool that installed etcd.",
    ),
];
