//! A page on a terminal: a limited number of lines of 80 columns. No word is cut.
//!
//! A long line is wrapped. If there are too many lines, the last list loses its last entries, then the list before it,
//! and the page says how many entries are missing. Then parts that have shorter forms take them. All other lines are
//! always shown. Left out: the content of the page.

/// The greatest number of characters in a line.
pub const COLUMNS: usize = 80;
/// The greatest number of bytes of a command in a text.
const COMMAND_MAX: usize = 400;

/// A page that is being built.
#[derive(Debug)]
pub(crate) struct Page {
    /// The greatest number of lines. Once all lists are empty, the page may be longer.
    lines: usize,
    parts: Vec<Part>,
}

#[derive(Debug)]
enum Part {
    Line(Vec<String>),
    List(List),
    /// The forms of a part that may get shorter; the one that is shown is last.
    Shrinking(Vec<Vec<String>>),
    /// The same for a part that gives way last. Its shortest form stays.
    Yielding(Vec<Vec<String>>),
    /// The line that says what is missing, and which command shows it.
    Missing(String),
}

/// A heading with entries. A list without entries is not shown.
#[derive(Debug)]
pub(crate) struct List {
    heading: &'static str,
    /// The plural name of the entries, for the line that says how many are missing.
    noun: &'static str,
    entries: Vec<Vec<String>>,
    missing: usize,
    /// It loses entries only after everything else has been shortened.
    is_cut_last: bool,
}

impl Page {
    /// An empty page of at most so many `lines`.
    pub(crate) fn new(lines: usize) -> Page {
        Page { lines, parts: Vec::new() }
    }

    /// Adds a line that is always shown. A long line is wrapped.
    pub(crate) fn line(&mut self, text: &str) {
        self.hanging(text, 4);
    }

    /// The same, with continuation lines that start after `indent` blanks.
    pub(crate) fn hanging(&mut self, text: &str, indent: usize) {
        self.parts.push(Part::Line(wrap(text, indent, COLUMNS)));
    }

    /// Adds a line that is never wrapped, because people copy it.
    pub(crate) fn whole(&mut self, text: &str) {
        self.parts.push(Part::Line(vec![tame(text)]));
    }

    /// Adds the first line of a text, which is left out if nothing else can go. A page without a limit shows all of it.
    pub(crate) fn clipped(&mut self, text: &str, indent: usize) {
        let mut lines = wrap(text, indent, COLUMNS);
        if lines.len() > 1 && self.lines != usize::MAX {
            lines = wrap(text, indent, COLUMNS - 2).into_iter().take(1).map(|line| line + " …").collect();
        }
        self.parts.push(Part::Yielding(vec![Vec::new(), lines]));
    }

    /// Adds a text that loses its last lines, down to so many, if nothing else can go.
    pub(crate) fn yielding(&mut self, text: &str, indent: usize, least: usize) {
        let narrow = wrap(text, indent, COLUMNS - 2);
        let cut = |count: usize| {
            let mut lines = narrow[..count].to_vec();
            lines.last_mut().into_iter().for_each(|last| last.push_str(" …"));
            lines
        };
        let whole = wrap(text, indent, COLUMNS);
        self.parts.push(Part::Yielding((least..whole.len().min(narrow.len())).map(cut).chain([whole]).collect()));
    }

    /// Adds a text that is replaced by its `short` form if nothing else can go.
    pub(crate) fn with_short_form(&mut self, text: &str, short: &str, indent: usize) {
        self.parts.push(Part::Yielding([short, text].map(|form| wrap(form, indent, COLUMNS)).into()));
    }

    /// Adds a table with several forms, the longest first. After the shortest it is left out.
    pub(crate) fn shrinking(&mut self, mut forms: Vec<Vec<String>>) {
        forms.reverse();
        self.parts.push(Part::Shrinking(forms));
    }

    /// Adds a command. A long command continues with a backslash, so that a shell runs it as printed.
    pub(crate) fn command(&mut self, text: &str) {
        // A line break between quotation marks would change the command.
        if text.contains('\'') {
            return self.whole(text);
        }
        let mut lines = wrap(text, 8, COLUMNS - 2);
        let last = lines.len() - 1;
        lines[..last].iter_mut().for_each(|line| line.push_str(" \\"));
        self.parts.push(Part::Line(lines));
    }

    /// Adds a list. The lists that are added first keep their entries longest.
    pub(crate) fn list(&mut self, list: List) {
        self.parts.push(Part::List(list));
    }

    /// A list that loses entries only after everything else has been shortened.
    pub(crate) fn list_cut_last(&mut self, list: List) {
        self.list(List { is_cut_last: true, ..list });
    }

    /// Marks the place of the line that says which entries are missing. `shown_by` names the command that shows them.
    pub(crate) fn missing(&mut self, shown_by: &str) {
        self.parts.push(Part::Missing(shown_by.to_owned()));
    }

    /// The lines of the page.
    pub(crate) fn into_lines(mut self) -> Vec<String> {
        let mut is_last_list_cut = false;
        loop {
            let lines = self.lines_with(&self.what_is_missing());
            if rows(&lines) <= self.lines {
                return lines;
            }
            if self.shorten() {
                continue;
            }
            // The line about what is missing goes, too, if that saves the last list or if nothing else is left.
            let bare = self.lines_with("");
            if !is_last_list_cut && rows(&bare) <= self.lines || !self.remove_entry(true) {
                return bare;
            }
            is_last_list_cut = true;
        }
    }

    fn lines_with(&self, missing: &str) -> Vec<String> {
        self.parts.iter().flat_map(|part| part.lines(missing)).collect()
    }

    /// Removes the last entry of the lists of this kind; false: they are empty.
    fn remove_entry(&mut self, is_cut_last: bool) -> bool {
        self.parts.iter_mut().rev().any(|part| match part {
            Part::List(list) if list.is_cut_last == is_cut_last => {
                list.entries.pop().map(|_| list.missing += 1).is_some()
            }
            _ => false,
        })
    }

    /// Takes something away; false: only the lists that are cut last could still be shortened.
    fn shorten(&mut self) -> bool {
        let shrinks = |part: &mut Part| if let Part::Shrinking(forms) = part { forms.pop().is_some() } else { false };
        let yields = |part: &mut Part| match part {
            Part::Yielding(forms) => forms.len() > 1 && forms.pop().is_some(),
            _ => false,
        };
        self.remove_entry(false) || self.parts.iter_mut().any(shrinks) || self.parts.iter_mut().any(yields)
    }

    /// `2 risks, 5 playbooks`; empty if everything is shown.
    fn what_is_missing(&self) -> String {
        let missing = self.parts.iter().filter_map(|part| match part {
            Part::List(List { missing: 1, noun, .. }) => {
                let (first, rest) = noun.split_at(noun.find(' ').unwrap_or(noun.len()));
                Some(format!("1 {}{rest}", first.trim_end_matches('s')))
            }
            Part::List(List { missing, noun, .. }) if *missing > 0 => Some(format!("{missing} {noun}")),
            Part::Shrinking(forms) if forms.is_empty() => Some("the table".to_owned()),
            _ => None,
        });
        missing.collect::<Vec<_>>().join(", ")
    }
}

impl Part {
    fn lines(&self, missing: &str) -> Vec<String> {
        match self {
            Part::Line(lines) => lines.clone(),
            Part::Shrinking(forms) | Part::Yielding(forms) => forms.last().cloned().unwrap_or_default(),
            Part::List(list) if list.entries.is_empty() => Vec::new(),
            Part::List(list) => {
                let heading =
                    if list.heading.is_empty() { vec![] } else { vec![String::new(), list.heading.to_owned()] };
                heading.into_iter().chain(list.entries.iter().flatten().cloned()).collect()
            }
            Part::Missing(_) if missing.is_empty() => Vec::new(),
            Part::Missing(shown_by) => wrap(&format!("  … not shown: {missing}{shown_by}"), 4, COLUMNS),
        }
    }
}

impl List {
    /// A list without entries. Without a heading it continues the part above it.
    pub(crate) fn new(heading: &'static str, noun: &'static str) -> List {
        List { heading, noun, entries: Vec::new(), missing: 0, is_cut_last: false }
    }

    /// Adds an entry. A long entry is wrapped.
    pub(crate) fn entry(&mut self, text: &str) {
        self.hanging(text, 6);
    }

    /// The same, with continuation lines that start after `indent` blanks.
    pub(crate) fn hanging(&mut self, text: &str, indent: usize) {
        self.entries.push(wrap(text, indent, COLUMNS));
    }
}

/// How many rows of a terminal these lines take. The terminal itself continues a line that is too long.
pub fn rows(lines: &[String]) -> usize {
    lines.iter().map(|line| line.chars().count().div_ceil(COLUMNS).max(1)).sum()
}

/// Control characters become blanks, because they could move a terminal's cursor.
fn tame(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Breaks a line of more than `columns` characters before the word that does not fit. A word that is longer than a line
/// is split. A command in backticks stays on one line, so that people can copy it, if need be with less indentation. A
/// longer one is [`continued`].
pub fn wrap(text: &str, indent: usize, columns: usize) -> Vec<String> {
    let mut rest = tame(text).trim_end().to_owned();
    let mut lines = Vec::new();
    while let Some((full, _)) = rest.char_indices().nth(columns) {
        let margin = rest.len() - rest.trim_start().len();
        let is_break = |at: &usize| rest.as_bytes()[*at] == b' ' && !in_command(&rest, *at);
        let fit = (margin..=full).rev().find(is_break);
        let is_command = fit.is_none() && rest[..full].contains('`') && rest[margin.min(full)..full].contains(' ');
        let end =
            if is_command { (full..rest.len()).find(is_break).unwrap_or(rest.len()) } else { fit.unwrap_or(full) };
        let line = rest[..end].trim_end();
        let over = line.chars().count().saturating_sub(columns);
        match line.strip_prefix(&" ".repeat(over)) {
            Some(line) => lines.push(line.to_owned()),
            None => lines.extend(continued(line, indent, columns)),
        }
        if end == rest.len() {
            return lines;
        }
        rest = format!("{:indent$}{}", "", rest[end..].trim_start());
    }
    lines.push(rest);
    lines
}

/// A command on several lines, which a shell runs as printed: each ends with a backslash. A text in quotation marks is
/// broken only if it is longer than a line. That is a patch, in which YAML takes a line break for a blank.
fn continued(command: &str, indent: usize, columns: usize) -> Vec<String> {
    let (width, margin) = (|text: &str| text.chars().count(), " ".repeat(indent + 2));
    let room = columns.saturating_sub(margin.len() + 2).max(1);
    let mut quote = None;
    let is_blank = |letter: char| {
        quote = if matches!(letter, '\'' | '"') && quote.is_none_or(|open| open == letter) {
            quote.xor(Some(letter))
        } else {
            quote
        };
        letter == ' ' && quote.is_none()
    };
    let begins = command.len() - command.trim_start().len();
    let (mut lines, mut line) = (Vec::new(), command[..begins].to_owned());
    for argument in command[begins..].split(is_blank) {
        let words: Vec<&str> = if width(argument) > room { argument.split(' ').collect() } else { vec![argument] };
        for (place, word) in words.into_iter().enumerate() {
            if !line.trim().is_empty() && width(&line) + width(word) + 3 > columns {
                lines.push(std::mem::replace(&mut line, margin.clone()) + if place == 0 { " \\" } else { "" });
            }
            line.extend([if line.trim().is_empty() { "" } else { " " }, word]);
        }
    }
    lines.push(line);
    // A single word may still be too long.
    let split = |line: String| Vec::from_iter(line.chars()).chunks(columns).map(String::from_iter).collect::<Vec<_>>();
    lines.into_iter().flat_map(split).collect()
}

/// Whether `at` lies in a command in backticks. Text from outside may have backticks, too, so their reach is limited.
fn in_command(text: &str, at: usize) -> bool {
    let (before, after) = text.split_at(at);
    let begins = before.rfind('`').filter(|_| before.matches('`').count() % 2 == 1);
    begins.zip(after.find('`')).is_some_and(|(begins, ends)| at - begins + ends < COMMAND_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_fits_on_a_line_is_not_broken() {
        let text = "On Proxmox, if it has less than it needs: `qm set 101 --memory 5120`, then `qm reboot 101`.";
        let lines = wrap(text, 4, 60);
        assert_eq!(lines[0], "On Proxmox, if it has less than it needs:");
        assert_eq!(lines[1], "    `qm set 101 --memory 5120`, then `qm reboot 101`.");
        let around = |words| wrap(&format!("then run `{}end`, and wait", "word ".repeat(words)), 10, 60);
        assert_eq!(around(10), ["then run", &format!("    `{}end`,", "word ".repeat(10)), "          and wait"]);
        let long = around(30);
        assert!(long.len() > 2 && long.iter().all(|line| line.len() <= 60), "{long:#?}");
        let no_command = around(100);
        assert!(no_command.len() > 2 && no_command.iter().all(|line| line.len() <= 60), "{no_command:#?}");
    }

    #[test]
    fn a_shell_takes_a_continued_command_as_it_was_meant() {
        let patch = format!("{{{}z: 1}}", "key: value, ".repeat(9));
        let command = format!("printf '%s|' {} ' 192.0.2.100/' '{patch}'", ["word"; 12].join(" "));
        let lines = wrap(&format!("  Run `{command}`."), 4, 60);
        assert!(lines.len() > 3 && lines.iter().all(|line| line.len() <= 60), "{lines:#?}");
        let text = lines.join("\n");
        let ran = std::process::Command::new("sh").args(["-c", text.split('`').nth(1).unwrap()]).output().unwrap();
        let arguments = String::from_utf8(ran.stdout).unwrap().replace("\n      ", " ");
        assert_eq!(arguments, format!("{} 192.0.2.100/|{patch}|", "word|".repeat(12)));
    }

    #[test]
    fn a_long_line_is_wrapped_between_words_and_a_long_word_is_broken() {
        assert_eq!(wrap("  short  and  spaced ", 4, COLUMNS), ["  short  and  spaced"]);
        let lines = wrap(&format!("  ? {} {}\nend", "ä".repeat(70), "b".repeat(170)), 4, COLUMNS);
        assert!(lines.iter().all(|line| line.chars().count() <= COLUMNS), "{lines:#?}");
        assert_eq!(lines.len(), 4, "{lines:#?}");
        assert!(lines[3].starts_with("    b") && lines[3].ends_with("b end"), "{lines:#?}");
    }

    #[test]
    fn a_long_command_runs_as_it_is_printed() {
        let mut page = Page::new(30);
        page.command(&format!("NEXT  defib --config /{} recover --dry-run", "a".repeat(50)));
        let lines = page.into_lines();
        assert!(
            lines.len() == 2 && lines[0].ends_with("a \\") && lines[1] == "        recover --dry-run",
            "{lines:#?}"
        );
    }

    #[test]
    fn the_last_list_gives_way_first_and_no_heading_stands_alone() {
        let page = |lines| {
            let mut page = Page::new(lines);
            page.line("first");
            for (heading, entries) in [("causes", 10), ("risks", 3), ("empty", 0)] {
                let mut list = List::new(heading, heading);
                (0..entries).for_each(|number| list.entry(&format!("  {heading} {number}")));
                page.list(list);
            }
            page.missing("; --all");
            page.line("last");
            page.into_lines()
        };
        assert_eq!(page(30).len(), 19);
        let lines = page(16);
        assert_eq!((lines.len(), lines[13].as_str()), (15, "  … not shown: 3 risks; --all"), "{lines:#?}");
        assert!(!lines.iter().any(|line| line == "risks" || line == "empty"), "{lines:#?}");
        let lines = page(10);
        assert_eq!((lines.len(), lines[8].as_str()), (10, "  … not shown: 5 causes, 3 risks; --all"), "{lines:#?}");
    }
}
