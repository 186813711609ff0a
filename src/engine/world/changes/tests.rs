//! Answers in, changes out.

use super::*;
use crate::observation::{EtcdStatus, KernelLog, Path, ProbeKind, TalosServices, Target};
use crate::record::{Outcome, StepId};

const DAY_S: u64 = 86_400;

fn now(at_s: u64) -> Now {
    Now { mono: Tick(at_s * 1_000), wall: UnixMs(i64::try_from((DAY_S + at_s) * 1_000).unwrap()) }
}

/// The rows that this answer causes, each with its earliest and latest second.
fn see(changes: &mut Changes, at_s: u64, node: &str, facts: Facts) -> Vec<String> {
    let (target, at) = (Target::Node("prod".to_owned(), node.to_owned()), now(at_s).mono);
    let seen = Seen::Healthy(facts);
    let observation = Observation { target, path: Path::Direct, kind: ProbeKind::EtcdStatus, sent: at, at, seen };
    changes.fold(&observation, now(at_s), &[("cp1".to_owned(), 101)].into());
    let mut records = Vec::new();
    changes.write(&mut records, Some(now(5_000).wall), now(at_s));
    let second = |at: UnixMs| at.since(now(0).wall).as_secs();
    let row = |record: Record| match record {
        Record::Changed(one) => format!("{}..{} {}", second(one.earliest), second(one.latest), one.text),
        other => format!("{other:?}"),
    };
    records.into_iter().map(row).collect()
}

const NONE: [&str; 0] = [];

#[test]
fn a_version_changes_between_its_last_and_its_next_answer() {
    let talos = |version: &str| Facts::TalosServices(TalosServices { version: version.to_owned(), services: vec![] });
    let etcd = |version: &str| Facts::EtcdStatus(EtcdStatus { version: version.to_owned(), ..EtcdStatus::default() });
    let kubernetes = |version: &str| Facts::ApiserverVersion(version.to_owned());
    let changes = &mut Changes::default();
    for (at_s, facts) in [(0, talos("v1")), (5, talos("v1")), (6, etcd("3.5")), (7, kubernetes("v8")), (9, talos(""))] {
        assert_eq!(see(changes, at_s, "cp1", facts), NONE);
    }
    assert_eq!(see(changes, 10, "cp2", talos("v2")), NONE, "another node");
    assert_eq!(see(changes, 200, "cp1", talos("v2")), ["5..200 Talos on cp1 went from v1 to v2"]);
    assert_eq!(see(changes, 201, "cp1", etcd("3.6")), ["6..201 etcd on cp1 went from 3.5 to 3.6"]);
    assert_eq!(see(changes, 202, "cp1", kubernetes("v9")), ["7..202 Kubernetes on cp1 went from v8 to v9"]);
}

#[test]
fn a_member_joins_and_leaves_once_however_late_the_others_say_so() {
    let list = |cluster_id, ids: &[u64]| {
        let member = |id: &u64| EtcdMember { id: *id, name: format!("cp{id}"), ..EtcdMember::default() };
        Facts::EtcdMembers(EtcdMembers { cluster_id, members: ids.iter().map(member).collect(), asked_at: None })
    };
    let changes = &mut Changes::default();
    for node in ["cp1", "cp2"] {
        assert_eq!(see(changes, 0, node, list(7, &[1, 2, 3])), NONE);
    }
    let both = ["0..10 the member cp3 left etcd", "0..10 the member cp4 joined etcd"];
    assert_eq!(see(changes, 10, "cp1", list(7, &[1, 2, 4])), both);
    assert_eq!(see(changes, 11, "cp2", list(7, &[1, 2, 3])), NONE, "it is cut off");
    assert_eq!(see(changes, 9_000, "cp2", list(7, &[1, 2, 4])), NONE, "it has caught up");
    assert_eq!(see(changes, 9_010, "cp2", list(8, &[9])), NONE, "another cluster's list");
}

#[test]
fn a_line_or_a_task_counts_once_and_only_for_an_hour() {
    let log = |at_s| Facts::TalosDmesg(KernelLog { configured: Some(now(at_s).wall), ..KernelLog::default() });
    let changes = &mut Changes::default();
    assert_eq!(see(changes, 4_000, "cp1", log(100)), NONE);
    assert_eq!(see(changes, 4_030, "cp1", log(4_020)), ["4020..4020 a machine configuration was applied to cp1"]);
    assert_eq!(see(changes, 4_060, "cp1", log(4_021)), NONE);

    let host = |at_s: &[u64]| {
        let (kind, user) = ("qmigrate".to_owned(), "ann@pve".to_owned());
        let task =
            |at_s: &u64| BegunTask { kind: kind.clone(), guest: Some(101), user: user.clone(), at: now(*at_s).wall };
        let (name, begun) = ("pve1".to_owned(), at_s.iter().map(task).collect());
        Facts::HypervisorHost(Box::new(HypervisorHost { name, begun, ..HypervisorHost::default() }))
    };
    let said = "3900..3900 ann@pve began the task qmigrate for guest 101 on pve1";
    assert_eq!(see(changes, 4_100, "cp1", host(&[3_900, 10])), [said]);
    assert_eq!(changes.all().last().unwrap().node.as_deref(), Some("cp1"));
    for list in [&[3_900, 10][..], &[], &[10], &[3_900, 10]] {
        assert_eq!(see(changes, 4_110, "cp2", host(list)), NONE);
    }
}

#[test]
fn what_came_before_a_fault_outlasts_a_flood_after_it() {
    let new =
        |name: String| Facts::EtcdWorkloads(Workloads { named: vec![name], more: 2, within: Duration::from_secs(60) });
    let changes = &mut Changes::default();
    assert_eq!(see(changes, 4_000, "cp1", new("namespace a".to_owned())), ["3940..4000 new namespace a and 2 more"]);
    for minute in 0..1_000 {
        assert_eq!(see(changes, 6_000 + minute * 60, "cp1", new(format!("namespace ci-{minute}"))).len(), 1);
    }
    let all = changes.all();
    assert_eq!((all.len(), all[0].text.as_str()), (KEPT, "new namespace a and 2 more"));
    assert!(all[KEPT - 1].text.contains("ci-999"));
}

#[test]
fn an_action_counts_if_it_may_have_changed_something_and_gets_no_second_row() {
    let (step, said) = (StepId(String::new()), String::new);
    let ended = |action: String, outcome| Record::Outcome { run: said(), step: step.clone(), action, outcome };
    let mut records = vec![
        ended(format!("{} on cp1", Action::CollectEvidence), Outcome::Done(said())),
        ended("reboot on cp1".to_owned(), Outcome::Refused(said())),
        ended("reboot on cp2".to_owned(), Outcome::Unknown(said())),
    ];
    let mut changes = Changes::default();
    changes.write(&mut records, None, now(1));
    assert_eq!(records.len(), 3);
    assert_eq!(Vec::from_iter(changes.all().iter().map(|one| one.text.as_str())), ["defib ran reboot on cp2"]);
}
