//! The commands with which an operator restores etcd while quorum is lost, in the words of the command line.

use defib_system::wall_clock;
use maud::{Markup, html};

use super::{PageContext, live_details, placeholder};

pub(super) fn section(ctx: &PageContext<'_>) -> Markup {
    let Some(plan) = &ctx.state.restore_plan else { return placeholder("restoration") };
    let content = html! { pre tabindex="0" { (plan.render_lines(wall_clock::format_date_time).join("\n")) } };
    live_details("restoration", &html! { "Restore etcd if quorum cannot be recovered" }, &content)
}
