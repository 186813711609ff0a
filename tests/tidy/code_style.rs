//! The rules of `docs/development/style.md` for names and bindings. Each returns its violations in the sources.

use super::architecture::{SourceFile, is_ident_char};
use super::rust_tokenizer::{Token, tokenize};

/// Names that are not standard terms, each with an example of a name to use instead.
const NONSTANDARD_NAMES: &[(&str, &str)] = &[
    ("Aside", "SymptomOfOtherFault"),
    ("Desk", "CommandQueue"),
    ("Door", "LoginTokens"),
    ("Held", "CachedConnection"),
    ("Hold", "Blocker"),
    ("Ill", "FailureMode"),
    ("Kept", "CredentialCache"),
    ("Lately", "TtlCache"),
    ("Lift", "UnblockCondition"),
    ("Looking", "ProbeTasks"),
    ("Obeys", "VmPermissions"),
    ("Owed", "PendingReplies"),
    ("Patience", "AdaptiveTimeout"),
    ("Place", "TemplateVars"),
    ("Sight", "ObservedState"),
    ("Told", "Message"),
    ("Trouble", "ProbeError"),
    ("Typed", "Args"),
    ("VmDeed", "VmOperation"),
    ("closely", "bypass_cache"),
    ("hearing", "etcd_member_liveness"),
    ("hearsay", "unverified_logs"),
    ("heirs", "successors"),
    ("lapses", "apiserver_failures"),
    ("nets", "subsystem_health"),
    ("only_tells", "is_read_only"),
    ("patient", "target_node"),
    ("told", "messages"),
    ("wishes", "probe_requests"),
];

/// No identifier is one of [`NONSTANDARD_NAMES`], and no closure parameter is called `one`. Strings and comments may
/// contain these words.
pub(crate) fn banned_identifiers_are_not_used(sources: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let tokens = tokenize(&source.text);
        for (index, Token { line_number: line, text }) in tokens.iter().enumerate() {
            if is_published_json_key(&tokens, index) {
                continue;
            }
            if let Some((_, example)) = NONSTANDARD_NAMES.iter().find(|(name, _)| name == text) {
                violations.push(format!("{}:{line}: rename `{text}`, for example to `{example}`", source.path));
            } else if *text == "one" && is_closure_parameter(&tokens, index) {
                violations.push(format!("{}:{line}: name the closure parameter `one` after its value", source.path));
            }
        }
    }
    violations
}

/// Returns whether the token is the argument name in `reason!("…", patient = …)`. The API publishes it as a JSON key.
fn is_published_json_key(tokens: &[Token<'_>], index: usize) -> bool {
    let window = tokens.get(index.saturating_sub(1)..index + 2).unwrap_or_default();
    window.iter().map(|token| token.text).eq([",", "patient", "="])
}

/// Returns whether only a pattern lies between the token and the `|` that starts a closure.
fn is_closure_parameter(tokens: &[Token<'_>], index: usize) -> bool {
    let mut before = tokens[..index].iter().rev().map(|token| token.text);
    let is_pattern = |text: &&str| text.starts_with(is_ident_char) || "(),&:[]<>".contains(text);
    let boundary = before.find(|text| !is_pattern(text));
    boundary == Some("|")
        && before.next().is_some_and(|text| ["(", ",", "=", "{", ">", ":", "&", "move"].contains(&text))
}

/// No `let` binds the elements of a tuple that it builds itself, as `let (a, b) = (x, y);` does.
pub(crate) fn each_let_binds_one_variable(sources: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let tokens = tokenize(&source.text);
        for (index, token) in tokens.iter().enumerate() {
            if token.text == "let" && destructures_tuple_literal(&tokens[index + 1..]) {
                violations.push(format!("{}:{}: bind one variable per `let`", source.path, token.line_number));
            }
        }
    }
    violations
}

/// Returns whether the tokens start with `(…) = (…);`. A `let … else` has no semicolon there.
fn destructures_tuple_literal(tokens: &[Token<'_>]) -> bool {
    let Some([equals, value @ ..]) = skip_tuple(tokens) else { return false };
    equals.text == "=" && matches!(skip_tuple(value), Some([end, ..]) if end.text == ";")
}

/// Returns the tokens after the leading tuple, or `None` if they do not start with a tuple.
fn skip_tuple<'a, 'b>(tokens: &'a [Token<'b>]) -> Option<&'a [Token<'b>]> {
    let mut depth = 0;
    let mut has_comma = false;
    for (index, token) in tokens.iter().enumerate() {
        match token.text {
            "(" => depth += 1,
            _ if depth == 0 => return None,
            "[" | "{" => depth += 1,
            ")" if depth == 1 => return has_comma.then(|| &tokens[index + 1..]),
            ")" | "]" | "}" => depth -= 1,
            "," => has_comma |= depth == 1,
            _ => {}
        }
    }
    None
}
