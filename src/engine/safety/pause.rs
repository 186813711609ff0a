//! Pauses: defib starts nothing automatically for a while. Set by an operator's command, a file, or a maintenance
//! window.
//!
//! `cluster` tracks which pauses are active.

use std::time::Duration;

use crate::action::ActionRiskLevel;
use crate::time::UnixMs;

/// The longest pause, so that a forgotten pause ends by itself.
pub const MAX_PAUSE_DURATION: Duration = Duration::from_secs(7 * 24 * 3600);

/// An active pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPause {
    pub kind: PauseKind,
    /// Who or what paused: an operator, the name of the file, or the maintenance window.
    pub paused_by: String,
    pub reason: String,
    pub started_at: UnixMs,
    /// `None` if the pause lasts until the pause file is deleted.
    pub expires_at: Option<UnixMs>,
    /// Playbooks at or above this risk level are not started.
    pub min_blocked_risk_level: ActionRiskLevel,
}

impl ClusterPause {
    /// A maintenance window may block only disruptive actions.
    pub fn blocks_low_risk_repairs(&self) -> bool {
        self.min_blocked_risk_level < ActionRiskLevel::InterruptsMachine
    }
}

/// The source of a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseKind {
    /// An operator's command.
    OperatorCommand,
    /// A file that an operator created.
    PauseFile,
    /// A maintenance window of the configuration.
    MaintenanceWindow,
}

impl PauseKind {
    /// The public name.
    pub fn name(self) -> &'static str {
        match self {
            PauseKind::OperatorCommand => "command",
            PauseKind::PauseFile => "file",
            PauseKind::MaintenanceWindow => "window",
        }
    }
}
