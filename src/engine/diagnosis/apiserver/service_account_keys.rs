//! API servers that reject each other's service account tokens, or the tokens that they issued earlier.
//!
//! A correct rotation first adds the new public key everywhere, so the key sets always overlap.

use crate::diagnosis::jobs::TOKEN_LIFETIME;
use crate::diagnosis::replica_comparison::{absent_unless_peer_unknown, nodes_outvoting};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{Job, NodeConsistency, NodeName, ProbeKind, ServiceAccountKeys, are_disjoint};
use crate::reason::join_with_and;
use crate::state::node_baselines::AcceptedValues;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "service-account-keys-differ",
    description: "the API server has other service account keys than the other API servers, or all keys were \
                  replaced at once within a token's lifetime. Valid tokens are rejected with status 401",
    title: "the service account keys on {node} do not match",
    past_title: "the service account keys on {node} did not match",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::FailsJob(Job::AcceptTokens),
        RuleTag::Label("keys differ"),
        RuleTag::PluralTitle(
            "the service account keys on {node} do not match",
            "the service account keys on {node} did not match",
        ),
    ],
    probe_kinds: &[ProbeKind::ServiceAccountKeys, ProbeKind::NodeConsistency, ProbeKind::Apiserver],
    // The nodes are probed at different times.
    debounce_timing: DebounceTiming::open_after_ms(35_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let own = match view.node_probe_data::<ServiceAccountKeys>(node) {
        Ok(keys) => &keys.key_ids,
        Err(reason) => {
            return super::absent_if_unknown_while_unready(view, node, RuleVerdict::Unknown(reason), finding_was_open);
        }
    };
    let keys_of = |node| Some((node, view.node_probe_data::<ServiceAccountKeys>(node).ok()?.key_ids.as_slice()));
    let all = view.apiserver_nodes().filter_map(keys_of);
    let lifetime = view.threshold_duration(&TOKEN_LIFETIME);
    let has_replaced_keys = |node: &NodeName| {
        let past = view.observations.node_baselines.get(node).map(|past| &past.service_account_keys);
        let replacement = past.and_then(AcceptedValues::last_replacement);
        replacement
            .is_some_and(|replacement| replacement.is_recent(view.now, lifetime) && !replacement.is_revert(lifetime))
    };
    let others = nodes_outvoting(node, all.clone());
    // Of two nodes that disagree, the one that has changed is at fault.
    let is_other_at_fault = || {
        others.len() * 2 == all.clone().count()
            && !has_replaced_keys(node)
            && all.clone().any(|(other, _)| others.contains(&other) && has_replaced_keys(other))
    };
    if !others.is_empty() && !is_other_at_fault() {
        let others = join_with_and(&others);
        return RuleVerdict::raised(format!(
            "it has no key in common with {others}, so they reject each other's tokens"
        ));
    }
    if all.clone().all(|(node, _)| has_replaced_keys(node)) {
        return RuleVerdict::raised(
            "the keys were replaced without a rotation, so older tokens are rejected".to_owned(),
        );
    }
    let signing_key = view.node_probe_data::<NodeConsistency>(node).ok().and_then(|node| node.signing_key_id.as_ref());
    if let Some(key) = signing_key.filter(|key| own.contains(key)) {
        let lacks_key = |(_, keys): &(&NodeName, &[String])| !keys.contains(key) && !are_disjoint(own, keys);
        let rejecting = Vec::from_iter(all.filter(lacks_key).map(|(node, _)| node));
        if !rejecting.is_empty() {
            return RuleVerdict::raised(format!(
                "it signs tokens with a key that is missing on {}",
                join_with_and(&rejecting)
            ));
        }
    }
    absent_unless_peer_unknown::<ServiceAccountKeys>(view, view.apiserver_nodes(), finding_was_open)
}
