//! What a person can do, with the commands to type.

use defib_engine::diagnosis::{self, Component, TemplateVars};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::status::{ClusterStatus, Finding};

use super::doing::waits_for_recover;
use crate::api::{About, Level, blocked};

/// The first step if the root began on most nodes together.
const SHARED: &str = "Look for what these nodes share before you restart one: a roll-out, a webhook, the load balancer, the network, their power.";
/// How the first step begins if a repair lacks only an operator's command or approval.
pub const RECOVER: &str = "Let defib repair it.";
/// The command if defib cannot say whether the API works.
const READYZ: &str = "`kubectl get --raw /readyz`";

/// What a person can do: the first step for each cause, then the remaining steps for the root. While a playbook repairs
/// a node, no step for that node is shown.
pub(super) fn next(
    about: About<'_>,
    (state, status): (Level, &ClusterStatus),
    root: Option<&FindingKey>,
    also: &[Vec<&FindingKey>],
) -> Vec<String> {
    let treated = status.run.as_ref().filter(|run| run.modifies_node).map(|run| &run.node);
    let steps = |key: &FindingKey| {
        let node = key.subject.node();
        if node.is_some() && node == treated {
            return Vec::new();
        }
        let whose = |(written, step): (&str, String)| match node {
            Some(node) if !also.is_empty() && !written.contains("{node}") => format!("{node}: {step}"),
            _ => step,
        };
        open_steps(about, status, key).into_iter().map(whose).collect()
    };
    let announced = status.run.as_ref().is_some_and(|run| run.starts_at.is_some());
    let wait = treated.filter(|_| state != Level::Well).map(|node| match announced {
        true => "Wait. Or prevent the repair: `defib pause --reason WHY`.".to_owned(),
        false => format!("Wait: defib is working on {node}."),
    });
    let mut own = root.map_or_else(Vec::new, steps).into_iter();
    let first = own.next();
    let others = also.iter().filter_map(|alike| steps(alike.first()?).into_iter().next());
    let shared = status.shared_fault.as_ref().filter(|_| treated.is_none()).map(|_| SHARED.to_owned());
    // If the root has ended, what it has left behind comes first. But a kill frees memory only until the next start.
    let part = root.and_then(|root| diagnosis::find_rule(root.rule)).map(|rule| rule.component);
    let (first, ended) =
        match part == Some(Component::Memory) || status.findings.iter().any(|one| Some(&one.key) == root) {
            true => (first, None),
            false => (None, first),
        };
    // The root's own step may name the playbook.
    let has_it = first.as_ref().is_some_and(|step| step.contains("--playbook"));
    let recover = waits_for_recover(about.mode, status).filter(|_| !has_it);
    let recover = recover.map(|playbook| repair(&playbook, "In any mode, it asks first: `defib recover`"));
    // Nobody should change anything before they know whether the cluster fails.
    let whence = if status.self_isolated { "from another machine" } else { "for yourself" };
    let look = (state == Level::Unknown).then(|| format!("See {whence} whether the API works: {READYZ}."));
    let lead = look.into_iter().chain(wait.or_else(|| approve(status)).or(recover)).chain(shared);
    lead.chain(first).chain(others).chain(ended).chain(own).collect()
}

/// The step if a proven playbook waits for its approval. Nobody is urged to run an unproven one.
fn approve(status: &ClusterStatus) -> Option<String> {
    let one = status.proposal.as_ref()?;
    let plans = blocked::plans(status, status.now.mono);
    let is_proven = plans.iter().any(|plan| plan.playbook == one.playbook && !plan.unproven);
    is_proven.then(|| repair(&one.playbook, &format!("It waits for you: `defib approve {}`", one.run)))
}

/// What a proven playbook does, and how it is started. Only shipped playbooks are proven.
fn repair(playbook: &str, how: &str) -> String {
    let purpose = defib_config::playbook::builtin_summary(playbook).map(|purpose| format!(" Its plan: {purpose}"));
    format!("{RECOVER}{} {how}. Or do it by hand.", purpose.unwrap_or_default())
}

/// What a person can do about an open finding; empty for a risk that is not present now.
pub(in crate::api) fn steps_of(about: About<'_>, status: &ClusterStatus, finding: &Finding) -> Vec<String> {
    let gone = finding.class == Severity::Risk && finding.last_seen.is_some();
    if gone { Vec::new() } else { steps(about, status, &finding.key) }
}

/// What a person can do about a finding, with the commands.
pub fn steps(about: About<'_>, status: &ClusterStatus, key: &FindingKey) -> Vec<String> {
    open_steps(about, status, key).iter().map(|(_, step)| about.typed(step)).collect()
}

/// The steps of a finding that still need to be done: each as its rule has it, and with its placeholders filled in.
pub(in crate::api) fn open_steps(
    about: About<'_>,
    status: &ClusterStatus,
    key: &FindingKey,
) -> Vec<(&'static str, String)> {
    let address = |node: &str| about.watched.address(node);
    let node = key.subject.node().map(String::as_str);
    let figures = key.subject.node().and_then(|node| status.node_metrics.get(node));
    let addresses = about.watched.addresses.join(",");
    let of_workers = status.workers.as_ref().and_then(|workers| diagnosis::of_workers(workers, key.rule));
    // The values of a finding about the whole cluster are the same on every node.
    let valued = figures.or(status.node_metrics.values().next().filter(|_| node.is_none()));
    let configured = about.watched.place(node, &addresses);
    let place = TemplateVars {
        vip_port: status.load_balancer_port.or(configured.vip_port),
        values: of_workers.as_ref().or(valued.map(|figures| &figures.template_vars)),
        ready: status.route.ready.first().and_then(|node| address(node)),
        holder: status.vip_holder.as_deref().and_then(address),
        vm: figures.and_then(|figures| figures.vm_id),
        has_priority: figures.is_some_and(|figures| figures.has_priority),
        neighbour: figures.and_then(|figures| figures.busiest_guest_id),
        defib_location: status.node_metrics.values().find_map(|figures| figures.defib_location.as_ref()),
        ..configured
    };
    let written = diagnosis::find_rule(key.rule).map_or(&[][..], |rule| rule.steps(about.watched.talos));
    written.iter().filter(|step| place.is_step_needed(step)).map(|step| (*step, place.render(step))).collect()
}
