//! The values of the command line flags that must agree between the nodes.

use std::collections::BTreeMap;

use defib_formats::sanitize::sanitize_server_text;

const ISSUER: &str = "--service-account-issuer";
const AUDIENCES: &str = "--api-audiences";
const MAX_VALUES: usize = 32;

/// Splits `--flag=a,b` into its name and its values.
pub(super) fn split_flag(argument: &str) -> Option<(&str, impl Iterator<Item = String>)> {
    let (flag, list) = argument.split_once('=')?;
    Some((flag, list.split(',').take(MAX_VALUES).map(sanitize_server_text)))
}

pub(super) fn is_token_flag(flag: &str) -> bool {
    [ISSUER, AUDIENCES].contains(&flag)
}

/// Returns the token flags among an API server's arguments. The audiences default to the issuers.
pub(super) fn token_flags<'a>(arguments: impl Iterator<Item = &'a str>) -> BTreeMap<String, Vec<String>> {
    let mut flags = BTreeMap::<String, Vec<String>>::new();
    for (flag, values) in arguments.filter_map(split_flag).filter(|(flag, _)| is_token_flag(flag)).take(MAX_VALUES) {
        flags.entry(flag.to_owned()).or_default().extend(values);
    }
    if let Some(issuers) = flags.get(ISSUER).cloned() {
        flags.entry(AUDIENCES.to_owned()).or_insert(issuers);
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audiences_default_to_all_issuers() {
        let issuers = ["--v=2", "--service-account-issuer=a", "--service-account-issuer=b"];
        assert_eq!(token_flags(issuers.into_iter())[AUDIENCES], ["a", "b"]);
        assert_eq!(token_flags(issuers.into_iter().chain(["--api-audiences=c,d"]))[AUDIENCES], ["c", "d"]);
        assert!(token_flags(["--v=2"].into_iter()).is_empty());
    }
}
