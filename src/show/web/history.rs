//! The state of the layers over time, from the journal. Times without observations are a gap, and a gap is never
//! healthy. Left out: drawing (`page::strips`).

use defib_engine::finding::StackLayer;
use defib_journal::{IntentOutcome, RecordBody, RecordRow};

use crate::api::Level;
use crate::past::Past;

/// The kinds of row that a strip is folded from.
pub(super) const KINDS: [&str; 4] = ["layers", "start", "stop", "outcome"];

/// The kinds of row that show the state before a window began.
pub(super) const STATES: &[&str] = &["layers", "start", "stop"];

/// How far a strip looks back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Window {
    /// As far as the trouble needs, and an hour at most.
    #[default]
    Auto,
    /// A quarter of an hour.
    Quarter,
    /// An hour.
    Hour,
    /// Six hours.
    Six,
    /// A day.
    Day,
}

impl Window {
    pub(super) const ALL: [Window; 5] = [Window::Auto, Window::Quarter, Window::Hour, Window::Six, Window::Day];

    /// The name in the address and on the page.
    pub(super) fn name(self) -> &'static str {
        match self {
            Window::Auto => "auto",
            Window::Quarter => "15m",
            Window::Hour => "1h",
            Window::Six => "6h",
            Window::Day => "24h",
        }
    }

    /// The window with this name; the default if there is none.
    pub(super) fn named(name: &str) -> Window {
        Window::ALL.into_iter().find(|window| window.name() == name).unwrap_or_default()
    }

    /// How far it looks back at most.
    pub(super) fn millis(self) -> i64 {
        60_000
            * match self {
                Window::Quarter => 15,
                Window::Auto | Window::Hour => 60,
                Window::Six => 6 * 60,
                Window::Day => 24 * 60,
            }
    }
}

/// A stretch of one level; none: defib did not watch. Times are Unix milliseconds, the end not included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    pub(super) level: Option<Level>,
}

/// One layer of one cluster's rows over the window, without holes. Neighbouring stretches differ.
pub(super) fn of_layer(layer: StackLayer, rows: &[RecordRow], from_ms: i64, now_ms: i64) -> Vec<Stretch> {
    let mut points: Vec<(i64, Option<Level>)> = vec![(i64::MIN, None)];
    // The rows are the newest first.
    Past::replay(rows.iter().rev(), |past, at_ms, _| {
        let levels = past.clusters.values().find_map(|cluster| cluster.layers.as_ref());
        points.push((at_ms, levels.and_then(|levels| Level::named(levels.get(layer.name())?))));
    });
    let ends = points.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([now_ms]);
    let mut stretches: Vec<Stretch> = Vec::new();
    for (&(start, level), end) in points.iter().zip(ends) {
        let (from_ms, until_ms) = (start.max(from_ms), end.min(now_ms));
        if from_ms >= until_ms {
            continue;
        }
        match stretches.last_mut() {
            Some(before) if before.level == level => before.until_ms = until_ms,
            _ => stretches.push(Stretch { from_ms, until_ms, level }),
        }
    }
    stretches
}

/// When actions ended, Unix milliseconds, within the window. Withdrawn actions are not included.
pub(super) fn actions(rows: &[RecordRow], from_ms: i64) -> Vec<(i64, String)> {
    let acted = |row: &RecordRow| match &row.body {
        RecordBody::Outcome(one) if one.outcome() != Some(IntentOutcome::Withdrawn) => {
            Some((row.at_ms, format!("{} {}", one.action, one.outcome)))
        }
        _ => None,
    };
    rows.iter().rev().filter(|row| row.at_ms >= from_ms).filter_map(acted).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn row(at_ms: i64, kind: &str, body: Value) -> RecordRow {
        RecordRow::from_columns(at_ms, at_ms, "prod", kind, body)
    }

    fn shown(rows: &[RecordRow], from_ms: i64, now_ms: i64) -> Vec<(i64, i64, Option<Level>)> {
        let strip = of_layer(StackLayer::Etcd, rows, from_ms, now_ms);
        strip.iter().map(|one| (one.from_ms, one.until_ms, one.level)).collect()
    }

    #[test]
    fn where_nobody_looked_is_a_gap() {
        let mut rows = vec![
            row(100, "start", json!({})),
            row(110, "layers", json!({"etcd": "unknown"})),
            row(120, "layers", json!({"etcd": "well"})),
            row(150, "layers", json!({"etcd": "well", "vip": "outage"})),
            // The process was killed after 170, as its sign of life shows.
            row(200, "start", json!({"lived_until_ms": 170})),
            row(205, "layers", json!({"etcd": "outage"})),
            row(220, "stop", json!({})),
        ];
        rows.reverse();
        assert_eq!(
            shown(&rows, 50, 300),
            [
                (50, 110, None),
                (110, 120, Some(Level::Unknown)),
                (120, 170, Some(Level::Well)),
                (170, 205, None),
                (205, 220, Some(Level::Outage)),
                (220, 300, None),
            ]
        );
        assert_eq!(shown(&rows, 130, 160), [(130, 160, Some(Level::Well))], "cut to the window");
        assert_eq!(shown(&[], 0, 10), [(0, 10, None)]);
    }

    #[test]
    fn without_a_sign_of_life_the_gap_begins_at_the_last_row_and_an_unknown_word_is_a_gap() {
        let rows = [row(200, "start", json!({})), row(120, "layers", json!({"etcd": "well"}))];
        assert_eq!(shown(&rows, 100, 300), [(100, 300, None)]);
        let rows = [row(120, "layers", json!({"etcd": "fine"}))];
        assert_eq!(shown(&rows, 100, 300), [(100, 300, None)]);
        let absurd =
            [row(200, "start", json!({"lived_until_ms": i64::MAX})), row(120, "layers", json!({"etcd": "well"}))];
        assert_eq!(shown(&absurd, 100, 300), [(100, 120, None), (120, 200, Some(Level::Well)), (200, 300, None)]);
    }

    #[test]
    fn what_was_withdrawn_touched_nothing() {
        let outcome = |at, word| row(at, "outcome", json!({"action": "restart-service kubelet", "outcome": word}));
        let rows = [outcome(30, "withdrawn"), outcome(20, "unknown"), outcome(1, "done")];
        assert_eq!(actions(&rows, 10), [(20, "restart-service kubelet unknown".to_owned())]);
    }
}
