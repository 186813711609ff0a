//! The state of each layer over the whole cluster, for the journal. The page draws it over time.
//!
//! *Unknown is never healthy*: a layer is healthy only if its own probe is answered, nothing about it is wrong, and no
//! outage of it is unknown.

use defib_engine::finding::Layer;
use defib_engine::status::{Finding, Status};
use defib_journal::Body;

use crate::api::Level;

/// The level of a finding. A finding that comes and goes and is absent now is a risk at most.
fn level_of(status: &Status, finding: &Finding) -> Option<Level> {
    let level = Level::of_rule(finding.key.rule)?;
    Some(if status.passing.contains(&finding.key) { level.min(Level::Risk) } else { level })
}

/// The state of a layer over the whole cluster.
#[must_use]
pub fn layer(status: &Status, layer: Layer) -> Level {
    if status.cut_off {
        return Level::Unknown;
    }
    let found = status.findings.iter().filter(|finding| finding.layer == layer);
    let found = found.filter_map(|finding| level_of(status, finding)).max();
    let unknown = status.unknown.iter().any(|one| one.layer == layer && one.doubts_layer());
    let unknown = unknown.then_some(Level::Unknown);
    found.max(unknown).unwrap_or(Level::Well)
}

/// Every layer's level as a record's body: `{"machine": "well", "etcd": "outage", …}`.
#[must_use]
pub fn body(status: &Status) -> Body {
    let pair = |one: Layer| (one.name().to_owned(), layer(status, one).name().to_owned());
    Body::Layers(Layer::ROWS.into_iter().map(pair).collect())
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::{Class, FindingKey, Loss, Scope, Subject};
    use defib_engine::incident::Incident;
    use defib_engine::observation::ProbeKind;
    use defib_engine::reason::UnknownReason;
    use defib_engine::record::IncidentState;
    use defib_engine::status::Unknown;
    use defib_engine::time::Tick;

    use super::*;
    use crate::api::{self, Cell, Frame};

    fn cell(status: &Status, layer: Layer, subject: &Subject) -> Cell {
        api::state(Frame::default(), Some(status)).cell(layer, &subject.to_string())
    }

    fn key(rule: &'static str, node: &str) -> FindingKey {
        FindingKey { rule, subject: Subject::Node(node.to_owned()) }
    }

    fn status() -> Status {
        let finding = Finding {
            key: key("etcd-member-down", "cp1"),
            layer: Layer::Etcd,
            class: Class::Degraded(Loss::Spare),
            since: Default::default(),
            last_seen: None,
            text: "refused".to_owned(),
            explained_by: Vec::new(),
        };
        let containers = UnknownReason::NotAsked(ProbeKind::TalosContainers);
        let unknown = |rule, node, layer, why| Unknown { key: key(rule, node), layer, class: Class::Outage, why };
        Status {
            findings: vec![finding],
            unknown: vec![
                unknown("etcd-member-hung", "cp1", Layer::Etcd, UnknownReason::NotSeen(ProbeKind::EtcdStatus)),
                unknown("apiserver-down", "cp2", Layer::Apiserver, UnknownReason::NotAsked(ProbeKind::Apiserver)),
                // On kubeadm nobody lists the containers.
                unknown("scheduler-crash-looping", "cp3", Layer::Apiserver, containers),
            ],
            ..Status::default()
        }
    }

    #[test]
    fn a_member_without_a_leader_is_not_ok() {
        let mut status = status();
        assert_eq!(cell(&status, Layer::Etcd, &key("", "cp3").subject).word, "ok");
        let mut lost = status.findings[0].clone();
        lost.key = FindingKey { rule: defib_engine::diagnosis::ETCD_NO_LEADER, subject: Subject::Cluster };
        status.findings.push(lost.clone());
        assert_eq!(cell(&status, Layer::Etcd, &key("", "cp3").subject).word, "no leader");
        assert_eq!(cell(&status, Layer::Machine, &key("", "cp3").subject).word, "ok");
        status.passing.insert(lost.key);
        assert_eq!(cell(&status, Layer::Etcd, &key("", "cp3").subject).word, "ok");
    }

    #[test]
    fn no_tick_stands_where_the_cause_is() {
        let cells = |root: FindingKey, open: bool, layer| {
            let mut status = Status { unknown: Vec::new(), ..status() };
            // If the root's rule is open on another node, that is the root.
            if root.rule == status.findings[0].key.rule {
                status.findings[0].key.rule = "etcd-member-hung";
            }
            let rule = defib_engine::diagnosis::rule(root.rule).unwrap();
            let own =
                Finding { key: root.clone(), layer: rule.layer(), class: rule.class, ..status.findings[0].clone() };
            status.findings.extend(open.then_some(own));
            let findings = status.findings.iter().map(|one| one.key.clone()).collect();
            let (id, opened, state) = ("I-1".to_owned(), Tick(0), IncidentState::Open);
            status.incidents.push(Incident { id, opened, root, findings, state, times: 1, first: opened });
            ["cp2", "cp3"].map(|node| cell(&status, layer, &key("", node).subject).to_string())
        };
        assert_eq!(cells(key("host-starved", "cp3"), true, Layer::Host), ["✓ ok", "! starved"]);
        assert_eq!(cells(key("host-starved", "cp3"), false, Layer::Host), ["✓ ok", "! was the cause"]);
        for rule in defib_engine::diagnosis::ALL.iter().filter(|rule| rule.scope == Scope::Node) {
            for open in [true, false] {
                assert!(!cells(key(rule.name, "cp3"), open, rule.layer())[1].starts_with('✓'), "{}", rule.name);
            }
        }
    }

    #[test]
    fn what_is_not_there_now_is_a_risk_and_who_is_cut_off_knows_nothing() {
        let down = key("etcd-member-down", "cp1");
        let passing = Status { passing: [down.clone()].into(), ..status() };
        let told = cell(&passing, Layer::Etcd, &down.subject);
        assert_eq!((told.level, told.word.as_str()), (Level::Risk, "unstable"));
        let cut_off = Status { cut_off: true, ..status() };
        assert_eq!(
            (cell(&cut_off, Layer::Etcd, &down.subject).level, layer(&cut_off, Layer::Etcd)),
            (Level::Unknown, Level::Unknown)
        );
    }

    #[test]
    fn what_is_wrong_is_told_before_what_is_unknown_and_unknown_is_never_well() {
        let status = status();
        let at = |layer, node: &str| cell(&status, layer, &Subject::Node(node.to_owned()));
        assert_eq!((at(Layer::Etcd, "cp1").level, at(Layer::Etcd, "cp1").word.as_str()), (Level::Degraded, "down"));
        assert_eq!(at(Layer::Etcd, "cp2").level, Level::Well);
        assert_eq!(at(Layer::Apiserver, "cp2").word, "not watched");
        assert_eq!(at(Layer::Apiserver, "cp2").level, Level::Unknown);
        assert_eq!(at(Layer::Apiserver, "cp3").level, Level::Well);
        let Body::Layers(levels) = body(&status) else { unreachable!("the layers' own body") };
        assert_eq!(levels["etcd"], "degraded");
        assert_eq!(levels["apiserver"], "unknown");
        assert_eq!(levels["vip"], "well");
    }
}
