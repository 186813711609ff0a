//! `open.txt`: the aspects of faults that defib is known to get wrong.

use std::collections::BTreeMap;
use std::path::Path;

use defib_formats::yaml::{SourcePosition, YamlErrors, YamlReader};

use crate::Aspect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownFailure {
    /// A right answer fails the run, so that the entry is removed.
    Always,
    /// The answer depends on timing, such as the moment in a crash loop.
    Sometimes,
}

#[derive(Debug)]
pub(crate) struct KnownFailures(BTreeMap<(String, Aspect), KnownFailure>);

impl KnownFailures {
    /// Parses lines such as `kubeadm/vrrp-blocked status check?`. `#` starts a comment.
    pub(crate) fn parse(file: &Path, text: &str, is_fault: impl Fn(&str) -> bool) -> Result<Self, YamlErrors> {
        let reader = YamlReader::new(file, text);
        let mut entries = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let position = SourcePosition { line: index + 1, column: 1 };
            let words = Vec::from_iter(line.split('#').next().unwrap_or_default().split_whitespace());
            let Some((fault, aspects)) = words.split_first() else { continue };
            if !is_fault(fault) || aspects.is_empty() {
                reader.report_error(position, "expected the name of a fault, and what defib gets wrong".to_owned());
            }
            for word in aspects {
                let (name, failure) = word
                    .strip_suffix('?')
                    .map_or((*word, KnownFailure::Always), |name| (name, KnownFailure::Sometimes));
                let find = |name: &str| Aspect::ALL.into_iter().find(|aspect| aspect.name() == name);
                let names = Aspect::ALL.map(Aspect::name).into_iter();
                if let Some(aspect) = reader.look_up_keyword(position, name, "column", find, names) {
                    entries.insert(((*fault).to_owned(), aspect), failure);
                }
            }
        }
        reader.into_result(Some(KnownFailures(entries)))
    }

    pub(crate) fn get(&self, fault: &str, aspect: Aspect) -> Option<KnownFailure> {
        self.0.get(&(fault.to_owned(), aspect)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_fault_or_column_is_reported_with_its_line() {
        let text = "# comment\ngone status\na\na stats\n\na status check? # comment\n";
        let YamlErrors(errors) = KnownFailures::parse(Path::new("open.txt"), text, |name| name == "a").unwrap_err();
        assert_eq!(Vec::from_iter(errors.iter().map(|error| error.line)), [2, 3, 4]);
    }
}
