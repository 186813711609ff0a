//! Parses what follows the name on a line: labels, a value, and an ignored timestamp.

use std::borrow::Cow;

/// One sample of one line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PrometheusSample<'l> {
    /// The metric name, as requested.
    pub name: &'l str,
    pub value: f64,
    /// The text between the braces; empty if there are none.
    labels: &'l str,
}

impl<'l> PrometheusSample<'l> {
    /// Returns the value of the label `name`. Allocates only if the value contains an escape.
    pub fn label(&self, name: &str) -> Option<Cow<'l, str>> {
        let mut rest = self.labels;
        while let Some((label, value, after)) = next_label(rest) {
            if label == name {
                return Some(unescape(value));
            }
            rest = after;
        }
        None
    }
}

/// Parses what follows a name; `None` if it is malformed.
pub(super) fn parse_sample<'l>(name: &'l str, rest: &'l [u8]) -> Option<PrometheusSample<'l>> {
    let rest = std::str::from_utf8(rest).ok()?.trim_start_matches([' ', '\t']);
    let (labels, rest) = match rest.strip_prefix('{') {
        None => ("", rest),
        Some(inside) => {
            let (labels, rest) = inside.split_at_checked(find_closing_brace(inside)?)?;
            (labels, &rest[1..])
        }
    };
    let mut fields = rest.trim_end_matches('\r').split([' ', '\t']).filter(|field| !field.is_empty());
    let value = fields.next()?.parse().ok()?;
    // Only a timestamp in milliseconds may follow.
    let valid_timestamp = fields.next().is_none_or(|time| time.parse::<i64>().is_ok());
    if !valid_timestamp || fields.next().is_some() {
        return None;
    }
    Some(PrometheusSample { name, value, labels })
}

/// Returns the offset of the first closing brace outside a label value.
fn find_closing_brace(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut index = 0;
    let mut quoted = false;
    loop {
        match *bytes.get(index)? {
            b'\\' if quoted => index += 1,
            b'"' => quoted = !quoted,
            b'}' if !quoted => return Some(index),
            _ => {}
        }
        index += 1;
    }
}

/// Returns the first label's name, its raw value, and the remaining text.
fn next_label(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = text.trim_start_matches([' ', '\t', ',']).split_once('=')?;
    let inside = rest.trim_start_matches([' ', '\t']).strip_prefix('"')?;
    let bytes = inside.as_bytes();
    let mut index = 0;
    while *bytes.get(index)? != b'"' {
        index += if bytes[index] == b'\\' { 2 } else { 1 };
    }
    Some((name.trim_end_matches([' ', '\t']), inside.get(..index)?, inside.get(index + 1..)?))
}

/// Resolves `\\`, `\"` and `\n`; any other escape is left unchanged.
fn unescape(value: &str) -> Cow<'_, str> {
    if !value.contains('\\') {
        return Cow::Borrowed(value);
    }
    let mut text = String::with_capacity(value.len());
    let mut rest = value.chars();
    while let Some(c) = rest.next() {
        match (c, rest.clone().next()) {
            ('\\', Some('n')) => text.push('\n'),
            ('\\', Some(escaped @ ('\\' | '"'))) => text.push(escaped),
            _ => {
                text.push(c);
                continue;
            }
        }
        rest.next();
    }
    Cow::Owned(text)
}
