//! `defib rehearse --list`: lists the scenarios by their impact on cluster users, which is determined by simulating
//! each scenario without defib.

use std::io::IsTerminal;
use std::time::Duration;

use defib_presentation::report::{TERMINAL_COLUMNS, wrap_words};
use defib_simulator::fault::FaultKind;
use defib_simulator::scenario;
use defib_simulator::scenario::Scenario;
use serde::Serialize;
use serde_json::json;

use super::verdict::outage_durations;
use crate::cli::{CliExit, OutputFormat, print_json, print_line};
use crate::daemon::rehearsal;

/// A shorter outage is over before anybody investigates.
const MIN_NOTICEABLE_OUTAGE: Duration = Duration::from_secs(45);
const RANDOM_SEED: u64 = 1;
const MIN_FLAPPING_OUTAGES: usize = 3;
/// Faults that make an API server reject requests. The simulator does not count them as an outage.
const REQUEST_REJECTING_FAULTS: [FaultKind; 3] =
    [FaultKind::ApiserverCertExpired, FaultKind::ApiserverOverloaded, FaultKind::ApiserversRejectKubeletWrites];
/// The node of a single fault, unless the list names another.
const DEFAULT_FAULT_NODE: &str = "cp1";

/// A scenario's impact on the users of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum UserImpact {
    Down,
    Flapping,
    #[serde(rename = "refused")]
    RequestsRejected,
    #[serde(rename = "brief")]
    BriefOutage,
    Unnoticed,
}

impl UserImpact {
    fn from_scenario(scenario: &Scenario) -> UserImpact {
        let (availability_changes, duration) = rehearsal::simulate_without_defib(scenario, RANDOM_SEED);
        let outages: Vec<Duration> = outage_durations(&availability_changes, duration).collect();
        let total: Duration = outages.iter().sum();
        let rejects_requests = scenario
            .events
            .iter()
            .flat_map(|event| &event.faults)
            .any(|fault| REQUEST_REJECTING_FAULTS.contains(&fault.kind));
        match outages.iter().max() {
            None if rejects_requests => UserImpact::RequestsRejected,
            None => UserImpact::Unnoticed,
            Some(longest) if outages.len() >= MIN_FLAPPING_OUTAGES && *longest < total / 2 => UserImpact::Flapping,
            Some(longest) if *longest >= MIN_NOTICEABLE_OUTAGE => UserImpact::Down,
            Some(_) => UserImpact::BriefOutage,
        }
    }

    fn description(self) -> &'static str {
        match self {
            UserImpact::Down => "API down for minutes",
            UserImpact::Flapping => "API down intermittently",
            UserImpact::RequestsRejected => "API up, but requests fail",
            UserImpact::BriefOutage => "API down for seconds",
            UserImpact::Unnoticed => "API stays up",
        }
    }
}

pub(super) fn main(output: OutputFormat) -> CliExit {
    let mut scenarios: Vec<(UserImpact, Scenario)> = scenario::all_scenarios()
        .into_iter()
        .map(|scenario| (UserImpact::from_scenario(&scenario), scenario))
        .collect();
    scenarios.sort_by_key(|(impact, _)| *impact);
    if output == OutputFormat::Json {
        // Released keys: `story` is a scenario, `looks` is its impact, and `model` means simulated.
        let mut rows = Vec::new();
        for (impact, scenario) in &scenarios {
            rows.push(json!({"story": scenario.name, "about": scenario.description, "looks": impact}));
        }
        return print_json(&json!({"version": defib_presentation::api::API_VERSION, "model": true, "stories": rows}));
    }
    print_line(defib_presentation::api::SIMULATION_NOTICE);
    if !std::io::stdout().is_terminal() {
        // One line per scenario, starting with its name, for `grep` and `cut`.
        for (impact, scenario) in &scenarios {
            print_line(&format!("{:<23} {}: {}", scenario.name, impact.description(), describe_scenario(scenario)));
        }
        return CliExit::Success;
    }
    print_line("Scenarios are grouped by their impact without defib. By default, faults target");
    print_line("cp1, the VIP holder and etcd leader. To run a scenario, use: defib rehearse NAME");
    for group in scenarios.chunk_by(|(previous, _), (next, _)| previous == next) {
        if let Some((impact, _)) = group.first() {
            print_line(&format!("\n{}:", impact.description()));
        }
        for (_, scenario) in group {
            let row = format!("  {:<23} {}", scenario.name, describe_scenario(scenario));
            wrap_words(&row, 26, TERMINAL_COLUMNS).iter().for_each(|line| print_line(line));
        }
    }
    CliExit::Success
}

/// Describes a scenario. Omits the node if it is the default one.
fn describe_scenario(scenario: &Scenario) -> String {
    let faults = scenario.events.first().map_or(&[][..], |event| &event.faults);
    if !faults.first().is_some_and(|first| first.kind.name() == scenario.name && first.node == DEFAULT_FAULT_NODE) {
        return scenario.description.clone();
    }
    faults.iter().map(|fault| fault.kind.description()).collect::<Vec<_>>().join(", and then ")
}
