//! What people, controllers and defib changed in the cluster before an incident and during it.

use defib_engine::observation::{ChangeKind, ClusterChange};
use defib_engine::time::UnixMs;
use defib_journal::{IntentOutcome, RecordBody, RecordRow};

use super::words::counted;
use super::{Story, node, statement};
use crate::api::Statement;
use crate::changed::Fault;

/// The greatest number of changes that the hour before lists one by one.
const LISTED_MAX: usize = 20;
/// If defib knows the time of a change less exactly than this, the report says so. Milliseconds.
const EXACT_MS: i64 = 15_000;

/// A change, and the number of its row.
type Row = (i64, ClusterChange);

fn change(row: &RecordRow) -> Option<ClusterChange> {
    match &row.body {
        RecordBody::Changed(one) => one.to_cluster_change(),
        RecordBody::Outcome(one)
            if !one.is_evidence() && matches!(one.outcome(), Some(IntentOutcome::Done | IntentOutcome::Unknown)) =>
        {
            let (at, text) = (UnixMs(row.at_ms), format!("defib ran {}", one.action));
            Some(ClusterChange { kind: ChangeKind::Action, node: None, earliest: at, latest: at, text })
        }
        _ => None,
    }
}

impl Story<'_> {
    /// Every change once: after a restart defib reads the same tasks and log lines again.
    fn changes(&self, counts: impl Fn(&ClusterChange) -> bool) -> Vec<Row> {
        let all = self.source.rows.iter().filter_map(|row| Some((row.seq, change(row)?)));
        let mut all: Vec<Row> = all.filter(|(_, one)| counts(one)).collect();
        all.sort_by(|(_, a), (_, b)| (a.latest, &a.text).cmp(&(b.latest, &b.text)));
        all.dedup_by(|(_, a), (_, b)| a.text == b.text && a.latest.since(b.latest).as_secs() < 5);
        all
    }

    fn fault(&self) -> Fault<'_> {
        let finding = self.root.as_ref().map_or("", |root| root.finding.as_str());
        let nodes = self.had.keys().filter(|key| key.rule == finding).filter_map(node).collect();
        Fault { finding, nodes, began: UnixMs(self.began_ms) }
    }

    fn said(&self, (seq, one): &Row, suspect: bool) -> Statement {
        let suspect = if suspect { "Suspect: " } else { "" };
        let since = match one.latest.0.saturating_sub(one.earliest.0) > EXACT_MS {
            true => format!(" (at some time since {})", self.at(one.earliest.0)),
            false => String::new(),
        };
        Statement { at_ms: Some(one.latest.0), ..statement(format!("{suspect}{}{since}", one.text), [*seq]) }
    }

    /// The summary's sentence about the change to look at first, if that is a suspect.
    pub(super) fn suspect(&self) -> Option<Statement> {
        let fault = self.fault();
        let all = self.changes(|one| one.may_precede(fault.began) && fault.suspects(one));
        let (seq, first) = fault.first(&all, |(_, one)| one)?;
        let others = match all.len() - 1 {
            0 => String::new(),
            many => format!(". \"The hour before\" has {}", counted(many as u64, "more suspect")),
        };
        let text = format!("Suspect, not proven: {}, {}{others}", first.text, fault.distance(first));
        Some(statement(text, [*seq]))
    }

    /// The changes of the hour before. Of many, the last suspects stay.
    pub(super) fn changed_before(&self) -> Vec<Statement> {
        let fault = self.fault();
        let mut all = self.changes(|one| one.may_precede(fault.began));
        all.sort_by_key(|(_, one)| fault.suspects(one));
        let cut: Vec<Row> = all.drain(..all.len().saturating_sub(LISTED_MAX)).collect();
        let left_out = (!cut.is_empty()).then(|| {
            let text = format!("Left out here: {}. `defib history` has them", counted(cut.len() as u64, "more change"));
            statement(text, cut.iter().map(|(seq, _)| *seq))
        });
        left_out.into_iter().chain(all.iter().map(|row| self.said(row, fault.suspects(&row.1)))).collect()
    }

    /// What others changed during the incident. defib's own actions have their sentences already.
    pub(super) fn changed_during(&self) -> Vec<Statement> {
        let during = |one: &ClusterChange| one.earliest.0 > self.began_ms && one.earliest.0 <= self.until_ms();
        self.changes(|one| during(one) && one.kind != ChangeKind::Action)
            .iter()
            .map(|row| self.said(row, false))
            .collect()
    }
}
