//! The states of a cluster over time, as `defib status` showed them, and the outages among them.

use std::collections::BTreeMap;

use super::PostmortemInput;
use crate::api::{HealthLevel, build_headline};
use crate::journal_replay::{ClusterHistory, JournalHistory};
use defib_engine::interface::record::OutagePeriod;
use defib_engine::time::UnixMs;

/// Outages less than this apart count as one intermittent outage.
const OUTAGE_MERGE_GAP_MS: i64 = 2 * 60 * 1_000;

/// defib detects a failure of its own network at most this long after the first failed probe, because it must wait for
/// the network checks.
const OWN_NETWORK_FAILURE_DETECTION_MS: i64 = 15 * 1_000;

/// A period in which the cluster was in one state. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClusterStatePeriod {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    /// `None` if defib was not running, or could not tell whether the cluster was usable.
    pub(super) level: Option<HealthLevel>,
    pub(super) state_description: String,
    is_own_network_down: bool,
    /// defib was running and had evaluated the cluster.
    is_monitored: bool,
    /// The rows that raised the findings behind this state, and the row that ended the period.
    pub(super) cited_row_seqs: Vec<i64>,
}

/// An outage, or several in close succession.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct OutageSpan {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    /// The total time without service.
    pub(super) downtime_ms: i64,
    pub(super) outage_count: u32,
    pub(super) is_ongoing: bool,
    /// How long `defib status` showed each state description.
    duration_ms_by_description: BTreeMap<String, i64>,
    pub(super) cited_row_seqs: Vec<i64>,
}

impl OutageSpan {
    /// Returns the description that `defib status` showed longest.
    pub(super) fn longest_state_description(&self) -> &str {
        self.duration_ms_by_description
            .iter()
            .max_by_key(|(_, duration)| **duration)
            .map_or("", |(state_description, _)| state_description)
    }

    /// Combines several outages into one.
    pub(super) fn merge(outages: &[OutageSpan]) -> OutageSpan {
        OutageSpan {
            from_ms: outages.iter().map(|outage| outage.from_ms).min().unwrap_or_default(),
            until_ms: outages.iter().map(|outage| outage.until_ms).max().unwrap_or_default(),
            downtime_ms: outages.iter().map(|outage| outage.downtime_ms).sum(),
            outage_count: outages.iter().map(|outage| outage.outage_count).sum(),
            is_ongoing: outages.iter().any(|outage| outage.is_ongoing),
            duration_ms_by_description: BTreeMap::new(),
            cited_row_seqs: outages.iter().flat_map(|outage| outage.cited_row_seqs.clone()).collect(),
        }
    }
}

/// Returns the cluster's states, starting at the first record. Adjacent periods differ.
pub(super) fn build_state_periods(input: PostmortemInput<'_>) -> Vec<ClusterStatePeriod> {
    let mut periods: Vec<ClusterStatePeriod> = Vec::new();
    JournalHistory::replay(input.rows, |history, at_ms, seq| {
        let cluster = history.cluster(&input.cluster_and_mode.cluster.name);
        let mut next = if cluster.is_being_monitored {
            observed_period(cluster, input, at_ms, seq)
        } else {
            unobserved_period(at_ms, seq)
        };
        if let (Some(HealthLevel::Outage), Some((_, recorded))) = (next.level, &cluster.last_recorded_state) {
            backdate(&mut periods, &mut next, recorded.since_ms.unwrap_or(at_ms));
        }
        start_period(&mut periods, next, seq);
    });
    if let Some(last) = periods.last_mut() {
        last.until_ms = input.journal_end_ms.max(last.from_ms);
    }
    periods
}

/// Moves the start of an outage back to `since_ms`, from which `defib status` counted it. The row was written only when
/// the outage was confirmed. The outage overlaps neither an earlier one nor the time in which defib did not run.
fn backdate(periods: &mut Vec<ClusterStatePeriod>, next: &mut ClusterStatePeriod, since_ms: i64) {
    let can_overwrite = |last: &ClusterStatePeriod| {
        last.level != Some(HealthLevel::Outage) && !last.is_own_network_down && last.is_monitored
    };
    while let Some(last) = periods.last()
        && can_overwrite(last)
        && since_ms < next.from_ms
    {
        next.from_ms = since_ms.max(last.from_ms);
        if next.from_ms == last.from_ms {
            periods.pop();
        }
    }
}

/// Returns the period that starts at this record.
fn observed_period(cluster: &ClusterHistory, input: PostmortemInput<'_>, at_ms: i64, seq: i64) -> ClusterStatePeriod {
    let is_own_network_down = cluster.is_own_network_down(input.checks_own_connectivity);
    let (level, state_description) = match &cluster.last_recorded_state {
        Some((_, recorded)) => (HealthLevel::from_name(&recorded.health_level), recorded.summary.clone()),
        None => {
            let status = crate::journal_replay::older_journals::derive_status(
                cluster,
                input.cluster_and_mode,
                input.checks_own_connectivity,
                at_ms,
            );
            let headline = build_headline(input.cluster_and_mode, Some(&status));
            (Some(headline.health_level), headline.state_description)
        }
    };
    let level = if level == Some(HealthLevel::Unknown) { None } else { level };
    let relevant = cluster
        .open_finding_rows
        .values()
        .filter(|(_, finding)| level.is_some() && HealthLevel::implied_by_rule(&finding.finding) == level);
    let mut rows: Vec<i64> = relevant.map(|(row, _)| row.seq).collect();
    if rows.is_empty() {
        rows.push(seq);
    }
    let state_description = if level.is_some() || is_own_network_down { state_description } else { String::new() };
    ClusterStatePeriod {
        from_ms: at_ms,
        until_ms: at_ms,
        level,
        state_description,
        is_own_network_down,
        is_monitored: true,
        cited_row_seqs: rows,
    }
}

/// Returns a period in which defib was not monitoring the cluster.
fn unobserved_period(at_ms: i64, seq: i64) -> ClusterStatePeriod {
    ClusterStatePeriod {
        from_ms: at_ms,
        until_ms: at_ms,
        level: None,
        state_description: String::new(),
        is_own_network_down: false,
        is_monitored: false,
        cited_row_seqs: vec![seq],
    }
}

/// Starts the next period, ending the last one at this record unless both are the same. Failures that appeared just
/// before defib detected its own network fault are not attributed to the cluster.
fn start_period(periods: &mut Vec<ClusterStatePeriod>, mut next: ClusterStatePeriod, seq: i64) {
    let failure_detected_at_ms = next.from_ms;
    let is_false_alarm = |last: &mut ClusterStatePeriod| {
        let unhealthy = [HealthLevel::Outage, HealthLevel::Degraded].map(Some).contains(&last.level);
        unhealthy
            && !last.is_own_network_down
            && failure_detected_at_ms - last.from_ms <= OWN_NETWORK_FAILURE_DETECTION_MS
    };
    while next.is_own_network_down
        && let Some(last) = periods.pop_if(is_false_alarm)
    {
        next.from_ms = last.from_ms;
    }
    if let Some(last) = periods.last_mut() {
        if last.level == next.level && last.state_description == next.state_description {
            return;
        }
        last.until_ms = next.from_ms;
        last.cited_row_seqs.push(seq);
    }
    periods.push(next);
}

/// Clips the periods to the given time range.
pub(super) fn clip_periods(periods: &[ClusterStatePeriod], from_ms: i64, until_ms: i64) -> Vec<ClusterStatePeriod> {
    let clip_period = |period: &ClusterStatePeriod| ClusterStatePeriod {
        from_ms: period.from_ms.max(from_ms),
        until_ms: period.until_ms.min(until_ms),
        ..period.clone()
    };
    periods.iter().map(clip_period).filter(|period| period.from_ms < period.until_ms).collect()
}

/// Derives the outages of an incident that an older version recorded from the states during it.
pub(super) fn outages_in_periods(periods: &[ClusterStatePeriod], open_until_ms: Option<i64>) -> Vec<OutagePeriod> {
    let in_outage = Vec::from_iter(periods.iter().filter(|period| period.level == Some(HealthLevel::Outage)));
    let to_outage = |adjacent: &[&ClusterStatePeriod]| {
        let until_ms = adjacent.last()?.until_ms;
        Some(OutagePeriod {
            started_at: UnixMs(adjacent.first()?.from_ms),
            ended_at: (Some(until_ms) != open_until_ms).then_some(UnixMs(until_ms)),
        })
    };
    in_outage.chunk_by(|earlier, later| earlier.until_ms >= later.from_ms).filter_map(to_outage).collect()
}

/// Groups outages in close succession, each with the states during it. An ongoing one counts up to `end_ms`.
pub(super) fn group_outages(outages: &[OutagePeriod], periods: &[ClusterStatePeriod], end_ms: i64) -> Vec<OutageSpan> {
    let bounds = |outage: &OutagePeriod| {
        (outage.started_at.0, outage.ended_at.map_or(end_ms, |at| at.0).max(outage.started_at.0))
    };
    let to_span = |group: &[OutagePeriod]| {
        let (from_ms, _) = bounds(group.first()?);
        let (_, until_ms) = bounds(group.last()?);
        let mut span = OutageSpan {
            from_ms,
            until_ms,
            downtime_ms: group.iter().map(bounds).map(|(from_ms, until_ms)| until_ms - from_ms).sum(),
            outage_count: u32::try_from(group.len()).unwrap_or(u32::MAX),
            is_ongoing: group.last()?.ended_at.is_none(),
            duration_ms_by_description: BTreeMap::new(),
            cited_row_seqs: Vec::new(),
        };
        for period in periods.iter().filter(|period| period.level == Some(HealthLevel::Outage)) {
            let overlap_ms = period.until_ms.min(until_ms) - period.from_ms.max(from_ms);
            if overlap_ms > 0 {
                span.cited_row_seqs.extend(&period.cited_row_seqs);
                *span.duration_ms_by_description.entry(period.state_description.clone()).or_default() += overlap_ms;
            }
        }
        Some(span)
    };
    outages
        .chunk_by(|earlier, later| bounds(later).0 - bounds(earlier).1 <= OUTAGE_MERGE_GAP_MS)
        .filter_map(to_span)
        .collect()
}
