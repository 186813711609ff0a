//! The past of a cluster as the [`State`] that every screen shows.
//!
//! A journal without `state` rows does not say when a finding that comes and goes was present. It counts as present
//! while another outage lasts, and otherwise as absent. Nor does such a journal say what defib could not check.

use std::collections::BTreeMap;

use defib_engine::action::ActionClass;
use defib_engine::diagnosis;
use defib_engine::finding::FindingKey;
use defib_engine::incident::{FindingGraph, Incident};
use defib_engine::pause::{ClusterPause, PauseKind};
use defib_engine::record::IncidentState;
use defib_engine::regression::{Regression, RegressionKind};
use defib_engine::route::ApiRoute;
use defib_engine::status::{ClusterStatus, Finding, NodeMetrics};
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::restore;

use super::Cluster;
use crate::api::{self, About, Frame, Level, Named, Source, State};

/// While this finding is open, the failures may be on defib's side only.
pub(super) const CUT_OFF: &str = "observer-isolated";
/// This must not say that all is healthy: a condition that defib could not check opens no finding.
const NOTHING_OPEN: &str = "No finding is open. What defib could not see is not in the journal: run `defib check`.";

/// A finding that is open, and the row that raised it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Raised {
    pub(crate) seq: i64,
    pub(crate) at_ms: i64,
    pub(crate) text: String,
    pub(crate) passes: bool,
}

impl Cluster {
    /// The engine's status with the open findings alone. `canaries`: network check addresses are configured, so defib
    /// can tell its own network's faults from the cluster's.
    pub(crate) fn status(&self, about: About<'_>, canaries: bool, at_ms: i64) -> ClusterStatus {
        let open = self.open();
        let lasting = open.iter().any(|(key, one)| !one.passes && Level::of_rule(key.rule) == Some(Level::Outage));
        let passing = open.iter().filter(|(_, raised)| raised.passes && !lasting).map(|(key, _)| key.clone());
        ClusterStatus {
            findings: open.iter().filter_map(|(key, raised)| finding(key, raised, Vec::new())).collect(),
            flapping_absent: passing.collect(),
            self_isolated: canaries && open.keys().any(|key| key.rule == CUT_OFF),
            ..unjudged(about, at_ms)
        }
    }

    /// The state at this time, Unix milliseconds, if no row follows before.
    pub fn state(&self, about: About<'_>, canaries: bool, at_ms: i64) -> State {
        let mut status = ClusterStatus {
            incidents: self.open_incidents(),
            harm: self.harm(),
            pauses: self.pause_at(at_ms).into_iter().collect(),
            route: self.direct_route(),
            journal_available: true,
            ..self.status(about, canaries, at_ms)
        };
        let causes = causes(&self.open(), about);
        status.findings.iter_mut().for_each(|one| one.explained_by = causes.direct_causes(&one.key));
        for (_, one) in self.findings.values().filter(|(_, one)| one.vm_id.is_some()) {
            status
                .node_metrics
                .entry(one.scope.clone())
                .and_modify(|own| (own.vm_id, own.busiest_guest_id) = (one.vm_id, one.busiest_guest_id));
        }
        for (_, one) in self.findings.values() {
            status
                .node_metrics
                .entry(one.scope.clone())
                .and_modify(|own| own.template_vars.extend(one.template_vars.clone()));
        }
        let shown = self.shown.as_ref().map(|(_, shown)| shown);
        if let Some(shown) = shown {
            status.flapping_absent = shown
                .flapping_absent
                .iter()
                .filter_map(|one| restore::parse_finding_key(&one.finding, &one.scope))
                .collect();
            status.vip_holder.clone_from(&shown.vip_holder);
            status.route.ready.clone_from(&shown.ready);
        }
        let mut state = api::state(Frame::of(about, status.now), Some(&status));
        let headline = &mut state.headline;
        if let Some(shown) = shown.cloned() {
            // An older version did not write who is affected. The findings say it if they give the same state.
            let judged = headline.affected.take().filter(|_| headline.state.name() == shown.state);
            (headline.affected, headline.sure) = (shown.affected.or(judged), shown.confidence);
            headline.state = Level::named(&shown.state).unwrap_or(Level::Unknown);
            (headline.sentence, headline.since_ms, headline.cause) = (shown.summary, shown.since_ms, shown.cause);
            (headline.also, headline.next, state.root) =
                (shown.other_causes, shown.next_steps, shown.root.as_ref().map(Named::from));
            headline.changed = shown.changed;
            state.pauses.extend(shown.pauses.into_iter().filter(|one| one.until_ms.is_none_or(|until| until > at_ms)));
        } else if headline.state == Level::Well {
            (headline.state, headline.sentence) = (Level::Unknown, NOTHING_OPEN.to_owned());
        } else {
            // Findings alone do not say what could not be checked.
            headline.sure = None;
        }
        State { source: Source::Journal(shown.cloned().map(Box::new)), ..state }.with_verdict()
    }

    fn open_incidents(&self) -> Vec<Incident> {
        let mut rows = Vec::from_iter(self.incidents.values());
        rows.sort_by_key(|(_, one)| self.incident_rows.get(&*one.incident)?.first().map(|(row, _)| row.seq));
        let incident = |(_, one): &super::Row<super::IncidentBody>| {
            Some(Incident {
                id: one.incident.clone(),
                root: restore::parse_finding_key(one.root.as_ref()?, one.root_scope.as_ref()?)?,
                findings: one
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
        rows.into_iter().filter_map(incident).collect()
    }

    fn harm(&self) -> Option<Regression> {
        let ([playbook, node], (_, one)) = self.harms.first_key_value()?;
        let loss = one.voters_before.zip(one.voters_after).map_or(RegressionKind::ApiAvailability, |(before, left)| {
            RegressionKind::Voters { before, remaining: left }
        });
        Some(Regression { run: one.run.clone(), playbook: playbook.clone(), node: node.clone(), loss })
    }

    fn pause_at(&self, at_ms: i64) -> Option<ClusterPause> {
        let (row, one) = self.pause.as_ref().filter(|(_, one)| one.until_ms > Some(at_ms))?;
        Some(ClusterPause {
            kind: PauseKind::Command,
            by: one.operator.clone(),
            reason: one.reason.clone().unwrap_or_default(),
            since: UnixMs(row.at_ms),
            until: one.until_ms.map(UnixMs),
            blocks_from: ActionClass::Harmless,
        })
    }

    fn direct_route(&self) -> ApiRoute {
        let Some((_, one)) = &self.route else { return ApiRoute::default() };
        let direct_since = one.direct_since_ms.map(UnixMs);
        ApiRoute { direct: true, direct_since, ready: one.ready.clone(), suspect: Vec::new() }
    }
}

/// Which of these findings explains which.
pub(crate) fn causes(findings: &BTreeMap<FindingKey, Raised>, about: About<'_>) -> FindingGraph {
    let since =
        findings.iter().map(|(key, raised)| (key.clone(), MonotonicTime(u64::try_from(raised.at_ms).unwrap_or(0))));
    FindingGraph::from_journal(&since.collect(), about.watched.nodes.len())
}

/// Converts a finding to the engine's type.
pub(crate) fn finding(key: &FindingKey, raised: &Raised, explained_by: Vec<FindingKey>) -> Option<Finding> {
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
pub(crate) fn unjudged(about: About<'_>, at_ms: i64) -> ClusterStatus {
    ClusterStatus {
        now: ClockReading { wall: UnixMs(at_ms), ..ClockReading::default() },
        node_metrics: about.watched.nodes.iter().map(|node| (node.clone(), NodeMetrics::default())).collect(),
        ..ClusterStatus::default()
    }
}
