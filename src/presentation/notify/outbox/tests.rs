//! Tests which notifications are pending for a receiver, given the journal records.

use serde_json::json;

use super::*;

/// `notice` is the stored kind of a notification.
fn notification_row(key: &str) -> RecordRow {
    RecordRow::from_columns(0, 0, "prod", "notice", json!({ "key": key }))
}

/// Records a delivery up to the notification `key`. An empty key covers all earlier notifications.
fn delivery_row(receiver: &str, key: &str) -> RecordRow {
    RecordRow::from_columns(0, 0, "", "delivered", json!({ "to": receiver, "key": key }))
}

#[test]
fn receiver_gets_notifications_after_its_cursor() {
    let rows = [
        notification_row("a"),
        delivery_row("phone", ""),
        notification_row("b"),
        notification_row("c"),
        delivery_row("phone", "b"),
        delivery_row("team", ""),
        notification_row("d"),
    ];
    let keys = |receiver: &str| {
        undelivered_notifications(&rows, receiver)
            .map(|pending| pending.into_iter().map(|notification| notification.idempotency_key).collect::<Vec<_>>())
    };
    assert_eq!(keys("phone").unwrap(), ["c", "d"]);
    assert_eq!(keys("team").unwrap(), ["d"]);
    assert_eq!(keys("new"), None, "a new receiver should get no earlier notifications");
}

#[test]
fn jitter_is_within_25_percent() {
    let factors: Vec<f64> = (0..100).map(|_| random_jitter_factor()).collect();
    assert!(factors.iter().all(|factor| (0.75..=1.25).contains(factor)));
    assert!(factors.iter().any(|factor| factor.to_bits() != factors[0].to_bits()));
}
