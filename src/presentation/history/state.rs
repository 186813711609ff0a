//! Converts a cluster's replayed history to the [`ClusterStateJson`] that every screen shows.
//!
//! A journal without `state` records does not show when an intermittent finding was present. It counts as present
//! while another outage lasts, and otherwise as absent. Nor does such a journal show what defib could not check.

use std::collections::BTreeMap;

use defib_engine::action::ActionClass;
use defib_engine::diagnosis;
use defib_engine::finding::FindingKey;
use defib_engine::incident::{FindingGraph, Incident};
use defib_engine::interface::record::IncidentState;
use defib_engine::interface::status::{ClusterStatus, Finding, NodeMetrics};
use defib_engine::safety::pause::{ClusterPause, PauseKind};
use defib_engine::safety::regression::{Regression, RegressionKind};
use defib_engine::state::route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::body::StateBody;
use defib_journal::restore;

use super::ClusterHistory;
use crate::api::{self, ClusterStateJson, FindingKeyJson, HealthLevel, StateContext, StateSource, TextContext};

/// While this finding is open, the failures may be on defib's side only.
pub(super) const OBSERVER_ISOLATED: &str = "observer-isolated";
/// This must not say that all is healthy: a condition that defib could not check opens no finding.
const NO_FINDINGS_TEXT: &str =
    "The journal has no open findings. It does not record checks that could not run, so run `defib check` to confirm.";

/// A finding that is open, and the row that raised it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RaisedFinding {
    pub(crate) seq: i64,
    pub(crate) at_ms: i64,
    pub(crate) text: String,
    pub(crate) intermittent: bool,
}

impl ClusterHistory {
    /// Builds an engine status from the open findings alone. `has_network_checks`: network check addresses are
    /// configured, so defib can distinguish faults of its own network from those of the cluster.
    pub(crate) fn findings_status(
        &self,
        context: TextContext<'_>,
        has_network_checks: bool,
        at_ms: i64,
    ) -> ClusterStatus {
        let open = self.open_findings();
        let steady_outage = open
            .iter()
            .any(|(key, raised)| !raised.intermittent && HealthLevel::from_rule(key.rule) == Some(HealthLevel::Outage));
        let intermittent =
            open.iter().filter(|(_, raised)| raised.intermittent && !steady_outage).map(|(key, _)| key.clone());
        ClusterStatus {
            findings: open.iter().filter_map(|(key, raised)| to_engine_finding(key, raised, Vec::new())).collect(),
            flapping_absent: intermittent.collect(),
            self_isolated: has_network_checks && open.keys().any(|key| key.rule == OBSERVER_ISOLATED),
            ..empty_status(context, at_ms)
        }
    }

    /// Returns the state at `at_ms` (Unix milliseconds), assuming that there is no further record before then.
    pub fn state_at(&self, context: TextContext<'_>, has_network_checks: bool, at_ms: i64) -> ClusterStateJson {
        let mut status = ClusterStatus {
            incidents: self.open_incidents(),
            harm: self.harm(),
            pauses: self.pause_at(at_ms).into_iter().collect(),
            route: self.direct_route(),
            journal_available: true,
            ..self.findings_status(context, has_network_checks, at_ms)
        };
        let causes = causal_graph(&self.open_findings(), context);
        status.findings.iter_mut().for_each(|finding| finding.explained_by = causes.direct_causes(&finding.key));
        for (_, finding) in self.findings.values() {
            let Some(metrics) = status.node_metrics.get_mut(&finding.scope) else { continue };
            if finding.vm_id.is_some() {
                metrics.vm_id = finding.vm_id;
                metrics.busiest_guest_id = finding.busiest_guest_id;
            }
            metrics.template_vars.extend(finding.template_vars.clone());
        }
        let recorded = self.last_state.as_ref().map(|(_, recorded)| recorded);
        if let Some(recorded) = recorded {
            status.flapping_absent = recorded
                .flapping_absent
                .iter()
                .filter_map(|named| restore::parse_finding_key(&named.finding, &named.scope))
                .collect();
            status.vip_holder.clone_from(&recorded.vip_holder);
            status.route.ready.clone_from(&recorded.ready);
        }
        let mut state = api::build_cluster_state(StateContext::without_daemon(context, status.now), Some(&status));
        if let Some(recorded) = recorded {
            apply_recorded_state(&mut state, recorded.clone(), at_ms);
        } else if state.headline.state == HealthLevel::Healthy {
            state.headline.state = HealthLevel::Unknown;
            state.headline.sentence = NO_FINDINGS_TEXT.to_owned();
        } else {
            // Findings alone do not say what could not be checked.
            state.headline.confidence = None;
        }
        ClusterStateJson { source: StateSource::Journal(recorded.cloned().map(Box::new)), ..state }.with_verdict()
    }

    fn open_incidents(&self) -> Vec<Incident> {
        let mut rows = Vec::from_iter(self.incidents.values());
        rows.sort_by_key(|(_, record)| self.incident_rows.get(&*record.incident)?.first().map(|(stamp, _)| stamp.seq));
        let to_incident = |(_, record): &super::Stamped<super::IncidentBody>| {
            Some(Incident {
                id: record.incident.clone(),
                root: restore::parse_finding_key(record.root.as_ref()?, record.root_scope.as_ref()?)?,
                findings: record
                    .findings
                    .iter()
                    .filter_map(|named| restore::parse_finding_key(&named.finding, &named.scope))
                    .collect(),
                state: IncidentState::Open,
                opened_at: MonotonicTime(0),
                open_count: 1,
                first_opened_at: MonotonicTime(0),
            })
        };
        rows.into_iter().filter_map(to_incident).collect()
    }

    fn harm(&self) -> Option<Regression> {
        let ([playbook, node], (_, harm)) = self.harms.first_key_value()?;
        let loss = match (harm.voters_before, harm.voters_after) {
            (Some(before), Some(remaining)) => RegressionKind::Voters { before, remaining },
            _ => RegressionKind::ApiAvailability,
        };
        Some(Regression { run: harm.run.clone(), playbook: playbook.clone(), node: node.clone(), loss })
    }

    fn pause_at(&self, at_ms: i64) -> Option<ClusterPause> {
        let (stamp, command) = self.pause.as_ref()?;
        if command.until_ms? <= at_ms {
            return None;
        }
        Some(ClusterPause {
            kind: PauseKind::Command,
            by: command.operator.clone(),
            reason: command.reason.clone().unwrap_or_default(),
            since: UnixMs(stamp.at_ms),
            until: command.until_ms.map(UnixMs),
            blocks_from: ActionClass::Harmless,
        })
    }

    fn direct_route(&self) -> ApiRoute {
        let Some((_, route)) = &self.route else { return ApiRoute::default() };
        let direct_since = route.direct_since_ms.map(UnixMs);
        ApiRoute { direct: true, direct_since, ready: route.ready.clone(), suspect: Vec::new() }
    }
}

/// Overwrites what was derived from the findings with what the daemon recorded.
fn apply_recorded_state(state: &mut ClusterStateJson, recorded: StateBody, at_ms: i64) {
    let headline = &mut state.headline;
    // Older versions did not record who is affected. Keep the derived text if the findings yield the same state.
    if recorded.affected.is_some() || headline.state.name() != recorded.state {
        headline.affected = recorded.affected;
    }
    headline.confidence = recorded.confidence;
    headline.state = HealthLevel::from_name(&recorded.state).unwrap_or(HealthLevel::Unknown);
    headline.sentence = recorded.summary;
    headline.since_ms = recorded.since_ms;
    headline.cause = recorded.cause;
    headline.other_problems = recorded.other_causes;
    headline.next_steps = recorded.next_steps;
    headline.recent_changes = recorded.changed;
    state.root = recorded.root.as_ref().map(FindingKeyJson::from);
    state.pauses.extend(recorded.pauses.into_iter().filter(|pause| pause.until_ms.is_none_or(|until| until > at_ms)));
}

/// Builds the causal graph of these findings.
pub(crate) fn causal_graph(findings: &BTreeMap<FindingKey, RaisedFinding>, context: TextContext<'_>) -> FindingGraph {
    let since =
        findings.iter().map(|(key, raised)| (key.clone(), MonotonicTime(u64::try_from(raised.at_ms).unwrap_or(0))));
    FindingGraph::from_journal(&since.collect(), context.cluster.nodes.len())
}

/// Converts a finding to the engine's type.
pub(crate) fn to_engine_finding(
    key: &FindingKey,
    raised: &RaisedFinding,
    explained_by: Vec<FindingKey>,
) -> Option<Finding> {
    let rule = diagnosis::find_rule(key.rule)?;
    Some(Finding {
        key: key.clone(),
        layer: rule.layer(),
        class: rule.class,
        since: UnixMs(raised.at_ms),
        last_seen: None,
        text: raised.text.clone(),
        explained_by,
    })
}

/// The status of a cluster with these nodes and without findings.
pub(crate) fn empty_status(context: TextContext<'_>, at_ms: i64) -> ClusterStatus {
    ClusterStatus {
        now: ClockReading { wall: UnixMs(at_ms), ..ClockReading::default() },
        node_metrics: context.cluster.nodes.iter().map(|node| (node.clone(), NodeMetrics::default())).collect(),
        ..ClusterStatus::default()
    }
}
