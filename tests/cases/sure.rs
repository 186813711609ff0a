//! Whether *certain*, *likely* and *unsure* mean something: how often the root is the right one after each word.

use std::collections::BTreeMap;

use defib::api::CauseConfidence;

use super::{Case, Plays};

/// With fewer plays, as when one case is played alone, a share says nothing.
const PLAYS_MIN: usize = 50;

/// The words after which the root is right less often than after *unsure*, over all plays of all cases.
pub(super) fn judge(cases: &[Case], played: &[Plays]) -> Vec<String> {
    let mut counts: BTreeMap<CauseConfidence, (usize, usize)> = BTreeMap::new();
    for (case, plays) in cases.iter().zip(played) {
        for (sure, told) in plays.iter().filter_map(|(_, told)| Some((told.sure?, told))) {
            let (right, all) = counts.entry(sure).or_default();
            (*right, *all) = (*right + usize::from(told.answer.root() == case.right.root()), *all + 1);
        }
    }
    let (unsure_right, unsure) = counts.get(&CauseConfidence::Unsure).copied().unwrap_or_default();
    let broken = |(sure, (right, all)): (CauseConfidence, (usize, usize))| {
        let text = format!("{}: the right root in {right} of {all} plays", sure.name());
        println!("{text}");
        let worse = all.min(unsure) >= PLAYS_MIN && right * unsure < unsure_right * all;
        worse.then(|| format!("{text}, less often than after unsure"))
    };
    counts.into_iter().filter_map(broken).collect()
}
