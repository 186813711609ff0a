//! A report as Markdown that is also readable as plain text: short lines, no tables, no links.

use defib_base::wall_clock;

use super::words::moment;
use crate::api::{MODEL, Postmortem, Statement};
use crate::report::picture::typed;
use crate::report::{COLUMNS, wrap};

/// The heading of the section whose nested items are log lines.
const LOGGED: &str = "What the machines logged";
/// Hides a backtick from [`wrap`]. It is a private-use character, which the log receiver stores only as an escape.
const MASK: &str = "\u{e000}";

/// The report's lines. `defib` is the command that calls this program again.
#[must_use]
pub fn markdown(report: &Postmortem, defib: &str) -> Vec<String> {
    let Postmortem { cluster, incident, worst, began_ms, .. } = report;
    let date = wall_clock::format_date_time(*began_ms);
    let date = date.split('T').next().unwrap_or_default();
    let mut lines = vec![format!("# {incident} of {cluster} on {date}: {worst}"), String::new()];
    if report.model {
        lines.extend([MODEL.to_owned(), String::new()]);
    }
    let list = |all: &[Statement], is_log: bool| -> Vec<String> {
        all.iter().flat_map(|statement| bullet(statement, is_log, report.began_ms, defib)).collect()
    };
    lines.extend(list(&report.summary, false));
    let sections: [(&str, &[Statement]); _] = [
        ("Impact", &report.impact),
        ("Cause", &report.cause),
        ("What came of what", &report.chain),
        ("The hour before", &report.before),
        ("Timeline (UTC)", &report.timeline),
        (LOGGED, &report.logged),
        ("What defib did", &report.done),
        ("What defib would have run, if allowed in mode act", &report.would_have_run),
        ("What a safety check or a pause blocked", &report.not_done),
        ("What this report does not know", &report.gaps),
        ("What is left to do", &report.to_do),
    ];
    for (heading, all) in sections.into_iter().filter(|(_, all)| !all.is_empty()) {
        lines.extend([String::new(), format!("## {heading}"), String::new()]);
        lines.extend(list(all, heading == LOGGED));
    }
    let shows =
        format!("Each number in brackets is a row of defib's journal. This shows row 7: `{defib} history --row 7`.");
    lines.extend([String::new(), "---".to_owned(), String::new()]);
    lines.extend(wrap(&shows, 0, COLUMNS));
    lines
}

/// `- 00:06:42 defib sees that … [#36]`. Continuation lines are indented.
fn bullet(one: &Statement, is_log: bool, began_ms: i64, defib: &str) -> Vec<String> {
    let indent = 2 * one.depth;
    let at = one.at_ms.map_or_else(String::new, |ms| format!("{} ", moment(ms, began_ms)));
    let rows: Vec<String> = one.rows.iter().map(|seq| format!("#{seq}")).collect();
    let text = escaped(&typed(&one.text, defib));
    let rows = if rows.is_empty() { String::new() } else { format!(" [{}]", rows.join(", ")) };
    let text = format!("{at}{text}{rows}");
    // A quoted log line is code, but no command: it is wrapped between words, without a shell's line continuations.
    if is_log && one.depth > 0 {
        let lines = item(&text.replace('`', MASK), indent);
        return lines.iter().map(|line| line.replace(MASK, "`")).collect();
    }
    item(&text, indent)
}

/// An item of a list, in which no line begins a heading, another list, a quote, a rule or a block of code.
fn item(text: &str, indent: usize) -> Vec<String> {
    let text = text.trim_start();
    let (before, after) = text.split_at(marker(text).unwrap_or(0));
    let escape = if marker(text).is_some() { "\\" } else { "" };
    let wrapped = |hanging| wrap(&format!("{:indent$}- {before}{escape}{after}", ""), indent + hanging, COLUMNS);
    let lines = wrapped(2);
    // With four more blanks, a line only continues its paragraph. A backslash would show between backticks.
    if lines.iter().skip(1).any(|line| marker(line.trim_start()).is_some()) { wrapped(6) } else { lines }
}

/// The place of the sign with which a line may begin a block of Markdown.
fn marker(line: &str) -> Option<usize> {
    let rest = line.trim_start_matches(|one: char| one.is_ascii_digit());
    let begins = match rest.len() < line.len() {
        true => rest.strip_prefix(['.', ')']).is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace)),
        // The number of a row, such as `#12`, is no heading.
        false if line.strip_prefix('#').is_some_and(|row| row.starts_with(|one: char| one.is_ascii_digit())) => false,
        false => line.starts_with(['#', '>', '+', '-', '*', '=', '_', '~', '|', ':', '<']) || line.starts_with("```"),
    };
    begins.then_some(line.len() - rest.len())
}

/// Escapes a text for Markdown, so that no part of it becomes a link, an element or emphasis. Text between backticks
/// needs no escapes.
fn escaped(text: &str) -> String {
    let parts: Vec<&str> = text.split('`').collect();
    // A backtick without a partner quotes nothing.
    let quotes = parts.len() % 2 == 1;
    let part = |(at, part): (usize, &&str)| match quotes && at % 2 == 1 {
        true => (*part).to_owned(),
        false => part
            .chars()
            .flat_map(|one| ['\\'].into_iter().filter(move |_| "\\*<[]".contains(one)).chain([one]))
            .collect::<String>()
            // GitHub's Markdown makes links of bare addresses.
            .replace("://", "\\://")
            .replace("www.", "www\\."),
    };
    parts.iter().enumerate().map(part).collect::<Vec<String>>().join(if quotes { "`" } else { "\\`" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_machine_said_is_shown_and_obeyed_by_nobody() {
        assert_eq!(escaped("a *b* <img> [x](y)"), r"a \*b\* \<img> \[x\](y)");
        assert_eq!(escaped("type `defib ack <x>` now"), "type `defib ack <x>` now");
        assert_eq!(escaped("one ` alone <x>"), r"one \` alone \<x>");
    }

    #[test]
    fn no_line_of_a_wrapped_text_begins_another_block() {
        for sign in ["#", "-", "+", ">", "1.", "12)", "---", "===", "~~~", "```"] {
            let lines = item(&format!("{} {sign} 4715", "x".repeat(COLUMNS - 4)), 2);
            assert_eq!(lines[1], format!("        {sign} 4715"));
        }
        assert_eq!(item("# 4715", 0), [r"- \# 4715"]);
        assert_eq!(item("1. rack", 0), [r"- 1\. rack"]);
        assert_eq!(item(&format!("{} 1.5 s", "x".repeat(COLUMNS - 2)), 0)[1], "  1.5 s");
        assert_eq!(item(&format!("{} #12]", "x".repeat(COLUMNS - 2)), 0)[1], "  #12]");
    }

    #[test]
    fn a_bare_address_is_no_link() {
        assert_eq!(escaped("see https://a.example, www.b.example"), r"see https\://a.example, www\.b.example");
        assert_eq!(escaped("`kubectl -s https://192.0.2.1`"), "`kubectl -s https://192.0.2.1`");
    }

    #[test]
    fn a_wrapped_log_line_has_only_its_own_words() {
        for words in [15, 30, 45] {
            let text = format!("`[kernel error] {}end`", "word ".repeat(words));
            let lines = bullet(&Statement { text: text.clone(), depth: 1, ..Statement::default() }, true, 0, "defib");
            assert!(lines.len() > 1 && lines.iter().all(|line| line.len() <= COLUMNS), "{lines:#?}");
            assert_eq!(lines.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" "), format!("- {text}"));
        }
    }
}
