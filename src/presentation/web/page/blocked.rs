//! The blocked playbooks and what blocks them, the nearest to running first. The section is collapsed until somebody
//! opens it.

use maud::{Markup, html};

use super::{PageContext, live_details, placeholder};
use crate::report::blocked;

pub(super) fn section(ctx: &PageContext<'_>) -> Markup {
    let plans = ctx.state.decisions.iter().filter(|plan| !plan.inapplicable && !plan.would_run);
    let plans = plans.map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.blockers.as_slice()));
    let blocked = blocked::group_by_playbook(plans);
    if blocked.is_empty() {
        return placeholder("blocked");
    }
    let content = html! {
        ul.blocked {
            @for playbook in &blocked {
                li {
                    p { code { (playbook.playbook) } " " b { (playbook.nodes.join(" ")) } }
                    ul { @for reason in &playbook.reasons { li { (reason) } } }
                }
            }
        }
        p.quiet { "To see all checks, run " code { "defib explain --playbook NAME" } }
    };
    let noun = if blocked.len() == 1 { "playbook is" } else { "playbooks are" };
    live_details("blocked", &html! { (blocked.len()) " " (noun) " blocked" }, &content)
}
