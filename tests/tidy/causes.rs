//! Generates `docs/reference/causes.md`: the causal map and every link that follows from it, so that a review shows all
//! links that a new row adds.

use std::fmt::Write;

use defib_engine::diagnosis::map::{
    self, COMPONENTS, CausalLink, DependencyKind, FailureMode, FaultScope, LINK_OVERRIDES,
};
use defib_engine::diagnosis::{self, DiagnosisRule};

pub(crate) fn write_causes(page: &mut String) {
    page.push_str(
        "\nEach [finding](findings.md) is about one part, and says how that part is unhealthy. Which finding can explain which follows \
         from that. [How defib finds the root](../diagnosis.md#how-defib-finds-the-root) explains the words.\n\n\
         ## Parts\n\n| part | always needs | needs directly | needs to live | a node's fault counts for the cluster on | findings |\n|---|---|---|---|---|---|\n",
    );
    for row in COMPONENTS {
        let needs = [DependencyKind::Transitive, DependencyKind::Direct, DependencyKind::Liveness].map(|kind| {
            let used =
                row.dependencies.iter().filter(|(need, _)| *need == kind).flat_map(|(_, components)| *components);
            Vec::from_iter(used.map(|part| part.spec().name)).join(", ")
        });
        let reach = match row.fault_scope {
            FaultScope::AnyNode => "any node",
            FaultScope::Majority => "most nodes",
            FaultScope::VipHolder => "the last holder",
        };
        let findings = all_rules().filter(|rule| rule.component == row.component);
        let findings = Vec::from_iter(
            findings.map(|rule| format!("{} ({})", rule.name, describe_failure_mode(rule.failure_mode))),
        );
        let _ = writeln!(page, "| {} | {} | {reach} | {} |", row.name, needs.join(" | "), findings.join(", "));
    }
    page.push_str("\n## Exceptions\n\n| cause | effect | explains it | why |\n|---|---|---|---|\n");
    for row in LINK_OVERRIDES {
        let causes = join_names(row.causes.iter().copied());
        let effects = join_names(row.effects.iter().copied());
        let _ = writeln!(
            page,
            "| {causes} | {effects} | {} | {} |",
            row.link.map_or("never", describe_link),
            row.rationale
        );
    }
    page.push_str("\n## Every link\n\nThe findings that can explain each finding. While defib is cut off, `observer-isolated` explains them, too.\n");
    for rule in all_rules() {
        let _ = write!(page, "\n### {}\n\n", rule.name);
        let causes =
            || map::possible_causes(rule).filter(|(cause, _)| cause.component != map::Component::ObserverNetwork);
        for link in [CausalLink::Always, CausalLink::IfEarlier, CausalLink::IfRecent] {
            let cause_names = join_names(causes().filter(|(_, kind)| *kind == link).map(|(cause, _)| cause));
            if !cause_names.is_empty() {
                let _ = writeln!(page, "- {}: {cause_names}", describe_link(link));
            }
        }
        if causes().next().is_none() {
            page.push_str("None.\n");
        }
    }
}

fn all_rules() -> impl Iterator<Item = &'static DiagnosisRule> {
    diagnosis::ALL_RULES.iter().copied()
}

fn join_names(rules: impl Iterator<Item = &'static DiagnosisRule>) -> String {
    Vec::from_iter(rules.map(|rule| rule.name)).join(", ")
}

fn describe_failure_mode(mode: FailureMode) -> &'static str {
    match mode {
        FailureMode::Invalid => "wrong",
        FailureMode::Unavailable => "away",
        FailureMode::Exited => "dead",
        FailureMode::Unresponsive => "silent",
        FailureMode::Exhausted => "short",
        FailureMode::Slow => "slow",
        FailureMode::SymptomOnly => "aside",
        FailureMode::Standalone => "apart",
    }
}

fn describe_link(link: CausalLink) -> &'static str {
    match link {
        CausalLink::Always => "always",
        CausalLink::IfEarlier => "if it began first",
        CausalLink::IfRecent => "if it began first, and is fresh or grave",
    }
}
