//! The first lines about a cluster: its state, since when, and what defib does about it. They are made only here, so
//! that every screen, page and program says the same.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use defib_base::wall;
use defib_engine::action::ActionClass;
use defib_engine::diagnosis::{self, Impact, Place, Rule};
use defib_engine::finding::{Class, FindingKey};
use defib_engine::hold::{AUTHORITY, WHEN};
use defib_engine::incident::Incident;
use defib_engine::settings::Mode;
use defib_engine::status::{Finding, RunStatus, Status};
use defib_engine::time::Human;
use serde::{Deserialize, Serialize};

use super::level::{self, Level};
use super::{About, HoldText, LiftedBy, Plan, Until, aside, blocked, grouped, shown};

/// The first lines about a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headline {
    /// The state in one word.
    pub state: Level,
    /// What that means for people who use the cluster.
    pub sentence: String,
    /// Who is affected: what still works and what does not; null: nothing is wrong.
    #[serde(default)]
    pub affected: Option<String>,
    /// Since when, Unix milliseconds; null: nothing is open.
    pub since_ms: Option<i64>,
    /// The cause in a sentence with its figures, on every node that has it; null: nothing is wrong.
    #[serde(default)]
    pub cause: Option<String>,
    /// How sure defib is of the cause: `certain`, `likely` or `unsure`; null: there is no cause.
    #[serde(default)]
    pub sure: Option<String>,
    /// What changed in the hour before, on one line; null: nothing is wrong, or no change is known.
    #[serde(default)]
    pub changed: Option<String>,
    /// What defib does about it, or why it does nothing.
    pub doing: String,
    /// What else must be repaired and does not follow from the root, a sentence for each finding.
    #[serde(default)]
    pub also: Vec<String>,
    /// What a person can do, a line for each command, first about the root.
    #[serde(default)]
    pub next: Vec<String>,
    /// Whom to call, as the configuration says.
    #[serde(default)]
    pub owner: Option<String>,
    /// Where the cluster's own instructions are, as the configuration says.
    #[serde(default)]
    pub runbook: Option<String>,
}

/// The first step if the root began on most nodes together.
const SHARED: &str = "Look for what these nodes share before you restart one: a roll-out, a webhook, the load balancer, the network, their power.";
/// How many other problems are shown beside the root.
const ALSO_MAX: usize = 2;

/// The first lines about a cluster. If the cluster was never judged, they say so.
#[must_use]
pub fn headline(about: About<'_>, status: Option<&Status>) -> Headline {
    let Some(status) = status else {
        return Headline {
            state: Level::Unknown,
            sentence: "Not judged yet: the first answers are on their way.".to_owned(),
            affected: None,
            since_ms: None,
            cause: None,
            sure: None,
            changed: None,
            doing: "watching.".to_owned(),
            also: Vec::new(),
            next: Vec::new(),
            owner: about.watched.owner.clone(),
            runbook: about.watched.runbook.clone(),
        };
    };
    let state = Level::of(status);
    let root = root(status);
    let also = root.map_or_else(Vec::new, |root| others(status, root));
    Headline {
        state,
        sentence: sentence(about, state, status),
        affected: affected(state),
        since_ms: since(state, status),
        cause: cause(status),
        sure: None,
        changed: crate::changed::line(status, root, since(state, status)),
        doing: about.typed(&doing(about, status)),
        next: next(about, (state, status), root, &also).iter().map(|step| about.typed(step)).collect(),
        also: also.iter().map(|alike| title(alike)).collect(),
        owner: about.watched.owner.clone(),
        runbook: about.watched.runbook.clone(),
    }
}

fn affected(state: Level) -> Option<String> {
    let outage = "Running pods go on. Nothing new starts, what fails is not replaced, `kubectl` does not work.";
    (state == Level::Outage).then(|| outage.to_owned())
}

/// What a person can do: the first step for each cause, then the remaining steps for the root. While a playbook repairs
/// a node, no step for that node is shown.
fn next(
    about: About<'_>,
    (state, status): (Level, &Status),
    root: Option<&FindingKey>,
    also: &[Vec<&FindingKey>],
) -> Vec<String> {
    let treated = status.run.as_ref().filter(|run| run.repairs).map(|run| &run.node);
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
    let announced = status.run.as_ref().is_some_and(|run| run.starts.is_some());
    let wait = treated.filter(|_| state != Level::Well).map(|node| match announced {
        true => "Wait. Or prevent the repair: `defib pause --reason WHY`.".to_owned(),
        false => format!("Wait: defib is working on {node}."),
    });
    let mut own = root.map_or_else(Vec::new, steps).into_iter();
    let first = own.next();
    let others = also.iter().filter_map(|alike| steps(alike.first()?).into_iter().next());
    let shared = status.shared.as_ref().filter(|_| treated.is_none()).map(|_| SHARED.to_owned());
    // If the root has ended, what it has left behind comes first.
    let (first, ended) = match status.findings.iter().any(|one| Some(&one.key) == root) {
        true => (first, None),
        false => (None, first),
    };
    wait.into_iter().chain(shared).chain(first).chain(others).chain(ended).chain(own).collect()
}

/// One finding in a sentence, with all nodes on which it is open.
pub(super) fn title(alike: &[&FindingKey]) -> String {
    let nodes: Vec<&str> = alike.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let rule = alike.first().and_then(|key| diagnosis::rule(key.rule));
    rule.map_or_else(String::new, |rule| rule.titled(&nodes))
}

/// The root of the worst incident; without an incident, the first risk that nothing explains.
fn root(status: &Status) -> Option<&FindingKey> {
    let risks = status.findings.iter().filter(|finding| finding.class == Class::Risk);
    let risk = || risks.min_by_key(|finding| !finding.explained_by.is_empty()).map(|finding| &finding.key);
    status.root().or_else(risk)
}

/// What must be repaired besides the root, by finding. Outages are left out: the first sentence already names them.
fn others<'a>(status: &'a Status, root: &FindingKey) -> Vec<Vec<&'a FindingKey>> {
    let causes = status.causes().filter(|one| one.class != Class::Outage && !follows(status, &one.key, root));
    let by_finding = grouped(causes.map(|one| (one.key.rule, &one.key)));
    by_finding.into_iter().map(|(_, alike)| alike).take(ALSO_MAX).collect()
}

/// Whether the finding is the same as the root, on any node, or the root explains it.
fn follows(status: &Status, key: &FindingKey, root: &FindingKey) -> bool {
    let mut behind = vec![key];
    let mut next = 0;
    while let Some(key) = behind.get(next).copied() {
        if key.rule == root.rule {
            return true;
        }
        let causes = status.findings.iter().filter(|one| one.key == *key).flat_map(|one| &one.explained_by);
        let causes: Vec<&FindingKey> = causes.filter(|cause| !behind.contains(cause)).collect();
        behind.extend(causes);
        next += 1;
    }
    false
}

/// What a person can do about an open finding; empty for a risk that is not present now.
pub(super) fn steps_of(about: About<'_>, status: &Status, finding: &Finding) -> Vec<String> {
    let gone = finding.class == Class::Risk && finding.last_seen.is_some();
    if gone { Vec::new() } else { steps(about, status, &finding.key) }
}

/// What a person can do about a finding, with the commands.
pub fn steps(about: About<'_>, status: &Status, key: &FindingKey) -> Vec<String> {
    open_steps(about, status, key).iter().map(|(_, step)| about.typed(step)).collect()
}

/// The steps of a finding that still need to be done: each as its rule has it, and with its placeholders filled in.
pub(super) fn open_steps(about: About<'_>, status: &Status, key: &FindingKey) -> Vec<(&'static str, String)> {
    let address = |node: &str| about.watched.address(node);
    let node = key.subject.node().map(String::as_str);
    let figures = key.subject.node().and_then(|node| status.figures.get(node));
    let addresses = about.watched.addresses.join(",");
    let of_workers = status.workers.as_ref().and_then(|workers| diagnosis::of_workers(workers, key.rule));
    let place = Place {
        ready: status.route.ready.first().and_then(|node| address(node)),
        holder: status.vip_holder.as_deref().and_then(address),
        vm: figures.and_then(|figures| figures.vm),
        has_priority: figures.is_some_and(|figures| figures.has_priority),
        neighbour: figures.and_then(|figures| figures.neighbour),
        values: of_workers
            .as_ref()
            .or(figures.or(status.figures.values().next().filter(|_| node.is_none())).map(|figures| &figures.values)),
        defib: status.figures.values().find_map(|figures| figures.defib.as_ref()),
        ..about.watched.place(node, &addresses)
    };
    let written = diagnosis::rule(key.rule).map_or(&[][..], |rule| rule.steps(about.watched.talos));
    written.iter().filter(|step| place.needs(step)).map(|step| (*step, place.fill(step))).collect()
}

/// The root of the worst incident in a sentence, with its evidence.
fn cause(status: &Status) -> Option<String> {
    let root = status.root()?;
    let alike = status.findings.iter().filter(|one| one.key.rule == root.rule && one.explained_by.is_empty());
    let mut alike: Vec<&FindingKey> = alike.map(|one| &one.key).collect();
    let open = status.findings.iter().find(|one| one.key == *root);
    // A cause also counts while it is absent, if it keeps returning or if its effects last.
    let gone = match status.worst().filter(|_| alike.is_empty() && open.is_none()) {
        Some(incident) if incident.times > 1 => " again and again, but not now",
        Some(_) => ". That has ended, but its effects last",
        None => "",
    };
    let shared = status.shared.as_ref().map(|shared| {
        format!(
            ". It began on {} nodes within {}",
            shared.nodes.len(),
            Human(shared.within.max(Duration::from_secs(1)))
        )
    });
    if alike.is_empty() {
        alike.push(root);
    }
    // The figures belong to the root's node, which may not be the first in the list.
    let whose = root.subject.node().filter(|_| alike.first() != Some(&root)).map(|node| format!("{node}: "));
    let evidence = open.map(|one| one.evidence(status.now)).filter(|text| !text.is_empty());
    let evidence = evidence.map(|text| format!(": {}{text}", whose.unwrap_or_default()));
    Some(title(&alike) + gone + &evidence.unwrap_or_default() + &shared.unwrap_or_default())
}

fn sentence(about: About<'_>, state: Level, status: &Status) -> String {
    let unstable = match status.outages_over {
        many if many > 1 => format!(" There were {many} outages recently."),
        _ if state != Level::Risk && !status.passing.is_empty() => {
            " Something failed again and again recently.".to_owned()
        }
        _ => String::new(),
    };
    match state {
        Level::Well if status.outages_over > 1 => format!("People can use the cluster.{unstable}"),
        Level::Well => "Everything that is watched answers as it should.".to_owned(),
        Level::Unknown if status.cut_off => {
            "defib itself is cut off: nothing that it watches answers, nor does anything else.".to_owned()
        }
        Level::Unknown => {
            let untold = status.unknown.iter().filter(|one| one.class == Class::Outage);
            // A probe that ran and failed says more than a probe that is not configured.
            let why = untold.min_by_key(|one| one.why.not_asked().is_some());
            let why = why.map_or_else(String::new, |one| format!(": {}", one.why));
            format!("Whether people can use the cluster is not known{why}.")
        }
        Level::Risk => format!("People can use the cluster.{unstable} {}.", risks(status)),
        Level::Degraded => {
            let then = next_loss(status);
            let ill = ill(status);
            let ill = if ill.is_empty() { ill } else { format!(" Not well: {ill}.") };
            let come_and_go = come_and_go(status);
            format!("People can use the cluster.{unstable}{come_and_go}{then}{ill}")
        }
        Level::Outage => outage(about, status),
    }
}

/// What one more failure would mean, as far as that is known.
fn next_loss(status: &Status) -> String {
    let thin = status.findings.iter().any(|finding| finding.key.rule == "etcd-quorum-thin");
    let of = status.figures.len();
    match level::apis_left(status) {
        _ if thin => " The cluster fails if etcd loses one more member.".to_owned(),
        _ if !level::present(status).any(|finding| finding.class.hurts()) || level::apis_unknown(status) => {
            String::new()
        }
        Some(1) if of > 1 => match status.route.ready.as_slice() {
            [only] => format!(" Only the API server of {only} works: do not restart {only}."),
            _ => " Only one API server works. If it fails, nobody can use the API.".to_owned(),
        },
        Some(left) if left > 1 => format!(" {left} of {of} API servers work. Do not restart another one."),
        _ => " The cluster can bear fewer failures now.".to_owned(),
    }
}

/// What people notice first of all that they cannot do, and the first reason that is given.
fn outage(about: About<'_>, status: &Status) -> String {
    let is_open = |rule: &&&Rule| level::present(status).any(|finding| finding.key.rule == rule.name);
    // Of two reasons for one impact, the one that is further from the ground is nearer to what people see.
    let mut open: Vec<&Rule> = diagnosis::ALL.iter().rev().filter(is_open).copied().collect();
    open.sort_by_key(|rule| Reverse(rule.part));
    // That every node has lost its API server has no finding of its own.
    let no_api = level::no_api(status).then_some((Impact::NoApiServer, ""));
    let mut stops: Vec<_> = open.into_iter().filter_map(Rule::stops).chain(no_api).collect();
    stops.sort_by_key(|(impact, _)| *impact);
    let Some((impact, _)) = stops.first() else { return sentences(status, Level::Outage).join("; ") + "." };
    let vip = about.watched.vip.as_deref().unwrap_or("the VIP");
    let impact = match impact {
        Impact::NoAccess => "Nobody can use the API",
        Impact::VipUnreachable => &format!("The API cannot be reached at {vip}"),
        Impact::NoApiServer => "No API server serves",
        Impact::VipUnusable => &format!("The API cannot be used at {vip}"),
        Impact::NoWrites => "Nothing can be written",
        Impact::NodesNotReady => "Most nodes are NotReady, and their pods leave the Services",
        Impact::NoControllers => "Nothing is replaced or scaled",
        Impact::NoScheduling => "No new pod finds a node",
    };
    match stops.iter().find(|(_, why)| !why.is_empty()) {
        Some((_, why)) => format!("{impact}: {why}."),
        None => format!("{impact}."),
    }
}

/// The nodes that have lost something, and what the cluster as a whole has lost.
fn ill(status: &Status) -> String {
    let lost = level::present(status).filter(|finding| Level::of_rule(finding.key.rule) == Some(Level::Degraded));
    let words = lost.map(|finding| match finding.key.subject.node() {
        Some(node) => node.clone(),
        None => title(&[&finding.key]),
    });
    Vec::from_iter(words.collect::<BTreeSet<String>>()).join(", ")
}

/// The nodes whose API servers fail again and again, and work at the moment.
fn come_and_go(status: &Status) -> String {
    let passing = status.passing.iter().filter(|key| Level::of_rule(key.rule) == Some(Level::Degraded));
    let ill: Vec<_> = level::present(status).filter(|one| one.class.hurts()).map(|one| &one.key.subject).collect();
    let passing = passing.filter(|key| !ill.contains(&&key.subject));
    let nodes: BTreeSet<&str> = passing.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    if nodes.is_empty() { String::new() } else { format!(" Unstable: {}.", Vec::from_iter(nodes).join(", ")) }
}

/// The first risk in a sentence, and the number of other risks.
fn risks(status: &Status) -> String {
    let returns = status.findings.iter().filter(|one| one.class == Class::Risk && status.passing.contains(&one.key));
    let returns = grouped(returns.map(|one| (one.key.rule, &one.key)));
    let mut risks = sentences(status, Level::Risk);
    risks.extend(returns.iter().map(|(_, alike)| format!("again and again, {}", title(alike))));
    let first = risks.first().map_or_else(String::new, |first| format!("At risk: {first}"));
    match risks.len() {
        0 | 1 => first,
        2 => format!("{first}, and another risk"),
        many => format!("{first}, and {} other risks", many - 1),
    }
}

/// The present findings of a level, each as one sentence with all its nodes.
fn sentences(status: &Status, level: Level) -> Vec<String> {
    let of_level = level::present(status).filter(|finding| Level::of_rule(finding.key.rule) == Some(level));
    let alike = grouped(of_level.map(|finding| (finding.key.rule, &finding.key)));
    alike.iter().map(|(_, alike)| title(alike)).collect()
}

/// The begin of the current state, Unix milliseconds: of the outage, or of the first loss in any incident, or of the
/// first risk. It is never earlier than the end of the last outage. None if the cluster is healthy.
fn since(state: Level, status: &Status) -> Option<i64> {
    let found = |key: &FindingKey| status.findings.iter().find(|finding| finding.key == *key);
    let first = |findings: &mut dyn Iterator<Item = &Finding>| findings.map(|finding| finding.since.0).min();
    let outage = |finding: &&Finding| state == Level::Outage && Level::of_rule(finding.key.rule) == Some(state);
    if let Some(since) = first(&mut level::present(status).filter(outage)) {
        return Some(since);
    }
    // What is new after an action is an incident of its own, but the cluster has been unhealthy for longer.
    let began = |incident: &Incident| {
        let opened = status.now.wall.before(status.now.mono.since(incident.opened)).0;
        let lost = |finding: &&Finding| finding.class.hurts();
        first(&mut incident.findings.iter().filter_map(found).filter(lost)).map(|since| since.min(opened))
    };
    let risk = || first(&mut status.findings.iter().filter(|finding| finding.class == Class::Risk));
    let since = status.incidents.iter().filter_map(began).min().or_else(risk);
    let ended = status.outage_ended.filter(|_| state != Level::Outage);
    since.map(|since| since.max(ended.map_or(since, |ended| ended.0)))
}

fn doing(about: About<'_>, status: &Status) -> String {
    if let Some(run) = &status.run {
        let effect = run.effect.filter(|_| run.starts.is_some());
        let effect = effect.map_or_else(String::new, |effect| format!(" {effect}"));
        return format!("{} on {} ({}) {}.{effect}", run.playbook, run.node, run.id, phase(run));
    }
    if let Some(harm) = &status.harm {
        let then = harm.acknowledged_by(&about.watched.name);
        return format!(
            "nothing more until an operator has looked: {harm}. When it is safe for defib to act again: `{then}`."
        );
    }
    if let Some(pause) = status.pauses.iter().find(|pause| pause.holds <= ActionClass::Service) {
        return format!("nothing by itself: paused by {}.", pause.by);
    }
    if status.decisions.is_empty() {
        return if status.findings.is_empty() {
            "watching.".to_owned()
        } else {
            "nothing: no playbook can repair this.".to_owned()
        };
    }
    planned(about.mode, status)
}

/// What a run does, in words that follow its name. It contains the time of the start, not a countdown: a countdown
/// would change the text every second.
pub(super) fn phase(run: &RunStatus) -> String {
    match run.starts {
        Some(at) => format!("starts at {} unless somebody pauses it", wall::time(at.0)),
        None => run.phase.to_owned(),
    }
}

/// The playbook that would run, and whose permission it waits for. If there is none: the nearest playbook and what
/// blocks it.
fn planned(mode: Mode, status: &Status) -> String {
    let plans = blocked::plans(status, status.now.mono);
    let names = |of: fn(&&Plan) -> bool| named_plans(plans.iter().filter(of));
    // Playbooks that only save logs repair nothing.
    let free = names(|one| one.holds.is_empty() && !harmless(one));
    let would = names(|one| one.would && !harmless(one));
    let Some(ready) = plans.iter().find(|one| one.would && !harmless(one)) else {
        return match (status.mode(mode), &status.unread) {
            (Mode::Observe, Some(unread)) => {
                format!("nothing: {unread}. Until that is repaired, defib only observes. Repair this outage yourself.")
            }
            (Mode::Observe, None) => "nothing, in mode observe. Do not wait for it: repair this yourself.".to_owned(),
            (Mode::Ask | Mode::Act, _) => nearest(&plans),
        };
    };
    match status.mode(mode) {
        Mode::Observe => match &status.unread {
            Some(unread) => {
                format!("nothing: {unread}. Until that is repaired, defib only observes. It would run {would}.")
            }
            None => format!("nothing, in mode observe. It would run {would}. `defib recover` runs it once."),
        },
        Mode::Ask if status.proposal.is_some() => waits(status, &plans),
        Mode::Act if !free.is_empty() => format!("about to run {free}."),
        Mode::Ask | Mode::Act => {
            let why = ready.holds.first().map_or("", |hold| hold.text.as_str());
            format!("nothing by itself. {would} is ready to run, but {why}. `defib recover` runs it once.")
        }
    }
}

/// The same for a single look, which does nothing: what `recover` would run, or the nearest playbook and what blocks
/// it.
pub(super) fn looked(about: About<'_>, status: &Status) -> String {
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

fn waits(status: &Status, plans: &[Plan]) -> String {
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
    let only_early = plan.holds.iter().all(|hold| [WHEN, AUTHORITY].contains(&hold.check.as_str()));
    let named = named_plan(plan);
    // The end of a wait starts nothing while something else blocks.
    let lasting = || plan.holds.iter().find(|hold| hold.lifted_by != LiftedBy::Time && hold.check != AUTHORITY);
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

#[cfg(test)]
mod tests {
    use defib_engine::finding::{Layer, Subject};
    use defib_engine::hold::{Hold, Judgement, Lift};
    use defib_engine::proof::Proof;
    use defib_engine::reason::Reason;
    use defib_engine::record::IncidentState;
    use defib_engine::status::{Decision, Proposed};
    use defib_engine::time::{Tick, UnixMs};

    use super::*;
    use crate::api::Watched;

    #[test]
    fn what_an_operator_is_to_type_names_the_cluster_where_there_are_several() {
        let watched = Watched { name: "prod".to_owned(), talos: true, beside: true, ..Watched::default() };
        let doing = |check, lifts, proposal| {
            let holds = vec![Hold { check, reason: Reason::new("It failed", Vec::new()), lifts }];
            let (playbook, node) = ("restart-kubelet".to_owned(), "cp1".to_owned());
            let finding = FindingKey { rule: "apiserver-down", subject: Subject::Node(node.clone()) };
            let judgement = Judgement { holds, ..Judgement::default() };
            let decisions =
                vec![Decision { playbook, node, finding, judgement, proof: Proof::Drilled { test: "", often: "" } }];
            headline(watched.about(Mode::Ask), Some(&Status { decisions, proposal, ..Status::default() })).doing
        };
        let failed = doing("when", Lift::Ack, None);
        let then = "Repair cp1 by hand, then run `defib ack --playbook restart-kubelet --node cp1 --cluster prod`.";
        assert!(failed.ends_with(then), "{failed}");
        let (run, until) = ("R-3".to_owned(), UnixMs(0));
        let proposal = Proposed { run, playbook: "restart-kubelet".to_owned(), node: "cp1".to_owned(), until };
        let waits = doing(AUTHORITY, Lift::Approval, Some(proposal));
        assert!(waits.ends_with("restart-kubelet on cp1: `defib approve R-3 --cluster prod`."), "{waits}");
    }

    #[test]
    fn the_cause_is_a_finding_that_nothing_explains_on_every_node_that_has_it() {
        let key = |rule, node: &str| FindingKey { rule, subject: Subject::Node(node.to_owned()) };
        let finding = |node: &str, explained_by| Finding {
            key: key("apiserver-down", node),
            layer: Layer::Apiserver,
            class: Class::Outage,
            since: UnixMs(0),
            last_seen: None,
            text: format!("the port of {node} is closed"),
            explained_by,
        };
        let findings = vec![
            finding("cp1", Vec::new()),
            finding("cp2", vec![key("kubelet-down", "cp2")]),
            finding("cp3", Vec::new()),
        ];
        let incident = |root: FindingKey| Incident {
            id: "I-1".to_owned(),
            opened: Tick(0),
            root,
            findings: findings.iter().map(|one| one.key.clone()).collect(),
            state: IncidentState::Open,
            times: 1,
            first: Tick(0),
        };
        let said_of = |incident: Incident| {
            let incidents = vec![incident];
            cause(&Status { findings: findings.clone(), incidents, ..Status::default() }).unwrap()
        };
        let said = |root| said_of(incident(root));
        let down = "the API server of cp1 does not run (also cp3)";
        assert_eq!(said(key("apiserver-down", "cp1")), format!("{down}: the port of cp1 is closed"));
        assert_eq!(said(key("apiserver-down", "cp3")), format!("{down}: cp3: the port of cp3 is closed"));
        let gone = || incident(key("machine-memory-short", "cp2"));
        assert_eq!(said_of(gone()), "cp2 is short of memory. That has ended, but its effects last");
        assert_eq!(said_of(Incident { times: 3, ..gone() }), "cp2 is short of memory again and again, but not now");
    }

    #[test]
    fn every_finding_says_what_is_wrong_and_what_a_person_can_do() {
        for rule in diagnosis::ALL {
            let said = !rule.title.is_empty() && !rule.next.is_empty() && rule.next.len() <= 3;
            assert!(said && rule.next.iter().all(|step| step.ends_with('.')), "{}", rule.name);
        }
    }

    #[test]
    fn every_outage_has_its_sentence() {
        let wrong = diagnosis::ALL.iter().filter(|rule| (rule.class == Class::Outage) != rule.stops().is_some());
        assert_eq!(wrong.map(|rule| rule.name).collect::<Vec<_>>(), [""; 0]);
    }
}
