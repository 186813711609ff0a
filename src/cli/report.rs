//! `defib report`: an incident for people who were not there. It needs only the journal, so it works with and without a
//! running daemon.

use std::collections::BTreeSet;

use defib_engine::playbook::Playbook;
use defib_engine::proof::PlaybookProof;

use super::incident::{Found, Which};
use super::{Exit, Output, again, out, out_json};
use crate::api::WatchedCluster;
use crate::clock::Clock;
use crate::compose;
use crate::config::Config;
use crate::journal::{heartbeat, writer_pid};
use crate::report::postmortem::{PostmortemInput, build_postmortem, log_statements, render_markdown};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib report                     the newest outage\n  \
    defib report I-7 > I-7.md        to share it\n  \
    defib report I-7 --output json | jq '.timeline'\n\n\
    Each number in brackets is a row of the journal: `defib history --row 1234` shows it.\n\n\
    Exit codes: 0 written, 2 misuse, or no such incident, 4 there is no journal, or no incident in it")]
pub(super) struct Typed {
    #[command(flatten)]
    which: Which,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

pub(super) fn main(typed: &Typed, config: &Config, playbooks: &[Playbook]) -> Exit {
    let found = match typed.which.find(config) {
        Ok(found) => found,
        Err(exit) => return exit,
    };
    let cluster = config.clusters.iter().find(|one| one.name == found.cluster);
    let beside = config.clusters.len() > 1;
    let unknown = || WatchedCluster { name: found.cluster.clone(), ..WatchedCluster::default() };
    let watched = cluster.map_or_else(unknown, |one| compose::watched(one, beside));
    // The modelled machines run Talos.
    let watched = WatchedCluster { talos: watched.talos || found.model, ..watched };
    let about = watched.text_context(config.mode);
    let harmless = playbooks.iter().filter(|one| one.proof == PlaybookProof::Harmless).map(|one| one.name.clone());
    let harmless: BTreeSet<String> = harmless.collect();
    let runs = !found.model && writer_pid(&config.journal_dir).is_some();
    let made = build_postmortem(PostmortemInput {
        context: about,
        incident: &found.id,
        rows: &found.rows,
        damaged: &found.damaged.newest,
        until_ms: known_until(&found, runs, config),
        daemon_running: runs,
        simulated: found.model,
        has_network_checks: found.model || !config.network_checks.is_empty(),
        harmless_playbooks: &harmless,
    });
    // This always exists: the incident was found through its own row.
    let Some(mut report) = made else { return Exit::CannotTell };
    report.node_logs = log_statements(&config.journal_dir, &report);
    if typed.output == Output::Json {
        return out_json(&report);
    }
    render_markdown(&report, &again(config)).iter().for_each(|line| out(line));
    Exit::Well
}

/// The end of what the journal knows about the cluster, Unix milliseconds. A model has its own clock.
fn known_until(found: &Found, watched: bool, config: &Config) -> i64 {
    let last_ms = found.rows.last().map_or(found.opened_ms, |row| row.at_ms);
    let lived_ms = match (watched, found.model) {
        (true, _) => Some(Clock::start().now().wall.0),
        (false, false) => heartbeat::last_heartbeat_ms(&config.journal_dir),
        (false, true) => None,
    };
    lived_ms.map_or(last_ms, |lived_ms| lived_ms.max(last_ms))
}
