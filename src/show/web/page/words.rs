//! Small pieces that every section uses: times, durations, signs, commands.

use std::time::Duration;

use defib_base::wall_clock;
use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::Age;
use crate::api::Level;

/// The last words before a command that a step asks for.
const ASKING: [&str; 6] = ["run", "read", "with", "from", "then", "("];

/// A level's sign.
pub(super) fn sign(level: Level) -> Markup {
    html! { span class={ "sign " (level) } { (level.sign()) } }
}

/// `03:11:52Z`, with the whole date for programs and as a tooltip.
pub(super) fn time(unix_ms: i64) -> Markup {
    let whole = wall_clock::format_date_time(unix_ms);
    html! { time datetime=(whole) title=(whole) { (wall_clock::format_time(unix_ms)) } }
}

/// `2026-11-26`, in UTC.
pub(super) fn date(unix_ms: i64) -> String {
    wall_clock::format_date_time(unix_ms).split('T').next().unwrap_or_default().to_owned()
}

/// How long ago something was. In `live` sections the text is empty, because a script fills it in and updates it.
pub(super) fn ago(unix_ms: i64, age: Age, live: bool) -> Markup {
    let text = if live { String::new() } else { length(between(unix_ms, age.as_of_ms)) };
    html! { span.ago data-since=(unix_ms) { (text) } }
}

/// `2m30s`, in whole seconds.
pub(super) fn length(length: Duration) -> String {
    match length.as_secs() {
        0 => "0s".to_owned(),
        seconds => HumanDuration(Duration::from_secs(seconds)).to_string(),
    }
}

/// `1 day`, `2 days`.
pub(super) fn counted(many: i64, unit: &str) -> String {
    format!("{many} {unit}{}", if many == 1 { "" } else { "s" })
}

/// Capitalises the first letter of a sentence. Names of programs keep their small letter.
pub(super) fn capital(text: &str) -> String {
    // Names of nodes keep their small letter, too. Most contain a digit or a hyphen.
    let first = text.split(' ').next().unwrap_or_default();
    let is_name = first.contains(|letter: char| letter.is_ascii_digit() || letter == '-' || letter == '.');
    if is_name || ["defib", "etcd"].iter().any(|name| text.starts_with(name)) {
        return text.to_owned();
    }
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// A text with its commands, which are in backticks, as code.
pub(super) fn typed(text: &str) -> Markup {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// A cause. If it consists of this title and its evidence, the evidence stands beneath the title.
pub(super) fn cause(cause: &str, title: &str) -> Markup {
    let evidence = cause.strip_prefix(title).and_then(|rest| rest.strip_prefix(':'));
    let (title, evidence) = evidence.map_or((cause, ""), |evidence| (title, evidence.trim_start()));
    html! {
        p.cause {
            (typed(&capital(title)))
            @if !evidence.is_empty() { span.spoken { ": " } span.evidence { (typed(evidence)) } }
        }
    }
}

/// The steps for a person, with numbers.
pub(super) fn steps<'a>(all: impl IntoIterator<Item = &'a String>) -> Markup {
    let all: Vec<&String> = all.into_iter().collect();
    html! { @if !all.is_empty() { ol.steps { @for one in all { li { (step(one)) } } } } }
}

/// A step for a person. A colon announces the commands to type, up to the end of the sentence. These can be copied, and
/// those that the sentence [`asks_for`]. Other code is only mentioned, and may be what nobody should type. A command
/// before a full stop or a comma has a line of its own instead.
pub(super) fn step(text: &str) -> Markup {
    let mut parts = text.split('`');
    let mut before = parts.next().unwrap_or_default();
    let mut all = vec![html! { (before) }];
    let mut announced = false;
    while let Some(code) = parts.next() {
        let after = parts.next().unwrap_or_default();
        let colon = before.trim_end().ends_with(':');
        announced = colon || (announced && !before.contains('.'));
        let copied = (announced || asks_for(before, code, after)) && code.contains(' ');
        let ends = after.strip_prefix(['.', ',']).filter(|_| copied);
        all.push(html! {
            @if copied { (command(code, ends.is_some())) } @else { code { (code) } }
            (ends.unwrap_or(after))
        });
        before = after;
    }
    html! { @for one in all { (one) } }
}

/// Whether the words around some code make it a command to type, as in "run `…`" or "`…` shows".
fn asks_for(before: &str, code: &str, after: &str) -> bool {
    let sentence = before.rsplit(". ").next().unwrap_or_default().to_lowercase();
    let asked = sentence.split_whitespace().next_back().is_some_and(|word| ASKING.contains(&word));
    let tells = [" shows", " prints", " runs"].iter().any(|word| after.starts_with(word));
    let is_program =
        code.split(' ').next().is_some_and(|word| word.chars().all(|c| c.is_ascii_lowercase() || c == '-'));
    (asked || tells) && is_program && !["do not", "never"].iter().any(|words| sentence.contains(words))
}

/// A command that never breaks: it scrolls. The style sheet shows the button only where the script runs.
pub(super) fn command(command: &str, alone: bool) -> Markup {
    html! {
        span.command.alone[alone] {
            code tabindex="0" { (command) }
            button.copy type="button" aria-label={ "Copy " (command) } title="Copy" {}
        }
    }
}

/// The time between two time stamps; zero if the second is earlier.
pub(super) fn between(from_ms: i64, until_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(until_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_the_step_asks_for_can_be_copied() {
        let shown = |text| step(text).into_string();
        let alone = shown("Limit it: `qm set 201 --cpulimit 4`. Then wait.");
        assert!(alone.contains(r#"<span class="command alone"><code tabindex="0">qm set 201 --cpulimit 4</code>"#));
        assert!(alone.ends_with("</button></span> Then wait."), "{alone}");
        let within = shown("Restart it: `qm stop 1`, then `qm start 1`.");
        assert!(
            within.matches("<button").count() == 2 && within.contains("</span> then ") && within.ends_with("</span>")
        );
        assert_eq!(shown("Do not use `talosctl reset`."), "Do not use <code>talosctl reset</code>.");
        assert_eq!(shown("Set `bwlimit`."), "Set <code>bwlimit</code>.");
        assert_eq!(shown("Look: `qm list`. Do not use `qm destroy`.").matches("<button").count(), 1);
        let buttons = |text| shown(text).matches("<button").count();
        assert_eq!(buttons("If not, run `kubeadm certs renew all`, with the ID from `qm list`."), 2);
        assert_eq!(buttons("`defib explain` shows why."), 1);
        assert_eq!(buttons("Do not run `qm destroy 1`. Start with `vm: 101`. `talosctl rotate-ca` fails."), 0);
    }
}
