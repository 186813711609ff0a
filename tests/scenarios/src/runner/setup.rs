//! Parses the clauses of a scenario's first line into settings, as in `cluster prod: cp1 cp2 cp3; vip; act`.
//!
//! The operating mode says whether defib only observes, asks before a repair, or acts on its own. An `armed` playbook
//! is allowed to run.

use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::settings::{ClusterSettings, Datastore, NodeRoles, OperatingMode, VipProvider};
use defib_engine::observation::{Job, NodeAccessLevel, NodeName, ProbeConfigPrerequisite, ProbeKind};
use defib_engine::platform::Platform;
use defib_engine::playbook::Playbook;
use defib_engine::safety::maintenance_window::MaintenanceWindow;

use super::credentials;
use crate::world::parse_number;

/// The settings and credentials with which a scenario starts.
pub(super) struct ClusterSetup {
    pub(super) fleet_settings: FleetSettings,
    pub(super) cluster_settings: ClusterSettings,
    /// There is no credential for etcd itself.
    pub(super) queries_etcd_through_talos: bool,
    pub(super) configured_credentials: credentials::CredentialSet,
    /// Probe kinds without a credential, which only check whether a port accepts connections.
    pub(super) connect_only_probes: Vec<ProbeKind>,
    /// The Kubernetes credential has the permissions that `defib init` grants.
    pub(super) can_read_api_objects: bool,
}

impl ClusterSetup {
    pub(super) fn new(nodes: Vec<NodeName>, playbooks: Vec<Playbook>) -> ClusterSetup {
        let enabled_probes = ProbeKind::kinds_enabled_by_default()
            .filter(|kind| *kind != ProbeKind::Vip)
            .chain([ProbeKind::ComponentReport, ProbeKind::ControlPlaneObjects])
            .collect();
        ClusterSetup {
            fleet_settings: FleetSettings { playbooks, ..FleetSettings::default() },
            cluster_settings: ClusterSettings { nodes, enabled_probes, ..ClusterSettings::default() },
            queries_etcd_through_talos: false,
            configured_credentials: credentials::CREDENTIAL_NAMES.to_vec(),
            connect_only_probes: Vec::new(),
            can_read_api_objects: false,
        }
    }

    pub(super) fn apply_clause(&mut self, clause: &str) -> Result<(), String> {
        let settings = &mut self.fleet_settings;
        let cluster_settings = &mut self.cluster_settings;
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["vip"] => drop(cluster_settings.enabled_probes.insert(ProbeKind::Vip)),
            ["vip-provider", "talos"] => cluster_settings.vip_provider = Some(VipProvider::Talos),
            ["vip-provider", "load-balancer"] => cluster_settings.vip_provider = Some(VipProvider::LoadBalancer),
            ["vip-provider", "kube-vip"] => cluster_settings.vip_provider = Some(VipProvider::KubeVip),
            ["logs"] => drop(cluster_settings.enabled_probes.insert(ProbeKind::ReceivedLogs)),
            ["snapshots"] => drop(cluster_settings.enabled_probes.insert(ProbeKind::Snapshots)),
            // defib checks the health of its own subsystems, such as alerting.
            ["safety", "nets"] => drop(cluster_settings.enabled_probes.insert(ProbeKind::DefibSubsystems)),
            // The configuration lists the playbook, but does not allow it to run.
            ["in", "vain", name] => {
                cluster_settings.disallowed_playbook_reasons.push(format!("defib will not run {name} automatically"))
            }
            ["hypervisor"] => cluster_settings
                .enabled_probes
                .extend(ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::Hypervisor)),
            // Cluster API also manages the machines.
            ["others", "at", "work"] => cluster_settings
                .enabled_probes
                .extend(ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::ClusterApiManagementCluster)),
            ["etcd", "through", "talos"] => self.query_etcd_through_talos(),
            // Addresses outside the cluster, with which defib tests its own network.
            ["canaries", count] => {
                let count: usize = parse_number(count)?;
                settings.network_check_addresses = (1..=count).map(|number| format!("192.0.2.25{number}")).collect();
            }
            ["jobs"] => cluster_settings.enabled_probes.extend(Job::ALL.iter().map(|job| job.probe())),
            ["api", "permissions"] => self.can_read_api_objects = true,
            ["ssh", "reader"] => self.use_ssh(NodeAccessLevel::Read),
            ["ssh", "operator"] => self.use_ssh(NodeAccessLevel::RestartAndReboot),
            ["observe"] => settings.mode = OperatingMode::Observe,
            ["ask"] => settings.mode = OperatingMode::Ask,
            ["act"] => settings.mode = OperatingMode::Act,
            ["armed", "everything"] => {
                cluster_settings.allowed_playbooks =
                    settings.playbooks.iter().map(|playbook| playbook.name.clone()).collect()
            }
            ["credentials", names @ ..] => self.set_credentials(names)?,
            ["armed", names @ ..] => {
                cluster_settings.allowed_playbooks = names.iter().map(ToString::to_string).collect()
            }
            ["maintenance", day, from, "to", to, scope] => {
                cluster_settings.maintenance_windows.push(parse_window(day, from, to, scope)?)
            }
            ["defragment", day, from, "to", to] => {
                cluster_settings.defragment_window = Some(parse_window(day, from, to, "everything")?)
            }
            ["threshold", finding, key, value] => {
                let rule = diagnosis::find_rule(finding).ok_or_else(|| format!("unknown finding `{finding}`"))?;
                defib_config::override_threshold(&mut cluster_settings.threshold_overrides, rule, key, value)?;
            }
            ["without", kinds @ ..] => {
                for name in kinds {
                    let kind = ProbeKind::from_name(name).ok_or_else(|| format!("unknown probe `{name}`"))?;
                    cluster_settings.enabled_probes.remove(&kind);
                }
            }
            words => {
                apply_topology_clause(cluster_settings, words).ok_or(format!("unknown cluster clause `{clause}`"))?
            }
        }
        Ok(())
    }

    fn query_etcd_through_talos(&mut self) {
        self.queries_etcd_through_talos = true;
        self.cluster_settings.enabled_probes.retain(|kind| {
            !matches!(
                kind.spec().config_prerequisite,
                ProbeConfigPrerequisite::EtcdCredential | ProbeConfigPrerequisite::EtcdMetricsPort
            )
        });
    }

    /// Replaces the Talos credential with SSH keys.
    fn use_ssh(&mut self, access: NodeAccessLevel) {
        self.configured_credentials.retain(|name| *name != "talos");
        self.can_read_api_objects = true;
        self.cluster_settings.ssh_access = Some(access);
        self.cluster_settings.enabled_probes.extend([ProbeKind::CertificateFiles, ProbeKind::NodeCounters]);
    }

    /// Keeps only the probes that are possible with these credentials.
    fn set_credentials(&mut self, names: &[&str]) -> Result<(), String> {
        self.configured_credentials = credentials::parse_credentials(names)?;
        let uses_ssh = self.cluster_settings.ssh_access.is_some();
        self.queries_etcd_through_talos = !names.contains(&"etcd") && names.contains(&"talos") && !uses_ssh;
        let is_possible = |kind: &ProbeKind| match kind.spec().config_prerequisite {
            // Unlike Talos, the node script does not query etcd.
            ProbeConfigPrerequisite::EtcdOrTalosCredential if uses_ssh => names.contains(&"etcd"),
            prerequisite => credentials::credentials_meet_prerequisite(names, prerequisite),
        };
        for kind in &self.cluster_settings.enabled_probes {
            if kind.works_without_credential() && !is_possible(kind) {
                self.connect_only_probes.push(*kind);
            }
        }
        self.cluster_settings.enabled_probes.retain(is_possible);
        Ok(())
    }
}

/// Applies `distribution k3s`, `datastore sql`, `fence NODE…` or `external etcd NODE…`. Returns `None` for any other.
fn apply_topology_clause(settings: &mut ClusterSettings, words: &[&str]) -> Option<()> {
    match words {
        ["distribution", keyword] => {
            settings.platform = Platform::from_keyword(keyword)?;
            settings.topology.distribution = Some(settings.platform);
        }
        ["datastore", keyword] => {
            settings.topology.datastore = Some(Datastore::from_keyword(keyword)?);
            if *keyword == "sql" && settings.enabled_probes.contains(&ProbeKind::Apiserver) {
                settings.enabled_probes.insert(ProbeKind::DatastoreCompaction);
            }
        }
        ["fence", nodes @ ..] => {
            settings.enabled_probes.insert(ProbeKind::Power);
            settings.topology.nodes_with_fence_agent = nodes.iter().map(ToString::to_string).collect();
        }
        ["etcd-deployment", "service"] => settings.topology.is_etcd_service = true,
        ["external", "etcd", etcd_nodes @ ..] => {
            settings.topology.datastore = Some(Datastore::Etcd);
            for node in &settings.nodes {
                let runs_etcd = etcd_nodes.contains(&node.as_str());
                let roles = if runs_etcd { NodeRoles::EtcdOnly } else { NodeRoles::ApiserverOnly };
                settings.topology.node_roles.insert(node.clone(), roles);
            }
        }
        _ => return None,
    }
    Some(())
}

/// Parses `thu 00:10 to 00:20 disruptive`, in UTC.
fn parse_window(day: &str, from: &str, to: &str, scope: &str) -> Result<MaintenanceWindow, String> {
    let minutes = |text: &str| {
        let (hours, minutes) = text.split_once(':')?;
        Some(hours.parse::<u64>().ok()? * 60 + minutes.parse::<u64>().ok()?)
    };
    let invalid = || format!("`{day} {from} to {to} {scope}` is not a maintenance window");
    let start_min = minutes(from).ok_or_else(invalid)?;
    let end_min = minutes(to).ok_or_else(invalid)?;
    if start_min >= end_min {
        return Err(invalid());
    }
    let mut start_weekdays = [false; 7];
    let names = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
    let day_index = names.iter().position(|name| *name == day).ok_or_else(invalid)?;
    start_weekdays[day_index] = true;
    Ok(MaintenanceWindow {
        start_weekdays,
        start_time_of_day: Duration::from_secs(start_min * 60),
        duration: Duration::from_secs((end_min - start_min) * 60),
        utc_offset_minutes: 0,
        utc_offset_transitions: Vec::new(),
        min_blocked_risk_level: match scope {
            "everything" => ActionRiskLevel::AffectsOneService,
            "disruptive" => ActionRiskLevel::InterruptsMachine,
            _ => return Err(invalid()),
        },
        description: format!("{day} {from} to {to} UTC"),
    })
}
