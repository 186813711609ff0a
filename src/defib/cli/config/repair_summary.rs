//! What defib can and cannot repair with a configuration, and why.

use std::collections::BTreeMap;

use defib_config::{ClusterConfig, Config, SshConfig};
use defib_engine::action::Action;
use defib_engine::finding::StackLayer;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::observation::NodeAccessLevel;
use defib_engine::playbook::Playbook;

use crate::engine_settings_from_config::allowed_playbooks;

/// Why a playbook does not run automatically. The most fundamental reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoNodeAccess,
    ReadOnlyTalosRole,
    ReadOnlySshKey,
    NoEtcdCredential,
    NoVmWriteToken,
    NotAllowed,
    NotAllowedAndUnproven,
    NoDefragmentWindow,
    ObserveMode,
}

impl Obstacle {
    fn describe(self) -> &'static str {
        match self {
            Obstacle::NoNodeAccess => "there is no node access (`talos`, or `defib node install --operator`)",
            Obstacle::ReadOnlyTalosRole => "the talosconfig lacks the role os:operator",
            Obstacle::ReadOnlySshKey => "the SSH key is read-only (see `defib node install --operator`)",
            Obstacle::NoEtcdCredential => "there is no `etcd` credential",
            Obstacle::NoVmWriteToken => "the hypervisor has no `act` token",
            Obstacle::NotAllowed => "`arm` does not allow them",
            Obstacle::NotAllowedAndUnproven => "they are not proven here, and `arm-unproven` does not allow them",
            Obstacle::NoDefragmentWindow => "there is no `defragment-window`",
            Obstacle::ObserveMode => "the mode is `observe`",
        }
    }

    fn is_missing_credential(self) -> bool {
        self < Obstacle::NotAllowed
    }
}

pub(super) struct RepairSummary<'a> {
    cluster: &'a ClusterConfig,
    mode: OperatingMode,
    /// The names of the playbooks, under `None` if they can run.
    playbooks: BTreeMap<Option<Obstacle>, Vec<&'a str>>,
}

impl<'a> RepairSummary<'a> {
    /// `talos_access` is `None` if no talosconfig was read.
    pub(super) fn new(
        config: &Config,
        cluster: &'a ClusterConfig,
        playbooks: &'a [Playbook],
        talos_access: Option<NodeAccessLevel>,
    ) -> RepairSummary<'a> {
        let allowed = Vec::from_iter(allowed_playbooks(cluster, playbooks).map(|playbook| &playbook.name));
        let vip_provider = cluster.vip.as_ref().and_then(|vip| vip.provider);
        let applies = |playbook: &&Playbook| {
            let is_supported = playbook.is_supported_on(cluster.platform(), cluster.supports_ssh());
            let has_target = (!playbook.uses_hypervisor() || cluster.hypervisor.is_some())
                && (playbook.trigger.rule.layer() != StackLayer::Etcd || cluster.has_etcd())
                && playbook.fits_vip_provider(vip_provider, cluster.platform());
            // `power-on` and `power-cycle` need a confirmation in every mode.
            let needs_operator = playbook.is_manual_only() || playbook.uses_fence_agent();
            is_supported && has_target && !playbook.is_read_only() && !needs_operator
        };
        let mut summary = RepairSummary { cluster, mode: config.mode, playbooks: BTreeMap::new() };
        for playbook in playbooks.iter().filter(applies) {
            let obstacle = missing_access(cluster, playbook, talos_access)
                .or_else(|| missing_permission(cluster, playbook, allowed.contains(&&playbook.name)))
                .or((config.mode == OperatingMode::Observe).then_some(Obstacle::ObserveMode));
            summary.playbooks.entry(obstacle).or_default().push(&playbook.name);
        }
        summary
    }

    /// Returns a warning if the mode, the permissions and the credentials contradict each other.
    pub(super) fn warning(&self) -> Option<String> {
        let ClusterConfig { name, allowed_playbooks, allowed_simulation_only_playbooks, .. } = self.cluster;
        let listed = || allowed_playbooks.iter().chain(allowed_simulation_only_playbooks);
        let has_listed = |names: &Vec<&str>| listed().any(|listed| names.contains(&listed.as_str()));
        let mut of_listed = self.playbooks.iter().filter(|(_, names)| has_listed(names)).filter_map(|(key, _)| *key);
        let mode = self.mode;
        if mode == OperatingMode::Observe {
            let text = format!("cluster \"{name}\" allows repairs, but the mode is `observe`, so none runs");
            return of_listed.next().map(|_| text);
        }
        match of_listed.find(|obstacle| obstacle.is_missing_credential()) {
            Some(obstacle) => Some(format!("cluster \"{name}\" allows repairs, but {}", obstacle.describe())),
            None if self.playbooks.contains_key(&None) => None,
            None => Some(format!("the mode is `{mode}`, but no repair can run in cluster \"{name}\"; see `arm`")),
        }
    }

    pub(super) fn paragraphs(&self) -> Vec<String> {
        let name = &self.cluster.name;
        let runnable = self.playbooks.get(&None).map_or("no repair".to_owned(), |names| names.join(", "));
        let condition = if self.mode == OperatingMode::Ask { " after an approval" } else { " automatically" };
        let blocked = self.playbooks.iter().filter_map(|(obstacle, names)| {
            Some(format!("It cannot run these, because {}: {}.", (*obstacle)?.describe(), names.join(", ")))
        });
        [format!("In cluster \"{name}\", defib can run{condition}: {runnable}.")].into_iter().chain(blocked).collect()
    }
}

fn missing_access(
    cluster: &ClusterConfig,
    playbook: &Playbook,
    talos_access: Option<NodeAccessLevel>,
) -> Option<Obstacle> {
    let step = playbook.mutating_step()?;
    let is_too_weak = |access: Option<NodeAccessLevel>| access.is_some() && access < step.required_node_access();
    let has_node_access = cluster.talos_credential.is_some() || cluster.ssh.is_some();
    // Without Talos, only etcd itself can confirm the quorum.
    let needs_etcd_credential = step.uses_etcd_credential()
        || cluster.has_etcd() && cluster.talos_credential.is_none() && !playbook.only_raises_cpu_weight();
    let has_write_token = cluster.hypervisor.as_ref().is_some_and(|host| host.proxmox.write_token.is_some());
    let obstacles = [
        (!has_node_access && !playbook.uses_hypervisor(), Obstacle::NoNodeAccess),
        (is_too_weak(talos_access), Obstacle::ReadOnlyTalosRole),
        (is_too_weak(cluster.ssh.as_ref().map(SshConfig::access_level)), Obstacle::ReadOnlySshKey),
        (needs_etcd_credential && cluster.etcd_credential.is_none(), Obstacle::NoEtcdCredential),
        (playbook.uses_hypervisor() && !has_write_token, Obstacle::NoVmWriteToken),
    ];
    obstacles.into_iter().find_map(|(applies, obstacle)| applies.then_some(obstacle))
}

fn missing_permission(cluster: &ClusterConfig, playbook: &Playbook, is_allowed: bool) -> Option<Obstacle> {
    if is_allowed {
        let defragments = matches!(playbook.mutating_step(), Some(Action::DefragmentEtcd { .. }));
        return (defragments && cluster.defragment_window.is_none()).then_some(Obstacle::NoDefragmentWindow);
    }
    let evidence = playbook.test_evidence;
    let evidence = if cluster.ssh.is_some() { evidence.for_ssh_platform(cluster.platform()) } else { evidence };
    Some(if evidence.is_lab_tested_or_read_only() { Obstacle::NotAllowed } else { Obstacle::NotAllowedAndUnproven })
}
