//! The troubleshooting steps that apply only with certain evidence.

use crate::diagnosis::apiserver::FIND_BUSIEST_CLIENT_STEP;
use crate::diagnosis::apiserver::crash_looping::FIND_RBAC_BLOCKING_WEBHOOK_STEP;
use crate::diagnosis::apiserver::down::CHECK_KUBELET_AND_RUNTIME_STEP;
use crate::diagnosis::etcd::data_lost;
use crate::diagnosis::etcd::member_down::REBOOT_IF_CAUSE_UNKNOWN_STEP;
use crate::diagnosis::etcd::peer_urls_outdated::RESTORE_PEER_ADDRESSES_STEP;
use crate::diagnosis::kubeadm_steps::{
    READ_APISERVER_LOG_STEP, READ_ETCD_LOG_STEP, READ_KUBELET_LOG_STEP, READ_SERVICE_LOGS_STEP, RESTART_KUBELET_STEP,
    SET_UP_ETCDCTL_STEP,
};
use crate::diagnosis::machine::node_not_ready::INTERPRET_KUBELET_LOG_STEP;
use crate::diagnosis::platform_steps::FIX_SERVICE_ERROR;
use crate::diagnosis::{ClusterEnvironment, DiagnosisRule, TemplateVars};

/// Where steps go among those of the rule. The screen always has room for two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepPlacement {
    First,
    Second,
    /// After the steps that find the log of a process that has exited.
    AfterReadLogSteps,
    ReplaceRuleSteps,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct EvidenceSpecificSteps {
    pub(super) placement: StepPlacement,
    steps: &'static [&'static str],
    /// See [`DiagnosisRule::kubeadm_steps_override`].
    kubeadm_override: &'static [&'static str],
}

impl EvidenceSpecificSteps {
    /// Adapts the steps to the distribution, in the same way as the steps of `rule`.
    pub(super) fn adapt_to_platform(
        &self,
        rule: &DiagnosisRule,
        environment: ClusterEnvironment,
        vars: &TemplateVars<'_>,
    ) -> Vec<&'static str> {
        // Without the name, the steps that `next_steps` appends for particular rules are not repeated.
        DiagnosisRule {
            name: "",
            troubleshooting_steps: self.steps,
            kubeadm_steps_override: self.kubeadm_override,
            ..*rule
        }
        .next_steps(environment, vars)
    }
}

const TALOS_ETCD_LOG_STEP: &str = "Check the etcd logs on {node}: `talosctl -n {address} logs etcd --tail 50`.";
const TALOS_APISERVER_LOG_STEP: &str = "Check the API server logs on {node}: `talosctl -n {address} logs -k \
    kube-system/kube-apiserver-{node}:kube-apiserver`.";
const STUCK_START_STEP: &str = "If the logs show peer timeouts or TLS errors, fix the peer addresses, port 2380 or \
    the certificates. For a cluster ID mismatch or damaged data, replace the member. If etcd is still loading its \
    database, wait and do not restart it.";
const STUCK_READYZ_CHECK_STEP: &str = "Fix whatever is blocking the readiness check, such as a webhook, an aggregated \
    API, a KMS plugin, or an object that cannot be decrypted or decoded. If a webhook blocks startup, disable the \
    admission webhook plugins on one API server and remove that webhook.";
const SERVER_ERROR_STEP: &str = "If the logs show errors from the datastore, a webhook or an aggregated API, fix that \
    dependency. If the logs do not show the failed requests, the error comes from a proxy or from another process on \
    this port.";
const MEMBER_EXITS_STEP: &str = "If the logs report a bad flag, file, address or version, fix it. If the node was \
    rebuilt or its data is damaged, and the other members are healthy, remove this member and add it again with an \
    empty data directory. If the logs end without an error, look for an OOM kill, a failed liveness probe or a cgroup \
    driver mismatch.";
const MEMBER_EXITS_WITHOUT_QUORUM_STEP: &str = "If the logs report a bad flag, file, address or version, fix it. If \
    they show damaged data and no member has an intact copy, back up the data directory and restore a snapshot. If the \
    logs end without an error, look for an OOM kill, a failed liveness probe or a cgroup driver mismatch.";
const APISERVER_EXITS_STEP: &str = "If the logs report a bad flag, file or certificate, fix it or revert the last \
    change. If they show timeouts, check the datastore or webhook involved. If the logs end without an error, look for \
    an OOM kill, a failed liveness probe or a cgroup driver mismatch.";
const CONTROLLER_EXITS_STEP: &str = "Fix the cause of the last error in the logs, or revert the last upgrade. If the \
    error is Unauthorized, renew the client certificate and restart the component. If the error is a timeout or a lost \
    leader election, check for a slow API server, datastore or admission webhook.";
const RAISE_QUOTA_STEP: &str = "Raise etcd's `quota-backend-bytes` on every member and start the members again, or \
    defragment the stopped members with etcdutl. Do not restore from a snapshot; no data was lost.";

/// Whether a step template only lists what a log might say, or applies only if the log shows no cause.
pub fn is_redundant_if_log_shows_cause(template: &str) -> bool {
    [
        STUCK_START_STEP,
        STUCK_READYZ_CHECK_STEP,
        SERVER_ERROR_STEP,
        MEMBER_EXITS_STEP,
        MEMBER_EXITS_WITHOUT_QUORUM_STEP,
        APISERVER_EXITS_STEP,
        CONTROLLER_EXITS_STEP,
        FIND_RBAC_BLOCKING_WEBHOOK_STEP,
        REBOOT_IF_CAUSE_UNKNOWN_STEP,
        CHECK_KUBELET_AND_RUNTIME_STEP,
        READ_KUBELET_LOG_STEP,
        INTERPRET_KUBELET_LOG_STEP,
        FIX_SERVICE_ERROR,
    ]
    .contains(&template)
}

pub(super) static NOSPACE_WITH_ALL_MEMBERS_DOWN: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[
        RAISE_QUOTA_STEP,
        "When etcd is running again, compact the database, defragment each member, and clear the alarm: `talosctl -n \
         {any} etcd alarm disarm`.",
    ],
    kubeadm_override: &[
        RAISE_QUOTA_STEP,
        SET_UP_ETCDCTL_STEP,
        "When etcd is running again, compact the database, defragment each member, and clear the alarm: \
         `etcdctl alarm disarm`.",
    ],
};

pub(super) static GUIDED_DATA_REPAIR: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: data_lost::GUIDED_REPAIR_STEPS,
    kubeadm_override: &[],
};

pub(super) static DEFRAGMENT: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::Second,
    steps: &[
        "If etcd itself is causing the load, defragment it while the other members are healthy: `talosctl -n {address} \
         etcd defrag`.",
    ],
    kubeadm_override: &[
        SET_UP_ETCDCTL_STEP,
        "If etcd itself is causing the load, defragment it on {node} while the other members are healthy: `etcdctl \
         defrag --command-timeout 120s`.",
    ],
};

pub(super) static LARGE_DATABASE: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::Second,
    steps: &[
        "Stop the client that is filling etcd, delete the unneeded objects, and defragment. To count objects by type, \
         run `kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'`.",
    ],
    kubeadm_override: &[],
};

pub(super) static OUTDATED_PEER_ADDRESSES: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[RESTORE_PEER_ADDRESSES_STEP],
    kubeadm_override: &[],
};

pub(super) static UNKNOWN_VOTER: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::Second,
    steps: &[
        "If a voting member's node no longer exists, remove that member once etcd has quorum. If quorum cannot be \
         restored, rebuild etcd from a surviving member's data.",
    ],
    kubeadm_override: &[],
};

pub(super) static MEMBER_REMOVED: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &["Find out why {node} left etcd. If the node is being replaced, finish its removal and delete it from \
         defib.yaml instead of restarting it."],
    kubeadm_override: &[],
};

pub(super) static STUCK_START: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[TALOS_ETCD_LOG_STEP, STUCK_START_STEP],
    kubeadm_override: &[READ_ETCD_LOG_STEP, STUCK_START_STEP],
};

pub(super) static STUCK_JOIN: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[
        "Check why Talos has not started etcd on {node}: `talosctl -n {address} service etcd`.",
        "If etcd cannot join, check ports 2379 and 2380 between the nodes, and look for a stale member to remove: \
         `talosctl -n {other} etcd members`.",
    ],
    kubeadm_override: &[],
};

pub(super) static STUCK_JOIN_WITHOUT_QUORUM: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[
        "Check why Talos has not started etcd on {node}: `talosctl -n {address} service etcd`. If etcd is waiting to \
         join a cluster, this node has no etcd data.",
        "A node cannot join without quorum. Do not bootstrap it, which creates an empty cluster, and do not reset a \
         node that has data. If too few members with data can return, restore from one of them as `defib explain` \
         shows, or from a snapshot.",
    ],
    kubeadm_override: &[],
};

pub(super) static WORKERS_CANNOT_REACH_API: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[
        "Test the connection from an affected node to the API server address in its kubelet configuration. Check DNS, \
         routes, firewalls, proxies and the load balancer. Make sure that no Service uses that address.",
    ],
    kubeadm_override: &[],
};

pub(super) static MEMBER_EXITS: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::AfterReadLogSteps,
    steps: &[MEMBER_EXITS_STEP],
    kubeadm_override: &[],
};

pub(super) static MEMBER_EXITS_WITHOUT_QUORUM: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::AfterReadLogSteps,
    steps: &[MEMBER_EXITS_WITHOUT_QUORUM_STEP],
    kubeadm_override: &[],
};

pub(super) static APISERVER_EXITS: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::AfterReadLogSteps,
    steps: &[APISERVER_EXITS_STEP],
    kubeadm_override: &[],
};

pub(super) static APISERVER_CONTAINER_ABSENT: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[
        "The API server has no container and therefore no logs. Check that its static pod is listed, and why the \
         kubelet has not started it: `talosctl -n {address} get staticpods` and `talosctl -n {address} logs kubelet`.",
        "If the kubelet logs show no cause, restart the kubelet: `talosctl -n {address} service kubelet restart`.",
    ],
    kubeadm_override: &[
        "The API server has no container and therefore no logs. Check that its static pod manifest exists on {node} \
         and is valid.",
        READ_SERVICE_LOGS_STEP,
        RESTART_KUBELET_STEP,
    ],
};

pub(super) static CONTROLLER_EXITS: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::AfterReadLogSteps,
    steps: &[CONTROLLER_EXITS_STEP],
    kubeadm_override: &[],
};

pub(super) static READYZ_DATASTORE_CHECK_FAILS: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[TALOS_ETCD_LOG_STEP],
    kubeadm_override: &[READ_ETCD_LOG_STEP],
};

pub(super) static K3S_WAITS_FOR_DATASTORE: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::ReplaceRuleSteps,
    steps: &[
        READ_APISERVER_LOG_STEP,
        "If k3s is waiting for etcd, start the other server nodes and check port 2380 between them. If it uses an \
         external datastore, check that {node} can reach it.",
    ],
    kubeadm_override: &[],
};

pub(super) static STUCK_READYZ_CHECK: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[TALOS_APISERVER_LOG_STEP, STUCK_READYZ_CHECK_STEP],
    kubeadm_override: &[READ_APISERVER_LOG_STEP, STUCK_READYZ_CHECK_STEP],
};

pub(super) static STUCK_READYZ_CHECK_BEFORE_EXIT: EvidenceSpecificSteps =
    EvidenceSpecificSteps { placement: StepPlacement::First, steps: &[STUCK_READYZ_CHECK_STEP], kubeadm_override: &[] };

pub(super) static SERVER_ERROR: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[TALOS_APISERVER_LOG_STEP, SERVER_ERROR_STEP],
    kubeadm_override: &[READ_APISERVER_LOG_STEP, SERVER_ERROR_STEP],
};

pub(super) static OVERLOAD: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::First,
    steps: &[FIND_BUSIEST_CLIENT_STEP],
    kubeadm_override: &[],
};

pub(super) static POSSIBLE_OVERLOAD: EvidenceSpecificSteps = EvidenceSpecificSteps {
    placement: StepPlacement::Second,
    steps: &[FIND_BUSIEST_CLIENT_STEP],
    kubeadm_override: &[],
};
