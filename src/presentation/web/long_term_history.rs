//! Reads long-term history from the journal for the dashboard: daily uptime and incident reports. Rendering is in
//! `page::uptime` and `page::incident`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use defib_journal::{DailyUptime, JournalError, JournalReader};

use crate::api::{IncidentReport, MonitoredClusterInfo};
use crate::report::incidents::{self, IncidentListEntry};
use crate::report::postmortem::{self, PostmortemInput};
use crate::status_hub::StatusHubSettings;

/// Number of days that a page shows, including today.
const UPTIME_DAYS_SHOWN: i64 = 30;
pub(super) const DAY_MS: i64 = 86_400_000;

/// Returns the last [`UPTIME_DAYS_SHOWN`] days, oldest first. Days on which defib did not run are missing.
pub(super) fn read_daily_uptime(
    reader: &JournalReader,
    cluster: &str,
    now_ms: i64,
) -> Result<Vec<DailyUptime>, JournalError> {
    let today = now_ms.div_euclid(DAY_MS);
    let mut days = reader.daily_uptime_since(cluster, today - UPTIME_DAYS_SHOWN + 1)?;
    // If the clock was set back, the journal may contain future days.
    days.retain(|entry| entry.days_since_epoch <= today);
    Ok(days)
}

/// The incidents of a cluster, the newest first.
pub(super) fn read_incidents(
    reader: &JournalReader,
    cluster: &MonitoredClusterInfo,
) -> Result<Vec<IncidentListEntry>, JournalError> {
    let (entries, _unreadable_rows) =
        incidents::list_incidents(reader, Some(&cluster.name), |_| Some(cluster.clone()))?;
    Ok(entries)
}

/// Builds the report that `defib report` would write at `now_ms`.
pub(super) fn build_incident_report(
    reader: &JournalReader,
    cluster: &MonitoredClusterInfo,
    daemon_settings: &StatusHubSettings,
    incident: &IncidentListEntry,
    now_ms: i64,
) -> Result<Option<IncidentReport>, JournalError> {
    let records = incidents::read_incident_records(reader, incident)?;
    Ok(postmortem::build_postmortem(PostmortemInput {
        cluster_and_mode: cluster.with_operating_mode(daemon_settings.mode),
        incident: &incident.id,
        rows: &records.rows,
        unreadable_journal_row_ids: &records.unreadable_rows.newest_row_ids,
        journal_end_ms: records.rows.last().map_or(now_ms, |row| row.at_ms.max(now_ms)),
        daemon_running: true,
        simulated: daemon_settings.simulated,
        checks_own_connectivity: daemon_settings.checks_own_connectivity,
    }))
}

/// A report, if the journal has enough for one.
pub(super) type OptionalIncidentReport = Option<Arc<IncidentReport>>;

/// Caches the report of each cluster's last outage. An open page requests it repeatedly, and building it reads many
/// records.
#[derive(Debug, Default)]
pub(super) struct LastOutageReportCache(Mutex<BTreeMap<String, CachedReport>>);

#[derive(Clone, Debug)]
struct CachedReport {
    /// The number of the cluster's newest incident row when the report was made.
    newest_incident_seq: Option<i64>,
    report: OptionalIncidentReport,
}

impl LastOutageReportCache {
    /// The report of the newest incident with an outage; none if the journal has none.
    pub(super) fn get_or_build(
        &self,
        reader: &JournalReader,
        cluster: &MonitoredClusterInfo,
        daemon_settings: &StatusHubSettings,
        now_ms: i64,
    ) -> Result<OptionalIncidentReport, JournalError> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let newest_incident_seq =
            reader.recent_records(1, Some(&cluster.name), &["incident"])?.rows.first().map(|row| row.seq);
        let cached = lock().get(&cluster.name).cloned();
        // The report of an incident that is not closed changes with other rows, too.
        if let Some(cached) = cached
            && cached.newest_incident_seq == newest_incident_seq
            && cached.report.as_ref().is_none_or(|report| report.ended_at_ms.is_some())
        {
            return Ok(cached.report);
        }
        let report = match incidents::main_incident(&read_incidents(reader, cluster)?).filter(|main| main.had_outage) {
            Some(incident) => build_incident_report(reader, cluster, daemon_settings, incident, now_ms)?.map(Arc::new),
            None => None,
        };
        let mut cache = lock();
        cache.retain(|name, _| daemon_settings.clusters.iter().any(|monitored| monitored.name == *name));
        cache.insert(cluster.name.clone(), CachedReport { newest_incident_seq, report: report.clone() });
        Ok(report)
    }
}
