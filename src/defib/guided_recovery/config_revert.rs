//! Reverts one failing component on one node to its last known good configuration. No flag overrides the checks.

use std::time::{Duration, Instant};

use defib_clusters::guided_recovery::config_revert_script::{
    ComponentStateAfterRevert, ConfigManagementTool, ConfigRevertScript, FailingComponent,
};
use defib_clusters::guided_recovery::never_reverted_settings;
use defib_config::NodeConfig;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;

use super::{AdminSshAccess, RecoveryError, Result, VerificationFailure};

/// A component that worked for longer after a change has probably failed for another reason.
const MAX_TIME_TO_FAILURE: Duration = Duration::from_secs(15 * 60);
/// The component must stay ready for this long, without a restart.
pub(crate) const VERIFICATION_TIME: Duration = Duration::from_secs(5 * 60);
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("no control plane component on {0} fails its health check")]
    NothingFails(String),
    #[error("{0} has no last known good configuration. To enable backups, run `defib node install --config-backup`")]
    NoBackup(String),
    #[error("the configuration of {} has not changed", join_with_and(.0))]
    Unchanged(Vec<String>),
    #[error("{} manages this node; revert the change there", owner_name(*.0))]
    ManagedElsewhere(ConfigManagementTool),
    #[error("{0} was already failing before its configuration changed")]
    FailedBeforeChange(String),
    #[error("{} first failed {} after the change, so the change may not be the cause", .0, HumanDuration(*.1))]
    FailedLongAfterChange(String, Duration),
    #[error("the {0} binary was replaced after the backup was saved, so the old configuration may not work with it")]
    ProgramUpgraded(String),
    #[error("defib never reverts a change of {0}, because stored data or other nodes may depend on it")]
    ProtectedSetting(String),
    #[error(
        "defib reverted this configuration before, and something applied it again. Revert it at its source, or delete \
         {0}/reverted on the node to allow another revert"
    )]
    AppliedAgain(String),
    #[error("the configuration has changed since the plan was made; run the command again")]
    PlanOutdated,
}

fn owner_name(owner: ConfigManagementTool) -> &'static str {
    match owner {
        ConfigManagementTool::ClusterApi => "Cluster API",
        ConfigManagementTool::Rancher => "Rancher",
    }
}

pub(crate) struct ConfigRevert<'a> {
    access: &'a AdminSshAccess<'a>,
    node: &'a NodeConfig,
    owner: Option<ConfigManagementTool>,
    pub(crate) component: FailingComponent,
    pub(crate) other_failing_components: Vec<String>,
}

impl<'a> ConfigRevert<'a> {
    /// Selects the first component that fails and has changed. The components that depend on it may recover with it.
    pub(crate) fn find(access: &'a AdminSshAccess<'a>, node: &'a NodeConfig) -> Result<ConfigRevert<'a>> {
        let state = ConfigRevertScript::new(&access.login, node.address)
            .inspect()
            .map_err(RecoveryError::for_node(&node.name))?;
        let owner = state.owner.or(access.cluster.cluster_api.as_ref().map(|_| ConfigManagementTool::ClusterApi));
        let mut failing = state.failing_components;
        let changed = failing.iter().position(|entry| !entry.diff_lines.is_empty()).map(|index| failing.remove(index));
        let names = Vec::from_iter(failing.iter().map(|entry| entry.name.clone()));
        match (changed, failing.iter().find(|entry| entry.backup_age.is_none())) {
            (Some(component), _) => {
                Ok(ConfigRevert { access, node, owner, component, other_failing_components: names })
            }
            (None, Some(entry)) => Err(Refusal::NoBackup(entry.name.clone()).into()),
            (None, None) if names.is_empty() => Err(Refusal::NothingFails(node.name.clone()).into()),
            (None, None) => Err(Refusal::Unchanged(names).into()),
        }
    }

    pub(crate) fn check_preconditions(&self) -> std::result::Result<(), Refusal> {
        let component = &self.component;
        let name = component.name.clone();
        if let Some(setting) = never_reverted_settings::find_protected_change(
            &name,
            &component.last_known_good_lines,
            &component.current_lines,
        ) {
            return Err(Refusal::ProtectedSetting(setting));
        }
        if let Some(owner) = self.owner {
            return Err(Refusal::ManagedElsewhere(owner));
        }
        if component.is_program_newer_than_backup {
            return Err(Refusal::ProgramUpgraded(name));
        }
        if component.was_reverted_before {
            return Err(Refusal::AppliedAgain(component.pre_revert_backup_dir()));
        }
        match component.time_from_change_to_failure {
            None => Err(Refusal::FailedBeforeChange(name)),
            Some(time) if time > MAX_TIME_TO_FAILURE => Err(Refusal::FailedLongAfterChange(name, time)),
            Some(_) => Ok(()),
        }
    }

    /// Repeats the checks, because the confirmation may be hours old.
    pub(crate) fn apply(&self) -> Result<()> {
        let current = ConfigRevert::find(self.access, self.node)?;
        if current.component.diff_lines != self.component.diff_lines {
            return Err(Refusal::PlanOutdated.into());
        }
        current.check_preconditions()?;
        self.script().revert(&self.component).map_err(RecoveryError::for_node(&self.node.name))
    }

    /// Calls `on_ready` when the component first becomes ready.
    pub(crate) fn verify(&self, on_ready: impl FnOnce()) -> Result<()> {
        let first_start_time = self.access.retry_until_timeout(|| self.start_time_if_ready())?;
        on_ready();
        let ready_at = Instant::now();
        while ready_at.elapsed() < VERIFICATION_TIME {
            std::thread::sleep(VERIFICATION_INTERVAL);
            if self.start_time_if_ready()? != first_start_time {
                return Err(VerificationFailure::Restarted(self.component.name.clone()).into());
            }
        }
        Ok(())
    }

    fn start_time_if_ready(&self) -> Result<u64> {
        let name = self.component.name.clone();
        match self.script().state_of(&self.component).map_err(RecoveryError::for_node(&self.node.name))? {
            ComponentStateAfterRevert::Ready { started_at } => Ok(started_at),
            ComponentStateAfterRevert::NotReady => Err(VerificationFailure::NotReady(name).into()),
            ComponentStateAfterRevert::ConfigChangedAgain => Err(VerificationFailure::ConfigChangedAgain(name).into()),
        }
    }

    fn script(&self) -> ConfigRevertScript<'a> {
        ConfigRevertScript::new(&self.access.login, self.node.address)
    }
}
