//! Which messages a receiver still has to get, from the rows of the journal.

use serde_json::json;

use super::*;

fn notice(key: &str) -> RecordRow {
    RecordRow::from_columns(0, 0, "prod", "notice", json!({ "key": key }))
}

fn has(to: &str, key: &str) -> RecordRow {
    RecordRow::from_columns(0, 0, "", "delivered", json!({ "to": to, "key": key }))
}

#[test]
fn a_receiver_gets_what_came_after_its_cursor() {
    let rows =
        [notice("a"), has("phone", ""), notice("b"), notice("c"), has("phone", "b"), has("team", ""), notice("d")];
    let keys = |to: &str| left(&rows, to).map(|left| left.into_iter().map(|one| one.key).collect::<Vec<_>>());
    assert_eq!(keys("phone").unwrap(), ["c", "d"]);
    assert_eq!(keys("team").unwrap(), ["d"]);
    assert_eq!(keys("new"), None, "it is not told what happened before it was named");
}

#[test]
fn waits_differ_by_a_quarter_at_most() {
    let waits: Vec<f64> = (0..100).map(|_| jitter()).collect();
    assert!(waits.iter().all(|wait| (0.75..=1.25).contains(wait)));
    assert!(waits.iter().any(|wait| wait.to_bits() != waits[0].to_bits()));
}
