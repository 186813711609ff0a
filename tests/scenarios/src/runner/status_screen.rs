//! The input line `screen`: what `defib status` would print at this moment.

mod bundle_summary;

use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::observation::{ProbeConfigPrerequisite, ProbeKind};
use defib_engine::platform::Platform;
use defib_journal::{NewRecord, RecordRow};
use defib_presentation::api;
use defib_presentation::api::{ClusterStateContext, MonitoredClusterInfo, PlaybookCatalog};
use defib_presentation::journal_replay::JournalHistory;

use super::ScenarioRunner;

/// The VIP of every scenario. The nodes have the addresses 192.0.2.1, 192.0.2.2 and so on.
const VIP: &str = "192.0.2.100:6443";

impl ScenarioRunner {
    /// Returns what `defib status` would read from the daemon.
    pub fn cluster_state(&self) -> api::ClusterStateJson {
        let cluster_info = self.build_cluster_info();
        api::build_cluster_state(
            ClusterStateContext::without_daemon(
                cluster_info.with_operating_mode(self.settings.mode),
                self.clock_reading(),
            ),
            self.status(),
        )
    }

    /// Returns the arguments of each repair that `defib recover` offers besides playbooks.
    pub fn offered_guided_repairs(&self) -> Vec<String> {
        self.cluster_state().headline.guided_repairs.into_iter().map(|offer| offer.arguments).collect()
    }

    pub(crate) fn check_steps(&self) -> Result<(), String> {
        let state = self.cluster_state();
        crate::view_checker::check_blocked_repairs_are_not_denied(&state)?;
        crate::check_steps_against_warnings(&self.build_cluster_info(), &state)
    }

    pub(crate) fn check_incident_views(&self) -> Result<(), String> {
        crate::check_incident_views(&self.build_cluster_info(), self.settings.mode, &self.journal_rows())
    }

    fn journal_rows(&self) -> Vec<RecordRow> {
        let as_stored = |(seq, row): (i64, &NewRecord)| RecordRow {
            seq,
            at_ms: row.at_ms,
            cluster: row.cluster.clone(),
            body: row.body.clone(),
            ..RecordRow::from_columns(0, 0, "", "", Default::default())
        };
        (1..).zip(&self.journal_records).map(as_stored).collect()
    }

    /// Returns the lines of the status screen, each with the prefix `| `.
    pub(crate) fn status_screen_lines(&self) -> Vec<String> {
        let state = self.cluster_state();
        let rows = self.journal_rows();
        let lines = defib::cli::render_status(vec![state], Vec::new(), &JournalHistory::from_rows(&rows), "defib");
        lines.iter().flat_map(|line| line.split('\n')).map(|line| format!("| {line}")).collect()
    }

    pub(crate) fn restore_plan_lines(&self) -> Vec<String> {
        let plan = self.cluster_state().etcd_restore_plan;
        let lines = plan.map(|plan| plan.render_lines(defib_system::wall_clock::format_utc_time_of_day));
        lines.into_iter().flatten().map(|line| format!("| {line}")).collect()
    }

    /// Returns the gate's answer for the first node, and the checks that did not pass.
    pub(crate) fn preflight_lines(&self) -> Vec<String> {
        let status = self.fleet_engine.cluster_status(&self.cluster);
        let answers = status.map(|status| defib_presentation::api::PreflightJson::for_all_nodes(&self.cluster, status));
        let Some(gate) = answers.iter().flatten().next() else { return Vec::new() };
        let downtime = if gate.causes_downtime { ", with downtime" } else { "" };
        // Talos leaves the other checks out on every node.
        let remarks = gate.may_go_down.iter().chain(&gate.will_come_back).filter(|check| {
            check.result == api::PreflightResult::NotChecked && ["vip", "configuration"].contains(&check.check.as_str())
        });
        let problems = gate
            .problems()
            .chain(remarks)
            .map(|check| format!("|   {:?} {}: {}", check.result, check.check, check.text));
        [format!("| {:?}{downtime}", gate.answer)].into_iter().chain(problems).collect()
    }

    /// Builds the cluster description that the daemon would derive from its configuration file.
    fn build_cluster_info(&self) -> MonitoredClusterInfo {
        let settings = self.settings.clusters.get(&self.cluster).cloned().unwrap_or_default();
        let addresses: Vec<String> = (1..=settings.nodes.len()).map(|number| format!("192.0.2.{number}")).collect();
        let has_talos = settings
            .enabled_probes
            .iter()
            .any(|kind| kind.spec().config_prerequisite == ProbeConfigPrerequisite::NodeAccess);
        let default_platform = if has_talos { Platform::Talos } else { Platform::Kubeadm };
        let platform = settings.topology.distribution.unwrap_or(default_platform);
        MonitoredClusterInfo {
            environment: ClusterEnvironment { platform, ..ClusterEnvironment::from_settings(&settings) },
            name: self.cluster.clone(),
            apiserver_addresses: addresses.iter().map(|address| format!("{address}:6443")).collect(),
            node_addresses: addresses,
            vip: settings.enabled_probes.contains(&ProbeKind::Vip).then(|| VIP.to_owned()),
            allowed_playbooks: settings.allowed_playbooks.into_iter().collect(),
            playbooks: PlaybookCatalog::new(&self.settings.playbooks),
            topology: settings.topology,
            nodes: settings.nodes,
            ..MonitoredClusterInfo::default()
        }
    }
}
