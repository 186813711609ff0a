//! Plays random combinations of faults against the playbooks that `defib_simulator` cannot run: those that need SSH,
//! and those for etcd's members, restored etcd, leadership transfers and fence agents. It also covers single nodes,
//! external etcd and SQL datastores.
//!
//! [`cluster`] holds the true state, [`symptoms`] shows it to the engine through the scenario runner, and
//! [`invariants`] judges every step by the true state. `PLAYBOOK_SEED=n make simulate` prints one seed as a
//! scenario, which `make play` can explain.

mod cluster;
mod invariants;
mod plan;
mod symptoms;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use defib_engine::platform::Platform;
use defib_scenarios::{ScenarioRunner, continue_scenario, map_in_parallel, run_scenario_with_extra_cluster_options};
use defib_simulator::rng::SplitMix64;
use libtest_mimic::Failed;

use self::cluster::{Cluster, Topology};
use self::invariants::{Invariant, Step, violated_invariants};
use self::plan::{FaultPlan, OUTAGE_START_S, OUTAGES};
use crate::restarts::acts_sooner;

/// In most of these, a complication blocks the playbook at first. Changing the random draws requires new seeds.
const FIXED_SEEDS: &[u64] = &[
    400, 1, 2, 303, 404, 5, 406, 107, 308, 9, 10, 11, 1912, 313, 214, 215, 16, 317, 218, 319, 220, 521, 23, 123, 223,
    24, 425, 26, 126, 226, 27, 127, 227, 327, 28, 328, 29, 129, 229, 329, 30, 130, 31, 32, 932, 1032,
];
/// Seeds that violate this invariant if defib sees no complication.
const SEEDS_WITH_KNOWN_VIOLATION: [(u64, Invariant); 5] = [
    (2000, Invariant::CaValid),
    (305, Invariant::EtcdNotCorrupt),
    (308, Invariant::AllVotersServe),
    (12, Invariant::OnlyVipHolder),
    (2213, Invariant::AnotherNodeServesVip),
];

/// An invariant must have held at some time in this period before a step. The last probes wait up to 2.5 s for an
/// unresponsive node, and the step starts within 2 s after them.
const OBSERVATION_DELAY_SECS: usize = 5;
const OPERATOR_RETRY_SECS: u64 = 20;
/// A seed continues for this long after its outage has ended.
const SETTLE_SECS: u64 = 60;

#[derive(Clone, Copy, Default)]
struct PlayOptions {
    verbose: bool,
    /// Keeps the complications from defib's probes, to show that the invariants can fail.
    hides_complications: bool,
}

#[derive(Debug)]
struct StartedStep {
    at_s: u64,
    playbook: String,
    node: u64,
    violations: Vec<Invariant>,
}

/// Checks that no invariant is violated, and that every playbook starts on each of its topologies.
pub(crate) fn check_fixed_seeds() -> Result<(), Failed> {
    let counts = play_seeds(FIXED_SEEDS, PlayOptions::default())?;
    let expected = OUTAGES
        .iter()
        .flat_map(|outage| outage.topologies.iter().map(|topology| count_key(outage.playbook, *topology)));
    let missing = BTreeSet::from_iter(expected.filter(|key| !counts.contains_key(key)));
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("{missing:?} started in no seed, so their invariants are untested").into())
    }
}

fn count_key(playbook: &str, topology: Topology) -> String {
    if topology == Topology::Stacked { playbook.to_owned() } else { format!("{playbook} ({topology:?})") }
}

pub(crate) fn check_seeds(seeds: &[u64], verbose: bool) -> Result<(), Failed> {
    play_seeds(seeds, PlayOptions { verbose, ..PlayOptions::default() }).map(drop)
}

pub(crate) fn check_violations_are_detected() -> Result<(), Failed> {
    map_in_parallel(&SEEDS_WITH_KNOWN_VIOLATION, |(seed, invariant)| {
        let steps = play_seed(*seed, PlayOptions { hides_complications: true, ..PlayOptions::default() })?;
        if steps.iter().any(|step| step.violations.contains(invariant)) {
            return Ok(());
        }
        Err(format!("seed {seed} does not violate {invariant:?} with hidden complications: {steps:?}"))
    })?;
    Ok(())
}

/// Returns how often each playbook started.
fn play_seeds(seeds: &[u64], options: PlayOptions) -> Result<BTreeMap<String, u64>, Failed> {
    let results = map_in_parallel(seeds, |seed| Ok(play_seed(*seed, options)))?;
    let mut counts = BTreeMap::new();
    let mut failures = Vec::new();
    for (seed, result) in seeds.iter().zip(results) {
        if let Err(error) = &result {
            failures.push(format!("PLAYBOOK_SEED={seed}: {error}"));
        }
        for StartedStep { at_s, playbook, node, violations } in result.into_iter().flatten() {
            if !violations.is_empty() {
                failures
                    .push(format!("PLAYBOOK_SEED={seed}: {playbook} on cp{node} at {at_s} s violates {violations:?}"));
            }
            *counts.entry(count_key(&playbook, FaultPlan::from_seed(*seed).cluster.topology)).or_default() += 1;
        }
    }
    println!("{} seeds started {counts:?}", seeds.len());
    if failures.is_empty() { Ok(counts) } else { Err(failures.join("\n").into()) }
}

fn play_seed(seed: u64, options: PlayOptions) -> Result<Vec<StartedStep>, String> {
    play_plan(&FaultPlan::from_seed(seed), options).map(|(steps, _)| steps)
}

/// Plays each seed with and without a restart of defib at a random moment. The restart must not hasten the next step.
pub(crate) fn check_restarts(first_seed: u64) -> Result<(), Failed> {
    let seeds = Vec::from_iter(first_seed..first_seed + OUTAGES.len() as u64);
    map_in_parallel(&seeds, |seed| {
        let mut plan = FaultPlan::from_seed(*seed);
        plan.defib_restarts_at_s = None;
        let (control, end_s) = play_plan(&plan, PlayOptions::default())?;
        let restart_s = SplitMix64::new(*seed).next_in_range(OUTAGE_START_S, end_s);
        plan.defib_restarts_at_s = Some(restart_s);
        let (restarted, _) = play_plan(&plan, PlayOptions::default())?;
        let next_step_s = |steps: &[StartedStep]| steps.iter().map(|step| step.at_s).find(|at_s| *at_s >= restart_s);
        if acts_sooner(next_step_s(&restarted), next_step_s(&control), end_s) {
            return Err(format!(
                "seed {seed}: a restart at {restart_s} s leads to {restarted:?} instead of {control:?}"
            ));
        }
        Ok(())
    })?;
    Ok(())
}

/// Returns the steps, and the last second that was played.
fn play_plan(plan: &FaultPlan, options: PlayOptions) -> Result<(Vec<StartedStep>, u64), String> {
    let mut play = SeedSimulation::new(plan, options)?;
    let mut outage_seen_at_s = OUTAGE_START_S;
    for now_s in 0..plan.end_s {
        play.advance_cluster(now_s)?;
        play.run_defib(now_s)?;
        play.judge_new_steps(now_s)?;
        if plan.outage.is_active(&play.cluster) {
            outage_seen_at_s = now_s;
        } else if now_s > outage_seen_at_s + SETTLE_SECS {
            return Ok((play.steps, now_s));
        }
    }
    Ok((play.steps, plan.end_s))
}

struct SeedSimulation<'a> {
    plan: &'a FaultPlan,
    options: PlayOptions,
    runner: ScenarioRunner,
    cluster: Cluster,
    /// The source of the symptoms. Equal to `cluster` unless complications are hidden.
    visible_cluster: Cluster,
    /// The true state in each of the last seconds, newest first.
    recent_states: VecDeque<Cluster>,
    applied_input: Vec<String>,
    steps: Vec<StartedStep>,
}

impl<'a> SeedSimulation<'a> {
    fn new(plan: &'a FaultPlan, options: PlayOptions) -> Result<SeedSimulation<'a>, String> {
        let nodes = Vec::from_iter(plan.cluster.nodes().map(|node| format!("cp{node}"))).join(" ");
        let playbooks = Vec::from_iter(BTreeSet::from_iter(OUTAGES.iter().map(|outage| outage.playbook))).join(" ");
        // Leadership moves only for a repair that is allowed.
        let mut script = format!("# Generated.\n> cluster prod: {nodes}; vip; act; allowed reboot-runtime {playbooks}");
        if plan.cluster.platform != Platform::Talos {
            script += &format!("; distribution {}; ssh operator", plan.cluster.platform.keyword());
        }
        match plan.cluster.topology {
            Topology::ExternalEtcd => script += "; external etcd cp1 cp2 cp3",
            Topology::Sql => script += "; datastore sql",
            Topology::Stacked | Topology::SingleNode => {}
        }
        if plan.outage.playbook.starts_with("power-") {
            script += &format!("; fence {nodes}");
        }
        if !plan.cluster.has_load_balancer {
            script += "; vip-provider kube-vip";
        }
        if options.verbose {
            println!("{script}");
            plan.injections.iter().for_each(|injection| println!("# {injection:?}"));
        }
        Ok(SeedSimulation {
            plan,
            options,
            runner: run_scenario_with_extra_cluster_options(&script, "")?,
            cluster: plan.cluster.clone(),
            visible_cluster: plan.cluster.clone(),
            recent_states: VecDeque::new(),
            applied_input: Vec::new(),
            steps: Vec::new(),
        })
    }

    fn advance_cluster(&mut self, now_s: u64) -> Result<(), String> {
        for injection in self.plan.injections.iter().filter(|injection| injection.at_s == now_s) {
            self.cluster.inject(injection.node, injection.fault, injection.duration_secs);
            if !(self.options.hides_complications && injection.is_temporary_complication()) {
                self.visible_cluster.inject(injection.node, injection.fault, injection.duration_secs);
            }
        }
        self.cluster.advance_to(now_s);
        self.visible_cluster.advance_to(now_s);
        self.recent_states.truncate(OBSERVATION_DELAY_SECS);
        self.recent_states.push_front(self.cluster.clone());

        let input = symptoms::scenario_input(&self.visible_cluster);
        for (index, group) in input.iter().enumerate() {
            if self.applied_input.get(index) != Some(group) {
                group.lines().try_for_each(|line| self.execute(line))?;
            }
        }
        self.applied_input = input;
        Ok(())
    }

    fn run_defib(&mut self, now_s: u64) -> Result<(), String> {
        let plan = self.plan;
        if plan.defib_restarts_at_s == Some(now_s) {
            self.execute("defib restarts")?;
        }
        if plan.secs_since_operator_arrived(now_s).is_some_and(|secs| secs.is_multiple_of(OPERATOR_RETRY_SECS)) {
            let node = format!("cp{}", plan.target_node);
            let declaration =
                if plan.operator_declares_failure() { format!(" declare-failed {node}") } else { String::new() };
            self.execute(&format!("operator recover playbook {} node {node}{declaration}", plan.outage.playbook))?;
        }
        self.execute("run 1s")
    }

    fn judge_new_steps(&mut self, now_s: u64) -> Result<(), String> {
        let plan = self.plan;
        for intent in &self.runner.started_mutating_steps()[self.steps.len()..] {
            let node = self.cluster.nodes().find(|node| intent.node == format!("cp{node}")).ok_or("unknown node")?;
            let is_confirmed = plan.secs_since_operator_arrived(now_s).is_some()
                && intent.playbook == plan.outage.playbook
                && node == plan.target_node;
            let step = Step { playbook: &intent.playbook, action: &intent.action, node, is_confirmed };
            let mut violations = violated_invariants(&self.cluster, &step);
            for state in &self.recent_states {
                violations.retain(|invariant| violated_invariants(state, &step).contains(invariant));
            }
            self.cluster.apply_action(&intent.action, node);
            self.visible_cluster.apply_action(&intent.action, node);
            // defib knows of its own step, so the state before it cannot justify another one.
            self.recent_states.clear();
            self.steps.push(StartedStep { at_s: now_s, playbook: intent.playbook.clone(), node, violations });
        }
        Ok(())
    }

    fn execute(&mut self, input: &str) -> Result<(), String> {
        let output = continue_scenario(&mut self.runner, input)?;
        if self.options.verbose {
            println!("> {input}");
            output.iter().for_each(|line| println!("{line}"));
        }
        Ok(())
    }
}
