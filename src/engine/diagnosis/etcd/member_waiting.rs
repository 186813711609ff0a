//! A member that has not answered since it started.
//!
//! A new etcd process takes connections at once, and answers no handshake until it has loaded its database and has a
//! leader (measured on 3.6.16). With many gigabytes that takes a quarter of an hour, and a restart begins it anew
//! (rancher/rke2 10424).

use super::word::{absent, waits};
use crate::diagnosis::without_talos::ETCD_LOG;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-member-waiting",
    meaning: "etcd on this node accepts connections, and defib knows of no answer since it started. It loads its database, or waits for a leader",
    title: "etcd on {node} still starts, or waits for the other members",
    next: &[
        "Wait, and do not restart {node}: etcd would begin anew. A large database can take 15 minutes.",
        "See how far it is: `talosctl -n {address} logs etcd --tail 50`.",
    ],
    without_talos: &[
        "Wait, and do not restart {node}: etcd would begin anew. A large database can take 15 minutes.",
        ETCD_LOG,
    ],
    part: Component::Joined,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::TalosServices],
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::EtcdStatus);
    match look.failure() {
        _ if waits(view, node) => Verdict::raised("it runs, and no answer since its start is known".to_owned()),
        Some(failure) if failure.is_silence() || failure.proves_absent() || absent(view, node).is_some() => {
            Verdict::Clear
        }
        None if look.facts().is_some() => Verdict::Clear,
        _ => Verdict::Unknown(look.why(ProbeKind::EtcdStatus)),
    }
}
