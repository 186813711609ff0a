//! Converts a cluster's replayed history to the [`ClusterStateJson`] that every screen shows.
//!
//! The verdict and its texts are those that the daemon recorded. `older_journals` derives them for a journal that has
//! no `state` records.
//!
//! An incident groups the findings that share a root cause. A regression means that the cluster got worse after a
//! repair.

use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::{FindingKey, Standing};
use defib_engine::incident::Incident;
use defib_engine::interface::record::IncidentState;
use defib_engine::interface::settings::{ControlPlaneTopology, Datastore};
use defib_engine::interface::status::Finding;
use defib_engine::platform::Platform;
use defib_engine::safety::pause::{ClusterPause, PauseKind};
use defib_engine::safety::post_repair_regression::{PostRepairRegression, RegressionKind};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::record_body::{ClusterStateBody, FindingRef};
use defib_journal::restore;

use super::{ClusterHistory, older_journals};
use crate::api::{
    self, ApiRouteJson, ClusterHeadline, ClusterStateContext, ClusterStateJson, ClusterStateSource,
    ClusterTopologyJson, ClusterWithOperatingMode, DisplayText, FindingKeyJson, HealthLevel, NodeMetricsJson,
};

/// A finding that is open, and the row that raised it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RaisedFinding {
    pub(crate) journal_row_seq: i64,
    pub(crate) raised_at_ms: i64,
    pub(crate) evidence: String,
    pub(crate) is_flapping: bool,
}

impl ClusterHistory {
    /// Whether the open findings say that defib's own network is down. Only if `checks_own_connectivity` is set can
    /// defib distinguish that from a fault of the cluster.
    pub(crate) fn is_own_network_down(&self, checks_own_connectivity: bool) -> bool {
        let component = |key: &FindingKey| diagnosis::find_rule(key.rule_name).map(|rule| rule.component);
        checks_own_connectivity
            && self.open_findings().keys().any(|key| component(key) == Some(Component::DefibNetwork))
    }

    /// Returns the distribution that the daemon detected, if none is configured, and the topology with its datastore.
    pub(crate) fn detected_topology(
        &self,
        context: ClusterWithOperatingMode<'_>,
    ) -> (Option<Platform>, ControlPlaneTopology) {
        let mut topology = context.cluster.topology.clone();
        let Some((_, recorded)) = &self.last_recorded_state else { return (None, topology) };
        topology.datastore = topology.datastore.or(recorded.datastore.as_deref().and_then(Datastore::from_keyword));
        let platform = recorded.detected_distribution.as_deref().and_then(Platform::from_keyword);
        (platform.filter(|_| topology.distribution.is_none()), topology)
    }

    /// Returns the open findings with their causes. `is_absent` selects those that are between two episodes.
    pub(super) fn explained_findings(
        &self,
        incidents: &[Incident],
        is_absent: impl Fn(&FindingKey, &RaisedFinding) -> bool,
    ) -> Vec<Finding> {
        let open = self.open_findings();
        let to_finding = |(key, raised): (&FindingKey, &RaisedFinding)| {
            let rule = diagnosis::find_rule(key.rule_name)?;
            let started_at = UnixMs(raised.raised_at_ms);
            let explained = incidents.iter().filter_map(|incident| incident.explanation.findings.get(key));
            Some(Finding {
                key: key.clone(),
                layer: rule.layer(),
                severity: rule.severity,
                started_at,
                standing: if is_absent(key, raised) { Standing::Intermittent } else { Standing::Present(started_at) },
                evidence_text: raised.evidence.clone(),
                explained_by: explained
                    .flat_map(|entry| &entry.causes)
                    .filter(|cause| open.contains_key(cause))
                    .cloned()
                    .collect(),
            })
        };
        open.iter().filter_map(to_finding).collect()
    }

    /// Returns the state at `at_ms` (Unix milliseconds), assuming that there is no further record before then.
    pub fn state_at(
        &self,
        context: ClusterWithOperatingMode<'_>,
        checks_own_connectivity: bool,
        at_ms: i64,
    ) -> ClusterStateJson {
        let Some((_, recorded)) = &self.last_recorded_state else {
            return older_journals::derive_state(self, context, checks_own_connectivity, at_ms);
        };
        let cluster = context.cluster;
        let now = ClockReading { wall: UnixMs(at_ms), ..ClockReading::default() };
        let empty = ClusterStateJson::unevaluated(ClusterStateContext::without_daemon(context, now));
        let is_same = |named: &FindingRef, key: &FindingKey| {
            restore::parse_finding_key(&named.finding, &named.scope).as_ref() == Some(key)
        };
        let incidents = self.open_incidents();
        let findings = self.explained_findings(&incidents, |key, _| {
            recorded.absent_flapping_findings.iter().any(|absent| is_same(absent, key))
        });
        // An older version recorded only the steps of the headline.
        let unrecorded = (recorded.finding_steps.is_empty() && !findings.is_empty())
            .then(|| older_journals::derive_status(self, context, checks_own_connectivity, at_ms));
        let steps_for = |finding: &Finding| {
            if let Some(status) = &unrecorded {
                return api::next_steps_for_finding(context, status, &finding.key);
            }
            let own = recorded.finding_steps.iter().filter(|steps| is_same(&steps.finding, &finding.key));
            own.flat_map(|steps| &steps.next).map(DisplayText::from).collect()
        };
        let (platform, topology) = self.detected_topology(context);
        let route = ApiRoute { ready_apiserver_nodes: recorded.ready_apiservers.clone(), ..self.recorded_api_route() };
        let other_pauses = recorded.pauses.iter().filter(|pause| pause.expires_at_ms.is_none_or(|until| until > at_ms));
        ClusterStateJson {
            topology: ClusterTopologyJson::new(
                platform.unwrap_or(cluster.environment.platform),
                &topology,
                &cluster.nodes,
            ),
            headline: recorded_headline(recorded.clone(), empty.headline.clone()),
            is_own_network_down: self.is_own_network_down(checks_own_connectivity),
            root_cause: recorded.root_cause.as_ref().map(FindingKeyJson::from),
            incidents: incidents.iter().map(|incident| api::incident_to_json(&findings, incident)).collect(),
            open_findings: api::findings_to_json(&findings, now, steps_for),
            node_metrics: cluster.nodes.iter().map(|node| (node.clone(), NodeMetricsJson::default())).collect(),
            repair_regression: (self.unacknowledged_regression())
                .map(|regression| api::repair_regression_to_json(&cluster.name, &regression)),
            pauses: self.pause_at(at_ms).iter().map(api::pause_to_json).chain(other_pauses.cloned()).collect(),
            vip_holder: recorded.vip_holder.clone(),
            api_route: ApiRouteJson::from_route(context, &route),
            journal_writable: true,
            source: ClusterStateSource::Journal(Some(Box::new(recorded.clone()))),
            ..empty
        }
        .with_legacy_health_level()
    }

    pub(super) fn open_incidents(&self) -> Vec<Incident> {
        let mut rows = Vec::from_iter(self.open_incidents.values());
        rows.sort_by_key(|(_, record)| {
            self.incident_rows.get(&*record.incident)?.first().map(|(position, _)| position.seq)
        });
        let to_incident = |(_, record): &super::WithSeqAndTime<super::IncidentRecordBody>| {
            Some(Incident {
                id: record.incident.clone(),
                root_cause: restore::parse_finding_key(record.root_finding.as_ref()?, record.root_scope.as_ref()?)?,
                open_findings: record
                    .open_findings
                    .iter()
                    .filter_map(|finding_ref| restore::parse_finding_key(&finding_ref.finding, &finding_ref.scope))
                    .collect(),
                state: IncidentState::Open,
                last_opened_at: MonotonicTime(0),
                times_opened: 1,
                is_effect_of_guided_repair: false,
                first_opened_at: MonotonicTime(0),
                explanation: self.explanation(&record.incident)?.into(),
            })
        };
        rows.into_iter().filter_map(to_incident).collect()
    }

    pub(super) fn unacknowledged_regression(&self) -> Option<PostRepairRegression> {
        let ([playbook, node], (_, regression)) = self.unacknowledged_regressions.first_key_value()?;
        let kind = match (regression.voters_before, regression.voters_after) {
            (Some(serving_before), Some(serving_now)) => RegressionKind::EtcdVotersLost { serving_before, serving_now },
            _ => RegressionKind::ApiAvailabilityLost,
        };
        Some(PostRepairRegression {
            run_id: regression.run_id.clone(),
            playbook: playbook.clone(),
            node: node.clone(),
            kind,
        })
    }

    pub(super) fn pause_at(&self, at_ms: i64) -> Option<ClusterPause> {
        let (position, command) = self.latest_pause.as_ref()?;
        if command.pause_until_ms? <= at_ms {
            return None;
        }
        Some(ClusterPause {
            kind: PauseKind::OperatorCommand,
            paused_by: command.operator.clone(),
            reason: command.reason.clone().unwrap_or_default(),
            started_at: UnixMs(position.at_ms),
            expires_at: command.pause_until_ms.map(UnixMs),
            min_blocked_risk_level: ActionRiskLevel::ReadOnly,
        })
    }

    pub(super) fn recorded_api_route(&self) -> ApiRoute {
        let Some((_, route)) = &self.vip_bypass_route else { return ApiRoute::default() };
        let bypasses_vip_since = route.vip_bypassed_since_ms.map(UnixMs);
        ApiRoute {
            bypasses_vip: true,
            bypasses_vip_since,
            ready_apiserver_nodes: route.ready_apiservers.clone(),
            nodes_failing_last_probe: Vec::new(),
        }
    }
}

/// `configured` has the owner and the runbook.
fn recorded_headline(recorded: ClusterStateBody, configured: ClusterHeadline) -> ClusterHeadline {
    ClusterHeadline {
        health_level: HealthLevel::from_name(&recorded.health_level).unwrap_or(HealthLevel::Unknown),
        state_description: recorded.summary,
        headline_text_parts: recorded.headline_text_parts,
        impact: recorded.impact.map(DisplayText::from),
        has_no_impact: recorded.has_no_impact,
        since_ms: recorded.since_ms,
        cause_description: recorded.cause_description.map(DisplayText::from),
        cause_text_parts: recorded.cause_text_parts,
        cause_confidence: recorded.cause_confidence,
        recent_changes: recorded.recent_changes,
        log_quotes: recorded.log_quotes,
        process_exit: recorded.process_exit,
        new_log_lines: recorded.new_log_lines,
        differences: recorded.differences,
        reconfigured_nodes: recorded.reconfigured_nodes,
        other_problems: recorded.other_problems,
        next_steps: recorded.next_steps.into_iter().map(DisplayText::from).collect(),
        guided_repairs: recorded.guided_repairs,
        current_activity_text: "recorded this state in its journal.".to_owned(),
        activity_sentences: Vec::new(),
        ..configured
    }
}
