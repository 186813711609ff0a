//! `defib rehearse --list`: the stories, by what people who use the cluster would notice without defib. The model plays
//! each story to find that out.

use std::io::IsTerminal;
use std::time::Duration;

use defib_model::fault::FaultKind;
use defib_model::scenario::{self, Scenario};
use serde::Serialize;
use serde_json::json;

use super::verdict::outages;
use crate::cli::{Exit, Output, out, out_json, show};
use crate::daemon::rehearsal;
use crate::report::{COLUMNS, wrap};

/// A shorter outage is over before anybody has looked.
const NOTICED: Duration = Duration::from_secs(45);
/// So many outages are a pattern.
const AGAIN_AND_AGAIN: usize = 3;
/// The model counts an API server as working while it has these faults.
const REFUSES: [FaultKind; 3] = [FaultKind::ApiserverExpired, FaultKind::ApiserverOverloaded, FaultKind::RefuseWrites];
/// The node of a single fault, unless the list names another.
const USUAL: &str = "cp1";

/// What a story looks like to people.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Looks {
    Down,
    Flapping,
    Refused,
    Brief,
    Unnoticed,
}

impl Looks {
    fn of(story: &Scenario) -> Looks {
        let (turns, ended) = rehearsal::alone(story, 1);
        let outages: Vec<Duration> = outages(&turns, ended).collect();
        let all: Duration = outages.iter().sum();
        match outages.iter().max() {
            None if story.events.iter().flat_map(|cue| &cue.faults).any(|one| REFUSES.contains(&one.kind)) => {
                Looks::Refused
            }
            None => Looks::Unnoticed,
            Some(longest) if outages.len() >= AGAIN_AND_AGAIN && *longest < all / 2 => Looks::Flapping,
            Some(longest) if *longest >= NOTICED => Looks::Down,
            Some(_) => Looks::Brief,
        }
    }

    fn words(self) -> &'static str {
        match self {
            Looks::Down => "the API fails for minutes",
            Looks::Flapping => "the API fails again and again",
            Looks::Refused => "the API answers, but requests are refused",
            Looks::Brief => "the API fails for some seconds",
            Looks::Unnoticed => "the API works all the time",
        }
    }
}

pub(super) fn main(output: Output) -> Exit {
    let mut stories: Vec<(Looks, Scenario)> =
        scenario::all().into_iter().map(|story| (Looks::of(&story), story)).collect();
    stories.sort_by_key(|(looks, _)| *looks);
    if output == Output::Json {
        let row = |(looks, story): &(Looks, Scenario)| json!({"story": story.name, "about": story.description, "looks": looks});
        let rows: Vec<_> = stories.iter().map(row).collect();
        return out_json(&json!({"version": crate::api::API_VERSION, "model": true, "stories": rows}));
    }
    out(crate::api::SIMULATION_NOTICE);
    // A program that reads the list gets one line for each story.
    if !std::io::stdout().is_terminal() {
        stories
            .iter()
            .for_each(|(looks, story)| out(&format!("{:<23} {}: {}", story.name, looks.words(), about(story))));
        return Exit::Well;
    }
    out("Sorted by what people notice without defib. A single fault hits cp1, which holds");
    out("the VIP and leads etcd. To play one: defib rehearse NAME");
    for group in stories.chunk_by(|(one, _), (next, _)| one == next) {
        group.iter().take(1).for_each(|(looks, _)| show(&format!("\nPEOPLE SEE: {}", looks.words())));
        for (_, story) in group {
            wrap(&format!("  {:<23} {}", story.name, about(story)), 26, COLUMNS).iter().for_each(|line| out(line));
        }
    }
    Exit::Well
}

/// What the story is about, without the node where that is the usual one.
fn about(story: &Scenario) -> String {
    let faults = story.events.first().map_or(&[][..], |cue| &cue.faults);
    if !faults.first().is_some_and(|first| first.kind.name() == story.name && first.node == USUAL) {
        return story.description.clone();
    }
    faults.iter().map(|fault| fault.kind.description()).collect::<Vec<_>>().join(", and ")
}
