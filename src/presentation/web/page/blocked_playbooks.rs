//! The blocked playbooks and what blocks them, the nearest to running first. The section is collapsed until somebody
//! opens it.

use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, components, empty_section_placeholder};
use crate::report::blocked_playbooks;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let plans = ctx
        .state
        .playbook_evaluations
        .iter()
        .filter(|plan| !plan.is_inapplicable_or_read_only && !plan.lacks_only_operator_permission);
    let plans = plans.map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.blockers.as_slice()));
    let blocked = blocked_playbooks::group_by_playbook(plans);
    if blocked.is_empty() {
        return empty_section_placeholder("blocked");
    }
    let content = html! {
        ul.blocked {
            @for playbook in &blocked {
                li {
                    p { code { (playbook.playbook) } " on " b { (playbook.nodes.join(", ")) } }
                    ul {
                        @for reason in &playbook.blocker_texts {
                            li { (components::render_inline_code(&components::to_sentence(reason))) }
                        }
                    }
                }
            }
        }
        p.quiet { "To see all checks, run " code { "defib explain --playbook NAME" } }
    };
    let noun = if blocked.len() == 1 { "playbook is" } else { "playbooks are" };
    auto_updated_collapsed_section("blocked", &html! { (blocked.len()) " " (noun) " blocked" }, &content)
}
