//! The wording of a verification result. A finding's title names a fault, so it cannot describe a successful repair.

use crate::diagnosis::DiagnosisRule;
use crate::reason::join_with_and;

/// Each row has a finding, the clause for when it is resolved, and the clause for when it persists. A clause claims no
/// more than the finding's rule proves.
const OUTCOME_CLAUSES_BY_FINDING: &[(&str, &str, &str)] = &[
    (
        "apiserver-cannot-use-etcd",
        "the API server on {node} no longer fails its etcd check",
        "the API server on {node} still cannot use etcd",
    ),
    ("apiserver-down", "the API server on {node} is running again", "the API server on {node} is still down"),
    ("apiserver-hung", "the API server on {node} no longer hangs", "the API server on {node} is still unresponsive"),
    (
        "apiserver-not-ready",
        "the API server on {node} no longer fails /readyz",
        "the API server on {node} is still not ready",
    ),
    (
        "apiserver-older-than-etcd",
        "the API server on {node} has reloaded its cache",
        "the API server on {node} still has a stale cache",
    ),
    (
        "apiserver-port-taken",
        "the port conflict on {node} is resolved",
        "the API server port on {node} is still in use by another process",
    ),
    ("etcd-learner-stuck", "etcd on {node} is now a voting member", "etcd on {node} is still a learner"),
    (
        "certificate-file-expiring",
        "the certificates on {node} are renewed",
        "certificates on {node} are still due for renewal",
    ),
    ("scheduler-down", "kube-scheduler is working again", "kube-scheduler is still down"),
    ("controller-manager-down", "kube-controller-manager is working again", "kube-controller-manager is still down"),
    ("etcd-no-leader", "etcd has a leader", "etcd still has no leader"),
    ("etcd-quorum-lost", "etcd has quorum", "etcd has no quorum"),
    ("etcd-corrupt", "etcd's CORRUPT alarm is cleared", "etcd still has a CORRUPT alarm"),
    ("etcd-member-down", "etcd on {node} is running again", "etcd on {node} is still down"),
    ("etcd-member-hung", "etcd on {node} no longer hangs", "etcd on {node} is still unresponsive"),
    (
        "etcd-fragmented",
        "etcd on {node} has returned its free space",
        "the etcd database on {node} is still fragmented",
    ),
    ("etcd-no-space", "etcd accepts writes again", "etcd still rejects writes (NOSPACE)"),
    ("etcd-starved", "etcd on {node} is keeping up again", "etcd on {node} is still sending heartbeats late"),
    ("haproxy-down", "HAProxy on {node} is running again", "HAProxy on {node} is still down"),
    ("keepalived-down", "keepalived on {node} is running again", "keepalived on {node} is still down"),
    ("kubelet-down", "the kubelet on {node} is running again", "the kubelet on {node} is still down"),
    ("kubelet-left-stopped", "the kubelet on {node} is running again", "the kubelet on {node} is still stopped"),
    ("kubelet-wedged", "the kubelet on {node} is no longer stuck", "the kubelet on {node} is still stuck"),
    ("load-balancer-down", "the load balancer is working again", "the load balancer is still failing"),
    ("machine-frozen", "{node} is no longer frozen", "{node} is still frozen"),
    ("machine-unreachable", "{node} is reachable again", "{node} is still unreachable"),
    (
        "runtime-unhealthy",
        "the container runtime on {node} is healthy again",
        "the container runtime on {node} is still unhealthy",
    ),
    ("vip-assigned-twice", "only one node has the VIP", "more than one node still has the VIP"),
    ("vip-lost", "the VIP is reachable again", "the VIP is still unreachable"),
    ("vip-on-sick-node", "the VIP is no longer stuck on an unhealthy node", "the VIP is still on an unhealthy node"),
    ("vip-split", "the VIP no longer alternates between nodes", "more than one node still holds the VIP"),
    ("vm-paused", "{node}'s VM is running again", "{node}'s VM is still paused"),
    ("vm-stopped", "{node}'s VM is running again", "{node}'s VM is still stopped"),
    (
        "vm-unprioritised",
        "{node} now has CPU priority over other VMs",
        "{node} still has no CPU priority over other VMs",
    ),
];

/// Findings that prove more when all of them are resolved, and the clause that replaces theirs. No two rows share a
/// finding.
const COMBINED_RESOLVED_CLAUSES: &[(&[&str], &str)] = &[
    (&["apiserver-down", "apiserver-hung", "apiserver-not-ready"], "the API server on {node} is ready again"),
    (&["etcd-member-down", "etcd-member-hung"], "etcd on {node} is responding again"),
    (&["machine-frozen", "machine-unreachable"], "{node} is responding again"),
    (&["vip-lost", "vip-on-sick-node"], "the VIP is reachable and no longer stuck on an unhealthy node"),
];

/// States that these findings are resolved, such as `cp1 now has CPU priority over other VMs`.
pub fn describe_resolved(rules: &[&DiagnosisRule], node: &str) -> String {
    let is_listed = |name: &&str| rules.iter().any(|rule| rule.name == *name);
    let clause = |rule: &&DiagnosisRule| {
        let combined = COMBINED_RESOLVED_CLAUSES
            .iter()
            .find(|(names, _)| names.contains(&rule.name) && names.iter().all(is_listed));
        let template = combined.map(|(_, text)| *text).or_else(|| templates(rule).map(|(resolved, _)| resolved));
        template.map_or_else(|| format!("finding {} is resolved", rule.name), |text| text.replace("{node}", node))
    };
    join_clauses(rules.iter().map(clause))
}

/// States that these findings persist, such as `the API server on cp1 is still down`.
pub fn describe_unresolved(rules: &[&DiagnosisRule], node: &str) -> String {
    join_clauses(rules.iter().map(|rule| match templates(rule) {
        Some((_, unresolved)) => unresolved.replace("{node}", node),
        None => format!("finding {} is still open", rule.name),
    }))
}

/// Whether the finding has clauses of its own. Any other finding is described by its name.
pub fn has_rule_specific_outcome_text(rule: &DiagnosisRule) -> bool {
    templates(rule).is_some()
}

fn templates(rule: &DiagnosisRule) -> Option<(&'static str, &'static str)> {
    OUTCOME_CLAUSES_BY_FINDING
        .iter()
        .find(|(name, ..)| *name == rule.name)
        .map(|(_, resolved, unresolved)| (*resolved, *unresolved))
}

/// Joins the distinct clauses as `a, b and c`.
fn join_clauses(clauses: impl Iterator<Item = String>) -> String {
    let mut distinct: Vec<String> = Vec::new();
    for clause in clauses {
        if !distinct.contains(&clause) {
            distinct.push(clause);
        }
    }
    join_with_and(&distinct)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::ALL_RULES;

    fn rules(names: &[&str]) -> Vec<&'static DiagnosisRule> {
        names.iter().map(|name| *ALL_RULES.iter().find(|rule| rule.name == *name).expect(name)).collect()
    }

    #[test]
    fn tables_name_only_existing_findings() {
        let single = OUTCOME_CLAUSES_BY_FINDING.iter().map(|(name, ..)| *name);
        let names: Vec<&str> =
            single.chain(COMBINED_RESOLVED_CLAUSES.iter().flat_map(|(names, _)| names.iter().copied())).collect();
        assert!(rules(&names).into_iter().all(has_rule_specific_outcome_text));
    }

    #[test]
    fn resolved_findings_are_stated_positively() {
        assert_eq!(describe_resolved(&rules(&["vm-unprioritised"]), "cp1"), "cp1 now has CPU priority over other VMs");
        assert_eq!(
            describe_resolved(&rules(&["apiserver-hung", "apiserver-down", "apiserver-not-ready"]), "cp1"),
            "the API server on cp1 is ready again"
        );
        assert_eq!(
            describe_resolved(&rules(&["apiserver-down", "etcd-member-down", "etcd-member-hung"]), "cp1"),
            "the API server on cp1 is running again and etcd on cp1 is responding again"
        );
    }

    #[test]
    fn findings_without_wording_are_named() {
        assert_eq!(describe_resolved(&rules(&["host-starved"]), "cp1"), "finding host-starved is resolved");
        assert_eq!(
            describe_unresolved(&rules(&["apiserver-down", "vip-lost", "host-starved"]), "cp1"),
            "the API server on cp1 is still down, the VIP is still unreachable and finding host-starved is still open"
        );
    }
}
