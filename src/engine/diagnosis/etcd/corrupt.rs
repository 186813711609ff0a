//! The alarm CORRUPT: the data of etcd's members differs, and etcd serves nothing from data that it does not trust.
//!
//! defib reads the alarm from the members' own `Status`. It never acts on it by itself, because an operator must say
//! which data is right.

use crate::diagnosis::without_talos::REPLACE;
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-corrupt",
    meaning: "the data of etcd's members differs (alarm CORRUPT). Nothing can be written until an operator replaces the corrupt member. Running pods continue",
    title: "etcd found corrupt data",
    next: &[
        "Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.",
        "Then replace the corrupt member: `defib recover --playbook replace-corrupt-member --node NODE`. It needs a talosconfig with the role os:admin.",
    ],
    without_talos: &["Save the data of a healthy member: `defib snapshot --node HEALTHY`.", REPLACE],
    part: Component::Data,
    ill: Ill::Wrong,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoWrites, "etcd found corrupt data")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus],
    timing: Timing::ms(0, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    match view.alarm("CORRUPT") {
        Some(members) => Verdict::raised(format!("the CORRUPT alarm names {members}")),
        None if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) => Verdict::Clear,
        None => Verdict::Unknown(reason!("no member of etcd answers").into()),
    }
}
