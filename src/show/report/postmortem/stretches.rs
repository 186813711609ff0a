//! The states of a cluster over time, as `defib status` showed them, and the outages among them.

use std::collections::BTreeMap;

use super::Source;
use crate::api::{Level, headline};
use crate::past::{Cluster, Past};

/// Outages less than this apart count as one outage that comes and goes.
const TOGETHER_MS: i64 = 2 * 60 * 1_000;

/// If defib's own network fails, defib notices it at most this long after the first failed probe: it must first wait
/// for the network check addresses.
const CUT_OFF_WITHIN_MS: i64 = 15 * 1_000;

/// A time in which the cluster was in one state. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stretch {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    /// None: defib did not watch, or could not see whether people could use the cluster.
    pub(super) level: Option<Level>,
    pub(super) sentence: String,
    /// defib's own network was broken.
    cut_off: bool,
    /// defib ran, and had judged the cluster.
    is_watched: bool,
    /// The rows that raised the findings behind the sentence, and the row that ended the stretch.
    pub(super) rows: Vec<i64>,
}

/// An outage, or several that came and went.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Outage {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    /// The total time without service.
    pub(super) lasted_ms: i64,
    pub(super) times: u32,
    /// Each sentence of `defib status`, and how long it was shown.
    sentences: BTreeMap<String, i64>,
    pub(super) rows: Vec<i64>,
}

impl Outage {
    /// The sentence that `defib status` showed longest.
    pub(super) fn sentence(&self) -> &str {
        self.sentences.iter().max_by_key(|(_, lasted)| **lasted).map_or("", |(sentence, _)| sentence)
    }

    /// Combines several outages into one.
    pub(super) fn over(all: &[Outage]) -> Outage {
        Outage {
            from_ms: all.iter().map(|one| one.from_ms).min().unwrap_or_default(),
            until_ms: all.iter().map(|one| one.until_ms).max().unwrap_or_default(),
            lasted_ms: all.iter().map(|one| one.lasted_ms).sum(),
            times: all.iter().map(|one| one.times).sum(),
            sentences: BTreeMap::new(),
            rows: all.iter().flat_map(|one| one.rows.clone()).collect(),
        }
    }
}

/// The states of the cluster from the first row on. Neighbouring stretches differ.
pub(super) fn all(source: Source<'_>) -> Vec<Stretch> {
    let mut stretches: Vec<Stretch> = Vec::new();
    Past::replay(source.rows, |past, at_ms, seq| {
        let cluster = past.cluster(&source.about.watched.name);
        let mut next = if cluster.watched { judged(cluster, source, at_ms, seq) } else { unseen(at_ms, seq) };
        if let (Some(Level::Outage), Some((_, shown))) = (next.level, &cluster.shown) {
            backdate(&mut stretches, &mut next, shown.since_ms.unwrap_or(at_ms));
        }
        begin(&mut stretches, next, seq);
    });
    if let Some(last) = stretches.last_mut() {
        last.until_ms = source.until_ms.max(last.from_ms);
    }
    stretches
}

/// Moves the start of an outage back to `since_ms`, from which `defib status` counted it. The row was written only when
/// the outage was confirmed. The outage overlaps neither an earlier one nor the time in which defib did not run.
fn backdate(stretches: &mut Vec<Stretch>, next: &mut Stretch, since_ms: i64) {
    let gives_way = |last: &Stretch| last.level != Some(Level::Outage) && !last.cut_off && last.is_watched;
    while let Some(last) = stretches.last().filter(|last| gives_way(last) && since_ms < next.from_ms) {
        next.from_ms = since_ms.max(last.from_ms);
        if next.from_ms == last.from_ms {
            stretches.pop();
        }
    }
}

/// The state of the cluster from this row on.
fn judged(cluster: &Cluster, source: Source<'_>, at_ms: i64, seq: i64) -> Stretch {
    let status = cluster.status(source.about, source.canaries, at_ms);
    let (level, sentence) = match &cluster.shown {
        Some((_, shown)) => (Level::named(&shown.state), shown.summary.clone()),
        None => {
            let headline = headline(source.about, Some(&status));
            (Some(headline.state), headline.sentence)
        }
    };
    let level = level.filter(|level| *level != Level::Unknown);
    let says = cluster.findings.values().filter(|(_, one)| level.is_some() && Level::of_rule(&one.finding) == level);
    let mut rows: Vec<i64> = says.map(|(row, _)| row.seq).collect();
    if rows.is_empty() {
        rows.push(seq);
    }
    let sentence = if level.is_some() || status.self_isolated { sentence } else { String::new() };
    Stretch { from_ms: at_ms, until_ms: at_ms, level, sentence, cut_off: status.self_isolated, is_watched: true, rows }
}

/// defib did not watch from then on.
fn unseen(at_ms: i64, seq: i64) -> Stretch {
    Stretch {
        from_ms: at_ms,
        until_ms: at_ms,
        level: None,
        sentence: String::new(),
        cut_off: false,
        is_watched: false,
        rows: vec![seq],
    }
}

/// Starts the next stretch. The last stretch ends with this row, unless both are the same. Losses that appeared just
/// before defib noticed that its own network was broken were no losses of the cluster.
fn begin(stretches: &mut Vec<Stretch>, mut next: Stretch, seq: i64) {
    let known_ms = next.from_ms;
    let seemed = |last: &mut Stretch| {
        let hurts = [Level::Outage, Level::Degraded].map(Some).contains(&last.level);
        hurts && !last.cut_off && known_ms - last.from_ms <= CUT_OFF_WITHIN_MS
    };
    while next.cut_off
        && let Some(last) = stretches.pop_if(seemed)
    {
        next.from_ms = last.from_ms;
    }
    if let Some(last) = stretches.last_mut() {
        if last.level == next.level && last.sentence == next.sentence {
            return;
        }
        last.until_ms = next.from_ms;
        last.rows.push(seq);
    }
    stretches.push(next);
}

/// The parts of these stretches that lie within this time.
pub(super) fn within(stretches: &[Stretch], from_ms: i64, until_ms: i64) -> Vec<Stretch> {
    let cut = |one: &Stretch| Stretch {
        from_ms: one.from_ms.max(from_ms),
        until_ms: one.until_ms.min(until_ms),
        ..one.clone()
    };
    stretches.iter().map(cut).filter(|one| one.from_ms < one.until_ms).collect()
}

/// The outages among these stretches.
pub(super) fn outages(stretches: &[Stretch]) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for one in stretches.iter().filter(|one| one.level == Some(Level::Outage)) {
        if outages.last().is_none_or(|last| one.from_ms - last.until_ms > TOGETHER_MS) {
            let (from_ms, sentences) = (one.from_ms, BTreeMap::new());
            outages.push(Outage { from_ms, until_ms: from_ms, lasted_ms: 0, times: 0, sentences, rows: Vec::new() });
        }
        let Some(outage) = outages.last_mut() else { continue };
        outage.times += u32::from(outage.times == 0 || one.from_ms > outage.until_ms);
        outage.until_ms = one.until_ms;
        outage.lasted_ms += one.until_ms - one.from_ms;
        outage.rows.extend(&one.rows);
        *outage.sentences.entry(one.sentence.clone()).or_default() += one.until_ms - one.from_ms;
    }
    outages
}
