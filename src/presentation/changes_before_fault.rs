//! Describes the changes that may have triggered a fault, for `status` and the incident report.

use std::time::Duration;

use defib_engine::interface::verdict::{SuspectChange, Verdict};
use defib_engine::observation::ClusterChange;
use defib_engine::time::{HumanDuration, UnixMs};

/// If the time of a change is less certain than this, only its earliest time is shown.
const MAX_TIME_UNCERTAINTY: Duration = Duration::from_secs(600);

/// Formats how long before the fault a change happened, such as `12m before the problem began`.
pub(crate) fn format_time_before_fault(change: &ClusterChange, began_at: UnixMs) -> String {
    if change.latest_at.min(began_at).duration_since(change.earliest_at) > MAX_TIME_UNCERTAINTY {
        let minutes = began_at.duration_since(change.earliest_at).as_secs().div_ceil(60);
        return format!("at most {} before the problem began", HumanDuration(Duration::from_secs(minutes * 60)));
    }
    match began_at.duration_since(change.latest_at).as_secs() {
        0 => "around the time the problem began".to_owned(),
        seconds @ ..60 => format!("{seconds}s before the problem began"),
        seconds => format!("{} before the problem began", HumanDuration(Duration::from_secs(seconds / 60 * 60))),
    }
}

/// Returns a text such as `Helm release a/b appeared 2m before the problem began (possible trigger)`.
pub(crate) fn describe_suspect(SuspectChange { change, .. }: &SuspectChange, verdict: &Verdict) -> String {
    let time = verdict.began_at.map(|began_at| format_time_before_fault(change, began_at)).unwrap_or_default();
    format!("{} {time} (possible trigger)", change.description)
}

pub(crate) fn summarize_suspects(verdict: &Verdict) -> Option<String> {
    let (first, others) = verdict.suspect_changes.split_first()?;
    let others = match others.len() {
        0 => String::new(),
        1 => "; there was 1 other change".to_owned(),
        count => format!("; there were {count} other changes"),
    };
    Some(describe_suspect(first, verdict) + &others)
}

#[cfg(test)]
mod tests {
    use defib_engine::diagnosis;
    use defib_engine::observation::{ClusterChangeKind, NodeProgram};
    use defib_engine::verdict::FaultOnset;

    use super::*;

    const FAULT_BEGAN_AT_S: i64 = 10_000;

    fn change(
        kind: ClusterChangeKind,
        node: Option<&str>,
        earliest_offset_s: i64,
        latest_offset_s: i64,
    ) -> ClusterChange {
        let at = |after_s: i64| UnixMs((FAULT_BEGAN_AT_S + after_s) * 1_000);
        let times = (at(earliest_offset_s), at(latest_offset_s));
        ClusterChange::new(kind, node.map(str::to_owned).as_ref(), times, kind.name().to_owned())
    }

    fn summary_for(root: &'static str, changes: &[ClusterChange]) -> Option<String> {
        assert!(diagnosis::find_rule(root).is_some(), "{root}");
        let began_at = UnixMs(FAULT_BEGAN_AT_S * 1_000);
        let suspects = FaultOnset { root_finding: root, nodes: vec!["cp1"], began_at }.suspects(changes);
        let to_suspect = |change: &&ClusterChange| SuspectChange { change: (*change).clone(), is_main_trigger: false };
        let suspect_changes = suspects.iter().map(to_suspect).collect();
        summarize_suspects(&Verdict { suspect_changes, began_at: Some(began_at), ..Verdict::default() })
    }

    #[test]
    fn suspect_outranks_later_unrelated_change() {
        let changes = [
            change(ClusterChangeKind::NewWorkloads, None, -800, -740),
            change(ClusterChangeKind::SoftwareVersion, Some("cp2"), -40, -30),
        ];
        assert_eq!(
            summary_for("apiserver-oom-killed", &changes).unwrap(),
            "workloads 12m before the problem began (possible trigger)"
        );
        for root in ["vm-stopped", "observer-isolated", "etcd-member-down"] {
            assert_eq!(summary_for(root, &changes), None, "{root}");
        }
    }

    fn reconfiguration(program: NodeProgram, offset_s: i64, before: &str, after: &str) -> ClusterChange {
        let change = change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
        let change = ClusterChange { description: program.name().to_owned(), ..change };
        change.affecting(Some(program)).with_transition(program.name(), before, after)
    }

    #[test]
    fn change_of_the_failing_program_outranks_later_ones() {
        let changes = [
            reconfiguration(NodeProgram::Etcd, -300, "a", "b"),
            reconfiguration(NodeProgram::Kubelet, -20, "a", "b"),
            reconfiguration(NodeProgram::Scheduler, -10, "a", "b"),
        ];
        let expected = "etcd 5m before the problem began (possible trigger); there was 1 other change";
        assert_eq!(summary_for("etcd-member-down", &changes).unwrap(), expected);
    }

    #[test]
    fn apply_is_named_by_its_part_and_otherwise_ranked_by_its_time() {
        let apply = |offset_s| change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
        let changes = [apply(-240), reconfiguration(NodeProgram::Scheduler, -240, "a", "b"), apply(-5)];
        let expected = "kube-scheduler 4m before the problem began (possible trigger)";
        assert_eq!(summary_for("apiserver-down", &changes[..2]).unwrap(), expected);
        assert!(summary_for("config-not-applied", &changes).unwrap().starts_with("configuration 5s before"));
    }

    #[test]
    fn change_that_was_undone_before_the_fault_is_no_trigger() {
        let summary_with_revert_at = |offset_s| {
            let apply = |offset_s| change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
            let changes = [
                apply(-300),
                reconfiguration(NodeProgram::Apiserver, -300, "a", "b"),
                apply(offset_s),
                ClusterChange {
                    earliest_at: apply(-60).earliest_at,
                    ..reconfiguration(NodeProgram::Apiserver, offset_s, "b", "a")
                },
            ];
            summary_for("apiserver-down", &changes)
        };
        assert_eq!(summary_with_revert_at(-30), None);
        assert!(summary_with_revert_at(30).unwrap().starts_with("kube-apiserver 5m before"));
    }

    #[test]
    fn uncertain_time_is_shown_as_a_bound() {
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -3_270, 5);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version at most 55m before the problem began (possible trigger)"
        );
    }

    #[test]
    fn only_changes_in_the_preceding_hour_count() {
        let old = change(ClusterChangeKind::DefibAction, None, -3_700, -3_601);
        let later = change(ClusterChangeKind::DefibAction, None, 1, 1);
        assert_eq!(summary_for("apiserver-down", &[old, later]), None);
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -2, 200);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version around the time the problem began (possible trigger)"
        );
        let status = defib_engine::interface::status::ClusterStatus {
            recent_changes: [change(ClusterChangeKind::DefibAction, None, -1, -1)].into(),
            ..Default::default()
        };
        assert_eq!(
            summarize_suspects(&crate::testing::judged(&status).verdict),
            None,
            "a healthy cluster has no summary"
        );
    }
}
