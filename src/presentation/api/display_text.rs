//! Text for people.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

// The wording may change in any release, so the type can be printed and compared, but not searched.
#[expect(missing_docs, reason = "a doc comment would become the description of every such field in the schema")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct DisplayText(String);

impl DisplayText {
    /// Whether this is the `other` text, with or without a label before it.
    pub(crate) fn repeats(&self, other: &DisplayText) -> bool {
        self.0.ends_with(&other.0)
    }
}

impl fmt::Display for DisplayText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Into<String>> From<T> for DisplayText {
    fn from(text: T) -> DisplayText {
        DisplayText(text.into())
    }
}

/// Tests may search the text.
#[cfg(test)]
impl std::ops::Deref for DisplayText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
impl PartialEq<&str> for DisplayText {
    fn eq(&self, other: &&str) -> bool {
        self.0 == *other
    }
}
