//! Prints a diagnosis and a plan, and asks the operator.

use std::io::Write;

use defib_engine::action::ActionClass;
use defib_engine::blocker::{BUDGET_GUARD, WHEN_CONDITION};

use super::End;
use crate::api::{
    ClusterStateJson, FindingKeyJson, HealthLevel, OfferedPlanJson, UnblockCategory, blocker_counts, distinct_blockers,
    is_inapplicable,
};
use crate::cli::Exit;
use crate::report::blocked::lines_by_blocker;
use crate::report::line;
use crate::wall_clock;

/// What else a person must know about the daemon: why it does not act, and which proposals wait for an approval.
pub(crate) fn notices(state: &ClusterStateJson) -> Vec<String> {
    let only = state.without_journal.iter().chain(&state.observe_only_reason);
    let mut lines: Vec<String> = only.map(|why| format!("  observing only: {why}")).collect();
    // In a cluster that was never judged, the state of the journal is unknown, too.
    if state.is_evaluated() && !state.journal_writable && state.without_journal.is_none() {
        lines.push("  ! the journal does not answer: nothing is begun until it does".to_owned());
    }
    // An outage would hide it, and that is when people need the net.
    let broken = state.findings.iter().filter(|one| one.key.finding == defib_engine::diagnosis::SAFETY_NET_BROKEN);
    lines.extend(broken.map(|one| format!("  ! {}", one.text)));
    if let Some(harm) = &state.harm {
        let (run, playbook, node) = (&harm.run, &harm.playbook, &harm.node);
        lines.push(format!("  ! DEFIB HAS STOPPED ACTING here. After {run} ({playbook} on {node}): {}", harm.text));
    }
    for pause in &state.pauses {
        let until = pause.until_ms.map_or_else(|| "its file is gone".to_owned(), wall_clock::format_date_time);
        let way_out = if pause.kind == "command" { ". `defib resume` ends it" } else { "" };
        lines.push(format!("  PAUSED  by {} until {until}: {}{way_out}", pause.requested_by, pause.reason));
    }
    if let Some(one) = &state.proposal {
        let until = wall_clock::format_date_time(one.until_ms);
        lines.push(format!("  PROPOSED  {} on {} until {until}: `{}`", one.playbook, one.node, one.approve_command));
        if state.decisions.iter().any(|plan| plan.playbook == one.playbook && plan.unproven) {
            lines.push(UNPROVEN.to_owned());
        }
    }
    // While the first line says that the VIP fails, no other line may say that it works.
    let contradicts = state.vip_holder.is_some() && state.headline.state == HealthLevel::Outage;
    if state.route.direct && !contradicts {
        let since = state
            .route
            .direct_since_ms
            .map_or(String::new(), |since| format!(", since {}", wall_clock::format_time(since)));
        lines.push(match state.route.describe_access() {
            _ if state.vip_holder.is_some() => "  route   the VIP works again".to_owned(),
            Some(way) => format!("  route   the API works at {way}, and not at the VIP{since}"),
            None => format!("  route   no API server is ready{since}"),
        });
    }
    lines
}

/// The warning for a playbook that was never tested on real components.
pub(crate) const UNPROVEN: &str =
    "    ! UNPROVEN: tested only in simulation, never on a real etcd, kubelet and API server";

/// A plan with every check.
pub(crate) fn lines(plan: &OfferedPlanJson) -> Vec<String> {
    let called = plan.trigger.as_ref().map_or_else(
        || "no open finding calls for it".to_owned(),
        |finding| format!("called for by {}", name(finding)),
    );
    let word = if plan.would_run { "PLAN" } else { "BLOCKED" };
    let mut lines = vec![format!("{word}  {} on {}, {called} ({})", plan.playbook, plan.node, plan.class)];
    if plan.unproven {
        lines.push(UNPROVEN.to_owned());
    }
    for (number, step) in plan.steps.iter().enumerate() {
        lines.push(format!("    {}. {step}", number + 1));
    }
    for hold in &plan.blockers {
        lines.push(format!("    ✗ {}: {}; {}", hold.check, hold.text, hold.unblock_text));
    }
    for passed in &plan.passed {
        lines.push(format!("    ✓ {}: {}", passed.check, passed.text));
    }
    lines.push(format!("    limits: {}", plan.limits));
    lines.push(format!("    success: {}", plan.verify));
    lines
}

/// The plans that a command asks for.
pub(crate) struct Wanted<'a> {
    pub(crate) playbook: Option<&'a str>,
    pub(crate) node: Option<&'a str>,
    /// Include plans that no open finding calls for.
    pub(crate) all: bool,
}

impl Wanted<'_> {
    /// The plans to show in full, and the other plans that match. With a named playbook or node, all matching plans are
    /// shown in full. With `all`, or without a name, only those that an open finding calls for are.
    pub(crate) fn split(&self, plans: Vec<OfferedPlanJson>) -> (Vec<OfferedPlanJson>, Vec<OfferedPlanJson>) {
        let named = !self.all && (self.playbook.is_some() || self.node.is_some());
        let mine = |plan: &OfferedPlanJson| {
            self.playbook.is_none_or(|name| plan.playbook == name) && self.node.is_none_or(|name| plan.node == name)
        };
        plans.into_iter().filter(mine).partition(|plan| named || plan.trigger.is_some())
    }
}

/// Every plan in one line, in the daemon's order: whether it would run, or its first block.
pub(crate) fn every<'a>(plans: impl Iterator<Item = &'a OfferedPlanJson>) -> Vec<String> {
    let mut lines = vec!["Every playbook on every node, if a person asks:".to_owned()];
    let mut heading = "";
    for plan in plans {
        let own = match (plan.would_run, &plan.trigger) {
            (true, _) => "would run",
            (false, Some(_)) => "called for, and blocked",
            (false, None) => "no open finding calls for it",
        };
        if heading != own {
            lines.push(format!("    {own}:"));
            heading = own;
        }
        let more = match plan.blockers.len() {
            0 | 1 => String::new(),
            holds => format!(" (and {} more)", holds - 1),
        };
        let hold =
            plan.blockers.first().map(|hold| format!(": {}: {}{more}", hold.check, hold.text)).unwrap_or_default();
        lines.push(format!("        {} on {}{hold}", plan.playbook, plan.node));
    }
    lines
}

/// What blocks the plans that an open finding calls for, the nearest first. Playbooks that change nothing are left out,
/// because they repair nothing.
pub(crate) fn held(plans: &[OfferedPlanJson]) -> Vec<String> {
    let mut expected: Vec<&OfferedPlanJson> = plans.iter().filter(|plan| !plan.would_run && counts(plan)).collect();
    expected.sort_by_key(|plan| blocker_counts(&plan.blockers));
    let held = expected.iter().map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.blockers.as_slice()));
    let lines = lines_by_blocker(held).into_iter().map(|text| format!("  {text}"));
    let heading = (!expected.is_empty()).then(|| "BLOCKED (--playbook NAME shows every check)".to_owned());
    heading.into_iter().chain(lines).collect()
}

/// Whether it would change something here if nothing blocked it.
pub(crate) fn counts(plan: &OfferedPlanJson) -> bool {
    !is_inapplicable(&plan.blockers) && plan.class != ActionClass::Harmless.name()
}

/// The line that says how many plans are hidden, and that `--all` shows them.
pub(crate) fn left_out(plans: usize) -> Option<String> {
    match plans {
        0 => None,
        1 => Some("1 other playbook is hidden: --all shows it".to_owned()),
        _ => Some(format!("{plans} other playbooks and nodes are hidden: --all shows them")),
    }
}

fn name(named: &FindingKeyJson) -> String {
    line::finding_label(&named.finding, &named.scope)
}

/// The result if no plan can run: nothing is wrong, or everything is blocked.
pub(super) fn nothing(state: &ClusterStateJson, plans: &[OfferedPlanJson]) -> End {
    match (plans, state.headline.state) {
        ([], HealthLevel::Healthy | HealthLevel::Risk) => {
            let text = match &state.run {
                Some(run) => format!("defib already runs {} on {}; nothing else is to be done", run.playbook, run.node),
                None if state.headline.state == HealthLevel::Risk => {
                    "nothing is wrong that a playbook repairs".to_owned()
                }
                None => "nothing is wrong".to_owned(),
            };
            End::new(Exit::Well, "nothing-to-do", text)
        }
        ([], HealthLevel::Unknown) => {
            let text = format!("{} conditions are unknown; nothing was done", state.unknown.len());
            End::new(Exit::CannotTell, "cannot-tell", text)
        }
        ([], HealthLevel::Degraded | HealthLevel::Outage) => {
            End::new(Exit::Held, "held", "no playbook answers what is wrong, so an operator must act; nothing was done")
        }
        // The operator named these plans, but no open finding calls for them.
        (plans, HealthLevel::Healthy | HealthLevel::Risk) if plans.iter().all(|plan| plan.trigger.is_none()) => {
            End::new(Exit::Well, "nothing-to-do", "nothing is wrong that it would answer")
        }
        (plans, _) => End::new(Exit::Held, "held", blocked(plans)),
    }
}

/// The nearest of these plans, what blocks it, and the option that ignores the block.
fn blocked(plans: &[OfferedPlanJson]) -> String {
    let nearest = plans.iter().min_by_key(|plan| (!counts(plan), blocker_counts(&plan.blockers)));
    let Some((plan, holds)) = nearest.map(|plan| (plan, distinct_blockers(&plan.blockers))) else {
        return "nothing was done".to_owned();
    };
    let why = holds.first().map_or("", |hold| hold.text.as_str());
    let only = |check: &str| holds.iter().all(|hold| hold.check == check && hold.unblocked_by == UnblockCategory::Time);
    let way_out = match (only(WHEN_CONDITION), only(BUDGET_GUARD)) {
        (true, _) => ". To run it now, add --waive-for",
        (_, true) => ". To run it past its limits, add --pass-limits",
        _ => "",
    };
    format!("nothing was done. The nearest playbook, {} on {}, is blocked: {why}{way_out}", plan.playbook, plan.node)
}

/// What the command waits for. The text has no countdown, so that it does not change every second.
pub(super) fn waiting_for(plans: &[OfferedPlanJson], judged: bool) -> String {
    let soon = plans.iter().find(|plan| plan.blockers.iter().all(|hold| super::may_lift(hold.unblocked_by, false)));
    soon.or(plans.first()).filter(|_| judged).map_or_else(|| "asking every node, over every path".to_owned(), awaited)
}

pub(super) fn awaited(plan: &OfferedPlanJson) -> String {
    format!("waiting until {} may run on {}; Ctrl-C ends this", plan.playbook, plan.node)
}

/// Asks on the terminal. Input from before the question is discarded, and unreadable input counts as no answer. A
/// thread waits for the answer, so that everything else goes on. It ends with the program.
pub(super) async fn ask(question: &str) -> String {
    let _ = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush);
    let _ = write!(std::io::stderr(), "{}", crate::sanitize::escape_invisible(question))
        .and_then(|()| std::io::stderr().flush());
    let (heard, answer) = tokio::sync::oneshot::channel();
    let waiting = std::thread::Builder::new().name("question".to_owned()).spawn(move || {
        let mut answer = String::new();
        let _ = std::io::stdin().read_line(&mut answer);
        let _ = heard.send(answer);
    });
    match waiting {
        Ok(_) => answer.await.unwrap_or_default(),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{StateContext, WatchedCluster, state};
    use defib_engine::status::ClusterStatus;

    #[test]
    fn a_journal_that_does_not_answer_is_told_wherever_it_was_asked() {
        let told = |status: Option<&ClusterStatus>| {
            let frame = StateContext {
                cluster: WatchedCluster { name: "prod".to_owned(), ..WatchedCluster::default() },
                mode: defib_engine::settings::OperatingMode::Act,
                ..StateContext::default()
            };
            notices(&build_cluster_state(frame, status)).iter().any(|line| line.contains("the journal does not answer"))
        };
        assert!(told(Some(&ClusterStatus::default())));
        assert!(!told(Some(&ClusterStatus { journal_available: true, ..ClusterStatus::default() })));
        assert!(!told(None), "nothing was asked of it yet");
    }
}
