//! The blocked playbooks and what blocks them, the nearest to running first. The section is collapsed until somebody
//! opens it.

use maud::{Markup, html};

use super::{Scene, absent, live_fold};
use crate::report::blocked;

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let held = scene.state.decisions.iter().filter(|plan| !plan.aside && !plan.would);
    let held = held.map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.holds.as_slice()));
    let blocked = blocked::each(held);
    if blocked.is_empty() {
        return absent("blocked");
    }
    let inside = html! {
        ul.blocked {
            @for one in &blocked {
                li {
                    p { code { (one.playbook) } " " b { (one.nodes.join(" ")) } }
                    ul { @for why in &one.why { li { (why) } } }
                }
            }
        }
        p.quiet { "Every check: " code { "defib explain --playbook NAME" } }
    };
    let are = if blocked.len() == 1 { "playbook is" } else { "playbooks are" };
    live_fold("blocked", &html! { (blocked.len()) " " (are) " blocked" }, &inside)
}
