//! The top of every screen: the headline, and the root cause with its evidence and consequences.

use defib_system::wall_clock;

use super::{finding_title, node_name_or_empty};
use crate::api::{CAUSE_NOT_IDENTIFIED, ClusterStateJson, ClusterStateSource, HealthLevel};

/// Maximum number of consequences below the root cause. `explain` lists the whole causal chain.
const MAX_CONSEQUENCES: usize = 3;

impl ClusterStateJson {
    /// `✗ OUTAGE prod for 48s: the Kubernetes API is down`. Has only the first sentence of the summary.
    pub(super) fn status_line(&self) -> String {
        let (state, title, sentences) = self.headline.level_title_and_sentence();
        let when = match self.headline.since_ms {
            _ if self.source == ClusterStateSource::OneOffCheck => String::new(),
            Some(since) => format!(" for {}", self.elapsed_since(since)),
            None => format!(" at {}", wall_clock::format_utc_time_of_day(self.evaluated_at_ms)),
        };
        let first = sentences.split_once(". ").map_or(sentences.trim_end_matches('.'), |(first, _)| first);
        format!("{} {} {}{when}: {}", state.symbol(), title.to_uppercase(), self.cluster, self.uncapitalize(first))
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
        let title = match &self.headline.cause_confidence {
            Some(confidence) => format!("{title} ({confidence})"),
            None => title.to_owned(),
        };
        let (short, compact) = match evidence {
            Some((separator, text)) => (vec![title.clone(), text.to_owned()], format!("{title}{separator}{text}")),
            None => (vec![title.clone()], title),
        };
        let full = short.iter().cloned().chain(self.consequences()).collect();
        vec![full, short, vec![compact]]
    }

    /// Splits the cause into its title and, if there is more, the separator and the evidence.
    fn split_cause(&self) -> Option<(&str, Option<(&'static str, &str)>)> {
        let cause = self.headline.cause_description.as_deref()?;
        // The headline names a risk, so the cause of a risk has no title.
        let is_risk = self.headline.health_level == HealthLevel::Risk && self.root_cause.is_none();
        if is_risk && !cause.starts_with(CAUSE_NOT_IDENTIFIED) {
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
