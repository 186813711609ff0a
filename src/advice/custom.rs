//! An operator's own known messages and runbook links.

use std::path::Path;
use std::sync::Arc;

use defib_engine::interface::component_evidence::LogQuote;
use defib_formats::yaml::{self, YamlErrors};

use crate::catalog::{Catalog, KnownMessage, LogAdvice};
use crate::{messages, parse};

/// The entries of the directory that `advice` in `defib.yaml` names. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CustomAdvice(Arc<Catalog>);

impl Eq for CustomAdvice {}

impl CustomAdvice {
    /// Loads the YAML files of a directory, in the order of their names.
    ///
    /// # Errors
    /// All errors in all files.
    pub fn load(dir: &Path) -> Result<CustomAdvice, YamlErrors> {
        let mut catalog = Catalog::default();
        let mut errors = Vec::new();
        for file in yaml::list_files(dir, "advice files")? {
            let text = yaml::read_text_file(&file, yaml::MAX_LISTED_FILE_BYTES);
            let result = text.and_then(|text| parse::add_file(&mut catalog, &file, &text, parse::CUSTOM_SECTIONS));
            errors.extend(result.err().into_iter().flat_map(|errors| errors.0));
        }
        if errors.is_empty() { Ok(CustomAdvice(Arc::new(catalog))) } else { Err(YamlErrors(errors)) }
    }

    /// Whether the operator has a step for this line.
    pub fn has_step_for(&self, quote: &LogQuote) -> bool {
        self.advice_for(quote).is_some()
    }

    /// Returns the link for the first quoted line that has one, or else for the finding.
    pub fn runbook(&self, finding: &str, quotes: &[LogQuote]) -> Option<&str> {
        let of_message = quotes.iter().find_map(|quote| self.message_for(quote)?.runbook.as_ref());
        of_message.or_else(|| self.0.runbooks.get(finding)).map(String::as_str)
    }

    pub(crate) fn advice_for(&self, quote: &LogQuote) -> Option<&LogAdvice> {
        self.message_for(quote)?.advice.as_ref()
    }

    fn message_for(&self, quote: &LogQuote) -> Option<&KnownMessage> {
        messages::find_message(&self.0.messages, &quote.text.to_lowercase())
    }
}
