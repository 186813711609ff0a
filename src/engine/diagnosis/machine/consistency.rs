//! A node whose files disagree with each other, with its processes, or with the other nodes.
//!
//! A process reads most files only when it starts, so these faults often stay hidden until the next restart.

use std::collections::BTreeMap;

use crate::diagnosis::replica_comparison::{absent_unless_peer_unknown, nodes_outvoting};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{Job, MachineIdentity, NodeConsistency, NodeName, ProbeKind, ServiceAccountKeys};
use crate::reason::{UnknownVerdictReason, join_with_and, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// Two probes in a row must agree, because an operator writes a certificate and its key one after the other.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(35_000);

pub(crate) static NOT_APPLIED_RULE: DiagnosisRule = DiagnosisRule {
    name: "config-not-applied",
    description: "a static pod has two manifests, a process has other flags than its manifest after 1 minute, or \
                  Talos keeps refusing a part of the machine configuration",
    title: "the configuration of {node} is not in effect",
    past_title: "the configuration of {node} was not in effect",
    component: Component::Kubelet,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("config not applied"),
        RuleTag::RequiresNodeAccess,
        RuleTag::PluralTitle(
            "the configurations of {node} are not in effect",
            "the configurations of {node} were not in effect",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeConsistency, ProbeKind::ServiceAccountKeys],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        with_consistency(view, node, |own| {
            let accepted = view.node_probe_data::<ServiceAccountKeys>(node).ok();
            let key = own.signing_key_id.as_ref().zip(accepted).filter(|(key, keys)| !keys.key_ids.contains(key));
            let key = key.map(|_| "the API server does not accept the service account signing key on disk".to_owned());
            RuleVerdict::raised_if_any(own.unapplied_config.iter().cloned().chain(key))
        })
    }),
};

pub(crate) static DIFFERS_RULE: DiagnosisRule = DiagnosisRule {
    name: "config-differs",
    description: "a CA, or a flag that must be the same on all nodes, has nothing in common with the other nodes",
    title: "the configuration of {node} differs from the other nodes",
    past_title: "the configuration of {node} differed from the other nodes",
    component: Component::Machine,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle("the configurations of {node} differ", "the configurations of {node} differed"),
    ],
    probe_kinds: &[ProbeKind::NodeConsistency],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| compare_nodes(view, node, |own| &own.shared_values, was_open)),
};

pub(crate) static TOKEN_FLAGS_RULE: DiagnosisRule = DiagnosisRule {
    name: "token-flags-differ",
    description: "the API server has other token issuers or audiences than the other API servers, so they reject each \
                  other's service account tokens with status 401",
    title: "the API server on {node} rejects valid tokens",
    past_title: "the API server on {node} rejected valid tokens",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::FailsJob(Job::AcceptTokens),
        RuleTag::Label("rejects tokens"),
        RuleTag::RequiresNodeAccess,
        RuleTag::PluralTitle(
            "the API servers on {node} reject valid tokens",
            "the API servers on {node} rejected valid tokens",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeConsistency],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess_token_flags),
};

pub(crate) static INVALID_CERTIFICATE_RULE: DiagnosisRule = DiagnosisRule {
    name: "certificate-file-invalid",
    description: "a certificate on the node is not signed by its CA, or belongs to another key or another node",
    title: "a certificate on {node} is invalid",
    past_title: "a certificate on {node} was invalid",
    component: Component::Machine,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("invalid certificate"),
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle("certificates on {node} are invalid", "certificates on {node} were invalid"),
    ],
    probe_kinds: &[ProbeKind::NodeConsistency],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        with_consistency(view, node, |own| RuleVerdict::raised_if_any(own.invalid_certificates.iter().cloned()))
    }),
};

pub(crate) static HOSTNAME_RULE: DiagnosisRule = DiagnosisRule {
    name: "hostname-changed",
    description: "the machine at the node's address used to have the node's name, and now has another. Over SSH, a \
                  new login reports this as `ssh-failing`",
    title: "the hostname of {node} has changed",
    past_title: "the hostname of {node} had changed",
    component: Component::Machine,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle("the hostnames of {node} have changed", "the hostnames of {node} had changed")],
    probe_kinds: &[ProbeKind::MachineIdentity],
    // A booting machine has a default name until DHCP gives it its own.
    debounce_timing: DebounceTiming::open_after_ms(60_000),
    thresholds: &[],
    assessor: Assessor::Node(assess_hostname),
};

pub(super) fn with_consistency(
    view: &ClusterView<'_>,
    node: &NodeName,
    assess: impl FnOnce(&NodeConsistency) -> RuleVerdict,
) -> RuleVerdict {
    view.node_probe_data::<NodeConsistency>(node).map_or_else(RuleVerdict::Unknown, assess)
}

fn assess_token_flags(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    // An open finding would never close. The test of the tokens replaces it.
    if !finding_was_open && view.node_probe_data::<NodeConsistency>(node).is_ok_and(|own| own.are_flags_hidden) {
        let reason = reason!("Talos shows the API server's flags only to `os:admin`");
        return RuleVerdict::Unknown(UnknownVerdictReason::NotProvided(ProbeKind::NodeConsistency, reason));
    }
    compare_nodes(view, node, |own| &own.token_flags, finding_was_open)
}

fn compare_nodes(
    view: &ClusterView<'_>,
    node: &NodeName,
    values: fn(&NodeConsistency) -> &BTreeMap<String, Vec<String>>,
    finding_was_open: bool,
) -> RuleVerdict {
    let describe = |name: &String| {
        let values_on = |peer| Some((peer, values(view.node_probe_data(peer).ok()?).get(name)?.as_slice()));
        let others = nodes_outvoting(node, view.nodes().iter().filter_map(values_on));
        (!others.is_empty()).then(|| format!("{name} differs from {}", join_with_and(&others)))
    };
    match with_consistency(view, node, |own| RuleVerdict::raised_if_any(values(own).keys().filter_map(describe))) {
        RuleVerdict::ConditionAbsent => {
            absent_unless_peer_unknown::<NodeConsistency>(view, view.nodes().iter(), finding_was_open)
        }
        verdict => verdict,
    }
}

fn assess_hostname(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let had_own_name = view.observations.node_baselines.get(node).is_some_and(|past| past.has_reported_own_hostname);
    match view.node_probe_data::<MachineIdentity>(node) {
        Ok(identity) if had_own_name && !identity.has_hostname_of_node(node) => {
            RuleVerdict::raised(format!("the machine at its address is now named {}", identity.host_name))
        }
        Ok(_) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
