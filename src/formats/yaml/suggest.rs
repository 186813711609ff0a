//! "Did you mean" suggestions: the valid word nearest to the one in the file.

/// The maximum number of characters of a word that are compared.
const MAX_CHARS: usize = 64;

/// Returns a "did you mean" question for the most similar of `candidates`; `None` if more than a third of its letters
/// differ.
pub fn did_you_mean<'w>(input: &str, candidates: impl IntoIterator<Item = &'w str>) -> Option<String> {
    closest_match(input, candidates).map(|word| format!("did you mean `{word}`?"))
}

/// Returns the most similar of `candidates`; `None` if more than a third of its letters differ.
pub(super) fn closest_match<'w>(input: &str, candidates: impl IntoIterator<Item = &'w str>) -> Option<&'w str> {
    let close = candidates
        .into_iter()
        .map(|word| (edit_distance(input, word), word))
        .filter(|&(distance, word)| distance <= (word.chars().count() / 3).max(1));
    close.min().map(|(_, word)| word)
}

/// Like [`did_you_mean`], but if no word is similar, returns `list_prefix` followed by all words.
pub fn suggest_or_list_candidates(input: &str, candidates: &[&str], list_prefix: &str) -> String {
    did_you_mean(input, candidates.iter().copied())
        .unwrap_or_else(|| format!("{list_prefix} {}", candidates.join(", ")))
}

/// The hint that follows an error about a word that is not among `candidates`.
pub fn unknown_value_hint(input: &str, candidates: &[&str]) -> String {
    suggest_or_list_candidates(input, candidates, "expected one of")
}

/// How many letters must be inserted, removed, replaced, or swapped with their neighbor.
fn edit_distance(a: &str, b: &str) -> usize {
    let a: Vec<char> = a.chars().take(MAX_CHARS).collect();
    let b: Vec<char> = b.chars().take(MAX_CHARS).collect();
    let mut two_rows_above: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=b.len()).collect();
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let replaced = above[j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut best = replaced.min(above[j] + 1).min(row[j - 1] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                best = best.min(two_rows_above[j - 2] + 1);
            }
            row.push(best);
        }
        two_rows_above = std::mem::replace(&mut above, row);
    }
    above[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_closest_word() {
        let candidates = ["name", "address", "listen", "playbooks"];
        for (input, word) in [("adress", "address"), ("nmae", "name"), ("playbook", "playbooks")] {
            assert_eq!(did_you_mean(input, candidates), Some(format!("did you mean `{word}`?")));
        }
        assert_eq!((did_you_mean("", candidates), did_you_mean("zebra", candidates)), (None, None));
        assert_eq!(suggest_or_list_candidates("nmae", &candidates, "there is"), "did you mean `name`?");
        assert_eq!(
            suggest_or_list_candidates("zebra", &candidates, "there is"),
            "there is name, address, listen, playbooks"
        );
        assert_eq!(unknown_value_hint("nmae", &candidates), "did you mean `name`?");
        assert_eq!(unknown_value_hint("zebra", &["name"]), "expected one of name");
    }
}
