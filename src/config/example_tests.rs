//! Tests that `deploy/defib.example.yaml` explains every key.

use std::path::Path;

use super::UnvalidatedConfig;

const EXAMPLE: &str = include_str!("../../deploy/defib.example.yaml");
/// The keys of these maps are findings and their thresholds, which docs/reference/findings.md lists.
const SECTIONS_DOCUMENTED_ELSEWHERE: [&str; 2] = ["thresholds", "a finding"];

#[test]
fn example_documents_every_key() {
    let file = Path::new("defib.example.yaml");
    let parsed = UnvalidatedConfig::new(file, EXAMPLE);
    assert!(parsed.config.is_some());
    let maps = parsed.reader.allowed_and_present_keys.take();
    assert!(maps.len() > 10, "too few maps were parsed: {:?}", maps.keys());
    for (section, [allowed_keys, present_keys]) in
        maps.iter().filter(|(section, _)| !SECTIONS_DOCUMENTED_ELSEWHERE.contains(section))
    {
        assert_eq!(present_keys, allowed_keys, "{section}");
        let undocumented: Vec<_> = allowed_keys.iter().filter(|key| !is_documented(key)).collect();
        assert!(undocumented.is_empty(), "{section}: no comment explains {undocumented:?}");
    }
    assert!(!is_documented("edge1") && !is_documented("nothing"));
}

/// Whether a comment names the key, or the key begins a line right below a comment. A few keys may share a comment.
fn is_documented(key: &str) -> bool {
    let is_comment = |line: &&str| line.trim_start().trim_start_matches("- ").starts_with('#');
    let starts_with_key = |line: &str| line.trim_start().trim_start_matches("- ").starts_with(&format!("{key}:"));
    let quoted = format!("`{key}`");
    let is_mentioned = EXAMPLE.lines().filter(is_comment).any(|line| line.contains(&quoted));
    let mut line_pairs = EXAMPLE.lines().zip(EXAMPLE.lines().skip(1));
    is_mentioned || line_pairs.any(|(above, line)| is_comment(&above) && starts_with_key(line))
}
