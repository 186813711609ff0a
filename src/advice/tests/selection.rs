//! Checks how the state of a cluster changes the steps.

use defib_engine::diagnosis::ObservedNodeCondition::{self, *};
use defib_engine::interface::status::{ClusterStatus, NodeMetrics};

use super::*;

/// Returns the status of a cluster with a node for each list of conditions.
fn status_with(conditions: &[&[ObservedNodeCondition]]) -> ClusterStatus {
    let nodes = (1..).zip(conditions).map(|(number, conditions)| {
        (format!("cp{number}"), NodeMetrics { observed_node_conditions: conditions.to_vec(), ..NodeMetrics::default() })
    });
    ClusterStatus { node_metrics: nodes.collect(), ..ClusterStatus::default() }
}

/// Returns the steps of a rule for cp1.
fn steps(rule: &DiagnosisRule, environment: ClusterEnvironment, status: &ClusterStatus) -> Vec<String> {
    let vars = TemplateVars {
        node: (rule.scope() == RuleScope::Node).then_some("cp1"),
        observed_node_conditions: &status.node_metrics["cp1"].observed_node_conditions,
        ..TemplateVars::default()
    };
    let steps = render_steps(&StepContext { environment, status, vars }.steps_for_finding(rule));
    steps.into_iter().map(|step| step.text).collect()
}

fn talos_steps(name: &str, status: &ClusterStatus) -> String {
    steps(find_rule(name).unwrap(), ClusterEnvironment::TALOS_ON_PROXMOX, status).join("\n")
}

/// Fails if a step of any rule in any environment contains one of the terms.
fn assert_never_advised(status: &ClusterStatus, terms: &[&str]) {
    let mut wrong = std::collections::BTreeSet::new();
    for environment in ClusterEnvironment::all() {
        for rule in ALL_RULES.iter().filter(|rule| rule.can_open_in(environment) && rule.scope() == RuleScope::Node) {
            let has_term = |step: &String| terms.iter().any(|term| step.contains(term));
            wrong.extend(steps(rule, environment, status).into_iter().filter(has_term).map(|step| (rule.name, step)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_node_that_the_quorum_needs_is_not_stopped() {
    assert!(talos_steps("apiserver-oom-killed", &status_with(&[&[], &[], &[]])).contains("qm reboot"));
    let status = status_with(&[&[NeededForQuorum], &[NeededForQuorum], &[]]);
    assert!(talos_steps("apiserver-oom-killed", &status).contains("quorum"));
    assert_never_advised(&status, &["qm reboot", "qm reset", " reboot`", "restart --no-block etcd", "restart k3s`"]);
}

#[test]
fn the_only_good_data_is_not_erased() {
    assert!(talos_steps("etcd-corrupt", &status_with(&[&[], &[], &[]])).contains("EPHEMERAL"));
    assert_never_advised(&status_with(&[&[MayHaveOnlyGoodData], &[], &[]]), &["EPHEMERAL", "kubeadm reset"]);
}

#[test]
fn the_only_node_gets_the_cost_first_and_no_advice_about_peers() {
    let status = status_with(&[&[]]);
    let text = talos_steps("apiserver-oom-killed", &status);
    let reboot = text.lines().find(|step| step.contains("qm reboot")).unwrap();
    assert!(reboot.starts_with("cp1 is the only"), "{reboot}");
    let terms = ["other nodes", "another node", "other members", "one node at a time", "healthy node", "HEALTHY_NODE"];
    assert_never_advised(&status, &terms);
}

#[test]
fn a_command_that_cannot_work_is_replaced_once() {
    let text = talos_steps("apiserver-down", &status_with(&[&[NodeAccessDown], &[], &[]]));
    assert!(!text.contains("`talosctl"), "{text}");
    assert_eq!(text.matches("console").count(), 1, "{text}");
}
