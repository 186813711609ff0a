//! `defib incidents`: lists the incidents in the journal. Needs no running daemon.

use defib_config::Config;
use defib_journal::heartbeat;
use defib_presentation::api::{API_VERSION, SIMULATION_NOTICE};
use defib_presentation::report::incidents::{INCIDENT_LIST_HEADINGS, IncidentSummary, summarize_incidents};
use defib_presentation::report::{TERMINAL_COLUMNS, wrap_words};

use super::incident_lookup::list_incidents;
use super::{CliExit, OutputFormat, defib_command_prefix, print_error, print_json, print_line};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # List the latest incidents\n  \
                  defib incidents\n\n  \
                  # Print the root causes of the outages\n  \
                  defib incidents --output json | jq '.incidents[] | select(.had_outage) | .root_cause'\n\n\
                  Exit codes: 0 success, 2 usage error, 4 no journal")]
pub(super) struct IncidentsArgs {
    /// Only list this cluster's incidents
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Maximum number of incidents
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub(super) fn main(args: &IncidentsArgs, config: &Config) -> CliExit {
    let (reader, entries, unreadable_rows) = match list_incidents(args.cluster.as_deref(), config) {
        Ok(listed) => listed,
        Err(exit) => return exit,
    };
    if let Some(rows) = unreadable_rows.describe("record", "seq") {
        print_error(&format!("defib: corrupt entries may hide an incident; found {rows}"));
    }
    let is_simulated = reader.is_simulated();
    // A simulation has its own clock.
    let last_heartbeat_ms = heartbeat::last_heartbeat_at_ms(&config.journal_dir).filter(|_| !is_simulated);
    let mut incidents = summarize_incidents(&entries, last_heartbeat_ms.unwrap_or_default());
    let omitted = incidents.len().saturating_sub(args.limit.into());
    incidents.truncate(args.limit.into());
    if args.output == OutputFormat::Json {
        return print_json(&serde_json::json!({
            "version": API_VERSION, "model": is_simulated, "incidents": incidents, "omitted": omitted,
        }));
    }
    if is_simulated {
        print_line(SIMULATION_NOTICE);
    }
    let Some(latest) = incidents.first() else {
        print_line("The journal has no incidents.");
        return CliExit::Success;
    };
    let has_several_clusters = entries.iter().any(|entry| entry.cluster != latest.cluster);
    print_table(&incidents, has_several_clusters);
    if omitted > 0 {
        print_line(&format!("{omitted} more. To list them, use --limit."));
    }
    let cluster = if has_several_clusters { format!(" --cluster {}", latest.cluster) } else { String::new() };
    print_line(&format!("NEXT  {} report {}{cluster}", defib_command_prefix(config), latest.incident));
    CliExit::Success
}

/// Prints a line for each incident, and the root cause below it, because that is too long for a column.
fn print_table(incidents: &[IncidentSummary], has_several_clusters: bool) {
    let print_row = |cluster: &str, [id, began, state, downtime, _]: &[String; 5]| {
        let cluster = if has_several_clusters { cluster } else { "" };
        print_line(format!("{id:<8}  {began:<20}  {state:<8}  {downtime:<10}  {cluster}").trim_end());
    };
    print_row("CLUSTER", &INCIDENT_LIST_HEADINGS.map(str::to_uppercase));
    for incident in incidents {
        print_row(&incident.cluster, &incident.cells());
        let cause = format!("  Root cause: {}", incident.cause);
        wrap_words(&cause, 4, TERMINAL_COLUMNS).iter().for_each(|line| print_line(line));
    }
}
