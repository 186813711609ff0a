//! A member that takes no part in quorum while the others have quorum: its peers do not reach it, or it does not reach
//! them.
//!
//! The cause is a network partition, a firewall on port 2380, or a peer certificate that is not accepted. The member
//! answers defib, so all other probes of it look healthy. The API server on its node uses only this member, and fails
//! with it. If only the member's own port 2380 is closed, its status names the right leader for ever and without any
//! error, and linearizable reads through it time out (measured with etcd 3.6.16). No playbook answers this finding,
//! because no restart opens a port.

use super::word::{Word, word};
use crate::diagnosis::without_talos::ETCD_LOG;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-member-cut-off",
    meaning: "this member answers defib but takes no part in quorum, while etcd works through other members. Port 2380 is blocked, or a peer certificate is refused. The API server on this node fails with it",
    title: "etcd on {node} is cut off from the other members",
    next: &[
        "Check port 2380 between {node} and the other members, and the peer certificates: `talosctl -n {address} logs etcd`.",
        BUSY,
    ],
    without_talos: &[
        "Check port 2380 between {node} and the other members, in both directions: `nc -zvw3 {other} 2380`.",
        ETCD_LOG,
        BUSY,
    ],
    part: Component::Member,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::TalosServices],
    // An election takes up to two election timeouts of 1 s, and a read that began in it another 2.5 s.
    timing: Timing::ms(5_000, 1_000),
    thresholds: &[],
    assess,
};

/// Large reads can keep a member so busy that it looks the same (Obmondo/KubeAid 249).
const BUSY: &str =
    "If its log says \"apply request took too long\", it is too busy instead. The log names the requests.";

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    if view.get::<EtcdStatus>(node).is_ok_and(|status| status.learner) {
        return Verdict::Clear;
    }
    let what = match word(view, node) {
        Word::NoLeader(term) => format!("no leader in term {term}"),
        Word::ReadsHang => "reads through it time out".to_owned(),
        Word::Unheard(why) => return Verdict::Unknown(why),
        // Each has a finding of its own.
        Word::Serves | Word::Waits | Word::Absent(_) | Word::Silent => return Verdict::Clear,
    };
    let serving: Vec<&str> =
        view.nodes().iter().filter(|other| view.etcd_serving(other)).map(NodeName::as_str).collect();
    match serving.as_slice() {
        [] if was_open => Verdict::Unknown(reason!("etcd does not work through another member either").into()),
        [] => Verdict::Clear,
        serving => Verdict::raised(format!(
            "{what}, while etcd works through {}: {} of {} voters, quorum needs {}",
            serving.join(", "),
            serving.len(),
            view.voters(),
            view.quorum()
        )),
    }
}
