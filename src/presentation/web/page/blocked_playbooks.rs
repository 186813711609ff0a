//! The blocked playbooks and what blocks them, closest to running first. The section starts collapsed.

use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, components, empty_section_placeholder};
use crate::report::blocked_playbooks;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let evaluations =
        ctx.state.playbook_evaluations.iter().filter(|evaluation| {
            !evaluation.is_inapplicable_or_read_only && !evaluation.lacks_only_operator_permission
        });
    let evaluations = evaluations
        .map(|evaluation| (evaluation.playbook.as_str(), evaluation.node.as_str(), evaluation.blockers.as_slice()));
    let blocked = blocked_playbooks::group_by_playbook(evaluations);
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
