//! `deploy/defib.example.yaml` explains every key.

use std::path::Path;

use super::Draft;

const EXAMPLE: &str = include_str!("../../deploy/defib.example.yaml");
/// Their keys are findings and their thresholds, which docs/reference/findings.md lists.
const LISTED_ELSEWHERE: [&str; 2] = ["thresholds", "a finding"];

#[test]
fn the_example_has_every_key_and_explains_it() {
    let file = Path::new("defib.example.yaml");
    let draft = Draft::new(file, EXAMPLE);
    assert!(draft.config.is_some());
    let maps = draft.walk.seen_keys.take();
    assert!(maps.len() > 10, "only these were read: {:?}", maps.keys());
    for (what, [known, written]) in maps.iter().filter(|(what, _)| !LISTED_ELSEWHERE.contains(what)) {
        assert_eq!(written, known, "{what}");
        let silent: Vec<_> = known.iter().filter(|key| !is_explained(key)).collect();
        assert!(silent.is_empty(), "{what}: no comment explains {silent:?}");
    }
    assert!(!is_explained("edge1") && !is_explained("nothing"));
}

/// Whether a comment names the key, or the key begins a line right below a comment. A few keys may share a comment.
fn is_explained(key: &str) -> bool {
    let is_comment = |line: &&str| line.trim_start().trim_start_matches("- ").starts_with('#');
    let begins = |line: &str| line.trim_start().trim_start_matches("- ").starts_with(&format!("{key}:"));
    let quoted = format!("`{key}`");
    let named = EXAMPLE.lines().filter(is_comment).any(|line| line.contains(&quoted));
    let mut above = EXAMPLE.lines().zip(EXAMPLE.lines().skip(1));
    named || above.any(|(above, line)| is_comment(&above) && begins(line))
}
