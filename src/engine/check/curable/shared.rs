//! Component of the guard *curable*: the same fault on several nodes within a minute, or on most nodes within five, is not
//! a node's own.
//!
//! Its cause is something that they share, such as their clients, a load balancer, a webhook or the network. A restart
//! does not end it, and often makes it worse (kubernetes 65954, 99602). What such a fault leaves behind is still
//! repaired: a back-off, and the last node on which the fault lasts. An operator's command passes this check.

use std::time::Duration;

use super::{CHECK, only_sooner, wants_the_pod};
use crate::action::Action;
use crate::check::{Case, back_off_remaining};
use crate::diagnosis::apiserver::{hung, slow};
use crate::hold::{Hold, Lift};
use crate::observation::{Apiserver, Cause, Failure, NodeName, ProbeKind};
use crate::reason::reason;

/// Faults that begin within this time have one cause.
pub(crate) const TOGETHER: Duration = Duration::from_secs(60);
/// An API server gives up within this time after its start.
const A_LIFE: Duration = Duration::from_secs(60);

pub(super) fn the_fault_is_its_own(case: &Case<'_>) -> Result<(), Hold> {
    let interrupts = |step: &Action| {
        step.takes_etcd_down() || matches!(step, Action::RestartService { .. } | Action::RestartContainer { .. })
    };
    if case.person.is_some() || !case.playbook.steps.iter().any(interrupts) {
        return Ok(());
    }
    let skips_back_off = only_sooner(case)
        && (case.playbook.require.iter().any(|wanted| wanted.check.name == back_off_remaining::CHECK.name)
            || case.view.back_off(case.patient).is_some());
    if !case.alike.is_empty() && !skips_back_off {
        let reason = reason!(
            "the same began on {others} at about the same time, so the cause is not on {node}. Check what they share: load balancer, webhooks, network",
            others = case.alike.join(", "),
            node = case.patient
        );
        return CHECK.hold(reason, Lift::Patient);
    }
    the_others_bear_their_load(case)?;
    its_last_words_are_new(case)
}

/// The clients of a restarted API server go to the others, and list everything anew.
fn the_others_bear_their_load(case: &Case<'_>) -> Result<(), Hold> {
    if case.playbook.when.finding.name != hung::RULE.name {
        return Ok(());
    }
    let view = &case.view;
    let overloaded = |node: &NodeName| match view.look_node(node, ProbeKind::Apiserver).failure() {
        Some(Failure::Status { code: 429, .. }) => Some(true),
        _ => view
            .get::<Apiserver>(node)
            .ok()
            .filter(|server| server.ready)
            .map(|server| server.took >= view.time(&slow::RAISED_FROM)),
    };
    let mut others = view.nodes().iter().filter(|node| *node != case.patient).filter_map(overloaded).peekable();
    if others.peek().is_some() && others.all(|overloaded| overloaded) {
        let reason = reason!(
            "every API server that still answers is overloaded, and a restart would add to that. Slow down their clients first"
        );
        return CHECK.hold(reason, Lift::Patient);
    }
    Ok(())
}

/// A timeout names no cause. But if it ends one life after the other while etcd serves, the cause is not over.
fn its_last_words_are_new(case: &Case<'_>) -> Result<(), Hold> {
    let (view, node) = (&case.view, case.patient);
    let Some((ending, ago)) = view.ending(node).filter(|_| wants_the_pod(case)) else { return Ok(()) };
    let had_etcd = view.world.hearing.of(node).serves_since.is_some_and(|since| view.now.since(since) > ago + A_LIFE);
    if ending.cause == Cause::Unsaid && had_etcd && view.world.endings.repeats(node) {
        let reason = reason!(
            "the API server of {node} ends with the same words at each start, so the cause is not over: {said}",
            node,
            said = ending.said
        );
        return CHECK.hold(reason, Lift::Patient);
    }
    Ok(())
}
