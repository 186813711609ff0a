//! Looks up an incident and its journal rows, for `incidents`, `report` and `evidence`.

use defib_config::Config;
use defib_journal::{JournalReader, RecordRow, UnreadableRows};
use defib_presentation::report::incidents;
use defib_presentation::report::incidents::{IncidentListEntry, IncidentRecords, MAX_ROWS_READ_PER_REPORT};

use super::{CliExit, print_error, report_journal_error, report_usage_error, resolve_journal_cluster_name};

const MAX_LISTED_INCIDENTS: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct IncidentSelector {
    /// Incident ID, such as I-1 (default: the latest outage, or the latest incident if there was no outage)
    #[arg(value_name = "INCIDENT")]
    incident: Option<String>,
    /// Cluster name, if the incident ID exists in several clusters
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

/// An incident with its journal rows.
pub(super) struct LoadedIncident {
    pub(super) cluster: String,
    /// The names that the cluster had during the incident.
    pub(super) cluster_names_during_incident: Vec<String>,
    pub(super) id: String,
    /// The time of its first row, Unix milliseconds.
    pub(super) opened_at_ms: i64,
    /// Rows of the cluster and of the daemon itself, oldest first: all rows from one hour before the incident, and only
    /// findings before that.
    pub(super) rows: Vec<RecordRow>,
    /// The rows that could not be read.
    pub(super) unreadable_rows: UnreadableRows,
    /// Whether the journal comes from a simulated cluster.
    pub(super) is_simulated: bool,
}

/// Opens the journal, and lists the incidents of one cluster or of all.
pub(super) fn list_incidents(
    cluster: Option<&str>,
    config: &Config,
) -> Result<(JournalReader, Vec<IncidentListEntry>, UnreadableRows), CliExit> {
    let cluster = cluster.map(|name| resolve_journal_cluster_name(name, config)).transpose()?;
    let reader = JournalReader::open(&config.journal_dir).map_err(|error| report_journal_error(&error))?;
    let find_configured_cluster = |name: &str| {
        let cluster = config.clusters.iter().find(|entry| entry.name == name)?;
        Some(crate::engine_settings_from_config::to_monitored_cluster_info(cluster, config.clusters.len() > 1))
    };
    let (entries, unreadable_rows) = incidents::list_incidents(&reader, cluster.as_deref(), find_configured_cluster)
        .map_err(|error| report_journal_error(&error))?;
    Ok((reader, entries, unreadable_rows))
}

impl IncidentSelector {
    /// Finds the incident and reads its rows. Reports an error if there is none, or more than one.
    pub(super) fn load_incident(&self, config: &Config) -> Result<LoadedIncident, CliExit> {
        let (reader, journaled_incidents, unreadable_rows) = list_incidents(self.cluster.as_deref(), config)?;
        let incident = self.select(&journaled_incidents, &unreadable_rows, config)?;
        let IncidentRecords { rows, unreadable_rows, is_truncated } =
            incidents::read_incident_records(&reader, incident).map_err(|error| report_journal_error(&error))?;
        if is_truncated {
            print_error(&format!(
                "defib: {} has more than {MAX_ROWS_READ_PER_REPORT} journal entries; the oldest are omitted",
                incident.id
            ));
        }
        let IncidentListEntry { cluster, cluster_names_during_incident, id, first_record_at_ms: opened_at_ms, .. } =
            incident.clone();
        Ok(LoadedIncident {
            cluster,
            cluster_names_during_incident,
            id,
            opened_at_ms,
            rows,
            unreadable_rows,
            is_simulated: reader.is_simulated(),
        })
    }

    /// Selects the incident that the arguments name. `journaled_incidents` is sorted newest first.
    fn select<'a>(
        &self,
        journaled_incidents: &'a [IncidentListEntry],
        unreadable_rows: &UnreadableRows,
        config: &Config,
    ) -> Result<&'a IncidentListEntry, CliExit> {
        let journal = config.journal_dir.components().as_path().display();
        let table = "record";
        let id_column = "seq";
        let damage_note = match unreadable_rows.describe(table, id_column) {
            Some(rows) => format!("; corrupt entries may hide an incident; found {rows}"),
            None => String::new(),
        };
        let Some(newest) = incidents::main_incident(journaled_incidents) else {
            print_error(&format!(
                "defib: no incidents found in the journal directory \"{journal}\"{damage_note}; run `defib history` to \
                 list all events"
            ));
            return Err(CliExit::StateUnknown);
        };
        let multi_cluster = journaled_incidents.iter().any(|incident| incident.cluster != newest.cluster);
        let label = |incident: &IncidentListEntry| {
            if multi_cluster { format!("{} ({})", incident.id, incident.cluster) } else { incident.id.clone() }
        };
        let label_list = |incidents: &[IncidentListEntry]| {
            incidents.iter().take(MAX_LISTED_INCIDENTS).map(label).collect::<Vec<_>>().join(", ")
        };
        let Some(requested) = &self.incident else {
            let others: Vec<IncidentListEntry> = journaled_incidents
                .iter()
                .filter(|incident| !std::ptr::eq(*incident, newest) && incident.merged_into.is_none())
                .cloned()
                .collect();
            if !others.is_empty() {
                let id = &newest.id;
                let shown =
                    if newest.had_outage { format!("{id}, the latest outage") } else { format!("incident {id}") };
                let cluster = &newest.cluster;
                let others = label_list(&others);
                print_error(&format!("defib: showing {shown} (cluster \"{cluster}\"). Other incidents: {others}"));
            }
            return Ok(newest);
        };
        let matching: Vec<&IncidentListEntry> =
            journaled_incidents.iter().filter(|incident| incident.id.eq_ignore_ascii_case(requested)).collect();
        match matching.as_slice() {
            &[incident] => Ok(incident),
            [] => {
                let others = format!("the most recent are {}", label_list(journaled_incidents));
                Err(report_usage_error(&format!(
                    "incident {requested} not found in the journal directory \"{journal}\"; {others}{damage_note}"
                )))
            }
            ambiguous => {
                let clusters: Vec<&str> = ambiguous.iter().map(|incident| incident.cluster.as_str()).collect();
                let clusters = clusters.join(", ");
                Err(report_usage_error(&format!(
                    "incident {requested} exists in several clusters ({clusters}); select a cluster with \
                     --cluster"
                )))
            }
        }
    }
}
