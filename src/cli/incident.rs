//! Finds the incident that was asked for, and its rows of the journal: for `report` and `evidence`.

use super::{Exit, error_line, recorded_cluster, unread};
use crate::config::Config;
use crate::journal::{JournalReader, RecordRow, UnreadableRows};
use crate::report::incidents::{self, IncidentEntry, IncidentRecords, MAX_ROWS};

/// The greatest number of incidents in a list.
const LISTED: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct Which {
    /// The incident, such as I-1 (default: the newest outage; without one, the newest incident)
    #[arg(value_name = "INCIDENT")]
    incident: Option<String>,
    /// The cluster, where several have such an incident
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

/// What the journal has of an incident.
pub(super) struct Found {
    pub(super) cluster: String,
    /// The names that the cluster had during the incident.
    pub(super) stored_names: Vec<String>,
    pub(super) id: String,
    /// The time of its first row, Unix milliseconds.
    pub(super) opened_ms: i64,
    /// The rows of its cluster and of the program itself, the oldest first: all rows from an hour before the incident
    /// on, and only the findings from the time before that.
    pub(super) rows: Vec<RecordRow>,
    /// The rows that could not be read.
    pub(super) damaged: UnreadableRows,
    /// It happened to a model.
    pub(super) model: bool,
}

impl Which {
    /// Finds the incident and reads its rows. Reports an error if there is none, or more than one.
    pub(super) fn find(&self, config: &Config) -> Result<Found, Exit> {
        let cluster = self.cluster.as_deref().map(|name| recorded_cluster(name, config)).transpose()?;
        let reader = JournalReader::open(&config.journal_dir).map_err(|error| unread(&error))?;
        let nodes = |name: &str| config.clusters.iter().find(|one| one.name == name).map(|one| one.nodes.len());
        let (all, damaged) =
            incidents::list_incidents(&reader, cluster.as_deref(), nodes).map_err(|error| unread(&error))?;
        let one = self.choose(&all, &damaged, config)?;
        let IncidentRecords { rows, damaged, truncated: cut } =
            incidents::read_incident_records(&reader, one).map_err(|error| unread(&error))?;
        if cut {
            error_line(&format!(
                "defib: {} has more than {MAX_ROWS} rows in the journal; the oldest are left out",
                one.id
            ));
        }
        let IncidentEntry { cluster, stored_names, id, first_ms, .. } = one.clone();
        Ok(Found { cluster, stored_names, id, opened_ms: first_ms, rows, damaged, model: reader.is_model() })
    }

    /// The incident that the arguments name. `all` has the newest first.
    fn choose<'a>(
        &self,
        all: &'a [IncidentEntry],
        damaged: &UnreadableRows,
        config: &Config,
    ) -> Result<&'a IncidentEntry, Exit> {
        let journal = config.journal_dir.display();
        let lost = damaged.describe("record", "seq");
        let lost = lost.map_or_else(String::new, |rows| format!("; damaged rows may have told of one: {rows}"));
        let Some(newest) = all.iter().find(|one| one.outage).or(all.first()) else {
            error_line(&format!(
                "defib: the journal in {journal} has no incident{lost}; `defib history` shows what it has"
            ));
            return Err(Exit::CannotTell);
        };
        let several = all.iter().any(|one| one.cluster != newest.cluster);
        let name =
            |one: &IncidentEntry| if several { format!("{} of {}", one.id, one.cluster) } else { one.id.clone() };
        let names = |of: &[IncidentEntry]| of.iter().take(LISTED).map(name).collect::<Vec<_>>().join(", ");
        let Some(wanted) = &self.incident else {
            let others: Vec<IncidentEntry> = all.iter().filter(|one| !std::ptr::eq(*one, newest)).cloned().collect();
            if !others.is_empty() {
                let what = if newest.outage { "outage" } else { "incident" };
                let (id, cluster, others) = (&newest.id, &newest.cluster, names(&others));
                error_line(&format!("defib: {id} of {cluster} is the newest {what}; there are also {others}"));
            }
            return Ok(newest);
        };
        let such: Vec<&IncidentEntry> = all.iter().filter(|one| one.id.eq_ignore_ascii_case(wanted)).collect();
        match such.as_slice() {
            &[one] => Ok(one),
            [] => {
                let others = format!("the newest are {}", names(all));
                error_line(&format!("defib: the journal in {journal} has no incident {wanted}; {others}{lost}"));
                Err(Exit::Misuse)
            }
            several => {
                let clusters: Vec<&str> = several.iter().map(|one| one.cluster.as_str()).collect();
                let clusters = clusters.join(", ");
                error_line(&format!(
                    "defib: several clusters have an incident {wanted}; name one with --cluster: {clusters}"
                ));
                Err(Exit::Misuse)
            }
        }
    }
}
