//! Text for people.

use std::fmt;

use defib_advice::StepText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

// The wording may change in any release, so the type can be printed and compared, but not searched.
#[expect(missing_docs, reason = "a doc comment would become the description of every such field in the schema")]
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct DisplayText {
    text: String,
    // The code in `text` that the operator should run. Other code is only mentioned, and may be a warning.
    #[serde(skip)]
    commands: Vec<String>,
}

impl DisplayText {
    pub(crate) fn from_step(StepText { text, commands }: StepText) -> DisplayText {
        DisplayText { text, commands }
    }

    /// Makes a text whose code is all there to be run.
    pub(crate) fn instruction(text: String) -> DisplayText {
        DisplayText { commands: text.split('`').skip(1).step_by(2).map(str::to_owned).collect(), text }
    }

    pub(crate) fn commands(&self) -> &[String] {
        &self.commands
    }

    /// Whether this is the `other` text, with or without a label before it.
    pub(crate) fn repeats(&self, other: &DisplayText) -> bool {
        self.text.ends_with(&other.text)
    }
}

/// JSON has only the text, and reading it back changes nothing.
impl PartialEq for DisplayText {
    fn eq(&self, other: &DisplayText) -> bool {
        self.text == other.text
    }
}

impl fmt::Display for DisplayText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl<T: Into<String>> From<T> for DisplayText {
    fn from(text: T) -> DisplayText {
        DisplayText { text: text.into(), commands: Vec::new() }
    }
}

/// Tests may search the text.
#[cfg(test)]
impl std::ops::Deref for DisplayText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
impl PartialEq<&str> for DisplayText {
    fn eq(&self, other: &&str) -> bool {
        self.text == *other
    }
}
