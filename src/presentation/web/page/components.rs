//! Small components shared by all sections: times, durations, symbols and commands.

use std::time::Duration;

use defib_engine::time::HumanDuration;
use defib_system::wall_clock;
use maud::{Markup, html};

use super::PageTimestamps;
use crate::api::{DisplayText, HealthLevel};
pub(super) use crate::notify::sentences::{capitalize, to_sentence};

pub(super) fn health_level_symbol(level: HealthLevel) -> Markup {
    html! { span class={ "sign " (level) } { (level.symbol()) } }
}

/// Renders `03:11:52Z`, with the full date as `datetime` attribute and tooltip.
pub(super) fn render_time(unix_ms: i64) -> Markup {
    let full = wall_clock::format_utc_date_time(unix_ms);
    html! { time datetime=(full) title=(full) { (wall_clock::format_utc_time_of_day(unix_ms)) } }
}

/// `2026-11-26`, in UTC.
pub(super) fn format_date(unix_ms: i64) -> String {
    wall_clock::format_utc_date_time(unix_ms).split('T').next().unwrap_or_default().to_owned()
}

/// Renders how long ago `unix_ms` was. The text is left empty if the page's script keeps it up to date.
pub(super) fn render_time_ago(unix_ms: i64, timestamps: PageTimestamps, is_live_update: bool) -> Markup {
    let text = if is_live_update {
        String::new()
    } else {
        format_whole_seconds(saturating_duration_between(unix_ms, timestamps.evaluated_at_ms))
    };
    html! { span.ago data-since=(unix_ms) { (text) } }
}

/// `2m30s`, in whole seconds.
pub(super) fn format_whole_seconds(duration: Duration) -> String {
    match duration.as_secs() {
        0 => "0s".to_owned(),
        seconds => HumanDuration(Duration::from_secs(seconds)).to_string(),
    }
}

/// Renders backticked spans as `<code>`.
pub(super) fn render_inline_code(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Renders the first clause of a cause as its title, and the rest below it.
pub(super) fn render_cause(cause: &str) -> Markup {
    let splits = [": ", ". "].into_iter().filter_map(|separator| cause.split_once(separator));
    let (title, evidence) = splits.min_by_key(|(title, _)| title.len()).unwrap_or((cause, ""));
    render_title_and_evidence(title, evidence)
}

/// Renders the title of a cause, and below it the evidence unless that is empty.
pub(super) fn render_title_and_evidence(title: &str, evidence: &str) -> Markup {
    html! {
        p.cause {
            (render_inline_code(&capitalize(title)))
            @if !evidence.is_empty() {
                span.screen-reader-only { ". " } span.evidence { (render_inline_code(&capitalize(evidence))) }
            }
        }
    }
}

/// Renders the operator's steps as a numbered list.
pub(super) fn render_operator_steps(items: &[DisplayText]) -> Markup {
    html! { @if !items.is_empty() { ol.steps { @for item in items { li { (render_operator_step(item)) } } } } }
}

/// Renders one operator step, with a copy button for each command. A command before a period or comma gets its own
/// line, which replaces the punctuation.
pub(super) fn render_operator_step(step: &DisplayText) -> Markup {
    let text = step.to_string();
    let mut parts = text.split('`');
    let mut fragments = vec![html! { (parts.next().unwrap_or_default()) }];
    while let Some(code) = parts.next() {
        let after = parts.next().unwrap_or_default();
        let copyable = step.commands().iter().any(|command| command == code) && code.contains(' ');
        let after_punctuation = if copyable { after.strip_prefix(['.', ',']) } else { None };
        fragments.push(html! {
            @if copyable { (render_copyable_command(code, after_punctuation.is_some())) } @else { code { (code) } }
            (after_punctuation.unwrap_or(after))
        });
    }
    html! { @for fragment in fragments { (fragment) } }
}

/// Renders a command that scrolls instead of wrapping. The style sheet shows the copy button only if the script runs.
pub(super) fn render_copyable_command(command: &str, own_line: bool) -> Markup {
    html! {
        span.command.alone[own_line] {
            code tabindex="0" { (command) }
            button.copy type="button" aria-label={ "Copy " (command) } title="Copy" {}
        }
    }
}

/// Replaces `defib` at the start of each command in rendered HTML, and in the label of its copy button.
pub(in super::super) fn substitute_cli_invocation(rendered: &str, invocation: &str) -> String {
    let escaped = html! { (invocation) }.into_string();
    ["<code>", r#"<code tabindex="0">"#, r#"aria-label="Copy "#].iter().fold(rendered.to_owned(), |rendered, tag| {
        rendered.replace(&format!("{tag}defib "), &format!("{tag}{escaped} "))
    })
}

/// The time between two timestamps; zero if the second is earlier.
pub(super) fn saturating_duration_between(from_ms: i64, until_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(until_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str, commands: &[&str]) -> String {
        let commands = commands.iter().map(ToString::to_string).collect();
        let step = DisplayText::from_step(defib_advice::StepText { text: text.to_owned(), commands });
        render_operator_step(&step).into_string()
    }

    #[test]
    fn invocation_is_escaped_and_replaces_only_defib_commands() {
        let step = render("defib waits. Run `defib approve`, not `qm list` or `defib ack`.", &["defib approve"]);
        let page = substitute_cli_invocation(&step, "defib --config '<a>'");
        assert_eq!(page.matches("defib --config '&lt;a&gt;' a").count(), 3, "{page}");
        assert!(page.starts_with("defib waits.") && page.contains("<code>qm list</code>"), "{page}");
    }

    #[test]
    fn only_the_first_clause_of_a_cause_is_its_title() {
        for (cause, title) in [
            ("cp1 is starved of CPU: steal is 70%. Host pve1 is busy.", "cp1 is starved of CPU"),
            ("Not identified. Symptom: the VIP is down.", "Not identified"),
        ] {
            let html = render_cause(cause).into_string();
            assert!(html.starts_with(&format!(r#"<p class="cause">{title}<span"#)), "{html}");
        }
    }

    #[test]
    fn only_instructed_commands_are_copyable() {
        let own_line = render("Limit it: `qm set 201 --cpulimit 4`. Then wait.", &["qm set 201 --cpulimit 4"]);
        assert!(own_line.contains(r#"<span class="command alone"><code tabindex="0">qm set 201 --cpulimit 4</code>"#));
        assert!(own_line.ends_with("</button></span> Then wait."), "{own_line}");
        let inline = render("Restart it: `qm stop 1`, then `qm start 1`.", &["qm stop 1", "qm start 1"]);
        assert!(
            inline.matches("<button").count() == 2 && inline.contains("</span> then ") && inline.ends_with("</span>")
        );
        assert_eq!(render("Avoid this: `talosctl reset`.", &[]), "Avoid this: <code>talosctl reset</code>.");
        assert_eq!(render("Look: `qm list`, not `qm destroy 1`.", &["qm list"]).matches("<button").count(), 1);
    }
}
