//! What defib does about a cluster, or why it does nothing.

use defib_base::wall_clock;
use defib_engine::action::ActionClass;
use defib_engine::blocker::{AUTHORITY_GUARD, WHEN_CONDITION};
use defib_engine::finding::Severity;
use defib_engine::settings::OperatingMode;
use defib_engine::status::{ClusterStatus, RunStatus};

use crate::api::{About, HoldText, LiftedBy, Plan, Until, aside, blocked, grouped, shown};

pub(super) fn doing(about: About<'_>, status: &ClusterStatus) -> String {
    if let Some(run) = &status.run {
        let effect = run.effect.filter(|_| run.starts_at.is_some());
        let effect = effect.map_or_else(String::new, |effect| format!(" {effect}"));
        return format!("{} on {} ({}) {}.{effect}", run.playbook, run.node, run.id, phase(run));
    }
    if let Some(harm) = &status.harm {
        let then = harm.ack_command(&about.watched.name);
        return format!(
            "nothing more until an operator has looked: {harm}. When it is safe for defib to act again: `{then}`."
        );
    }
    if let Some(pause) = status.pauses.iter().find(|pause| pause.blocks_from <= ActionClass::Service) {
        return format!("nothing by itself: paused by {}.", pause.by);
    }
    if status.self_isolated {
        return "nothing while it is cut off. The cluster may be healthy: do not restart a node because of this."
            .to_owned();
    }
    if status.decisions.is_empty() {
        return if status.findings.iter().all(|finding| finding.class == Severity::Advice) {
            "watching.".to_owned()
        } else {
            "nothing: no playbook can repair this.".to_owned()
        };
    }
    planned(about.mode, status)
}

/// What a run does, in words that follow its name. It contains the time of the start, not a countdown: a countdown
/// would change the text every second.
pub(in crate::api) fn phase(run: &RunStatus) -> String {
    match run.starts_at {
        Some(at) => format!("starts at {} unless somebody pauses it", wall_clock::format_time(at.0)),
        None => run.phase.to_owned(),
    }
}

/// The playbook that would run, and whose permission it waits for. If there is none: the nearest playbook and what
/// blocks it.
fn planned(mode: OperatingMode, status: &ClusterStatus) -> String {
    let plans = blocked::plans(status, status.now.mono);
    let names = |of: fn(&&Plan) -> bool| named_plans(plans.iter().filter(of));
    // Playbooks that only save logs repair nothing.
    let free = names(|one| one.holds.is_empty() && !harmless(one));
    let would = names(|one| one.would && !harmless(one));
    let Some(ready) = plans.iter().find(|one| one.would && !harmless(one)) else {
        return match (status.mode(mode), &status.unreadable_credentials) {
            (OperatingMode::Observe, Some(unread)) => {
                format!("nothing: {unread}. Until that is repaired, defib only observes. Repair this outage yourself.")
            }
            (OperatingMode::Observe, None) => {
                "nothing, now or later, in mode observe. Repair this yourself.".to_owned()
            }
            (OperatingMode::Ask | OperatingMode::Act, _) => nearest(&plans),
        };
    };
    // For a proven playbook, the command is the first step for people.
    let once = if waits_for_recover(mode, status).is_some() { "" } else { " `defib recover` runs it once." };
    match status.mode(mode) {
        OperatingMode::Observe => match &status.unreadable_credentials {
            Some(unread) => {
                format!("nothing: {unread}. Until that is repaired, defib only observes. It would run {would}.")
            }
            None => format!("nothing, in mode observe. It would run {would}.{once}"),
        },
        OperatingMode::Ask if status.proposal.is_some() => waits(status, &plans),
        OperatingMode::Act if !free.is_empty() => format!("about to run {free}."),
        OperatingMode::Ask | OperatingMode::Act => {
            let why = ready.holds.first().map_or("", |hold| hold.text.as_str());
            format!("nothing by itself. {would} is ready to run, but {why}.{once}")
        }
    }
}

/// The proven playbook that would repair a loss now, if only `defib recover` starts it. Nobody is sent past a pause.
pub(super) fn waits_for_recover(mode: OperatingMode, status: &ClusterStatus) -> Option<String> {
    let busy = status.run.is_some() || status.proposal.is_some();
    if busy
        || status.harm.is_some()
        || !status.pauses.is_empty()
        || status.unreadable_credentials.is_some()
        || !status.has_failure()
    {
        return None;
    }
    let plans = blocked::plans(status, status.now.mono);
    let mut ready = plans.iter().filter(|one| one.would && !harmless(one));
    let by_itself = mode == OperatingMode::Act && ready.clone().any(|one| one.holds.is_empty());
    ready.next().filter(|one| !by_itself && !one.unproven).map(|one| one.playbook.clone())
}

/// The same for a single look, which does nothing: what `recover` would run, or the nearest playbook and what blocks
/// it.
pub(in crate::api) fn looked(about: About<'_>, status: &ClusterStatus) -> String {
    let plans = blocked::plans(status, status.now.mono);
    let would = named_plans(plans.iter().filter(|one| one.would && !harmless(one)));
    if !would.is_empty() {
        return about.typed(&format!("only looked. `defib recover` can run {would}, and asks first."));
    }
    match first_expected(&plans) {
        Some((plan, Some(hold))) => {
            format!("only looked. The nearest playbook, {}, is blocked: {}.", named_plan(plan), hold.text)
        }
        _ => "only looked. No playbook answers this.".to_owned(),
    }
}

fn waits(status: &ClusterStatus, plans: &[Plan]) -> String {
    let Some(one) = &status.proposal else { return String::new() };
    let own = plans.iter().find(|plan| plan.playbook == one.playbook && plan.node == one.node);
    let what = own.map_or_else(|| format!("{} on {}", one.playbook, one.node), named_plan);
    format!("waits for an operator to approve {what}: `defib approve {}`.", one.run)
}

/// The playbook that would run first, and what it waits for.
fn nearest(plans: &[Plan]) -> String {
    let Some((plan, hold)) = first_expected(plans) else {
        return "nothing yet: no playbook that you allowed can repair what is known so far. `defib explain --all` shows the others.".to_owned();
    };
    let only_early = plan.holds.iter().all(|hold| [WHEN_CONDITION, AUTHORITY_GUARD].contains(&hold.check.as_str()));
    let named = named_plan(plan);
    // The end of a wait starts nothing while something else blocks.
    let lasting = || plan.holds.iter().find(|hold| hold.lifted_by != LiftedBy::Time && hold.check != AUTHORITY_GUARD);
    match hold.filter(|hold| hold.lifted_by != LiftedBy::Time).or_else(lasting).or(hold) {
        Some(hold) if hold.lifted_by == LiftedBy::Time => {
            // defib does not suggest an unproven playbook.
            let at_once =
                if only_early && !plan.unproven { " To run it now: `defib recover --waive-for`." } else { "" };
            format!("waits {}. Then it runs {named}, if that is still needed.{at_once}", hold.lifts)
        }
        Some(hold) if hold.until == Until::Acknowledgement => {
            let Plan { playbook, node, .. } = plan;
            let then = format!("`defib ack --playbook {playbook} --node {node}`");
            format!("nothing yet: {}. Repair {node} by hand, then run {then}.", hold.text)
        }
        Some(hold) => format!("does not run {named} now: {}.", hold.text),
        None => format!("does not run {named} now."),
    }
}

/// The nearest playbook that is expected to run, and what blocks it, in the same words as in the list of all playbooks.
fn first_expected(plans: &[Plan]) -> Option<(&Plan, Option<&HoldText>)> {
    let expected: Vec<&Plan> = plans.iter().filter(|plan| !plan.aside).collect();
    let shown = shown(&expected.iter().map(|plan| plan.holds.as_slice()).collect::<Vec<_>>());
    Some((*expected.first()?, shown.into_iter().next().flatten()))
}

/// The playbook only saves logs, and changes nothing.
fn harmless(plan: &Plan) -> bool {
    plan.aside && !aside(&plan.holds)
}

fn named_plan(plan: &Plan) -> String {
    let unproven = if plan.unproven { " (unproven)" } else { "" };
    format!("{}{unproven} on {}", plan.playbook, plan.node)
}

/// Each playbook once, with all its nodes.
fn named_plans<'a>(plans: impl Iterator<Item = &'a Plan>) -> String {
    let alike = grouped(plans.map(|plan| (plan.playbook.as_str(), plan)));
    let named = |(_, plans): (&str, Vec<&Plan>)| {
        let others = plans.iter().skip(1).map(|plan| format!(", {}", plan.node));
        plans.first().map(|plan| named_plan(plan)).into_iter().chain(others).collect::<String>()
    };
    alike.into_iter().map(named).collect::<Vec<_>>().join("; ")
}
