//! Requirement: the API server and etcd were not killed twice for lack of memory, lately or since this playbook last
//! ran. If they were, they will be killed again: the machine is too small, and needs memory, not a restart. Kills on a
//! machine that has got more memory since do not count.
//!
//! Source: incident B of 2025-04. An API server grew to 1.5 GiB and more within a minute, on a machine of 3 GiB that
//! also ran etcd and the kubelet. With 5 GiB it kept running. Only a known kill counts: a log that defib cannot read
//! proves none.

use std::time::Duration;

use super::{Case, Check, Hold, Lift};
use crate::diagnosis::memory::{self, ETCD, MIB};
use crate::observation::{APISERVER, OomKill, ProbeKind, TalosMachine, Target};
use crate::reason::{Reason, reason};

pub(crate) static CHECK: Check = Check {
    name: "memory-suffices",
    meaning: "the API server and etcd were not OOM-killed twice within 10 minutes, nor twice since this playbook ran on the node within the last hour. Kills before the machine got more memory do not count",
    takes_duration: false,
    needs,
    judge,
};

const KIND: ProbeKind = ProbeKind::TalosDmesg;
/// Kills count for this long after a run. After that the playbook's limits allow the next one.
const WITHIN: Duration = Duration::from_secs(3_600);
/// One kill may still concern the process from before the run. A second one shows that it goes on.
const KILLS: usize = 2;
/// Without a run, kills count for this long: twice the longest back-off of a kubelet.
const LATELY: Duration = Duration::from_secs(600);

/// defib must have asked again; an answer is not required.
fn needs(case: &Case<'_>) -> Vec<(Target, ProbeKind)> {
    vec![(case.target(), KIND)]
}

fn judge(case: &Case<'_>) -> Result<Reason, Hold> {
    let (view, node, playbook) = (&case.view, case.patient, &case.playbook.name);
    let revived = case.ledger.last_run(view.cluster, node, playbook, case.now).filter(|ago| *ago < WITHIN);
    let kills = memory::kills(view, node);
    let vital = |within: Duration| -> Vec<(&OomKill, Duration)> {
        kills.iter().flatten().filter(|(kill, ago)| memory::is_vital(kill) && *ago < within).copied().collect()
    };
    let (since, lately) = (revived.map(vital).unwrap_or_default(), vital(LATELY));
    if let Some(revived) = revived.filter(|_| since.len() >= KILLS) {
        let reason = reason!(
            "{process} was OOM-killed {times} times since {playbook} ran {revived} ago{size}. {advice}",
            process = processes(&since),
            times = since.len(),
            playbook,
            revived,
            size = size(&since),
            advice = advice(case, &since)
        );
        return CHECK.hold(reason, Lift::At(view.now + (WITHIN - revived)));
    }
    if let Some((_, ago)) = lately.iter().rev().nth(KILLS - 1) {
        let reason = reason!(
            "{process} was OOM-killed {times} times within {within}{size}. {advice}",
            process = processes(&lately),
            times = lately.len(),
            within = LATELY,
            size = size(&lately),
            advice = advice(case, &lately)
        );
        return CHECK.hold(reason, Lift::At(view.now + (LATELY - *ago)));
    }
    Ok(match (revived, &kills) {
        (None, _) => reason!("{playbook} did not run on {node} within {within}", playbook, node, within = WITHIN),
        (Some(_), None) => reason!(
            "defib cannot tell whether {process} was OOM-killed ({why})",
            process = APISERVER,
            why = view.why(node, KIND)
        ),
        (Some(_), Some(_)) => reason!(
            "{process} was OOM-killed {times} times since the last run",
            process = processes(&since),
            times = since.len()
        ),
    })
}

/// Who was killed.
fn processes(kills: &[(&OomKill, Duration)]) -> String {
    let was = |process: &str| kills.iter().any(|(kill, _)| kill.process == process);
    match (was(APISERVER), was(ETCD)) {
        (true, true) => format!("{APISERVER} or {ETCD}"),
        (false, true) => ETCD.to_owned(),
        (_, false) => APISERVER.to_owned(),
    }
}

/// The size of the last one, to end a sentence.
fn size(kills: &[(&OomKill, Duration)]) -> String {
    let last = kills.last().map(|(kill, _)| kill.rss_bytes).filter(|bytes| *bytes > 0);
    last.map_or_else(String::new, |bytes| format!(", last at {} MiB", bytes / MIB))
}

fn advice(case: &Case<'_>, kills: &[(&OomKill, Duration)]) -> String {
    let node = case.patient;
    match (kills.last(), case.view.get::<TalosMachine>(node)) {
        (Some((last, _)), Ok(machine)) => memory::advice(node, last, machine.memory_total_bytes),
        _ => format!("Give {node} more memory"),
    }
}
