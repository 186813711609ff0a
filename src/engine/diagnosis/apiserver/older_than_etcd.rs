//! An API server that ran on while etcd was restored. Its caches hold what etcd no longer has, and controllers fail at
//! each write, while every health check passes (kubernetes/kubernetes 95958).
//!
//! defib sees a restore by a raft index that fell, or by another cluster ID, on most members.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{APISERVER, EtcdStatus, ProbeKind};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-older-than-etcd",
    meaning: "etcd's data went back on most members, as after a restore, and this API server has not restarted since",
    title: "etcd's data went back, and the API server of {node} still has the newer state",
    next: &[
        "Restart the API servers one after the other. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} restart -k ID`.",
        "Then restart the controller manager, the scheduler and your own controllers.",
    ],
    without_talos: &[
        "Restart the API servers one after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^kube-apiserver$')`.",
        "Then restart the controller manager, the scheduler and your own controllers.",
    ],
    part: Component::Api,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    timing: Timing::ms(10_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let (windows, membership) = (&view.world.windows, &view.world.membership);
    let back: Vec<_> = view.nodes().iter().filter_map(|one| Some((one, membership.went_back(one)?))).collect();
    let Some((first, (old, seen))) = back.first().filter(|_| back.len() * 2 > view.nodes().len()) else {
        return view.get::<EtcdStatus>(node).map_or_else(Verdict::Unknown, |_| Verdict::Clear);
    };
    let closed = view.world.lapses.of(node).is_some_and(|lapse| lapse.closed_at >= Some(old.at));
    if closed || windows.starts_since(node, APISERVER, old.at).next().is_some() {
        return Verdict::Clear;
    }
    let (ago, index) = (view.now.since(*seen), membership.word_of(first).map_or(0, |word| word.index));
    Verdict::raised(format!("{} ago; the raft index was {}, and is {index}", Human(ago), old.index)).began(ago)
}
