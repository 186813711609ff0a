//! The Proxmox VE release that the mock imitates. Clients must tolerate the differences between releases.

use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxmoxRelease {
    /// 8.3: error text is only in the status line, and pressure is not reported.
    V8,
    /// 9.2
    V9,
}

impl ProxmoxRelease {
    pub(super) fn has_error_message_in_body(self) -> bool {
        self == Self::V9
    }

    pub(super) fn reports_pressure_stall_metrics(self) -> bool {
        self == Self::V9
    }

    /// Returns the body of `/version`.
    pub(super) fn version_json(self) -> Value {
        let (release, version) = match self {
            Self::V8 => ("8.3", "8.3.5"),
            Self::V9 => ("9.2", "9.2.11"),
        };
        json!({ "release": release, "repoid": "1ab0000000000000", "version": version })
    }
}
