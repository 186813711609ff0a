//! Turns abnormal counters into a verdict and its evidence.

use std::time::Duration;

use crate::finding::RuleVerdict;
use crate::observation::{CounterIncrease, CounterKind, NodeName, ProbeKind};
use crate::state::counter_streaks::CounterStreak;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;

/// Raises if a counter of one of these kinds has a confirmed streak on the node.
pub(super) fn assess_counters(
    view: &ClusterView<'_>,
    node: &NodeName,
    probe: ProbeKind,
    kinds: &[CounterKind],
    finding_was_open: bool,
) -> RuleVerdict {
    let mut streaks = Vec::new();
    let mut unknown = None;
    for kind in kinds {
        match view.counter_streaks(node, probe, *kind, finding_was_open) {
            Ok(confirmed) => streaks.extend(confirmed),
            Err(reason) => unknown = Some(reason),
        }
    }
    match (streaks.iter().map(|streak| streak.first_seen_at).min(), unknown) {
        (Some(first_seen_at), _) => RuleVerdict::raised_if_any(streaks.iter().map(|streak| describe_streak(streak)))
            .with_time_since_onset(view.now.duration_since(first_seen_at))
            .with_onset_uncertainty(probe.interval()),
        (None, Some(reason)) => RuleVerdict::Unknown(reason),
        (None, None) => RuleVerdict::ConditionAbsent,
    }
}

pub(super) fn describe_streak(streak: &CounterStreak) -> String {
    let CounterIncrease { kind, subject, amount, total } = &streak.latest;
    let period = HumanDuration(Duration::from_secs(streak.period.as_secs().max(1)));
    let percent = amount.saturating_mul(100) / total.max(&1);
    let mean = HumanDuration(Duration::from_millis(amount / total.max(&1)));
    match kind {
        CounterKind::Decryption => format!("{amount} of {total} attempts to decrypt {subject} failed in {period}"),
        CounterKind::Admission => format!("calls to the webhook {subject} failed {amount} times in {period}"),
        CounterKind::ServerErrors => {
            format!("{amount} of {total} requests to {subject} got a server error in {period}")
        }
        CounterKind::KubeletCalls => format!("{amount} of {total} requests for {subject} failed in {period}"),
        CounterKind::OutboundCalls => format!("{amount} of {total} calls to {subject} failed in {period}"),
        CounterKind::Throttling => format!("{amount} requests of the flow schema {subject} were throttled in {period}"),
        CounterKind::RequestTime => format!("{total} requests to {subject} in {period} took {mean} on average"),
        CounterKind::DatastoreTime => format!("{total} calls to the datastore in {period} took {mean} on average"),
        CounterKind::Retransmissions => {
            let peer = if subject.is_empty() { "its clients" } else { subject };
            format!("{percent}% of the TCP segments to {peer}")
        }
        CounterKind::CpuWait => format!("{subject} waits for a CPU {percent}% of the time that it could run"),
    }
}
