//! The last lines of the `check` screen: what was checked, what could not be, and the next command.

use std::collections::BTreeSet;

use defib_engine::finding::StackLayer;
use defib_engine::observation::{ProbeConfigPrerequisite, ProbeKind};
use defib_system::wall_clock;

use super::TerminalPage;
use crate::api::{
    CheckReport, ClusterStateJson, ClusterStateSource, HealthLevel, UnevaluatedFindingJson, UnknownReasonJson,
    describe_missing_credentials,
};
use crate::plural::pluralize;

/// How many of the risks that a one-shot check cannot evaluate are named.
const MAX_LISTED_UNCHECKED_RISKS: usize = 6;

/// The defib subcommand that the operator should run next.
pub(super) struct NextCommand {
    pub(super) command: &'static str,
    pub(super) takes_cluster_flag: bool,
    pub(super) description: &'static str,
}

impl NextCommand {
    pub(super) fn global(command: &'static str, description: &'static str) -> NextCommand {
        NextCommand { command, takes_cluster_flag: false, description }
    }

    fn per_cluster(command: &'static str, description: &'static str) -> NextCommand {
        NextCommand { command, takes_cluster_flag: true, description }
    }
}

pub(super) fn next_command(report: &CheckReport, daemon_running: bool) -> NextCommand {
    match report.state.headline.health_level {
        HealthLevel::Healthy | HealthLevel::Risk if daemon_running => {
            NextCommand::global("status", "shows the status from the running daemon")
        }
        HealthLevel::Healthy | HealthLevel::Risk => {
            NextCommand::global("run", "monitors continuously and records a journal")
        }
        HealthLevel::Outage | HealthLevel::Degraded
            if !daemon_running && report.missing_credentials.iter().any(|missing| missing.config_key == "talos") =>
        {
            NextCommand::global("run", "monitors the cluster while you repair it and reports when it recovers")
        }
        HealthLevel::Outage | HealthLevel::Degraded
            if report.state.playbook_evaluations.iter().any(|decision| decision.lacks_only_operator_permission) =>
        {
            NextCommand::per_cluster("recover", "shows the repair plan and asks for confirmation")
        }
        HealthLevel::Outage | HealthLevel::Degraded => {
            NextCommand::per_cluster("recover --dry-run", "shows each playbook's safety checks without making changes")
        }
        HealthLevel::Unknown => NextCommand::global("check -o json", "shows all probe results, checks and metrics"),
    }
}

/// Returns the configuration key of the credential without which a finding cannot be evaluated.
fn missing_credential_key(unknown: &UnevaluatedFindingJson) -> Option<&'static str> {
    let UnknownReasonJson::ProbeNotConfigured { probe, text: None } = unknown.reason.underlying_reason() else {
        return None;
    };
    match ProbeKind::from_name(probe)?.spec().config_prerequisite {
        ProbeConfigPrerequisite::KubernetesCredential | ProbeConfigPrerequisite::KubernetesOrEtcdCredential => {
            Some("kubernetes")
        }
        ProbeConfigPrerequisite::EtcdCredential
        | ProbeConfigPrerequisite::EtcdOrTalosCredential
        | ProbeConfigPrerequisite::EtcdMetricsPort => Some("etcd"),
        ProbeConfigPrerequisite::NodeAccess => Some("talos"),
        _ => None,
    }
}

/// Whether the line about missing access covers this finding.
pub(super) fn lacks_credential(unknown: &UnevaluatedFindingJson) -> bool {
    missing_credential_key(unknown).is_some()
}

impl ClusterStateJson {
    /// Returns one line for all faults that cannot be evaluated without another credential. A one-shot check has that
    /// line in its footer instead.
    pub(super) fn missing_credentials_hint(&self) -> Option<String> {
        if self.source == ClusterStateSource::OneShotCheck {
            return None;
        }
        let faults = || self.unevaluated_findings.iter().filter(|unknown| unknown.is_outage_or_degraded());
        let is_missing = |key: &str| {
            (key != "etcd" || self.topology.has_etcd())
                && faults().any(|unknown| missing_credential_key(unknown) == Some(key))
        };
        describe_missing_credentials(is_missing).map(str::to_owned)
    }

    /// Returns whether defib has neither a Talos credential nor a hypervisor, so that no repair can run.
    pub fn lacks_node_access(&self) -> bool {
        self.unevaluated_findings.iter().any(|unknown| missing_credential_key(unknown) == Some("talos"))
            && !self.per_node_stack_layers().contains(&StackLayer::Host)
    }
}

/// Adds one line that says what the missing credentials would add.
pub(super) fn push_missing_credentials(report: &CheckReport, page: &mut TerminalPage) {
    let is_missing = |key: &str| report.missing_credentials.iter().any(|missing| missing.config_key == key);
    if let Some(text) = describe_missing_credentials(is_missing) {
        page.push_line(&format!("? {text}"));
    }
}

/// Summarizes a one-shot check: how many probes ran, and their outcomes.
pub(super) fn probe_summary(report: &CheckReport) -> String {
    let count = |outcome: fn(&str) -> bool| report.probe_results.iter().filter(|probe| outcome(&probe.outcome)).count();
    let healthy = count(|outcome| outcome == "healthy");
    let unknown = count(|outcome| outcome == "unknown");
    format!(
        "Checked at {} with {}: {healthy} ok, {} failed, {unknown} unknown. No changes were made.",
        wall_clock::format_utc_date_time(report.at_ms),
        pluralize(report.probe_results.len(), "probe"),
        report.probe_results.len() - healthy - unknown,
    )
}

/// Adds a line for the risks that a one-shot check could not evaluate, so that they are not mistaken for healthy.
/// Those that need another credential are covered by [`push_missing_credentials`].
pub(super) fn push_unchecked_risks(report: &CheckReport, page: &mut TerminalPage) {
    let unchecked: BTreeSet<_> = report
        .state
        .unevaluated_findings
        .iter()
        .filter(|unknown| !unknown.is_outage_or_degraded() && !lacks_credential(unknown))
        .map(|unknown| unknown.key.finding.as_str())
        .collect();
    let noun = match unchecked.len() {
        0 => return,
        1 => "risk",
        _ => "risks",
    };
    let listed: Vec<_> = unchecked.iter().take(MAX_LISTED_UNCHECKED_RISKS).copied().collect();
    let more = if unchecked.len() > listed.len() { ", …" } else { "" };
    page.push_line(&format!(
        "? A one-time check cannot evaluate {} {noun}: {}{more}",
        unchecked.len(),
        listed.join(", ")
    ));
}
