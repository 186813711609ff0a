//! The top of every screen: the headline, and the root cause with its evidence and consequences.

use defib_engine::interface::verdict::CauseConfidence;
use defib_system::wall_clock;

use super::{TEXT_COLUMN, finding_title, node_name_or_empty};
use crate::api::{ClusterStateJson, ClusterStateSource, HealthLevel, cause_heading_and_detail};
use crate::report::TERMINAL_COLUMNS;
use crate::report::terminal_page::{TerminalPage, TitledList};

/// Maximum number of consequences below the root cause. `explain` lists the whole causal chain.
const MAX_CONSEQUENCES: usize = 3;

impl ClusterStateJson {
    /// Returns the headline, such as `✗ OUTAGE (prod, for 48s): the Kubernetes API is down`, which has only the first
    /// sentence of the summary. If that does not fit on one line, its second half is returned separately, with a label.
    pub(super) fn status_line(&self) -> (String, Option<(&'static str, &str)>) {
        let (level, title, sentences) = self.headline.level_title_and_sentence();
        let when = if self.source == ClusterStateSource::OneShotCheck {
            String::new()
        } else if let Some(since_ms) = self.headline.recurring_since_ms {
            format!(", on and off for {}", self.elapsed_since(since_ms))
        } else if let Some(since_ms) = self.headline.since_ms {
            format!(", for {}", self.elapsed_since(since_ms))
        } else {
            format!(", as of {}", wall_clock::format_utc_time_of_day(self.evaluated_at_ms))
        };
        // The reader did not choose the name of a simulated cluster, and would not recognize it.
        let cluster = if self.simulated { format!("cluster \"{}\"", self.cluster) } else { self.cluster.clone() };
        let prefix = format!("{} {} ({cluster}{when})", level.symbol(), title.to_uppercase());
        let line = |sentence: &str| format!("{prefix}: {}", self.uncapitalize(sentence));
        let Some(parts) = self.headline.displayed_text_parts() else {
            return (line(sentences.trim_end_matches('.')), None);
        };
        // `statement` is the main clause, such as "the API is up". A `problem` or a `reason` may follow it.
        let is_long = line(&parts.full_sentence).chars().count() > TERMINAL_COLUMNS;
        match (&parts.problem, &parts.reason) {
            // Keep the risk, and drop the statement that the API is up.
            (Some(problem), _) if is_long && level == HealthLevel::Risk => (line(problem), None),
            (Some(problem), _) if is_long => (line(&parts.statement), Some(("but", problem))),
            // The reason for an unknown state may be a bare error, which cannot follow "because".
            (_, Some(reason)) if is_long && level == HealthLevel::Unknown => {
                (line(&parts.statement), Some(("reason", reason)))
            }
            (_, Some(reason)) if is_long => (line(&parts.statement), Some(("because", reason))),
            _ => (line(&parts.full_sentence), None),
        }
    }

    /// Returns the sentences of the summary that the [status line](Self::status_line) omits.
    pub(super) fn summary_omitted_from_status_line(&self) -> Option<String> {
        let notes = &self.headline.displayed_text_parts()?.notes;
        if notes.is_empty() { None } else { Some(notes.join(" ")) }
    }

    /// Lowercases the first word, unless it is an acronym or a node name.
    fn uncapitalize(&self, sentence: &str) -> String {
        let (word, rest) = sentence.split_at(sentence.find(' ').unwrap_or(sentence.len()));
        let is_plain = word.chars().skip(1).all(|letter| letter.is_ascii_lowercase());
        if is_plain && !self.nodes.iter().any(|node| node == word) {
            word.to_lowercase() + rest
        } else {
            sentence.to_owned()
        }
    }

    /// Returns the layouts of the `why` section as paragraphs, longest first; none if there is no cause.
    ///
    /// The longest has the root cause with its confidence, the evidence below it, and a list of consequences. The next
    /// omits the consequences. The shortest is a single paragraph.
    pub fn cause_texts_longest_first(&self) -> Vec<Vec<String>> {
        let Some(description) = self.headline.cause_description.as_ref().map(ToString::to_string) else {
            return Vec::new();
        };
        let parts = self.headline.cause_text_parts.as_ref();
        let (heading, detail) = parts.map_or_else(|| (description.clone(), String::new()), cause_heading_and_detail);
        let (prefix, compact) = match parts {
            Some(parts) if parts.is_only_symptom => ("", description.clone()),
            // The confidence already ends with a colon.
            Some(parts) if parts.title.is_some() && !parts.evidence.is_empty() => {
                (self.confidence_prefix(), format!("{heading}; {detail}"))
            }
            _ => (self.confidence_prefix(), description.clone()),
        };
        let short: Vec<String> =
            [format!("{prefix}{heading}"), detail].into_iter().filter(|text| !text.is_empty()).collect();
        let full = short.iter().cloned().chain(self.consequences()).collect();
        vec![full, short, vec![format!("{prefix}{compact}")]]
    }

    /// Adds the exit, the differences and the log quotes. Two differences and two quotes outrank the later steps.
    pub(super) fn push_differences_and_log_quotes(&self, page: &mut TerminalPage) {
        let exit = Vec::from_iter(self.headline.process_exit.iter().map(|exit| exit.text.clone()));
        let rows = [
            ("exit", &exit, usize::from(self.headline.log_quotes.is_empty())),
            ("context", &self.headline.differences, 2),
            ("log", &self.headline.log_quotes, 2),
        ];
        for (label, texts, priority_count) in rows {
            let [mut first, mut further] = [(); 2].map(|()| TitledList::without_entry_count("", "further evidence"));
            for (index, text) in texts.iter().enumerate() {
                let row = format!("  {label:<8}{text}");
                // The first rows may push the footer of `status` off the screen, but not the next command of `check`.
                if index == 0 && self.source != ClusterStateSource::OneShotCheck {
                    page.push_with_hanging_indent(&row, TEXT_COLUMN);
                } else if index < priority_count {
                    first.push_with_hanging_indent(&row, TEXT_COLUMN);
                } else {
                    further.push_with_hanging_indent(&row, TEXT_COLUMN);
                }
            }
            page.push_high_priority_list(first);
            page.push_list(further);
        }
    }

    /// Lists the lines before the exit, and those that are new since the fault began.
    pub(super) fn log_line_lists(&self) -> [TitledList; 2] {
        let last_lines = self.headline.process_exit.as_ref().map_or(&[][..], |exit| &exit.last_lines);
        let lists = [
            ("LOG LINES BEFORE THE EXIT", "log lines before the exit", last_lines),
            ("NEW LOG LINES", "new log lines", &self.headline.new_log_lines),
        ];
        lists.map(|(title, noun, lines)| {
            let mut list = TitledList::new(title, noun);
            lines.iter().for_each(|line| list.push_with_hanging_indent(&format!("  {line}"), 4));
            list
        })
    }

    /// Returns the words before the cause that say how sure defib is.
    fn confidence_prefix(&self) -> &'static str {
        let Some(confidence) = self.headline.cause_confidence.as_deref() else { return "" };
        let is_certain = confidence == CauseConfidence::Certain.name();
        match (self.is_risk_without_root_cause(), is_certain) {
            (true, true) => "",
            (true, false) => "unconfirmed: ",
            (false, true) => "confirmed cause: ",
            (false, false) if confidence == CauseConfidence::Likely.name() => "likely cause: ",
            (false, false) => "possible cause: ",
        }
    }

    /// In this state the headline already names the risk, and the cause text holds only its evidence.
    fn is_risk_without_root_cause(&self) -> bool {
        self.headline.health_level == HealthLevel::Risk && self.root_cause.is_none()
    }

    /// Lists the first effects of the root cause, and the last.
    fn consequences(&self) -> Vec<String> {
        let mut effects = self.findings_between_root_and_outage();
        if let Some(root) = &self.root_cause
            && let Some(rule) = defib_engine::diagnosis::find_rule(&root.finding)
        {
            effects.retain(|effect| effect.scope != root.scope || !rule.implies(&effect.finding));
        }
        if effects.len() > MAX_CONSEQUENCES {
            effects.drain(MAX_CONSEQUENCES - 1..effects.len() - 1);
        }
        let titles = effects.iter().map(|key| finding_title(&key.finding, &[node_name_or_empty(key)]));
        titles.map(|title| format!("consequence: {title}")).collect()
    }
}
