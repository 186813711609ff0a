//! The alarm NOSPACE: the database has reached its quota, and etcd refuses every write until somebody makes room.
//!
//! defib reads the alarm from the members' own `Status`, which needs no quorum; a request for the alarms does. The way
//! out: take a snapshot, compact, defragment each member, and disarm the alarm (etcd's maintenance guide). The playbook
//! `reclaim-space` does that.

use crate::diagnosis::without_talos::ETCDCTL;
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-no-space",
    meaning: "etcd's database has reached its size limit (alarm NOSPACE). Nothing can be written. Running pods continue",
    title: "etcd is full and refuses every write",
    next: &[
        "Make room. This saves a snapshot, drops old revisions and keeps every object. In any mode, it asks first: `defib recover --playbook reclaim-space`.",
        "Then count the objects of each type: `kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'`. Look for Events, Helm secrets and custom resources.",
    ],
    without_talos: &[
        ETCDCTL,
        "Drop old revisions: `etcdctl compact --physical --command-timeout 120s $(etcdctl endpoint status -w json | grep -o '\"revision\":[0-9]*' | cut -d: -f2)`.",
        "On each control-plane node: `etcdctl defrag --command-timeout 120s`. Then once: `etcdctl alarm disarm`.",
    ],
    part: Component::Data,
    ill: Ill::Wrong,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoWrites, "etcd is full")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus],
    timing: Timing::ms(0, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    match view.alarm("NOSPACE") {
        Some(members) => Verdict::raised(format!("the NOSPACE alarm names {members}")),
        None if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) => Verdict::Clear,
        None => Verdict::Unknown(reason!("no member of etcd answers").into()),
    }
}
