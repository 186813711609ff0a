//! Adapts a diagnosis rule's troubleshooting steps to a cluster's distribution, datastore, hypervisor and credentials.
//!
//! A rule has steps for Talos and for kubeadm, and assumes stacked etcd and Proxmox VE. A kubeadm step that depends on
//! the distribution has a `StepTopic` (its purpose), and each other distribution has one file with its steps by topic.
//! `tests.rs` fails if a rule shows a command, path or unit that the cluster does not have.

mod by_node_condition;
mod etcd_service;
mod generic;
mod k0s;
mod k3s;
mod missing_access;
mod observed_node_condition;
mod rancher;
mod rke2;
#[cfg(test)]
mod tests;
mod topic;

pub(super) use self::by_node_condition::FIX_SERVICE_ERROR;
pub(crate) use self::observed_node_condition::observed_node_conditions;
pub use self::observed_node_condition::{ObservedNodeCondition, WorkingApiEvidence};
use self::topic::StepTopic;
use super::{DiagnosisRule, RuleTag, TemplateVars};
use crate::finding::StackLayer;
use crate::interface::settings::{ClusterSettings, ControlPlaneTopology, Datastore, NodeRoles};
use crate::observation::{ProbeConfigPrerequisite, ProbeKind};
use crate::platform::Platform;

/// The facts about a cluster that decide which steps apply. The default is kubeadm with stacked etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterEnvironment {
    pub platform: Platform,
    pub datastore_location: DatastoreLocation,
    /// `false` also for a Talos cluster that defib monitors with only a kubeconfig.
    pub has_talos_credential: bool,
    pub uses_ssh: bool,
    /// defib uses the operator's kubeconfig, and has no credential of its own.
    pub uses_kubectl_credential: bool,
    pub has_proxmox: bool,
}

/// Where an operator finds the datastore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DatastoreLocation {
    /// The distribution runs etcd next to each API server.
    #[default]
    Stacked,
    /// A systemd service runs etcd next to each of kubeadm's API servers, as with kubespray.
    HostService,
    /// etcd runs elsewhere, or defib does not know where. Nothing is known about how it was installed.
    External,
    /// There is no etcd.
    Sql,
}

/// A command of a manual etcd restore. Both texts are rendered with [`TemplateVars`], for the node to restore from.
#[derive(Clone, Copy, Debug)]
pub struct RestoreStep {
    pub purpose: &'static str,
    pub command: &'static str,
}

/// What defib knows about operating one distribution.
struct DistributionSteps {
    /// A topic that is missing here gets the generic step.
    by_topic: &'static [(StepTopic, &'static str)],
    unneeded_topics: &'static [StepTopic],
    restore: &'static [RestoreStep],
}

const CHECK_SQL_DATASTORE: &str = "Check the SQL datastore. For SQLite or dqlite, check free space and disk latency \
    on the control plane nodes. For an external database, check that it is running and that the nodes can reach it.";

const CHECK_EXTERNAL_DATASTORE: &str =
    "If the `etcd` check fails, check that the datastore is running and that {node} can reach it.";

impl ClusterEnvironment {
    /// The environment that the rules' Talos steps assume, and that of the simulator.
    pub const TALOS_ON_PROXMOX: ClusterEnvironment = ClusterEnvironment {
        platform: Platform::Talos,
        datastore_location: DatastoreLocation::Stacked,
        has_talos_credential: true,
        uses_ssh: false,
        uses_kubectl_credential: false,
        has_proxmox: true,
    };

    /// Returns the environment of a cluster without a Talos credential or a hypervisor.
    pub fn new(platform: Platform, topology: &ControlPlaneTopology) -> ClusterEnvironment {
        let has_separate_roles = topology.node_roles.values().any(|roles| *roles != NodeRoles::Stacked);
        // defib cannot monitor the etcd of k0s, which listens only on loopback, but that etcd is still stacked.
        let is_stacked_k0s = platform == Platform::K0s && !has_separate_roles;
        let datastore_location = if topology.datastore == Some(Datastore::Sql) {
            DatastoreLocation::Sql
        } else if platform == Platform::Kubeadm && topology.is_etcd_service && topology.is_stacked() {
            DatastoreLocation::HostService
        } else if platform == Platform::Talos || is_stacked_k0s || topology.is_stacked() {
            DatastoreLocation::Stacked
        } else {
            DatastoreLocation::External
        };
        ClusterEnvironment { platform, datastore_location, ..ClusterEnvironment::default() }
    }

    pub fn from_settings(settings: &ClusterSettings) -> ClusterEnvironment {
        ClusterEnvironment {
            has_talos_credential: settings.enabled_probes.contains(&ProbeKind::NodeServices)
                && settings.ssh_access.is_none(),
            uses_ssh: settings.ssh_access.is_some(),
            has_proxmox: settings.enabled_probes.contains(&ProbeKind::HypervisorVm),
            ..ClusterEnvironment::new(settings.platform, &settings.topology)
        }
    }

    /// Returns every possible environment, so that tests can check all steps.
    pub fn all() -> Vec<ClusterEnvironment> {
        use DatastoreLocation::{External, HostService, Sql, Stacked};
        let mut all = Vec::new();
        for has_proxmox in [true, false] {
            all.push(ClusterEnvironment { has_proxmox, ..ClusterEnvironment::TALOS_ON_PROXMOX });
            for platform in Platform::ALL {
                let locations = match platform {
                    Platform::Talos => &[Stacked][..],
                    Platform::Kubeadm => &[Stacked, HostService, External, Sql],
                    _ => &[Stacked, External, Sql],
                };
                for &datastore_location in locations {
                    let environment =
                        ClusterEnvironment { platform, datastore_location, has_proxmox, ..Default::default() };
                    all.extend([environment, ClusterEnvironment { uses_kubectl_credential: true, ..environment }]);
                    if platform.kubelet_unit().is_some() {
                        all.push(ClusterEnvironment { uses_ssh: true, ..environment });
                    }
                }
            }
        }
        all
    }

    /// Returns the platform whose commands apply to etcd.
    pub fn etcd_platform(self) -> Platform {
        if self.datastore_location == DatastoreLocation::Stacked { self.platform } else { Platform::Other }
    }

    /// Returns the commands that restore the quorum from one node's data. Empty unless the distribution has its own
    /// command for that.
    pub fn etcd_restore_steps(self) -> &'static [RestoreStep] {
        distribution_steps(self.etcd_platform()).map_or(&[], |steps| steps.restore)
    }

    /// Returns the step that applies in place of `step`, or `None` if no step is needed.
    fn adapt_step(self, rule_platform: Platform, step: &'static str) -> Option<&'static str> {
        let step = missing_access::adapt_step(self, step)?;
        let Some(topic) = StepTopic::of_step(step) else { return Some(step) };
        if self.datastore_location == DatastoreLocation::Sql && topic.is_about_datastore() {
            return Some(CHECK_SQL_DATASTORE);
        }
        let uses_etcd_files = topic.is_about_datastore() || topic == StepTopic::IssueCredentials;
        let platform = if uses_etcd_files { self.etcd_platform() } else { rule_platform };
        if self.datastore_location == DatastoreLocation::HostService
            && let Some(step) = etcd_service::step_for(topic, platform == self.etcd_platform())
        {
            return Some(step);
        }
        if matches!(platform, Platform::Talos | Platform::Kubeadm) {
            return Some(step);
        }
        let own_steps = distribution_steps(platform);
        if own_steps.is_some_and(|steps| steps.unneeded_topics.contains(&topic)) {
            return None;
        }
        let mut candidates = own_steps.into_iter().flat_map(|steps| steps.by_topic).chain(generic::STEPS);
        candidates.find(|(candidate, _)| *candidate == topic).map(|(_, step)| *step)
    }
}

/// Returns `None` if the rules have the platform's steps, or if only the generic steps apply.
fn distribution_steps(platform: Platform) -> Option<&'static DistributionSteps> {
    match platform {
        Platform::K3s => Some(&*k3s::STEPS),
        Platform::Rke2 => Some(&*rke2::STEPS),
        Platform::K0s => Some(&k0s::STEPS),
        Platform::Talos | Platform::Kubeadm | Platform::Other => None,
    }
}

/// Whether a step template only prepares the step that follows it.
pub fn is_setup_step(template: &str) -> bool {
    let distributions = Platform::ALL.into_iter().filter_map(distribution_steps).flat_map(|steps| steps.by_topic);
    StepTopic::of_step(template) == Some(StepTopic::SetUpEtcdctl)
        || etcd_service::step_for(StepTopic::SetUpEtcdctl, true) == Some(template)
        || distributions.chain(generic::STEPS).any(|entry| *entry == (StepTopic::SetUpEtcdctl, template))
}

/// Applies [`name_kubelet_service`] to the title of `kubelet-down`.
pub fn adapt_title_to_platform(title: String, rule_name: &str, platform: Option<Platform>) -> String {
    if rule_name == super::machine::kubelet_down::RULE.name { name_kubelet_service(title, platform) } else { title }
}

/// Replaces "the kubelet" with the k3s or RKE2 service, which runs much more than the kubelet.
pub fn name_kubelet_service(text: String, platform: Option<Platform>) -> String {
    let unit = platform.filter(|platform| platform.is_k3s_or_rke2()).and_then(Platform::kubelet_unit);
    match unit.and_then(|unit| unit.strip_suffix(".service")) {
        Some(service) => text.replacen("the kubelet", &format!("the {service} service"), 1),
        None => text,
    }
}

impl DiagnosisRule {
    /// Whether the finding can open with the node access that defib has in this environment.
    pub fn can_open_in(&self, environment: ClusterEnvironment) -> bool {
        if self.has_tag(RuleTag::RequiresTalos) {
            return environment.has_talos_credential;
        }
        if self.has_tag(RuleTag::RequiresSsh) {
            return environment.uses_ssh;
        }
        let is_from_node = |kind: &ProbeKind| {
            let requirement = kind.spec().config_prerequisite;
            matches!(requirement, ProbeConfigPrerequisite::NodeAccess | ProbeConfigPrerequisite::LogReceiver)
        };
        let needs_node_access = self.has_tag(RuleTag::RequiresNodeAccess)
            || !self.probe_kinds.is_empty() && self.probe_kinds.iter().all(is_from_node);
        !needs_node_access || environment.has_talos_credential || environment.uses_ssh
    }

    /// Returns the templates of the operator's steps for a cluster, without those that `vars` shows to be unnecessary.
    pub fn next_steps(&self, environment: ClusterEnvironment, vars: &TemplateVars<'_>) -> Vec<&'static str> {
        let is_etcd_rule = self.layer() == StackLayer::Etcd;
        if is_etcd_rule && environment.datastore_location == DatastoreLocation::Sql {
            return vec![CHECK_SQL_DATASTORE];
        }
        let platform = if is_etcd_rule { environment.etcd_platform() } else { environment.platform };
        let templates = if let Some(steps) =
            self.steps_for_conditions(vars.observed_node_conditions, platform == Platform::Talos)
        {
            steps
        } else if platform == Platform::Talos || self.kubeadm_steps_override.is_empty() {
            self.troubleshooting_steps
        } else {
            self.kubeadm_steps_override
        };
        let mut steps = Vec::new();
        for step in templates.iter().filter(|step| vars.is_step_needed(step)) {
            if let Some(step) = environment.adapt_step(platform, step)
                && !steps.contains(&step)
            {
                steps.push(step);
            }
        }
        // Without etcd findings, this is the only sign of a failed datastore.
        if self.name == super::apiserver::not_ready::RULE.name {
            match environment.datastore_location {
                DatastoreLocation::Stacked | DatastoreLocation::HostService => {}
                DatastoreLocation::External => steps.push(CHECK_EXTERNAL_DATASTORE),
                DatastoreLocation::Sql => steps.push(CHECK_SQL_DATASTORE),
            }
        }
        steps
    }
}
