//! Generates `docs/reference/causes.md`: the component dependencies (the causal map) and every cause-effect link
//! between findings that follows from them, so that a review shows all links that a new dependency adds.

use std::fmt::Write;

use defib_engine::diagnosis::causal_map::{
    self, CAUSAL_LINK_OVERRIDES, COMPONENTS, CausalLink, ClusterImpactScope, DependencyKind, FailureMode,
};
use defib_engine::diagnosis::{self, DiagnosisRule};

pub(crate) fn write_causes_page(page: &mut String) {
    page.push_str(
        "\nEach [finding](findings.md) has a component and a failure mode, which determine its possible causes. See \
         [How defib finds the root cause](../development/diagnosis.md#how-defib-finds-the-root-cause).\n\n\
         ## Components\n\n| component | transitive dependencies | direct dependencies | needed to keep running | \
         affects the cluster if it fails on | findings |\n|---|---|---|---|---|---|\n",
    );
    for row in COMPONENTS {
        let dependency_cells =
            [DependencyKind::Transitive, DependencyKind::Direct, DependencyKind::NeededToKeepRunning].map(|kind| {
                let dependencies = row
                    .dependencies
                    .iter()
                    .filter(|(dependency_kind, _)| *dependency_kind == kind)
                    .flat_map(|(_, components)| *components);
                Vec::from_iter(dependencies.map(|component| component.spec().name)).join(", ")
            });
        let cluster_impact_scope = match row.cluster_impact_scope {
            ClusterImpactScope::AnyNode => "any node",
            ClusterImpactScope::Majority => "most nodes",
            ClusterImpactScope::VipHolder => "the node that last held the VIP",
        };
        let findings = all_rules().filter(|rule| rule.component == row.component);
        let findings = Vec::from_iter(
            findings.map(|rule| format!("{} ({})", rule.name, describe_failure_mode(rule.failure_mode))),
        );
        let _ = writeln!(
            page,
            "| {} | {} | {cluster_impact_scope} | {} |",
            row.name,
            dependency_cells.join(" | "),
            findings.join(", ")
        );
    }
    page.push_str("\n## Overrides\n\n| cause | effect | applies | reason |\n|---|---|---|---|\n");
    for row in CAUSAL_LINK_OVERRIDES {
        let causes = join_names(row.causes.iter().copied());
        let effects = join_names(row.effects.iter().copied());
        let _ = writeln!(
            page,
            "| {causes} | {effects} | {} | {} |",
            row.replacement_link.map_or("never", describe_link),
            row.rationale
        );
    }
    page.push_str(
        "\n## Possible causes by finding\n\n`observer-isolated` is also a possible cause while defib has \
        no network connectivity.\n",
    );
    for rule in all_rules() {
        let _ = write!(page, "\n### {}\n\n", rule.name);
        let causes = || {
            causal_map::possible_causes(rule)
                .filter(|(cause, _)| cause.component != causal_map::Component::DefibNetwork)
        };
        for link in [CausalLink::RegardlessOfOrder, CausalLink::IfCauseEarlier, CausalLink::IfCauseRecentOrSevere] {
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
        FailureMode::AlwaysRootCause => "invalid",
        FailureMode::Unavailable => "unavailable",
        FailureMode::Exited => "exited",
        FailureMode::Unresponsive => "unresponsive",
        FailureMode::ResourceExhaustedOrFaulty => "exhausted",
        FailureMode::Slow => "slow",
        FailureMode::SymptomOfOtherFault => "symptom only",
        FailureMode::UnrelatedToOtherFindings => "standalone",
    }
}

fn describe_link(link: CausalLink) -> &'static str {
    match link {
        CausalLink::RegardlessOfOrder => "always",
        CausalLink::IfCauseEarlier => "if it began first",
        CausalLink::IfCauseRecentOrSevere => "if it began first and is recent or severe",
    }
}
