//! Masks credentials in text: by their format, by the name before them, and by their value if defib knows it.
//!
//! [`mask_line`] needs no context. [`SecretMasker`] adds known values and secrets that span lines. Neither can find a
//! short secret that has no name and stands in no usual place.

mod credential_file;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

pub use credential_file::CredentialFile;
use regex_lite::{Captures, Regex};

/// Replaces a secret.
pub const MASK: &str = "***";
/// Longer lines are truncated first, to bound the time.
const MAX_LINE_BYTES: usize = 8_192;
/// A shorter known value would match ordinary text.
const MIN_KNOWN_SECRET_BYTES: usize = 6;
/// This much of a known value is masked without the rest, because a message may have been truncated.
const MIN_PARTIAL_SECRET_BYTES: usize = 16;
/// How far a PEM block reaches if one of its markers is missing. An RSA key of 8,192 bits has 98 lines.
const MAX_PEM_LINES: usize = 100;
/// Inside a PEM block, Base64 of this length is masked.
const MIN_PEM_FRAGMENT_BYTES: usize = 16;
/// Elsewhere, it must have this length and look random.
const MIN_RANDOM_BASE64_BYTES: usize = 48;
/// A random word in both cases is masked from this length, and one in a single case from the next.
const MIN_RANDOM_WORD_BYTES: usize = 20;
const MIN_RANDOM_SINGLE_CASE_BYTES: usize = 28;

/// The first group of each pattern is the secret.
const SECRET_PATTERNS: [&str; 24] = [
    r"-----BEGIN [A-Z ]+-----(.+)",
    // The user information of a URL, and of a MySQL data source name.
    r"://([^\s/:@]*:\d*[^\d\s/]\S*|[^\s/@]+)@",
    r"[^\s:]:([^\s/][^\s/]*|[^\s/\d]\S*)@(?:tcp\(|unix\(|[\w.-]+:\d{2,5}\b)",
    // Go repeats the start of a password that makes a URL invalid.
    r#"invalid port \\?":([^"\\]+)"#,
    // A YAML block scalar whose line breaks were removed.
    r"(?i)(?:token|secret|password|key): [|>]-?(?:\\n| )+([^\s\\]+)",
    // A quoted value, which may contain spaces.
    r#"(?i)(?:token|secret|(?:api|access|secret|private)[-_]?key)\\?"? ?[=:] ?\\?"([^"\\]+)"#,
    // A container's environment variable in YAML, JSON or Go's syntax.
    r#"(?i)(?:token|secret|password|_pass|_key)\\?"?(?:\\n|[, ])+\\?"?value\\?"?: ?\\?"?([^\s"\\,}]+)"#,
    r#"\b[A-Z0-9_]*(?:_KEY|_PASS|SECRET_[A-Z_]+)=("[^"]*"|'[^']*'|[^\s"\\]+)"#,
    // A YAML key. Unlike a word in an error chain, it is a compound name or begins its clause.
    concat!(
        r"(?i)(?:(?:^|[:{,\]-] |\s\s|\{|\\n|[a-z0-9][-_]?)(?:token|secret)|(?:api|access|secret|private)[-_]?key",
        r#"|key-data): +'?([^\s"'\\,}]{5,})"#
    ),
    concat!(
        r"(?i)(?:token|secret|credentials?|signature|(?:api|access|secret|private)[-_]?key|key-data)",
        r#"\\?["']?(?:=|:\b|: ?\\?["'])\\?["']?([^\s"'\\&]+)"#
    ),
    // In an error chain, ordinary words follow these names too, so the value must have a digit or be long.
    concat!(
        r"(?i)(?:token:?|secret:|(?:api|access|secret|private)[-_]?key:) ",
        r#"\\?["']?([\w+/=.~-]*\d[\w+/=.~-]{4,}|[\w+/=.~-]{5,}\d[\w+/=.~-]*|[\w+/=.~-]{16,})"#
    ),
    concat!(
        r#"(?i)(?:(?:^|[^/])pass(?:word|wd|phrase)\\?["']?(?: ?=|:)|auth_pass "#,
        r"|--[\w-]*(?:token|password|secret|(?:api|access|secret)-key) )",
        r#" ?("[^"]*"|'[^']*'|\S+)"#
    ),
    r"\b(?:Bearer|Basic) ([\w+/=.~-]{8,})",
    // A header. Go prints its values in brackets.
    r#"(?i)\b(?:cookie\\?"?: ?\[?\\?"?|authorization: ?\[?(?:token|digest|negotiate|apikey) )([^\]"\\]+)"#,
    r"(?i)\bx-[\w-]*(?:token|key|secret|auth)\b: ?\[?([^\s\]]+)",
    // `USER:PASSWORD` as an argument, and a password after the usual short flag.
    r#"(?:--(?:proxy-)?user(?:name)?|--creds|--auth|\s-u|\bstats auth)[= ]\\?["']?[^\s:]+:([^\s"'\\]+)"#,
    r"\b(?:mysql\w*|sshpass|login)\b[^|;&]* -p ?(\S+)",
    // A registry's credentials.
    r#"(?i)\b(?:auth|\.dockerconfigjson)\\?"?(?:: ?\\?"|:)([\w+/=]{8,})"#,
    // A parameter of a URL or a connection string, and a flag for a key that is not a file.
    r#"(?i)(?:[?&;](?:\w*key|sig|auth|pass|pwd|code)|--[\w-]*auth-?key|--(?:\w+-)*(?:pass|psk))=([^\s"'\\&;]+)"#,
    // A BGP peer of kube-vip: `ADDRESS:AS:PASSWORD`.
    r"(?i)(?:peers?\W{1,4}|,)(?:[\d.]{7,}|\[[\da-f:]+\]):\d+:([^\s:,]+)",
    r"AGE-(?:SECRET-KEY|PLUGIN)-(\S+)",
    // A JSON web token, a bootstrap token, and a k3s or RKE2 token.
    r"\b(eyJ[\w-]+\.[\w.-]+|[a-z0-9]{6}\.[a-z0-9]{16}\b|K10[0-9a-f]+::\S+)",
    // A key in Base64 or hexadecimal. A digest or a container ID keeps its start, by which tools find it.
    concat!(
        r#"(?:(?:sha256:|containerd://|cri-o://|(?:I[Dd]|\bid|ontainer)\\?"?[=: ] ?\\?"?)[0-9a-f]{13}|\b)"#,
        r"([0-9a-f]{32,}\b)"
    ),
    r"([A-Za-z0-9+/]{40,}=+|[A-Za-z0-9+]{56,})",
];

static SECRET_REGEXES: LazyLock<Result<Vec<Regex>, regex_lite::Error>> =
    LazyLock::new(|| SECRET_PATTERNS.into_iter().map(Regex::new).collect());

/// Masks the secrets that one line reveals by their format or name. The caller bounds the line's length.
pub fn mask_line(line: &str) -> String {
    let Ok(patterns) = &*SECRET_REGEXES else { return MASK.to_owned() };
    let mut masked = line.to_owned();
    for pattern in patterns {
        let replace = |captures: &Captures<'_>| match (captures.get(0), captures.get(1)) {
            (Some(all), Some(secret)) => {
                [&masked[all.start()..secret.start()], MASK, &masked[secret.end()..all.end()]].concat()
            }
            _ => MASK.to_owned(),
        };
        masked = pattern.replace_all(&masked, replace).into_owned();
    }
    let masked = mask_base64(&masked, looks_random);
    let is_word_char = |c: char| c.is_ascii_alphanumeric() || "+_-".contains(c);
    // A key may contain slashes, but the rest of a path should stay.
    let masked = mask_runs(&masked, is_word_char, is_random_word);
    mask_runs(
        &masked,
        |c| is_word_char(c) || c == '/',
        |run| run.len() >= 2 * MIN_RANDOM_WORD_BYTES && is_random_word(run),
    )
}

/// Truncates between words, because no pattern would recognize the first half of a secret.
pub fn truncate_at_word(line: &str, max_bytes: usize) -> &str {
    if line.len() <= max_bytes {
        return line;
    }
    line[..line.floor_char_boundary(max_bytes)].rsplit_once(' ').map_or("", |(words, _)| words)
}

/// Returns whether a key or a variable with this name holds a secret.
pub fn is_secret_name(name: &str) -> bool {
    const SUFFIXES: [&str; 10] =
        ["token", "secret", "password", "passwd", "passphrase", "_pass", "_key", "apikey", "privatekey", "key-data"];
    let name = name.to_ascii_lowercase();
    SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Masks whole texts. It has no `Debug`, which would print the known values.
#[derive(Default)]
pub struct SecretMasker {
    /// The values by their first bytes, so that the time does not grow with their number.
    known_secrets: BTreeMap<[u8; MIN_KNOWN_SECRET_BYTES], BTreeSet<String>>,
}

impl SecretMasker {
    /// Masks this value wherever it occurs, unless it is shorter than six bytes.
    pub fn add_secret(&mut self, value: &str) {
        if let Some(start) = value.as_bytes().first_chunk() {
            self.known_secrets.entry(*start).or_default().insert(value.to_owned());
        }
    }

    /// Masks every secret that it can recognize. Lines longer than 8 KiB are truncated.
    pub fn mask_text(&self, text: &str) -> String {
        let mut lines = Vec::from_iter(text.split('\n').map(str::to_owned));
        self.mask_known_and_multiline_secrets(&mut lines);
        let mask = |line: &String| {
            let kept = truncate_at_word(line, MAX_LINE_BYTES);
            mask_line(kept) + if kept.len() < line.len() { " …" } else { "" }
        };
        Vec::from_iter(lines.iter().map(mask)).join("\n")
    }

    /// Masks what is no longer recognizable once lines are selected or shortened. This is the fast part of
    /// [`mask_text`](Self::mask_text), through which the selected lines must still pass.
    pub fn mask_known_and_multiline_secrets(&self, lines: &mut [String]) {
        for line in lines.iter_mut() {
            *line = self.mask_known_secrets(line);
        }
        mask_pem_blocks(lines);
        mask_yaml_values_on_later_lines(lines);
    }

    fn mask_known_secrets(&self, line: &str) -> String {
        let mut masked = String::with_capacity(line.len());
        let mut rest = line;
        while let Some(first) = rest.chars().next() {
            let candidates = rest.as_bytes().first_chunk().and_then(|start| self.known_secrets.get(start));
            match candidates.into_iter().flatten().filter_map(|secret| matched_length(rest, secret)).max() {
                Some(length) => {
                    masked.push_str(MASK);
                    rest = &rest[length..];
                }
                None => {
                    masked.push(first);
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        masked
    }
}

/// Returns how many bytes to mask if `text` starts with the secret or a long part of it. After a part, the rest of the
/// word is masked too, because it may be another secret with the same header.
fn matched_length(text: &str, secret: &str) -> Option<usize> {
    if text.starts_with(secret) {
        return Some(secret.len());
    }
    let common = text.floor_char_boundary(text.bytes().zip(secret.bytes()).take_while(|(a, b)| a == b).count());
    let after_word = text[common..].trim_start_matches(|c| is_base64_char(c) || matches!(c, '.' | '-' | '_'));
    (common >= MIN_PARTIAL_SECRET_BYTES).then_some(text.len() - after_word.len())
}

/// Masks the bodies of PEM blocks. Their lines may have a log's prefix, and other lines may lie between them.
fn mask_pem_blocks(lines: &mut [String]) {
    const BEGIN: &str = "-----BEGIN ";
    const END: &str = "-----END ";
    let mut after_last_marker = 0;
    let mut is_open = false;
    for index in 0..lines.len() {
        let begin = lines[index].rfind(BEGIN);
        let end = lines[index].rfind(END);
        if begin.is_none() && end.is_none() {
            if is_open && index - after_last_marker < MAX_PEM_LINES {
                lines[index] = mask_pem_body(&lines[index]);
            }
            continue;
        }
        if let (None, Some(end)) = (begin, end) {
            if !is_open {
                let first = after_last_marker.max(index.saturating_sub(MAX_PEM_LINES));
                lines[first..index].iter_mut().for_each(|line| *line = mask_pem_body(line));
            }
            lines[index] = mask_pem_body(&lines[index][..end]) + &lines[index][end..];
        }
        is_open = begin > end;
        after_last_marker = index + 1;
    }
}

fn mask_pem_body(line: &str) -> String {
    let masked = mask_base64(line, |run| run.len() >= MIN_PEM_FRAGMENT_BYTES);
    // A block's last line can be short, but its length is a multiple of four.
    let content = masked.trim_end_matches(['"', '}', ' ', '\r']).trim_end_matches("\\n");
    let start = content.trim_end_matches(is_base64_char).len();
    if start == content.len() || !(content.len() - start).is_multiple_of(4) {
        return masked;
    }
    [&masked[..start], MASK, &masked[content.len()..]].concat()
}

/// Masks the lines of the block scalar after `password: |`, and the `value` after `name: DB_PASSWORD`.
fn mask_yaml_values_on_later_lines(lines: &mut [String]) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    for index in 0..lines.len() {
        let (earlier, later) = lines.split_at_mut(index + 1);
        let Some((key, value)) = earlier[index].trim_end().rsplit_once(':') else { continue };
        let value = value.trim_matches([' ', '"']);
        if matches!(value, "|" | "|-" | ">" | ">-") && is_secret_name(key) {
            // In a log, the prefix hides the indentation, so only the first line is known to belong to the value.
            let length = later.iter().take_while(|line| indent(line) > indent(key)).count().max(1);
            later.iter_mut().take(length).for_each(|line| *line = " ".repeat(indent(line)) + MASK);
        } else if key.ends_with("name")
            && is_secret_name(value)
            && let Some(next) = later.first_mut()
            && let Some((before, _)) = next.split_once("value:")
        {
            *next = format!("{before}value: {MASK}");
        }
    }
}

fn is_base64_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=')
}

/// Masks each run of Base64 characters that `is_secret` selects.
fn mask_base64(line: &str, is_secret: impl Fn(&str) -> bool) -> String {
    mask_runs(line, is_base64_char, is_secret)
}

fn mask_runs(line: &str, is_in_run: impl Fn(char) -> bool, is_secret: impl Fn(&str) -> bool) -> String {
    let mut masked = String::with_capacity(line.len());
    for piece in line.split_inclusive(|c| !is_in_run(c)) {
        let run = piece.trim_end_matches(|c| !is_in_run(c));
        masked.push_str(if is_secret(run) { MASK } else { run });
        masked.push_str(&piece[run.len()..]);
    }
    masked
}

/// Distinguishes a line of a key from a path or a name. About 40% of random Base64 is uppercase, and 40% lowercase.
fn looks_random(run: &str) -> bool {
    let has_many = |is_kind: fn(&u8) -> bool| run.bytes().filter(is_kind).count() * 6 >= run.len();
    run.len() >= MIN_RANDOM_BASE64_BYTES && has_many(u8::is_ascii_uppercase) && has_many(u8::is_ascii_lowercase)
}

/// Recognizes a token of any vendor. In random text, almost every other character is of another kind than the one
/// before. In a name, that happens once per word. A hash or a UID has only hexadecimal digits.
fn is_random_word(word: &str) -> bool {
    let changes_often = |text: &str, one_in: usize| {
        let kind = |byte: u8| (byte.is_ascii_digit(), byte.is_ascii_uppercase());
        let is_change = |pair: &&[u8]| {
            let is_capitalized = pair[0].is_ascii_uppercase() && pair[1].is_ascii_lowercase();
            pair.iter().all(u8::is_ascii_alphanumeric) && kind(pair[0]) != kind(pair[1]) && !is_capitalized
        };
        text.as_bytes().windows(2).filter(is_change).count() * one_in >= text.len()
    };
    let has_many = |is_kind: fn(&u8) -> bool| word.bytes().filter(is_kind).count() * 8 >= word.len();
    let is_random_part = |part: &str| {
        part.len() >= MIN_RANDOM_SINGLE_CASE_BYTES
            && !part.bytes().all(|byte| byte.is_ascii_hexdigit())
            && changes_often(part, 5)
    };
    word.len() >= MIN_RANDOM_WORD_BYTES
        && (has_many(u8::is_ascii_uppercase) && has_many(u8::is_ascii_lowercase) && changes_often(word, 4)
            || word.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random_part))
}

#[cfg(test)]
mod tests;
