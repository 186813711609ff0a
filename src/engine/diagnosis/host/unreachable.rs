//! A host that does not answer: not even its kernel does, so the machines on it may be down, too.
//!
//! If only the hypervisor's interface fails or refuses defib, the host's kernel still answers. Then the host is not
//! unreachable, but what the hypervisor would report is unknown.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-unreachable",
    meaning: "the hypervisor under the node does not answer. It is off or cut off, and its virtual machines probably are, too",
    title: "the hypervisor host of {node} does not answer",
    next: &["Check the power and network of {own-host}, at its console or its remote management (BMC)."],
    without_talos: &[],
    part: Component::Host,
    ill: Ill::Away,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(1_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::HypervisorHost);
    match look.failure() {
        _ if look.lives() => Verdict::Clear,
        Some(failure) if !failure.proves_machine() => {
            Verdict::raised(format!("no answer from its hypervisor: {failure}"))
        }
        Some(_) => Verdict::Clear,
        None => Verdict::Unknown(view.why(node, ProbeKind::HypervisorHost)),
    }
}
