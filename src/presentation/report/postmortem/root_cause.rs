//! Chooses one root cause for the report from those that defib named during the incident.

use defib_engine::action::action_verb_forms_and_object;
use defib_engine::diagnosis;
use defib_engine::finding::{FindingKey, StackLayer};
use defib_journal::restore;

use super::PostmortemBuilder;
use super::actions::run_succeeded;
use crate::api::{FindingKeyJson, HealthLevel};
use crate::journal_replay::{JournalHistory, RunHistory};
use crate::report::is_underlying_cause;

/// How long a run without a result counts as in progress.
const MAX_RUN_MS: i64 = 10 * 60 * 1_000;
/// A failure that is detected at most this long after its effect counts as having begun with that effect.
const MAX_DETECTION_LAG_MS: i64 = 30 * 1_000;

/// A root cause, the incident's level under it, and the total time for which both held.
#[derive(Clone, Debug)]
struct NamedRoot {
    key: FindingKeyJson,
    level: Option<HealthLevel>,
    lasted_ms: i64,
}

impl PostmortemBuilder<'_> {
    /// While the incident is at its worst, returns the root cause that `defib status` shows. Afterward, starts from the
    /// one that lasted longest at the worst level, and prefers a root cause in a lower layer that explains it.
    pub(super) fn pick_root_cause(&self) -> Option<FindingKeyJson> {
        let (mut roots, latest) = self.named_roots();
        if let Some(latest) = latest.filter(|latest| roots.iter().all(|root| root.level <= latest.level)) {
            return Some(latest.key);
        }
        // An incident that consists only of defib's reboot has no other root cause.
        if roots.iter().any(|root| !self.is_expected_during_reboot(&root.key)) {
            roots.retain(|root| !self.is_expected_during_reboot(&root.key));
        }
        // When the cause is gone, the remaining findings have another root, which may last longer at a lower level.
        let longest = roots.iter().max_by_key(|root| (root.level, root.lasted_ms))?;
        let is_underlying = |root: &&NamedRoot| {
            is_underlying_cause(&root.key.finding, &longest.key.finding)
                && root.lasted_ms.saturating_mul(4) >= longest.lasted_ms
        };
        let chosen = roots.iter().find(is_underlying).unwrap_or(longest).key.clone();
        Some(self.deepest_cause(&chosen, &roots).unwrap_or(chosen))
    }

    /// Returns every root cause that defib named, and the current one if the incident is open.
    fn named_roots(&self) -> (Vec<NamedRoot>, Option<NamedRoot>) {
        let cluster = &self.input.cluster_and_mode.cluster.name;
        let mut changes = Vec::new();
        JournalHistory::replay(self.input.rows, |replayed, at_ms, _| {
            changes.push((at_ms, replayed.cluster(cluster).root_cause_and_level(self.input.incident)));
        });
        let ends = changes.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([self.input.journal_end_ms]);
        let mut roots: Vec<NamedRoot> = Vec::new();
        let mut latest = None;
        for ((from_ms, root), until_ms) in changes.iter().zip(ends) {
            let lasted_ms = until_ms.saturating_sub(*from_ms);
            latest = root.clone().map(|(key, level)| NamedRoot { key, level, lasted_ms });
            let Some(root) = &latest else { continue };
            match roots.iter_mut().find(|known| known.key.finding == root.key.finding && known.level == root.level) {
                Some(known) => known.lasted_ms += lasted_ms,
                None => roots.push(root.clone()),
            }
        }
        (roots, latest)
    }

    /// Returns the lowest of `roots` that the causal chain shows as a cause of `effect`. Like the timeline, this treats
    /// a root cause in the same layer as another problem.
    fn deepest_cause(&self, effect: &FindingKeyJson, roots: &[NamedRoot]) -> Option<FindingKeyJson> {
        let effect = restore::parse_finding_key(&effect.finding, &effect.scope)?;
        let effect_layer = diagnosis::find_rule(effect.rule_name)?.layer();
        let effect_raised_ms = self.findings.get(&effect)?.raised_at_ms;
        let total_ms = |key: &FindingKey| -> Option<i64> {
            let matching = roots.iter().filter(|root| root.key.finding == key.rule_name);
            matching.map(|root| root.lasted_ms).reduce(i64::saturating_add)
        };
        let effect_ms = total_ms(&effect)?;
        let causes = self.causes_in_chain(&effect).into_iter().filter_map(|key| {
            let rule = diagnosis::find_rule(key.rule_name)?;
            let began_later = self.findings.get(&key)?.raised_at_ms > effect_raised_ms + MAX_DETECTION_LAG_MS;
            let was_brief = total_ms(&key)?.saturating_mul(4) < effect_ms;
            // A component that stops briefly, long after the problem began, was probably restarted to fix it.
            let is_restart = rule.failure_mode.stops_dependents() && began_later && was_brief;
            let is_deeper = rule.layer() < effect_layer && rule.layer() != StackLayer::Defib;
            let key = roots.iter().find(|root| root.key.finding == key.rule_name)?.key.clone();
            (is_deeper && !is_restart && !self.is_expected_during_reboot(&key)).then_some((rule.layer(), key))
        });
        causes.min_by_key(|(layer, _)| *layer).map(|(_, key)| key)
    }

    /// Returns the direct and indirect causes of `effect`, nearest first.
    fn causes_in_chain(&self, effect: &FindingKey) -> Vec<FindingKey> {
        let graph = self.causal_graph();
        let mut reached = vec![effect.clone()];
        let mut next = 0;
        while let Some(current) = reached.get(next).cloned() {
            for cause in self.possible_causes.in_graph(&graph, &current) {
                if !reached.contains(&cause) {
                    reached.push(cause);
                }
            }
            next += 1;
        }
        reached.split_off(1)
    }

    /// Whether the finding began during defib's reboot of its node. A reboot that failed may be the root cause.
    pub(super) fn is_expected_during_reboot(&self, finding: &FindingKeyJson) -> bool {
        self.reboot_at_onset(finding).is_some_and(|run| run_succeeded(run) != Some(false))
    }

    /// Returns the run in which defib was rebooting or resetting the finding's node when the finding was raised.
    pub(super) fn reboot_at_onset(&self, finding: &FindingKeyJson) -> Option<&RunHistory> {
        self.runs_at_onset(finding).find(|run| is_reboot(run))
    }

    /// Returns the runs that were in progress on the finding's node when the finding was raised.
    pub(super) fn runs_at_onset(&self, finding: &FindingKeyJson) -> impl Iterator<Item = &RunHistory> + use<'_> {
        let raised_at_ms = restore::parse_finding_key(&finding.finding, &finding.scope).and_then(|key| {
            // `status` names a finding seconds before the incident's row does.
            let open = self.history.open_findings();
            Some(self.findings.get(&key).or_else(|| open.get(&key))?.raised_at_ms)
        });
        let node = finding.scope.clone();
        self.history.runs.iter().filter(move |run| {
            let from_ms = run.start_position().at_ms;
            let until_ms = run.end_record.as_ref().map_or(from_ms + MAX_RUN_MS, |(end, _)| end.at_ms);
            run.start().node == node && raised_at_ms.is_some_and(|at_ms| (from_ms..=until_ms).contains(&at_ms))
        })
    }
}

fn is_reboot(run: &RunHistory) -> bool {
    run.step_outcomes.iter().any(|(_, step)| {
        let (verb, ..) = action_verb_forms_and_object(&step.action);
        matches!(verb, "reboot" | "reset")
    })
}
