//! The top of every screen: the headline, and the root cause with its evidence and consequences.

use defib_system::wall_clock;

use super::{finding_title, node_name_or_empty};
use crate::api::{CAUSE_NOT_IDENTIFIED, CauseConfidence, ClusterStateJson, ClusterStateSource, HealthLevel};
use crate::report::TERMINAL_COLUMNS;

/// Maximum number of consequences below the root cause. `explain` lists the whole causal chain.
const MAX_CONSEQUENCES: usize = 3;

impl ClusterStateJson {
    /// Returns the headline, such as `✗ OUTAGE prod for 48s: the Kubernetes API is down`, which has only the first
    /// sentence of the summary. If that does not fit on one line, its second half is returned separately, with a label.
    pub(super) fn status_line(&self) -> (String, Option<(&'static str, &str)>) {
        let (state, title, sentences) = self.headline.level_title_and_sentence();
        let when = match self.headline.since_ms {
            _ if self.source == ClusterStateSource::OneOffCheck => String::new(),
            Some(since) => format!(" for {}", self.elapsed_since(since)),
            None => format!(" at {}", wall_clock::format_utc_time_of_day(self.evaluated_at_ms)),
        };
        let first = sentences.split_once(". ").map_or(sentences.trim_end_matches('.'), |(first, _)| first);
        let prefix = format!("{} {} {}{when}", state.symbol(), title.to_uppercase(), self.cluster);
        let line = |sentence: &str| format!("{prefix}: {}", self.uncapitalize(sentence));
        match split_off_detail(first) {
            Some((headline, detail)) if line(first).chars().count() > TERMINAL_COLUMNS => {
                (line(headline), Some(detail))
            }
            _ => (line(first), None),
        }
    }

    /// Returns the sentences of the summary that the [status line](Self::status_line) omits.
    pub(super) fn summary_after_status_line(&self) -> Option<&str> {
        let (.., sentences) = self.headline.level_title_and_sentence();
        sentences.split_once(". ").map(|(_, rest)| rest)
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
        let Some((title, evidence)) = self.split_cause() else { return Vec::new() };
        let is_identified = !title.starts_with(CAUSE_NOT_IDENTIFIED);
        let title = if is_identified { format!("{}{title}", self.confidence_prefix()) } else { title.to_owned() };
        let (short, compact) = match evidence {
            Some((separator, text)) => {
                // The confidence already ends with a colon.
                let separator = if is_identified && separator == ": " { "; " } else { separator };
                (vec![title.clone(), text.to_owned()], format!("{title}{separator}{text}"))
            }
            None => (vec![title.clone()], title),
        };
        let full = short.iter().cloned().chain(self.consequences()).collect();
        vec![full, short, vec![compact]]
    }

    /// Returns the words before the cause that say how sure defib is.
    fn confidence_prefix(&self) -> &'static str {
        let Some(confidence) = self.headline.cause_confidence.as_deref() else { return "" };
        let is_certain = confidence == CauseConfidence::Certain.name();
        match (self.cause_is_evidence_of_risk(), is_certain) {
            (true, true) => "",
            (true, false) => "unconfirmed: ",
            (false, true) => "confirmed cause: ",
            (false, false) if confidence == CauseConfidence::Likely.name() => "likely cause: ",
            (false, false) => "possible cause: ",
        }
    }

    /// The headline names a risk, so the cause of a risk has no title.
    fn cause_is_evidence_of_risk(&self) -> bool {
        self.headline.health_level == HealthLevel::Risk && self.root_cause.is_none()
    }

    /// Splits the cause into its title and, if there is more, the separator and the evidence.
    fn split_cause(&self) -> Option<(&str, Option<(&'static str, &str)>)> {
        let cause = self.headline.cause_description.as_deref()?;
        if self.cause_is_evidence_of_risk() && !cause.starts_with(CAUSE_NOT_IDENTIFIED) {
            return Some((cause, None));
        }
        let first = [": ", ". "].into_iter().filter_map(|separator| Some((cause.find(separator)?, separator))).min();
        Some(match first {
            Some((at, separator)) => (&cause[..at], Some((separator, &cause[at + separator.len()..]))),
            None => (cause, None),
        })
    }

    /// Lists the first effects of the root cause, and the last.
    fn consequences(&self) -> Vec<String> {
        let mut effects = self.findings_between_root_and_outage();
        if effects.len() > MAX_CONSEQUENCES {
            effects.drain(MAX_CONSEQUENCES - 1..effects.len() - 1);
        }
        effects.iter().map(|key| format!("→ {}", finding_title(&key.finding, &[node_name_or_empty(key)]))).collect()
    }
}

/// Splits a sentence into its main statement and the labeled problem or reason that follows it.
fn split_off_detail(sentence: &str) -> Option<(&str, (&'static str, &str))> {
    let at_conjunction =
        [(", but ", "problem"), (" because ", "reason")].into_iter().find_map(|(conjunction, label)| {
            sentence.split_once(conjunction).map(|(statement, detail)| (statement, (label, detail)))
        });
    // A conjunction inside parentheses belongs to the reason.
    at_conjunction.filter(|(statement, _)| !statement.contains('(')).or_else(|| {
        let (statement, detail) = sentence.strip_suffix(')')?.split_once(" (")?;
        Some((statement, ("reason", detail)))
    })
}
