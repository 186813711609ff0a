//! The manual procedure for restoring etcd after quorum loss, as `defib explain` prints it.

use defib_system::wall_clock;
use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, empty_section_placeholder};

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(plan) = &ctx.state.etcd_restore_plan else { return empty_section_placeholder("restoration") };
    let content = html! { pre tabindex="0" { (plan.render_lines(wall_clock::format_utc_date_time).join("\n")) } };
    auto_updated_collapsed_section("restoration", &html! { "Restore etcd if quorum cannot be recovered" }, &content)
}
