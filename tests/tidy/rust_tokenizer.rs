//! Splits Rust source into identifiers and punctuation, without comments and without string and character literals.

pub(crate) struct Token<'a> {
    /// Starts at 1.
    pub(crate) line_number: usize,
    pub(crate) text: &'a str,
}

pub(crate) fn tokenize(source: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut line_number = 1;
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let skipped = comment_or_literal_length(rest);
        let word_length = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        let (text, after) = rest.split_at(skipped.unwrap_or(word_length.max(first.len_utf8())));
        if skipped.is_none() && !first.is_whitespace() {
            tokens.push(Token { line_number, text });
        }
        line_number += text.matches('\n').count();
        rest = after;
    }
    tokens
}

/// Returns the length in bytes of the comment or literal with which the text starts.
fn comment_or_literal_length(text: &str) -> Option<usize> {
    let end_of = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |offset| from + offset + end.len());
    if text.starts_with("//") {
        return Some(end_of(2, "\n"));
    }
    if text.starts_with("/*") {
        return Some(end_of(2, "*/"));
    }
    if text.starts_with("'\\") {
        return Some(end_of(3, "'"));
    }
    if let Some(rest) = text.strip_prefix('\'') {
        // Without a closing quote it is a lifetime.
        let length = rest.chars().next()?.len_utf8();
        return rest[length..].starts_with('\'').then_some(length + 2);
    }
    if let Some(rest) = text.strip_prefix('r').or_else(|| text.strip_prefix("br")) {
        let quoted = rest.trim_start_matches('#');
        let terminator = format!("\"{}", &rest[..rest.len() - quoted.len()]);
        return quoted.strip_prefix('"').map(|body| end_of(text.len() - body.len(), &terminator));
    }
    let mut letters = text.strip_prefix('"')?.char_indices();
    while let Some((offset, letter)) = letters.next() {
        if letter == '"' {
            return Some(offset + 2);
        }
        if letter == '\\' {
            letters.next();
        }
    }
    Some(text.len())
}

#[test]
fn skips_comments_and_literals() {
    let source = "a // b\n/* c */ \"d\\\"\ne\" r#\"f\"g\"# '\"' '\\'' &'h rest";
    let tokens: Vec<_> = tokenize(source).iter().map(|token| (token.line_number, token.text)).collect();
    assert_eq!(tokens, [(1, "a"), (3, "&"), (3, "'"), (3, "h"), (3, "rest")]);
}
