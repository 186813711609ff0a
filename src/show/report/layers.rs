//! The state of each layer over the whole cluster, for the journal. The page draws it over time.
//!
//! *Unknown is never healthy*: a layer is healthy only if its own probe is answered, nothing about it is wrong, and no
//! outage of it is unknown.

use defib_engine::finding::StackLayer;
use defib_engine::status::{ClusterStatus, Finding};
use defib_journal::RecordBody;

use crate::api::Level;

/// The level of a finding. A finding that comes and goes and is absent now is a risk at most.
fn level_of(status: &ClusterStatus, finding: &Finding) -> Option<Level> {
    let level = Level::of_rule(finding.key.rule)?;
    Some(if status.flapping_absent.contains(&finding.key) { level.min(Level::Risk) } else { level })
}

/// The state of a layer over the whole cluster.
#[must_use]
pub fn layer(status: &ClusterStatus, layer: StackLayer) -> Level {
    if status.self_isolated {
        return Level::Unknown;
    }
    let found = status.findings.iter().filter(|finding| finding.layer == layer);
    let found = found.filter_map(|finding| level_of(status, finding)).max();
    let unknown = status.unknown.iter().any(|one| one.layer == layer && one.makes_layer_unknown());
    let unknown = unknown.then_some(Level::Unknown);
    found.max(unknown).unwrap_or(Level::Well)
}

/// Every layer's level as a record's body: `{"machine": "well", "etcd": "outage", …}`.
#[must_use]
pub fn body(status: &ClusterStatus) -> RecordBody {
    let pair = |one: StackLayer| (one.name().to_owned(), layer(status, one).name().to_owned());
    RecordBody::Layers(StackLayer::ROWS.into_iter().map(pair).collect())
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::{FindingKey, FindingSubject, NodeLoss, RuleScope, Severity};
    use defib_engine::incident::Incident;
    use defib_engine::observation::ProbeKind;
    use defib_engine::reason::UnknownReason;
    use defib_engine::record::IncidentState;
    use defib_engine::status::UnknownCondition;
    use defib_engine::time::MonotonicTime;

    use super::*;
    use crate::api::{self, Cell, Frame};

    fn cell(status: &ClusterStatus, layer: StackLayer, subject: &FindingSubject) -> Cell {
        api::state(Frame::default(), Some(status)).cell(layer, &subject.to_string())
    }

    fn key(rule: &'static str, node: &str) -> FindingKey {
        FindingKey { rule, subject: FindingSubject::Node(node.to_owned()) }
    }

    fn status() -> ClusterStatus {
        let finding = Finding {
            key: key("etcd-member-down", "cp1"),
            layer: StackLayer::Etcd,
            class: Severity::Degraded(NodeLoss::Redundancy),
            since: Default::default(),
            last_seen: None,
            text: "refused".to_owned(),
            explained_by: Vec::new(),
        };
        let containers = UnknownReason::NotConfigured(ProbeKind::TalosContainers);
        let unknown = |rule, node, layer, why| UnknownCondition {
            key: key(rule, node),
            layer,
            class: Severity::Outage,
            reason: why,
        };
        ClusterStatus {
            findings: vec![finding],
            unknown: vec![
                unknown("etcd-member-hung", "cp1", StackLayer::Etcd, UnknownReason::NotObserved(ProbeKind::EtcdStatus)),
                unknown(
                    "apiserver-down",
                    "cp2",
                    StackLayer::Apiserver,
                    UnknownReason::NotConfigured(ProbeKind::Apiserver),
                ),
                // On kubeadm nobody lists the containers.
                unknown("scheduler-crash-looping", "cp3", StackLayer::Apiserver, containers),
            ],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn a_member_without_a_leader_is_not_ok() {
        let mut status = status();
        assert_eq!(cell(&status, StackLayer::Etcd, &key("", "cp3").subject).word, "ok");
        let mut lost = status.findings[0].clone();
        lost.key = FindingKey { rule: defib_engine::diagnosis::ETCD_NO_LEADER, subject: FindingSubject::Cluster };
        status.findings.push(lost.clone());
        assert_eq!(cell(&status, StackLayer::Etcd, &key("", "cp3").subject).word, "no leader");
        assert_eq!(cell(&status, StackLayer::Machine, &key("", "cp3").subject).word, "ok");
        status.flapping_absent.insert(lost.key);
        assert_eq!(cell(&status, StackLayer::Etcd, &key("", "cp3").subject).word, "ok");
    }

    #[test]
    fn no_tick_stands_where_the_cause_is() {
        let cells = |root: FindingKey, open: bool, layer| {
            let mut status = ClusterStatus { unknown: Vec::new(), ..status() };
            // If the root's rule is open on another node, that is the root.
            if root.rule == status.findings[0].key.rule {
                status.findings[0].key.rule = "etcd-member-hung";
            }
            let rule = defib_engine::diagnosis::find_rule(root.rule).unwrap();
            let own =
                Finding { key: root.clone(), layer: rule.layer(), class: rule.class, ..status.findings[0].clone() };
            status.findings.extend(open.then_some(own));
            let findings = status.findings.iter().map(|one| one.key.clone()).collect();
            let (id, opened, state) = ("I-1".to_owned(), MonotonicTime(0), IncidentState::Open);
            status.incidents.push(Incident {
                id,
                opened_at: opened,
                root,
                findings,
                state,
                open_count: 1,
                first_opened_at: opened,
            });
            ["cp2", "cp3"].map(|node| cell(&status, layer, &key("", node).subject).to_string())
        };
        assert_eq!(cells(key("host-starved", "cp3"), true, StackLayer::Host), ["✓ ok", "! starved"]);
        assert_eq!(cells(key("host-starved", "cp3"), false, StackLayer::Host), ["✓ ok", "! was the cause"]);
        for rule in defib_engine::diagnosis::ALL_RULES.iter().filter(|rule| rule.scope == RuleScope::Node) {
            for open in [true, false] {
                assert!(!cells(key(rule.name, "cp3"), open, rule.layer())[1].starts_with('✓'), "{}", rule.name);
            }
        }
    }

    #[test]
    fn what_is_not_there_now_is_a_risk_and_who_is_cut_off_knows_nothing() {
        let down = key("etcd-member-down", "cp1");
        let passing = ClusterStatus { flapping_absent: [down.clone()].into(), ..status() };
        let told = cell(&passing, StackLayer::Etcd, &down.subject);
        assert_eq!((told.level, told.word.as_str()), (Level::Risk, "unstable"));
        let cut_off = ClusterStatus { self_isolated: true, ..status() };
        assert_eq!(
            (cell(&cut_off, StackLayer::Etcd, &down.subject).level, layer(&cut_off, StackLayer::Etcd)),
            (Level::Unknown, Level::Unknown)
        );
    }

    #[test]
    fn what_is_wrong_is_told_before_what_is_unknown_and_unknown_is_never_well() {
        let status = status();
        let at = |layer, node: &str| cell(&status, layer, &FindingSubject::Node(node.to_owned()));
        assert_eq!(
            (at(StackLayer::Etcd, "cp1").level, at(StackLayer::Etcd, "cp1").word.as_str()),
            (Level::Degraded, "down")
        );
        assert_eq!(at(StackLayer::Etcd, "cp2").level, Level::Well);
        assert_eq!(at(StackLayer::Apiserver, "cp2").word, "not watched");
        assert_eq!(at(StackLayer::Apiserver, "cp2").level, Level::Unknown);
        assert_eq!(at(StackLayer::Apiserver, "cp3").level, Level::Well);
        let RecordBody::Layers(levels) = body(&status) else { unreachable!("the layers' own body") };
        assert_eq!(levels["etcd"], "degraded");
        assert_eq!(levels["apiserver"], "unknown");
        assert_eq!(levels["vip"], "well");
    }
}
