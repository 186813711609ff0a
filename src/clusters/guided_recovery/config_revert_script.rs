//! The functions of `deploy/node/config-revert.sh`, with types.

use std::net::IpAddr;
use std::time::Duration;

use defib_formats::sanitize::sanitize_server_text;

use super::script_runner::{NodeScriptError, RepairLogin, ScriptRunner, required_value, sections};
use crate::node_driver::ssh::responses::{number_for_key, value_for_key, values_for_key};

const SCRIPT: &str = concat!(
    include_str!("../../../deploy/node/config-revert.sh"),
    include_str!("../../../deploy/node/config-backup.sh")
);

/// A tool that would apply its own configuration again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigManagementTool {
    ClusterApi,
    Rancher,
}

#[derive(Debug)]
pub struct NodeConfigState {
    pub owner: Option<ConfigManagementTool>,
    /// Each component precedes those that depend on it.
    pub failing_components: Vec<FailingComponent>,
}

#[derive(Clone, Debug)]
pub struct FailingComponent {
    /// The name of a static pod or a systemd service.
    pub name: String,
    /// Identifies the current configuration.
    pub checksum: String,
    /// `None` if the node has no last known good configuration.
    pub backup_age: Option<Duration>,
    pub is_program_newer_than_backup: bool,
    /// The time from the change to the first failed health check. `None` if the failure came first.
    pub time_from_change_to_failure: Option<Duration>,
    pub was_reverted_before: bool,
    pub edited_or_added_files: Vec<String>,
    pub deleted_files: Vec<String>,
    /// This field and the next two hold raw file contents, which may include secrets and control characters.
    pub diff_lines: Vec<String>,
    pub current_lines: Vec<String>,
    pub last_known_good_lines: Vec<String>,
}

impl FailingComponent {
    pub fn is_service(&self) -> bool {
        ["kubelet", "k3s", "rke2-server"].contains(&self.name.as_str())
    }

    /// The directory on the node in which a revert saves the current files.
    pub fn pre_revert_backup_dir(&self) -> String {
        format!("/var/lib/defib-config/{}/rejected-{}", self.name, self.checksum)
    }

    fn parse(name: &str, section: &str, now: u64) -> Result<FailingComponent, NodeScriptError> {
        let saved_at: u64 = required_value(section, "saved_at")?;
        Ok(FailingComponent {
            name: sanitize_server_text(name),
            checksum: required_value(section, "checksum")?,
            backup_age: (saved_at > 0).then(|| Duration::from_secs(now.saturating_sub(saved_at))),
            is_program_newer_than_backup: required_value::<u64>(section, "upgraded_at")? > saved_at,
            time_from_change_to_failure: number_for_key(section, "failed_after").map(Duration::from_secs),
            was_reverted_before: value_for_key(section, "reverted_before").is_some(),
            edited_or_added_files: values_for_key(section, "file").map(sanitize_server_text).collect(),
            deleted_files: values_for_key(section, "deleted_file").map(sanitize_server_text).collect(),
            diff_lines: values_for_key(section, "diff").map(str::to_owned).collect(),
            current_lines: values_for_key(section, "current").map(str::to_owned).collect(),
            last_known_good_lines: values_for_key(section, "good").map(str::to_owned).collect(),
        })
    }
}

/// A component after a revert.
#[derive(Clone, Copy, Debug)]
pub enum ComponentStateAfterRevert {
    ConfigChangedAgain,
    NotReady,
    /// The time is in seconds since the epoch.
    Ready {
        started_at: u64,
    },
}

/// A kubeadm, k3s or RKE2 control plane node.
#[derive(Clone, Copy)]
pub struct ConfigRevertScript<'a>(ScriptRunner<'a>);

impl<'a> ConfigRevertScript<'a> {
    pub fn new(login: &'a RepairLogin, address: IpAddr) -> ConfigRevertScript<'a> {
        ConfigRevertScript(ScriptRunner { login, address, script: SCRIPT })
    }

    pub fn inspect(&self) -> Result<NodeConfigState, NodeScriptError> {
        let output = self.0.call(&["inspect"])?;
        let now = required_value(&output, "now")?;
        let owner = value_for_key(&output, "owner").map(|owner| {
            if owner == "rancher" { ConfigManagementTool::Rancher } else { ConfigManagementTool::ClusterApi }
        });
        let components = sections(&output, "\ncomponent=").map(|(name, text)| FailingComponent::parse(name, text, now));
        Ok(NodeConfigState { owner, failing_components: components.collect::<Result<_, _>>()? })
    }

    pub fn revert(&self, component: &FailingComponent) -> Result<(), NodeScriptError> {
        self.0.call(&["revert", &component.name, &component.checksum]).map(drop)
    }

    pub fn state_of(&self, component: &FailingComponent) -> Result<ComponentStateAfterRevert, NodeScriptError> {
        let output = self.0.call(&["describe_process", &component.name])?;
        Ok(match (value_for_key(&output, "changed"), number_for_key(&output, "started_at")) {
            (Some(_), _) => ComponentStateAfterRevert::ConfigChangedAgain,
            (None, Some(started_at)) => ComponentStateAfterRevert::Ready { started_at },
            (None, None) => ComponentStateAfterRevert::NotReady,
        })
    }
}
