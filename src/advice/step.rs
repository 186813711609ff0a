//! A selected step, and the text of a list of steps.

use crate::{StepKind, StepText};

const PROPER_NOUNS: [&str; 4] = ["Kubernetes", "Linux", "Proxmox", "Talos"];

/// A step that applies to a cluster's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub id: String,
    pub kind: StepKind,
    /// The playbook that the step's command runs.
    pub playbook: Option<String>,
    /// Not needed if a quoted log line names the cause.
    pub is_for_unknown_cause: bool,
    /// The step is for a node, but its text does not say which.
    pub(crate) unnamed_node: Option<String>,
    pub(crate) shows_node: bool,
    /// The node in whose shell the commands run.
    pub(crate) shell_node: Option<String>,
    pub(crate) passages: Vec<(PassageRole, StepText)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PassageRole {
    Always,
    /// Says where or when the commands can work. Shown once in a list.
    Precondition,
    /// Stands for a command that is withheld or cannot work. Shown once in a list.
    Replacement,
}

impl Step {
    /// Makes the text name the step's node, for a list that is about several nodes.
    pub fn with_node_label(self) -> Step {
        Step { shows_node: true, ..self }
    }

    /// Begins the step with a sentence.
    pub fn with_introduction(mut self, text: String) -> Step {
        self.passages.insert(0, (PassageRole::Always, StepText { text, commands: Vec::new() }));
        self
    }

    fn commands(&self) -> impl Iterator<Item = &String> {
        self.passages.iter().flat_map(|(_, passage)| &passage.commands)
    }

    fn repeats(&self, earlier: &Step) -> bool {
        let has_same_commands = self.commands().next().is_some()
            && self.commands().eq(earlier.commands())
            && self.shell_node == earlier.shell_node;
        has_same_commands || self.passages == earlier.passages && self.label() == earlier.label()
    }

    fn label(&self) -> Option<&String> {
        self.unnamed_node.as_ref().filter(|_| self.shows_node)
    }
}

/// Returns the text of each step that says something new.
pub fn render_steps(steps: &[Step]) -> Vec<StepText> {
    let mut texts = Vec::new();
    let mut shown: Vec<&StepText> = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let is_repeated =
            |(role, text): &&(PassageRole, StepText)| *role != PassageRole::Always && shown.contains(&text);
        // The rest of such a step refers to the command that was replaced.
        let is_replaced =
            step.passages.first().filter(is_repeated).is_some_and(|(role, _)| *role == PassageRole::Replacement);
        if is_replaced || steps[..index].iter().any(|earlier| step.repeats(earlier)) {
            continue;
        }
        let passages: Vec<&StepText> =
            step.passages.iter().filter(|entry| !is_repeated(entry)).map(|(_, text)| text).collect();
        let text = Vec::from_iter(passages.iter().map(|passage| passage.text.as_str())).join(" ");
        let commands = passages.iter().flat_map(|passage| &passage.commands).cloned().collect();
        shown.extend(passages);
        let text = match step.label() {
            Some(node) => format!("For {node}, {}", lowercase_first_word(&text)),
            None => text,
        };
        texts.push(StepText { text, commands });
    }
    texts
}

/// Lowercases the first word, unless it is an acronym or a proper noun.
fn lowercase_first_word(text: &str) -> String {
    let (word, rest) = text.split_at(text.find([' ', ',']).unwrap_or(text.len()));
    let is_plain = word.chars().skip(1).all(|letter| letter.is_ascii_lowercase());
    if is_plain && !PROPER_NOUNS.contains(&word) { word.to_lowercase() + rest } else { text.to_owned() }
}
