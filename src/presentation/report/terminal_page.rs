//! Terminal page layout: a limited number of 80-column lines. Words are never truncated.
//!
//! Long lines are wrapped. If there are too many lines, entries are dropped from the end of the last list, then from
//! the list before it, and the page says how many are omitted. Next, parts switch to their shorter forms. All other
//! lines are always shown.
//!
//! The *forms* of a part are alternative renderings of the same content, of different lengths.

use defib_engine::reason::join_with_and;

/// Maximum number of characters in a line.
pub const TERMINAL_COLUMNS: usize = 80;
/// Maximum length in bytes of a command inside a text.
const MAX_COMMAND_BYTES: usize = 480;

#[derive(Debug)]
pub(crate) struct TerminalPage {
    /// The line limit. The page may exceed it once all lists are empty.
    max_lines: usize,
    parts: Vec<PagePart>,
}

#[derive(Debug)]
enum PagePart {
    Line(Vec<String>),
    List(TitledList),
    /// The forms of a table, shortest first. The last form is shown.
    Table(Vec<Vec<String>>),
    /// Like `Table`, but shortened only after all tables. The shortest form always stays.
    ShrinkableText(Vec<Vec<String>>),
    /// The line that lists what was omitted, and the command that shows it.
    OmissionNote(String),
}

/// A heading with entries. A list without entries is not shown.
#[derive(Debug)]
pub(crate) struct TitledList {
    heading: &'static str,
    /// The plural name of the entries, for the line that says how many are missing.
    plural_noun: &'static str,
    entries: Vec<Vec<String>>,
    omitted: usize,
    /// Whether the omission note includes the number of omitted entries.
    shows_omitted_count: bool,
    /// The list loses entries only after everything else has been shortened.
    truncate_last: bool,
    /// The reader would take the rest for the whole list, so an omission is noted even if the page gets too long.
    always_notes_omission: bool,
}

impl TerminalPage {
    pub(crate) fn new(max_lines: usize) -> TerminalPage {
        TerminalPage { max_lines, parts: Vec::new() }
    }

    /// Adds a line that is always shown. A long line is wrapped.
    pub(crate) fn push_line(&mut self, text: &str) {
        self.push_with_hanging_indent(text, 4);
    }

    /// Like [`TerminalPage::push_line`], with continuation lines indented by `indent` spaces.
    pub(crate) fn push_with_hanging_indent(&mut self, text: &str, indent: usize) {
        self.parts.push(PagePart::Line(wrap_words(text, indent, TERMINAL_COLUMNS)));
    }

    /// Adds a line that is never wrapped, because people copy it.
    pub(crate) fn push_unwrapped(&mut self, text: &str) {
        self.parts.push(PagePart::Line(vec![control_chars_to_spaces(text)]));
    }

    /// Adds a text that loses lines, down to none, if nothing else can be removed.
    pub(crate) fn push_truncatable(&mut self, text: &str, indent: usize) {
        let narrow = wrap_words(text, indent, TERMINAL_COLUMNS - 2);
        let truncate = |count: usize| {
            let mut lines = narrow[..count].to_vec();
            if let Some(last) = lines.last_mut() {
                last.push_str(" …");
            }
            lines
        };
        let full = wrap_words(text, indent, TERMINAL_COLUMNS);
        let mut forms: Vec<Vec<String>> = (0..full.len().min(narrow.len())).map(truncate).collect();
        forms.push(full);
        self.parts.push(PagePart::ShrinkableText(forms));
    }

    /// Adds paragraphs in several forms, the longest first. A shorter form is used if nothing else can go.
    pub(crate) fn push_longest_fitting_variant(&mut self, forms: Vec<Vec<String>>, indent: usize) {
        let wrap_form =
            |form: &Vec<String>| form.iter().flat_map(|text| wrap_words(text, indent, TERMINAL_COLUMNS)).collect();
        self.parts.push(PagePart::ShrinkableText(forms.iter().rev().map(wrap_form).collect()));
    }

    /// Adds a table with several forms, the longest first. After the shortest it is left out.
    pub(crate) fn push_table_alternatives(&mut self, mut forms: Vec<Vec<String>>) {
        forms.reverse();
        self.parts.push(PagePart::Table(forms));
    }

    /// Adds a command. A long command continues with a backslash, so that a shell runs it as printed.
    pub(crate) fn push_command(&mut self, text: &str) {
        // A line break between quotation marks would change the command.
        if text.contains('\'') {
            return self.push_unwrapped(text);
        }
        let mut lines = wrap_words(text, 8, TERMINAL_COLUMNS - 2);
        let last = lines.len() - 1;
        lines[..last].iter_mut().for_each(|line| line.push_str(" \\"));
        self.parts.push(PagePart::Line(lines));
    }

    /// Adds a list. The lists that are added first keep their entries longest.
    pub(crate) fn push_list(&mut self, list: TitledList) {
        self.parts.push(PagePart::List(list));
    }

    /// Adds a list that loses entries only after everything else has been shortened.
    pub(crate) fn push_high_priority_list(&mut self, list: TitledList) {
        self.push_list(TitledList { truncate_last: true, ..list });
    }

    /// Marks the place of the line that says which entries are missing. `hint` names the command that shows them.
    pub(crate) fn push_omission_note(&mut self, hint: &str) {
        self.parts.push(PagePart::OmissionNote(hint.to_owned()));
    }

    /// Like [`TerminalPage::into_lines`], but drops the blank lines instead if that makes everything fit.
    pub(crate) fn into_lines_dropping_blanks_to_fit(self) -> Vec<String> {
        let mut lines = self.render("");
        if count_terminal_rows(&lines) > self.max_lines {
            lines.retain(|line| !line.is_empty());
        }
        if count_terminal_rows(&lines) <= self.max_lines { lines } else { self.into_lines() }
    }

    /// Lays out the page, shortening it until it fits.
    pub(crate) fn into_lines(mut self) -> Vec<String> {
        let mut priority_list_truncated = false;
        loop {
            let lines = self.render(&self.omitted_summary(|_| true));
            if count_terminal_rows(&lines) <= self.max_lines {
                return lines;
            }
            if self.shorten() {
                continue;
            }
            // Drop the rest of the omission note too, if that saves the last list or nothing else is left.
            let is_essential = |part: &PagePart| matches!(part, PagePart::List(list) if list.always_notes_omission);
            let with_essential_note = self.render(&self.omitted_summary(is_essential));
            if !priority_list_truncated && count_terminal_rows(&with_essential_note) <= self.max_lines
                || !self.remove_entry(true)
            {
                return with_essential_note;
            }
            priority_list_truncated = true;
        }
    }

    fn render(&self, omitted: &str) -> Vec<String> {
        self.parts.iter().flat_map(|part| part.render(omitted)).collect()
    }

    /// Removes the last entry from the lists of this kind. Returns `false` if they are all empty.
    fn remove_entry(&mut self, truncate_last: bool) -> bool {
        for part in self.parts.iter_mut().rev() {
            if let PagePart::List(list) = part
                && list.truncate_last == truncate_last
                && list.entries.pop().is_some()
            {
                list.omitted += 1;
                return true;
            }
        }
        false
    }

    /// Shortens the page by one step. Returns `false` if only the `truncate_last` lists could still be shortened.
    fn shorten(&mut self) -> bool {
        let shrink_table =
            |part: &mut PagePart| if let PagePart::Table(forms) = part { forms.pop().is_some() } else { false };
        let shrink_text = |part: &mut PagePart| match part {
            PagePart::ShrinkableText(forms) => forms.len() > 1 && forms.pop().is_some(),
            _ => false,
        };
        self.remove_entry(false) || self.parts.iter_mut().any(shrink_table) || self.parts.iter_mut().any(shrink_text)
    }

    /// `2 risks and 5 playbooks`; empty if everything is shown.
    fn omitted_summary(&self, is_included: impl Fn(&PagePart) -> bool) -> String {
        let omitted = self.parts.iter().filter(|part| is_included(part)).filter_map(|part| match part {
            PagePart::List(TitledList { omitted: 1.., shows_omitted_count: false, plural_noun, entries, .. }) => {
                Some(if entries.is_empty() { (*plural_noun).to_owned() } else { format!("other {plural_noun}") })
            }
            PagePart::List(TitledList { omitted: 1, plural_noun, .. }) => {
                Some(format!("1 {}", plural_noun.trim_end_matches('s')))
            }
            PagePart::List(TitledList { omitted, plural_noun, .. }) if *omitted > 0 => {
                Some(format!("{omitted} {plural_noun}"))
            }
            PagePart::Table(forms) if forms.is_empty() => Some("the node table".to_owned()),
            _ => None,
        });
        let mut omitted = Vec::from_iter(omitted);
        omitted.dedup();
        join_with_and(&omitted)
    }
}

impl PagePart {
    fn render(&self, omitted: &str) -> Vec<String> {
        match self {
            PagePart::Line(lines) => lines.clone(),
            PagePart::Table(forms) | PagePart::ShrinkableText(forms) => forms.last().cloned().unwrap_or_default(),
            PagePart::List(list) if list.entries.is_empty() => Vec::new(),
            PagePart::List(list) => {
                let heading =
                    if list.heading.is_empty() { vec![] } else { vec![String::new(), list.heading.to_owned()] };
                heading.into_iter().chain(list.entries.iter().flatten().cloned()).collect()
            }
            PagePart::OmissionNote(_) if omitted.is_empty() => Vec::new(),
            PagePart::OmissionNote(hint) => wrap_words(&format!("  … not shown: {omitted}{hint}"), 4, TERMINAL_COLUMNS),
        }
    }
}

impl TitledList {
    /// A list without entries. Without a heading it continues the part above it.
    pub(crate) fn new(heading: &'static str, plural_noun: &'static str) -> TitledList {
        TitledList {
            heading,
            plural_noun,
            entries: Vec::new(),
            omitted: 0,
            shows_omitted_count: true,
            truncate_last: false,
            always_notes_omission: false,
        }
    }

    /// Like [`TitledList::new`], for the later steps of a procedure.
    pub(crate) fn of_steps(plural_noun: &'static str) -> TitledList {
        TitledList { always_notes_omission: true, ..TitledList::new("", plural_noun) }
    }

    /// Like [`TitledList::new`], for entries that each group several items, so that their number is not shown.
    pub(crate) fn without_entry_count(heading: &'static str, plural_noun: &'static str) -> TitledList {
        TitledList { shows_omitted_count: false, ..TitledList::new(heading, plural_noun) }
    }

    /// Adds an entry. A long entry is wrapped.
    pub(crate) fn push(&mut self, text: &str) {
        self.push_with_hanging_indent(text, 6);
    }

    /// Like [`TitledList::push`], with continuation lines indented by `indent` spaces.
    pub(crate) fn push_with_hanging_indent(&mut self, text: &str, indent: usize) {
        self.entries.push(wrap_words(text, indent, TERMINAL_COLUMNS));
    }
}

/// Returns how many terminal rows these lines take, given that the terminal wraps long lines.
pub fn count_terminal_rows(lines: &[String]) -> usize {
    lines.iter().map(|line| line.chars().count().div_ceil(TERMINAL_COLUMNS).max(1)).sum()
}

/// Replaces control characters with spaces, because they could move a terminal's cursor.
fn control_chars_to_spaces(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Wraps `text` at word boundaries to `columns` characters. A word longer than a line is split. A command in backticks
/// stays on one line, with less indentation if necessary, so that it can be copied. A longer command is wrapped by
/// [`wrap_command`].
pub fn wrap_words(text: &str, indent: usize, columns: usize) -> Vec<String> {
    let mut rest = control_chars_to_spaces(text).trim_end().to_owned();
    let mut lines = Vec::new();
    while let Some((limit, _)) = rest.char_indices().nth(columns) {
        let margin = rest.len() - rest.trim_start().len();
        let is_break = |at: &usize| rest.as_bytes()[*at] == b' ' && !in_command(&rest, *at);
        let last_break = (margin..=limit).rev().find(is_break);
        let is_command =
            last_break.is_none() && rest[..limit].contains('`') && rest[margin.min(limit)..limit].contains(' ');
        let end = if is_command {
            (limit..rest.len()).find(is_break).unwrap_or(rest.len())
        } else {
            last_break.unwrap_or(limit)
        };
        let line = rest[..end].trim_end();
        let excess = line.chars().count().saturating_sub(columns);
        match line.strip_prefix(&" ".repeat(excess)) {
            Some(line) => lines.push(line.to_owned()),
            None => lines.extend(wrap_command(line, indent, columns)),
        }
        if end == rest.len() {
            return lines;
        }
        rest = format!("{:indent$}{}", "", rest[end..].trim_start());
    }
    lines.push(rest);
    lines
}

/// Wraps a command with trailing backslashes, so that a shell runs it as printed. A quoted argument is broken only if
/// it is longer than a line. Such an argument is a patch, in which YAML folds a line break into a space.
fn wrap_command(command: &str, indent: usize, columns: usize) -> Vec<String> {
    let width = |text: &str| text.chars().count();
    let margin = " ".repeat(indent + 2);
    let room = columns.saturating_sub(margin.len() + 2).max(1);
    let mut quote = None;
    let is_separator = |ch: char| {
        match quote {
            None if matches!(ch, '\'' | '"') => quote = Some(ch),
            Some(open) if open == ch => quote = None,
            _ => {}
        }
        ch == ' ' && quote.is_none()
    };
    let start = command.len() - command.trim_start().len();
    let mut lines = Vec::new();
    let mut line = command[..start].to_owned();
    for argument in command[start..].split(is_separator) {
        let words: Vec<&str> = if width(argument) > room { argument.split(' ').collect() } else { vec![argument] };
        for (index, word) in words.into_iter().enumerate() {
            if !line.trim().is_empty() && width(&line) + width(word) + 3 > columns {
                lines.push(std::mem::replace(&mut line, margin.clone()) + if index == 0 { " \\" } else { "" });
            }
            line.extend([if line.trim().is_empty() { "" } else { " " }, word]);
        }
    }
    lines.push(line);
    lines.into_iter().flat_map(|line| split_long_word(line, columns)).collect()
}

/// Splits a line that is too long for a single word. A shell joins the parts, unless the word is in single quotes.
fn split_long_word(line: String, columns: usize) -> Vec<String> {
    let chars = Vec::from_iter(line.chars());
    if chars.len() <= columns {
        return vec![line];
    }
    let parts = Vec::from_iter(chars.chunks(columns.saturating_sub(1).max(1)).map(String::from_iter));
    parts.join("\\\n").lines().map(str::to_owned).collect()
}

/// Whether `at` is inside a command in backticks. External text may contain backticks too, so the span is limited.
fn in_command(text: &str, at: usize) -> bool {
    let (before, after) = text.split_at(at);
    let (Some(start), Some(end)) = (before.rfind('`'), after.find('`')) else { return false };
    before.matches('`').count() % 2 == 1 && at - start + end < MAX_COMMAND_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_fits_on_a_line_is_not_broken() {
        let text = "On Proxmox, if it has less than it needs: `qm set 101 --memory 5120`, then `qm reboot 101`.";
        let lines = wrap_words(text, 4, 60);
        assert_eq!(lines[0], "On Proxmox, if it has less than it needs:");
        assert_eq!(lines[1], "    `qm set 101 --memory 5120`, then `qm reboot 101`.");
        let around = |words| wrap_words(&format!("then run `{}end`, and wait", "word ".repeat(words)), 10, 60);
        assert_eq!(around(10), ["then run", &format!("    `{}end`,", "word ".repeat(10)), "          and wait"]);
        let long = around(30);
        assert!(long.len() > 2 && long.iter().all(|line| line.len() <= 60), "{long:#?}");
        let no_command = around(100);
        assert!(no_command.len() > 2 && no_command.iter().all(|line| line.len() <= 60), "{no_command:#?}");
    }

    #[test]
    fn every_suggested_command_is_unchanged_once_a_shell_joins_its_lines() {
        use defib_advice::{TemplateVars, all_steps_of_rule};
        use defib_engine::diagnosis::{ALL_RULES, ClusterEnvironment};
        let vars = TemplateVars::default();
        let mut steps = std::collections::BTreeSet::new();
        for environment in ClusterEnvironment::all() {
            steps.extend(ALL_RULES.iter().flat_map(|rule| all_steps_of_rule(rule, environment, &vars)));
        }
        let words = |command: &str| Vec::from_iter(command.split_whitespace().map(str::to_owned));
        for step in steps {
            let screen = wrap_words(&step, 10, TERMINAL_COLUMNS).join("\n");
            for (command, shown) in step.split('`').zip(screen.split('`')).skip(1).step_by(2) {
                let joined = shown.replace("\\\n", "");
                // Only a quoted patch may have a line break, and no backslash works in single quotes.
                let is_quoting_intact = shown.split('\'').skip(1).step_by(2).all(|quoted| !quoted.contains("\\\n"));
                let is_one_line = joined.split('\'').step_by(2).all(|unquoted| !unquoted.contains('\n'));
                assert!(words(&joined) == words(command) && is_quoting_intact && is_one_line, "{screen}");
            }
        }
    }

    #[test]
    fn wrapped_command_keeps_its_shell_arguments() {
        let patch = format!("{{{}z: 1}}", "key: value, ".repeat(9));
        let command = format!("printf '%s|' {} ' 192.0.2.100/' '{patch}'", ["word"; 12].join(" "));
        let lines = wrap_words(&format!("  Run `{command}`."), 4, 60);
        assert!(lines.len() > 3 && lines.iter().all(|line| line.len() <= 60), "{lines:#?}");
        let text = lines.join("\n");
        let output = std::process::Command::new("sh").args(["-c", text.split('`').nth(1).unwrap()]).output().unwrap();
        let arguments = String::from_utf8(output.stdout).unwrap().replace("\n      ", " ");
        assert_eq!(arguments, format!("{} 192.0.2.100/|{patch}|", "word|".repeat(12)));
    }

    #[test]
    fn a_long_line_is_wrapped_between_words_and_a_long_word_is_broken() {
        assert_eq!(wrap_words("  short  and  spaced ", 4, TERMINAL_COLUMNS), ["  short  and  spaced"]);
        let lines = wrap_words(&format!("  ? {} {}\nend", "ä".repeat(70), "b".repeat(170)), 4, TERMINAL_COLUMNS);
        assert!(lines.iter().all(|line| line.chars().count() <= TERMINAL_COLUMNS), "{lines:#?}");
        assert_eq!(lines.len(), 4, "{lines:#?}");
        assert!(lines[3].starts_with("    b") && lines[3].ends_with("b end"), "{lines:#?}");
    }

    #[test]
    fn a_long_command_runs_as_it_is_printed() {
        let mut page = TerminalPage::new(30);
        page.push_command(&format!("NEXT  defib --config /{} recover --dry-run", "a".repeat(50)));
        let lines = page.into_lines();
        assert!(
            lines.len() == 2 && lines[0].ends_with("a \\") && lines[1] == "        recover --dry-run",
            "{lines:#?}"
        );
    }

    #[test]
    fn last_list_is_truncated_first_and_empty_lists_are_hidden() {
        let page = |lines| {
            let mut page = TerminalPage::new(lines);
            page.push_line("first");
            for (heading, entries) in [("causes", 10), ("risks", 3), ("empty", 0)] {
                let mut list = TitledList::new(heading, heading);
                (0..entries).for_each(|number| list.push(&format!("  {heading} {number}")));
                page.push_list(list);
            }
            page.push_omission_note("; --all");
            page.push_line("last");
            page.into_lines()
        };
        assert_eq!(page(30).len(), 19);
        let lines = page(16);
        assert_eq!((lines.len(), lines[13].as_str()), (15, "  … not shown: 3 risks; --all"), "{lines:#?}");
        assert!(!lines.iter().any(|line| line == "risks" || line == "empty"), "{lines:#?}");
        let lines = page(10);
        assert_eq!((lines.len(), lines[8].as_str()), (10, "  … not shown: 5 causes and 3 risks; --all"), "{lines:#?}");
    }
}
