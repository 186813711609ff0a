//! `defib rehearse --list`: lists the stories by their impact on cluster users without defib. Each story is simulated
//! to determine that impact.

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
const MIN_FLAPPING_OUTAGES: usize = 3;
/// The model counts an API server as working while it has these faults.
const REJECTING_FAULTS: [FaultKind; 3] =
    [FaultKind::ApiserverCertExpired, FaultKind::ApiserverOverloaded, FaultKind::RefuseKubeletWrites];
/// The node of a single fault, unless the list names another.
const DEFAULT_FAULT_NODE: &str = "cp1";

/// A story's impact on the users of the cluster.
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
    fn from_scenario(story: &Scenario) -> UserImpact {
        let (transitions, ended) = rehearsal::simulate_without_defib(story, 1);
        let outages: Vec<Duration> = outage_durations(&transitions, ended).collect();
        let total: Duration = outages.iter().sum();
        let rejects_requests =
            story.events.iter().flat_map(|cue| &cue.faults).any(|fault| REJECTING_FAULTS.contains(&fault.kind));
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
            UserImpact::RequestsRejected => "API up, but rejecting requests",
            UserImpact::BriefOutage => "API down for seconds",
            UserImpact::Unnoticed => "API stays up",
        }
    }
}

pub(super) fn main(output: OutputFormat) -> CliExit {
    let mut scenarios: Vec<(UserImpact, Scenario)> =
        scenario::all_scenarios().into_iter().map(|story| (UserImpact::from_scenario(&story), story)).collect();
    scenarios.sort_by_key(|(impact, _)| *impact);
    if output == OutputFormat::Json {
        let row = |(impact, story): &(UserImpact, Scenario)| json!({"story": story.name, "about": story.description, "looks": impact});
        let rows: Vec<_> = scenarios.iter().map(row).collect();
        return print_json(&json!({"version": defib_presentation::api::API_VERSION, "model": true, "stories": rows}));
    }
    print_line(defib_presentation::api::SIMULATION_NOTICE);
    if !std::io::stdout().is_terminal() {
        // One line per scenario, starting with its name, for `grep` and `cut`.
        for (impact, story) in &scenarios {
            print_line(&format!("{:<23} {}: {}", story.name, impact.description(), describe_scenario(story)));
        }
        return CliExit::Success;
    }
    print_line("Scenarios are grouped by their impact without defib. By default, the fault is on");
    print_line("cp1, the VIP holder and etcd leader. To run a scenario, use: defib rehearse NAME");
    for group in scenarios.chunk_by(|(previous, _), (next, _)| previous == next) {
        if let Some((impact, _)) = group.first() {
            print_line(&format!("\n{}:", impact.description()));
        }
        for (_, story) in group {
            let row = format!("  {:<23} {}", story.name, describe_scenario(story));
            wrap_words(&row, 26, TERMINAL_COLUMNS).iter().for_each(|line| print_line(line));
        }
    }
    CliExit::Success
}

/// Describes a story. Omits the node if it is the default one.
fn describe_scenario(story: &Scenario) -> String {
    let faults = story.events.first().map_or(&[][..], |cue| &cue.faults);
    if !faults.first().is_some_and(|first| first.kind.name() == story.name && first.node == DEFAULT_FAULT_NODE) {
        return story.description.clone();
    }
    faults.iter().map(|fault| fault.kind.description()).collect::<Vec<_>>().join(", and then ")
}
