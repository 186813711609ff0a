//! The journal's `state` rows: what `status` showed, written when it changes. `past` reads them.
//!
//! Findings alone do not give the state: no other row says what was unknown, when a finding that comes and goes was
//! present, or which incident was the worst. A change of figures alone is not written.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::Duration;

use defib_engine::blocker::UnblockCondition;
use defib_engine::finding::StackLayer;
use defib_engine::pause::PauseKind;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::{NewRecord, RecordBody, body};

use crate::api::{self, About, Frame, Named};
use crate::hub::Settled;

/// In the long run a cluster gets one row in this time, so that a cluster that flaps cannot fill the journal.
const EVERY: Duration = Duration::from_secs(5);
/// So many rows may be written ahead of that rate. The rehearsal `back-off` writes about 85 in 17 minutes.
const BURST: u32 = 120;

/// The same for the batches of all clusters together. They share the journal's queue with the engine's batches, which
/// must find room there when hundreds of clusters change at once.
const BATCH_EVERY: Duration = Duration::from_millis(100);
const BATCH_BURST: u32 = 32;

/// Decides which `state` rows are due.
#[derive(Debug, Default)]
pub struct StateRows {
    clusters: BTreeMap<String, Last>,
    /// The clusters whose newest status is not written yet.
    changed: BTreeSet<String>,
    /// When the batches so far would have been written at the lasting rate.
    paid_at: MonotonicTime,
}

#[derive(Debug, Default)]
struct Last {
    /// The status at the last change.
    status: Option<ClusterStatus>,
    written: Option<body::StateBody>,
    /// When the rows so far would have been written at the lasting rate.
    paid_at: MonotonicTime,
}

impl StateRows {
    /// Takes the new status of a cluster.
    pub fn see(&mut self, cluster: &str, status: &ClusterStatus) {
        if self.clusters.get(cluster).and_then(|last| last.status.as_ref()).is_some_and(|last| same(last, status)) {
            return;
        }
        let status = ClusterStatus { limits: Default::default(), ..status.clone() };
        let last = self.clusters.entry(cluster.to_owned()).or_default();
        // A journal that did not answer may have lost the last row.
        if last.status.replace(status).is_some_and(|before| !before.journal_available) {
            last.written = None;
        }
        self.changed.insert(cluster.to_owned());
    }

    /// Forgets the clusters that are no longer watched. With other settings, the others may read differently.
    pub fn settle(&mut self, settled: &Settled) {
        self.clusters.retain(|name, _| settled.watched.iter().any(|one| one.name == *name));
        self.changed = self.clusters.keys().cloned().collect();
    }

    /// The rows to write now.
    pub fn due(&mut self, settled: &Settled, now: ClockReading) -> Vec<NewRecord> {
        let mut rows = Vec::new();
        if self.paid_at.since(now.mono) > BATCH_EVERY * BATCH_BURST {
            return rows;
        }
        self.changed.retain(|name| {
            let Some(Last { status: Some(status), written, paid_at }) = self.clusters.get_mut(name) else {
                return false;
            };
            if paid_at.since(now.mono) > EVERY * BURST {
                return true;
            }
            let Some(watched) = settled.watched.iter().find(|one| one.name == *name) else { return false };
            let row = row(watched.about(settled.mode), status);
            if written.as_ref() != Some(&row) {
                (*written, *paid_at) = (Some(row.clone()), now.mono.max(*paid_at) + EVERY);
                rows.push(NewRecord {
                    at_ms: now.wall.0,
                    cluster: name.clone(),
                    body: RecordBody::State(Box::new(row)),
                });
            }
            false
        });
        if !rows.is_empty() {
            self.paid_at = now.mono.max(self.paid_at) + BATCH_EVERY;
        }
        rows
    }
}

/// Whether both read the same, apart from figures. It runs at every judgement.
fn same(one: &ClusterStatus, other: &ClusterStatus) -> bool {
    fn whole(of: &ClusterStatus) -> impl PartialEq {
        let worst =
            (of.worst_incident().map(|one| (&one.id, one.open_count)), of.root_cause(), of.shared_fault.is_some());
        (
            worst,
            &of.flapping_absent,
            &of.unverified,
            of.self_isolated,
            of.recent_outages,
            of.outage,
            &of.vip_holder,
            &of.route.ready,
        )
    }
    fn findings(of: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        of.findings.iter().map(|one| (&one.key, one.class, one.since, &one.explained_by, one.last_seen.is_some()))
    }
    fn unknown(of: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        // A risk that begins to show makes defib unsure of the cause.
        let counts = of.unknown.iter().filter(|one| one.class.is_failure() || api::is_early(&one.reason));
        counts.map(|one| (&one.key, discriminant(&one.reason)))
    }
    fn machines(of: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        of.node_metrics.iter().map(|(node, one)| (node, one.vm_id, one.has_priority))
    }
    fn workers(of: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        of.workers.iter().flat_map(|all| all.unstable_workers().map(|one| (&one.name, one.lost, all.total)))
    }
    fn blocks(of: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        let holds =
            of.decisions.iter().flat_map(|plan| plan.check_results.blockers.iter().map(move |hold| (plan, hold)));
        // The time at which a block ends is a figure.
        holds.map(|(plan, hold)| {
            (
                &plan.playbook,
                &plan.node,
                hold.check,
                Some(&hold.unblock_condition).filter(|lift| !matches!(lift, UnblockCondition::At(_))),
            )
        })
    }
    whole(one) == whole(other)
        && blocks(one).eq(blocks(other))
        && one.pauses == other.pauses
        && one.changes == other.changes
        && findings(one).eq(findings(other))
        && unknown(one).eq(unknown(other))
        && one.journal_available == other.journal_available
        && workers(one).eq(workers(other))
        && machines(one).eq(machines(other))
}

fn row(about: About<'_>, status: &ClusterStatus) -> body::StateBody {
    let playbooks = api::state(Frame::of(about, status.now), Some(status)).playbooks();
    // What defib does is over when the process ends, so the steps for people must not count on it.
    let idle = ClusterStatus { run: None, decisions: Vec::new(), ..status.clone() };
    let state = api::state(Frame::of(about, status.now), Some(&idle));
    let named = |key: &Named| body::FindingRef { finding: key.finding.clone(), scope: key.scope.clone() };
    let cell = |layer: StackLayer, scope: &str| {
        let cell = state.cell(layer, scope);
        (scope.to_owned(), (cell.level.name().to_owned(), cell.word))
    };
    let of_nodes = |layer: StackLayer| (layer, state.nodes.iter().map(|node| cell(layer, node)).collect());
    let vip = (StackLayer::Vip, BTreeMap::from([cell(StackLayer::Vip, "cluster")]));
    let cells = state.layers().into_iter().map(of_nodes).chain([vip]);
    body::StateBody {
        state: state.headline.state.name().to_owned(),
        incident: status.worst_incident().map(|one| one.id.clone()),
        root: state.root.as_ref().map(named),
        effects: state.effects().iter().map(named).collect(),
        flapping_absent: status.flapping_absent.iter().map(|key| named(&key.into())).collect(),
        cells: cells.map(|(layer, cells)| (layer.name().to_owned(), cells)).collect(),
        unchecked: state.unchecked(),
        workers: state.unsteady_workers(),
        summary: state.headline.sentence,
        since_ms: state.headline.since_ms,
        cause: state.headline.cause,
        changed: state.headline.changed,
        confidence: state.headline.sure,
        affected: state.headline.affected,
        other_causes: state.headline.also,
        next_steps: state.headline.next,
        vip_holder: state.vip_holder,
        ready: state.route.ready,
        playbooks,
        pauses: state.pauses.into_iter().filter(|one| one.kind != PauseKind::Command.name()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::action::ActionClass;
    use defib_engine::pause::ClusterPause;
    use defib_engine::settings::OperatingMode;
    use defib_engine::time::UnixMs;

    use super::*;
    use crate::api::Watched;
    use crate::past::{Past, Stamp};

    fn settled(clusters: usize) -> Settled {
        let watched = (0..clusters).map(|number| Watched { name: format!("c{number}"), ..Watched::default() });
        Settled { mode: OperatingMode::Act, watched: watched.collect(), ..Settled::default() }
    }

    fn at(ms: u64) -> ClockReading {
        ClockReading { mono: MonotonicTime(ms), ..ClockReading::default() }
    }

    #[test]
    fn many_clusters_that_change_at_once_take_few_batches() {
        let (settled, mut states, mut batches) = (settled(500), StateRows::default(), Vec::new());
        for (ms, watched) in (0..).zip(&settled.watched) {
            states.see(&watched.name, &ClusterStatus::default());
            batches.push(states.due(&settled, at(ms)).len());
        }
        batches.push(states.due(&settled, at(600)).len());
        assert_eq!(batches.iter().sum::<usize>(), 500);
        assert!(batches.iter().filter(|rows| **rows > 0).count() <= 40, "{batches:?}");
    }

    #[test]
    fn a_pause_by_a_window_is_shown_without_a_daemon_until_it_ends() {
        let (settled, mut states, mut past) = (settled(1), StateRows::default(), Past::default());
        let (by, reason, holds) = ("defib.yaml".to_owned(), "a window".to_owned(), ActionClass::Harmless);
        let pause = ClusterPause {
            kind: PauseKind::Window,
            by,
            reason,
            since: UnixMs(0),
            until: Some(UnixMs(9)),
            blocks_from: holds,
        };
        for pauses in [Vec::new(), vec![pause]] {
            states.see("c0", &ClusterStatus { pauses, ..ClusterStatus::default() });
            states.due(&settled, at(0)).iter().for_each(|row| _ = past.follow(Stamp::default(), "c0", &row.body));
        }
        let pauses =
            |at_ms| past.cluster("c0").state(settled.watched[0].about(OperatingMode::Act), false, at_ms).pauses;
        assert_eq!((&*pauses(8)[0].kind, pauses(9)), ("window", Vec::new()));
    }

    #[test]
    fn the_state_is_written_again_when_the_journal_answers_again() {
        let (settled, mut states) = (settled(1), StateRows::default());
        let rows = [true, true, false, true, true].map(|store_answers| {
            states.see("c0", &ClusterStatus { journal_available: store_answers, ..ClusterStatus::default() });
            states.due(&settled, at(0)).len()
        });
        assert_eq!(rows, [1, 0, 0, 1, 0]);
    }

    #[test]
    fn a_cluster_that_flaps_cannot_fill_the_journal_and_its_last_state_is_written() {
        let settled = settled(1);
        let (mut states, mut rows) = (StateRows::default(), Vec::new());
        for second in 0..3_700 {
            let now = at(second * 1_000);
            states.see(
                "c0",
                &ClusterStatus { now, self_isolated: second % 2 == 0 || second >= 3_600, ..ClusterStatus::default() },
            );
            rows.extend(states.due(&settled, now));
        }
        assert!((720..=720 + BURST as usize + 3).contains(&rows.len()), "{}", rows.len());
        assert!(matches!(&rows.last().unwrap().body, RecordBody::State(last) if last.state == "unknown"));
    }
}
