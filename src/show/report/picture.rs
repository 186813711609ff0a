//! One cluster on one screen: its state and the cause first, then what blocks a recovery, and the next command last.
//!
//! A look (`check`) and the daemon's knowledge (`status`, `explain`, `recover`) are shown by the same code. What is the
//! same on several nodes is shown once. A sign always goes with a colour: ✗ and ▼ are wrong, ✓ is healthy, ? is
//! unknown.

mod places;
mod tree;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use defib_base::wall_clock;
use defib_engine::diagnosis;
use defib_engine::time::HumanDuration;

use super::blocked;
use super::page::{List, Page};
use crate::api::{
    Check, Level, MODEL, Named, NotKnown, Open, Plan, Restoration, Source, State, TO_FIND_OUT, Unknown, grouped,
};
use crate::report::line;
pub(crate) use tree::Branch;

/// The greatest number of lines of `check`.
const CHECK_LINES: usize = 30;
/// The column at which the text after a label begins.
const TEXT_AT: usize = 10;
/// A full screen keeps so many steps. `explain` has all of them.
const STEPS_MIN: usize = 2;
/// How many of the risks that one look cannot judge are named.
const UNCHECKED_NAMED: usize = 6;

impl State {
    /// The first lines of every screen: the state, who is affected, the cause, the steps, and what defib does.
    fn top(&self, defib: &str, page: &mut Page) {
        self.first(defib, page);
        self.doing(defib, page);
        if let Some(seen) = &self.seen {
            page.hanging(
                &labelled("seen", &format!("by {} at {}", seen.name, wall_clock::format_time(seen.at_ms)), defib),
                TEXT_AT,
            );
        }
        self.around(page);
    }

    /// The state of the cluster, who is affected, the cause, and every step for people.
    fn first(&self, defib: &str, page: &mut Page) {
        if self.model {
            page.line(MODEL);
        }
        page.line(&self.sentence());
        self.headline.affected.iter().for_each(|who| page.hanging(&labelled("affects", who, defib), TEXT_AT));
        if let Some((why, cause)) = self.why().zip(self.cause_with(&[])) {
            page.with_short_form(&labelled("why", &why, defib), &labelled("why", &cause, defib), TEXT_AT);
        }
        self.headline.also.iter().for_each(|also| page.hanging(&labelled("also", also, defib), TEXT_AT));
        let numbered = self.headline.next.len() > 1;
        let mut further_steps = List::new("", "steps");
        for (number, step) in (1..).zip(&self.headline.next) {
            let label = format!(
                "{:<5}{}",
                if number == 1 { "you" } else { "" },
                if numbered { format!("{number}.") } else { String::new() }
            );
            match labelled(&label, step, defib) {
                text if number <= STEPS_MIN => page.hanging(&text, TEXT_AT),
                text => further_steps.hanging(&text, TEXT_AT),
            }
        }
        page.list_cut_last(further_steps);
    }

    /// The workers on one line, if one is lost or was a short time ago.
    pub(crate) fn unsteady_workers(&self) -> Option<String> {
        if let Some(shown) = self.recorded() {
            return shown.workers.clone();
        }
        self.workers.as_ref().filter(|all| !all.lost.is_empty() || !all.back.is_empty()).map(|all| all.line())
    }

    /// The workers, what changed before, whom to call, and where the cluster's own instructions are.
    fn around(&self, page: &mut Page) {
        self.unsteady_workers().iter().for_each(|workers| page.yielding(&format!("  workers {workers}"), TEXT_AT, 0));
        self.headline.changed.iter().for_each(|changed| page.clipped(&format!("  changed {changed}"), TEXT_AT));
        // People copy an address.
        self.headline
            .whom_to_ask()
            .for_each(|(label, said)| page.whole(&format!("  {:<8}{said}", label.to_lowercase())));
    }

    /// `✗ OUTAGE prod for 12s: Nothing can be written: etcd has no quorum.`
    pub(crate) fn sentence(&self) -> String {
        let (state, title, sentence) = self.headline.summary();
        let when = match &self.headline.since_ms {
            Some(since) if self.source != Source::Look => format!(" for {}", self.lasts(*since)),
            None if self.source != Source::Look => format!(" at {}", wall_clock::format_time(self.as_of_ms)),
            _ => String::new(),
        };
        format!("{} {} {}{when}: {sentence}", state.sign(), title.to_uppercase(), self.cluster)
    }

    /// The time since `since_ms`.
    fn lasts(&self, since_ms: i64) -> HumanDuration {
        HumanDuration(Duration::from_millis(u64::try_from(self.as_of_ms.saturating_sub(since_ms)).unwrap_or(0)))
    }

    fn doing(&self, defib: &str, page: &mut Page) {
        let shown = match self.source {
            // No daemon does anything. But a harm will stop the next one, too.
            Source::Journal(_) => self.harm.is_some(),
            Source::Daemon | Source::Look => self.headline.state != Level::Well || self.run.is_some(),
        };
        if shown {
            page.hanging(&labelled("defib", &self.headline.doing, defib), TEXT_AT);
        }
    }

    /// How sure defib is, the cause with its figures, and its effects up to the outage that people notice.
    pub(crate) fn why(&self) -> Option<String> {
        self.cause_with(&self.effects())
    }

    fn cause_with(&self, effects: &[Named]) -> Option<String> {
        let cause = self.headline.cause.as_deref()?;
        let (cause, to_find_out) = cause.split_at(cause.rfind(TO_FIND_OUT).unwrap_or(cause.len()));
        let sure = self.headline.sure.as_ref().map_or_else(String::new, |sure| format!("({sure}) "));
        let effects = effects.iter().map(|key| format!(" → {}", titled(&key.finding, &[scope(key)])));
        Some(format!("{sure}{cause}{}{to_find_out}", effects.collect::<String>()))
    }

    /// The findings from the root to the outage. The first line already names the outages.
    pub fn effects(&self) -> Vec<Named> {
        if let Some(shown) = self.recorded() {
            return shown.effects.iter().map(Named::from).collect();
        }
        let between = |key: &&Named| self.findings.iter().any(|one| one.key == **key && one.class != "outage");
        self.path().into_iter().filter(between).cloned().collect()
    }

    /// Whether the finding is the root, or the same finding on another node.
    fn is_root(&self, one: &Open) -> bool {
        self.root.as_ref().is_some_and(|root| one.key.finding == root.finding && one.explained_by.is_empty())
    }

    /// The shortest path from a root to the finding that hurts most, without the root.
    fn path(&self) -> Vec<&Named> {
        let top = |class: &str| self.findings.iter().rposition(|one| one.class == class);
        let Some(top) = top("outage").or_else(|| top("degraded")) else { return Vec::new() };
        let mut effects: BTreeMap<usize, Option<usize>> = BTreeMap::from([(top, None)]);
        let mut next = VecDeque::from([top]);
        while let Some(at) = next.pop_front() {
            if self.is_root(&self.findings[at]) {
                let effect = |at: &usize| effects.get(at).copied().flatten();
                return std::iter::successors(effect(&at), effect).map(|at| &self.findings[at].key).collect();
            }
            for cause in &self.findings[at].explained_by {
                if let Some(cause) = self.findings.iter().position(|one| one.key == *cause)
                    && !effects.contains_key(&cause)
                {
                    effects.insert(cause, Some(at));
                    next.push_back(cause);
                }
            }
        }
        Vec::new()
    }

    /// These findings, a sentence each. If no deeper layer explains a finding, the steps that a person can take follow
    /// it.
    fn listed(&self, defib: &str, heading: &'static str, noun: &'static str, wanted: impl Fn(&Open) -> bool) -> List {
        let mut list = List::new(heading, noun);
        let wanted = self.findings.iter().filter(|one| wanted(one));
        for ((name, passing), all) in grouped(wanted.map(|one| ((one.key.finding.as_str(), one.passing), one))) {
            let Some(first) = all.first() else { continue };
            let nodes: Vec<&str> = all.iter().map(|one| scope(&one.key)).collect();
            let causes = self.nearest_causes(&all);
            let because = if causes.is_empty() { String::new() } else { format!("; because of {}", causes.join(", ")) };
            let since = all.iter().map(|one| one.since_ms).min().filter(|_| self.source != Source::Look);
            let since = since.map_or_else(String::new, |since| format!(", for {}", self.lasts(since)));
            let (sign, since) = if passing { ("!", ", comes and goes") } else { (sign(&first.class), &*since) };
            let title = titled(name, &nodes);
            // The first lines already have the root's evidence.
            let text = if self.is_root(first) { String::new() } else { format!(": {}", first.text) };
            list.entry(&format!("  {sign} {title} [{name}]{since}{text}{because}"));
            let known = |step: &&String| self.headline.next.iter().any(|known| known.ends_with(step.as_str()));
            // A fault with a cause in a deeper layer is repaired there. And no person is sent to a node that defib is
            // repairing.
            let deeper = |cause: &Named| self.findings.iter().any(|one| one.key == *cause && one.layer != first.layer);
            let here = !first.explained_by.iter().any(deeper);
            let repaired = |one: &Open| self.run.as_ref().is_some_and(|run| run.repairs && run.node == one.key.scope);
            let left = all.iter().find(|one| !repaired(one));
            for step in left.into_iter().flat_map(|one| &one.next).filter(|step| here && !passing && !known(step)) {
                list.hanging(&format!("      → {}", typed(step, defib)), 8);
            }
        }
        list
    }

    /// The direct causes of these findings, without the causes of those causes.
    fn nearest_causes<'a>(&'a self, of: &[&'a Open]) -> Vec<&'a str> {
        let causes: BTreeSet<&Named> = of.iter().flat_map(|one| &one.explained_by).collect();
        let open = |key: &Named| self.findings.iter().find(|one| one.key == *key);
        let behind: BTreeSet<&str> = causes
            .iter()
            .filter_map(|key| open(key))
            .flat_map(|one| &one.explained_by)
            .map(|cause| cause.finding.as_str())
            .collect();
        let names: BTreeSet<&str> = causes.iter().map(|key| key.finding.as_str()).collect();
        names.into_iter().filter(|name| !behind.contains(name)).collect()
    }

    fn unchecked_list(&self) -> List {
        let mut list = List::new("", "findings that cannot be checked");
        self.unchecked().iter().for_each(|text| list.entry(&format!("  ? {text}")));
        list
    }

    /// Outages that cannot be excluded, one text for each reason.
    #[must_use]
    pub(crate) fn unchecked(&self) -> Vec<String> {
        if let Some(shown) = self.recorded() {
            return shown.unchecked.clone();
        }
        if self.cut_off {
            return vec!["nothing can be checked while defib is cut off".to_owned()];
        }
        let unchecked = self.unknown.iter().filter(|one| one.hurts());
        let text = |(why, all): (&str, Vec<&Unknown>)| {
            let scopes: BTreeSet<&str> = all.iter().map(|one| one.key.scope.as_str()).collect();
            let findings: BTreeSet<&str> = all.iter().map(|one| one.key.finding.as_str()).collect();
            let scopes = Vec::from_iter(scopes).join(" ");
            match (findings.len(), findings.first()) {
                (1, Some(finding)) => format!("{scopes}: {finding} cannot be checked: {}", all[0].why),
                (several, _) => format!("{scopes}: {several} findings cannot be checked: {why}"),
            }
        };
        grouped(unchecked.map(|one| (common_reason(one), one))).into_iter().map(text).collect()
    }

    fn plans(&self) -> List {
        let mut list = List::new("PLAYBOOKS", "groups of playbooks");
        self.playbooks().iter().for_each(|text| list.entry(&format!("  {text}")));
        list
    }

    /// Playbooks that would run, and what blocks the others: the nearest first.
    pub(crate) fn playbooks(&self) -> Vec<String> {
        if let Some(shown) = self.recorded() {
            return shown.playbooks.clone();
        }
        let mut lines = Vec::new();
        let runs = |plan: &&Plan| {
            self.run.as_ref().is_some_and(|run| (&run.playbook, &run.node) == (&plan.playbook, &plan.node))
        };
        let expected = || self.decisions.iter().filter(|plan| !plan.aside && !runs(plan));
        let ready = expected().filter(|plan| plan.would).map(|plan| {
            let lacks: Vec<_> = plan.holds.iter().map(|hold| hold.text.as_str()).collect();
            ((plan.playbook.as_str(), lacks.join("; ")), plan.node.as_str())
        });
        for ((playbook, lacks), nodes) in grouped(ready) {
            let lacks = if lacks.is_empty() { lacks } else { format!("; only {lacks}") };
            lines.push(format!("ready    {playbook} {}{lacks}", nodes.join(" ")));
        }
        let held = expected().filter(|plan| !plan.would);
        let held = held.map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.holds.as_slice()));
        lines.extend(blocked::by_cause(held).iter().map(|text| format!("blocked  {text}")));
        lines
    }
}

/// The screen of `check`. `watched`: a daemon runs here.
#[must_use]
pub fn check(report: &Check, defib: &str, watched: bool) -> Vec<String> {
    let state = &report.state;
    let mut page = Page::new(CHECK_LINES);
    let hurt = !matches!(report.state.headline.state, Level::Well | Level::Risk);
    state.top(defib, &mut page);
    if let Some(why) = &state.only_observed {
        page.line(&format!("  only observed: {why}"));
    }
    page.list(state.causes_and_effects(defib));
    state.places(&mut page);
    page.list(state.unchecked_list());
    if hurt {
        state.blinding(&mut page);
    }
    if let (true, Some(way)) = (state.route.direct, state.route.way()) {
        page.hanging(&format!("ROUTE      use {way} directly: the VIP fails"), 11);
    }
    page.list(state.plans());
    state.risks_and_advice(defib).into_iter().for_each(|list| page.list(list));
    page.missing("; --output json shows all");
    page.line("");
    if !hurt {
        not_looked_at(report, &mut page);
    }
    for one in &report.missing {
        page.hanging(&format!("? no `{}:` in defib.yaml. It would add {}.", one.credential, one.adds), TEXT_AT);
    }
    page.line(&asked(report));
    let (command, of_cluster, what) = next(report, watched);
    let cluster = if of_cluster && report.beside { format!(" --cluster {}", state.cluster) } else { String::new() };
    page.command(&format!("NEXT  {defib} {command}{cluster}"));
    page.line(&format!("      {what}"));
    page.into_lines()
}

/// The `status` screen for one cluster, with the daemon's `notices`, in at most so many `lines`.
#[must_use]
pub fn status(state: &State, notices: &[String], defib: &str, lines: usize) -> Vec<String> {
    let mut page = Page::new(lines);
    state.top(defib, &mut page);
    notices.iter().for_each(|text| page.hanging(&typed(text, defib), TEXT_AT));
    if let Some(plan) = &state.restoration {
        let how = plan.from.as_ref().map(|_| " If that is impossible, `defib explain` shows how to restore.");
        page.hanging(&labelled("etcd", &format!("{}{}", plan.first, how.unwrap_or_default()), defib), TEXT_AT);
    }
    if !matches!(state.headline.state, Level::Well | Level::Risk) {
        state.places(&mut page);
        page.list(state.unchecked_list());
        page.list(state.plans());
    }
    page.missing("");
    page.into_lines()
}

/// The same for `explain`: with every finding, and without a limit of lines.
#[must_use]
pub fn explained(state: &State, notices: &[String], defib: &str) -> Vec<String> {
    let mut page = Page::new(usize::MAX);
    state.top(defib, &mut page);
    notices.iter().for_each(|text| page.hanging(&typed(text, defib), TEXT_AT));
    state.restoration.iter().for_each(|plan| restore(plan, &mut page));
    page.list(state.causes_and_effects(defib));
    if !matches!(state.headline.state, Level::Well | Level::Risk) {
        state.places(&mut page);
    }
    page.list(state.unchecked_list());
    state.risks_and_advice(defib).into_iter().for_each(|list| page.list(list));
    page.into_lines()
}

/// Only the first lines, for `recover`, with the daemon's `notices`. `alone`: what defib does by itself is left out.
#[must_use]
pub fn top(state: &State, notices: &[String], defib: &str, alone: bool) -> Vec<String> {
    let mut page = Page::new(usize::MAX);
    state.first(defib, &mut page);
    if !alone {
        state.doing(defib, &mut page);
    }
    state.around(&mut page);
    notices.iter().for_each(|text| page.hanging(&typed(text, defib), TEXT_AT));
    state.restoration.iter().for_each(|plan| restore(plan, &mut page));
    page.into_lines()
}

/// How an operator would restore etcd. The commands are never wrapped.
fn restore(plan: &Restoration, page: &mut Page) {
    page.line("");
    plan.words(wall_clock::format_date_time).iter().for_each(|text| page.hanging(text, 8));
    for typed in &plan.commands {
        page.hanging(&format!("    # {}", typed.purpose), 6);
        page.whole(&format!("    {}", typed.command));
    }
}

impl State {
    fn causes_and_effects(&self, defib: &str) -> List {
        let such = |one: &Open| one.hurts() || self.explains(one);
        self.listed(defib, "CAUSES AND EFFECTS, the lowest layer first", "findings", such)
    }

    /// Why defib cannot see a part of the cluster, a sentence each. They are always shown: nothing else says why
    /// something is unknown. During an outage there is no room for the steps.
    fn blinding(&self, page: &mut Page) {
        for one in self.findings.iter().filter(|one| diagnosis::limits_visibility(&one.key.finding)) {
            page.line(&format!("! {} [{}]", one.text, one.key.finding));
        }
    }

    /// Risks that explain no loss, and advice.
    fn risks_and_advice(&self, defib: &str) -> [List; 2] {
        let risk = |one: &Open| one.class == "risk" && !self.explains(one);
        [
            self.listed(defib, "RISKS", "risks", risk),
            self.listed(defib, "ADVICE", "advice", |one| one.class == "advice"),
        ]
    }

    /// Whether a risk explains a loss. Such a risk is listed with the causes.
    fn explains(&self, risk: &Open) -> bool {
        let mut lost = self.findings.iter().filter(|one| one.hurts());
        let alike = |cause: &Named| cause.finding == risk.key.finding;
        risk.class == "risk" && lost.any(|one| one.explained_by.iter().any(alike))
    }
}

/// The command to run next, whether it is about one cluster, and what it does.
fn next(report: &Check, watched: bool) -> (&'static str, bool, &'static str) {
    match report.state.headline.state {
        Level::Well | Level::Risk if watched => ("status", false, "shows what the running defib knows"),
        Level::Well | Level::Risk => ("run", false, "watches, and keeps a journal"),
        Level::Outage | Level::Degraded if !watched && report.missing.iter().any(|one| one.credential == "talos") => {
            ("run", false, "watches the cluster while you repair it, and tells when it works again")
        }
        Level::Outage | Level::Degraded if report.state.decisions.iter().any(|plan| plan.would) => {
            ("recover", true, "shows the plan, and asks before it does anything")
        }
        Level::Outage | Level::Degraded => {
            ("recover --dry-run", true, "shows every check of every playbook, does nothing")
        }
        Level::Unknown => ("check -o json", false, "shows every probe, every check and every figure"),
    }
}

/// A summary of the look: how many probes ran, and how they ended.
fn asked(report: &Check) -> String {
    let count = |outcome: fn(&str) -> bool| report.probes.iter().filter(|probe| outcome(&probe.outcome)).count();
    let (well, unknown) = (count(|outcome| outcome == "healthy"), count(|outcome| outcome == "unknown"));
    format!(
        "Seen once, at {}: {} probes, {well} ok, {} failed, {unknown} unknown. Nothing was changed.",
        wall_clock::format_date_time(report.at_ms),
        report.probes.len(),
        report.probes.len() - well - unknown,
    )
}

/// One line for the risks that one look did not judge. Without this line, people would take them for healthy.
fn not_looked_at(report: &Check, page: &mut Page) {
    let unchecked: BTreeSet<_> =
        report.state.unknown.iter().filter(|one| !one.hurts()).map(|one| one.key.finding.as_str()).collect();
    let verb = match unchecked.len() {
        0 => return,
        1 => "risk is",
        _ => "risks are",
    };
    let some: Vec<_> = unchecked.iter().take(UNCHECKED_NAMED).copied().collect();
    let more = if unchecked.len() > some.len() { ", …" } else { "" };
    page.line(&format!("? {} {verb} not judged by one look: {}{more}", unchecked.len(), some.join(", ")));
}

/// The reason why a condition is unknown, without the probe: a target that does not answer fails every probe alike.
fn common_reason(one: &Unknown) -> &str {
    match one.reason.bare() {
        NotKnown::NotAsked { text, .. } => text.as_deref().unwrap_or("defib.yaml gives no credential for them"),
        // A fault on defib's side is the same for every probe.
        NotKnown::OurSide { text, .. } => text,
        // An older daemon sends no words.
        NotKnown::Failed { text, failure, .. } => {
            if text.is_empty() {
                failure
            } else {
                text
            }
        }
        _ => &one.why,
    }
}

/// The sign for the class of a finding.
fn sign(class: &str) -> &'static str {
    match class {
        "outage" | "degraded" => "✗",
        "risk" => "!",
        _ => "i",
    }
}

/// A text behind its label.
fn labelled(label: &str, text: &str, defib: &str) -> String {
    format!("  {label:<8}{}", typed(text, defib))
}

/// The node; empty for a finding about the cluster.
fn scope(key: &Named) -> &str {
    if key.scope == "cluster" { "" } else { &key.scope }
}

/// What is wrong, in a sentence with all these nodes. For a finding that this version does not know, only its name.
#[must_use]
pub fn titled(finding: &str, nodes: &[&str]) -> String {
    let nodes: Vec<&str> = nodes.iter().copied().filter(|node| !node.is_empty()).collect();
    match diagnosis::find_rule(finding) {
        Some(rule) => rule.render_title(&nodes),
        None => line::named(finding, if nodes.is_empty() { "cluster".to_owned() } else { nodes.join(" ") }.as_str()),
    }
}

/// Replaces `defib` in the commands of a text, which are in backticks, so that they run as printed.
#[must_use]
pub fn typed(text: &str, defib: &str) -> String {
    text.replace("`defib ", &format!("`{defib} "))
}

#[cfg(test)]
mod tests;
