//! The simulated cluster of a scenario (a test script): a table of probe responses, which the script sets with lines
//! of the form `SUBJECT: clause, clause`.
//!
//! Nothing is derived: a scenario states everything that an observer would see. Only latency is modeled (2 ms, or the
//! deadline for a timeout), not the consequences of a response.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::interface::settings::ControlPlaneTopology;
use defib_engine::observation::{
    BackupVerdict, CountedObjects, CredentialInfo, DefibSubsystemHealth, NodeName, ProbeConfigPrerequisite, ProbeData,
    ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget, ReceivedLogsSummary, SnapshotInfo, SnapshotStatus,
    TimeoutStage, UnknownStateCause, VipStatus,
};
use defib_engine::platform::{Platform, talos};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::api_objects::SimApiObjects;
use super::component_evidence::SimLogsAndConfigs;
use super::credentials::{self, CREDENTIAL_NAMES, CredentialSet};
use super::hypervisor::SimHypervisors;
use super::jobs::SimJobs;
use super::leases::SimNodeLeases;
use super::node::SimNode;
use super::probe_response::{SimResponse, parse_response};
use super::systemd_units::start_of_last_unit_clause;
use super::workers::SimWorkers;

/// The wall clock at 00:00.0: the first of January 2026.
pub(crate) const START_UNIX_MS: i64 = 1_767_225_600_000;
/// The lifetime of certificates.
pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
pub(super) const RESPONSE_LATENCY: Duration = Duration::from_millis(2);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

const PROBES_NEEDING_QUORUM: [ProbeKind; 3] =
    [ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdNodeLeases, ProbeKind::LeaderLeasesFromEtcd];

/// Everything that a probe could see.
pub(crate) struct ScenarioWorld {
    /// Set if defib reaches the nodes over SSH.
    pub(crate) ssh_platform: Option<Platform>,
    pub(super) nodes: BTreeMap<NodeName, SimNode>,
    pub(super) topology: ControlPlaneTopology,
    hypervisors: SimHypervisors,
    vip: SimResponse,
    /// Set if the endpoint is a name for this node's own address.
    endpoint_node: Option<NodeName>,
    /// Set if the endpoint is a load balancer instead of a VIP.
    pub(super) load_balancer_port: Option<u16>,
    /// The response of the outside addresses with which defib tests its own connectivity.
    network_checks: SimResponse,
    pub(super) is_quorum_lost: bool,
    pub(super) node_leases: SimNodeLeases,
    workers: SimWorkers,
    jobs: SimJobs,
    pub(super) api_objects: SimApiObjects,
    is_defib_isolated: bool,
    /// Added to the time of every successful probe.
    link_delay: Duration,
    vip_holder: NodeName,
    is_vip_holder_ready: bool,
    credentials: Vec<CredentialInfo>,
    /// The credentials that defib has in this run.
    pub(super) configured_credentials: CredentialSet,
    snapshots: SnapshotStatus,
    pub(crate) logs_and_configs: SimLogsAndConfigs,
    defib_subsystem_health: DefibSubsystemHealth,
}

impl ScenarioWorld {
    /// Creates a healthy world.
    pub(crate) fn new(
        nodes: &[NodeName],
        topology: ControlPlaneTopology,
        configured_credentials: CredentialSet,
    ) -> ScenarioWorld {
        let node = |(index, name): (usize, &NodeName)| (name.clone(), SimNode::new(index as u64 + 1, name));
        ScenarioWorld {
            ssh_platform: None,
            nodes: nodes.iter().enumerate().map(node).collect(),
            hypervisors: SimHypervisors::new(nodes),
            vip: SimResponse::Healthy,
            endpoint_node: None,
            load_balancer_port: None,
            network_checks: SimResponse::Healthy,
            is_quorum_lost: false,
            node_leases: SimNodeLeases { total_count: 6, ..SimNodeLeases::default() },
            workers: SimWorkers::default(),
            jobs: SimJobs::default(),
            api_objects: SimApiObjects::default(),
            is_defib_isolated: false,
            link_delay: Duration::ZERO,
            vip_holder: nodes.iter().find(|node| topology.runs_apiserver(node)).cloned().unwrap_or_default(),
            is_vip_holder_ready: true,
            topology,
            credentials: credentials::initial_credentials(&configured_credentials),
            configured_credentials,
            snapshots: fresh_snapshots(MonotonicTime(0)),
            logs_and_configs: SimLogsAndConfigs::default(),
            defib_subsystem_health: DefibSubsystemHealth::default(),
        }
    }

    pub(crate) fn heal(&mut self) {
        self.vip = SimResponse::Healthy;
        self.network_checks = SimResponse::Healthy;
        self.is_quorum_lost = false;
        self.is_defib_isolated = false;
        self.link_delay = Duration::ZERO;
        self.is_vip_holder_ready = true;
        self.credentials = credentials::initial_credentials(&self.configured_credentials);
        self.node_leases.stopped_count = 0;
        self.node_leases.renewal_stopped_at_by_node.clear();
        self.workers = SimWorkers::default();
        self.jobs = SimJobs::default();
        let nodes: Vec<NodeName> = self.nodes.keys().cloned().collect();
        self.hypervisors = SimHypervisors::new(&nodes);
        self.nodes.values_mut().for_each(SimNode::heal);
        self.api_objects.heal();
        self.logs_and_configs.clear_logs();
    }

    /// Applies a `SUBJECT: clause, clause` line from `now` on.
    pub(crate) fn apply_line(&mut self, subject: &str, clauses: &str, now: MonotonicTime) -> Result<(), String> {
        // A quoted log line may contain commas, so it must be the last clause.
        let quoted = match subject.rsplit(' ').next() {
            Some("kernel") => Some(0),
            Some("systemd") => Some(start_of_last_unit_clause(clauses)),
            _ => clauses.find("says "),
        };
        let (plain, quoted) = clauses.split_at(quoted.unwrap_or(clauses.len()));
        for clause in plain.split(',').chain([quoted]).map(str::trim).filter(|clause| !clause.is_empty()) {
            let is_recognized = match subject.split_once(' ') {
                None if subject == "jobs" => self.jobs.apply_clause(None, clause)?,
                Some((node, "jobs")) => self.jobs.apply_clause(Some(node), clause)?,
                None | Some(("node", "leases")) => self.set_cluster_wide(subject, clause, now)?,
                // `our` means defib's own. Its `safety nets` are subsystems such as alerting.
                Some(("our", "snapshots")) => self.set_snapshots(clause, now)?,
                Some(("our", "safety nets")) => self.set_defib_subsystem_health(clause),
                Some(("our", target_service)) => self.set_credential(target_service, clause, now)?,
                Some(("worker", name) | (name, "node")) if self.node_leases.apply_node_clause(name, clause, now) => {
                    true
                }
                Some(("worker", name)) => self.workers.apply_worker_clause(name, clause, now)?,
                Some((node, "node")) => self.workers.apply_control_plane_clause(node, clause),
                Some((host, "host")) => self.hypervisors.apply_host_clause(host, clause)?,
                Some((node, "vm")) => self.hypervisors.apply_vm_clause(node, clause, wall_clock_at(now))?,
                Some((node, pod)) if pod.ends_with(" pod") && self.nodes.contains_key(node) => {
                    self.api_objects.apply_pod_clause(node, pod, clause, now)
                }
                Some((node, component)) => {
                    let node = self.nodes.get_mut(node).ok_or_else(|| format!("there is no node {node}"))?;
                    node.apply_clause(component, clause, now)?
                }
            };
            if !is_recognized {
                return Err(format!("unknown clause `{clause}` for {subject}"));
            }
        }
        self.api_objects.update_leases(&self.nodes, !self.is_quorum_lost, now);
        Ok(())
    }

    fn set_cluster_wide(&mut self, subject: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match (subject, clause) {
            ("vip", _) if clause.starts_with("held by ") => {
                self.vip_holder = clause["held by ".len()..].to_owned();
            }
            ("vip", _) if clause.starts_with("address of ") => {
                self.endpoint_node = clause.strip_prefix("address of ").map(str::to_owned);
            }
            ("vip", _) if clause.starts_with("lease") => {
                return Ok(self.api_objects.apply_vip_lease_clause(clause, now));
            }
            ("vip", "load balancer") => self.load_balancer_port = Some(8_443),
            ("vip", "not ready" | "ready") => self.is_vip_holder_ready = clause == "ready",
            ("vip", _) => self.vip = parse_response(clause)?,
            // `canaries` are the connectivity test addresses, `well` means healthy, and `observer` is defib itself.
            ("canaries", _) => self.network_checks = parse_response(clause)?,
            ("quorum", "lost" | "well") => self.is_quorum_lost = clause == "lost",
            // Leases that `move` are being renewed.
            ("node leases", "move") => {
                self.node_leases.stopped_count = 0;
                self.node_leases.has_scripted_renewals = true;
            }
            ("node leases", _) => {
                let stopped = clause.strip_suffix(" of 6 stop").and_then(|count| count.parse().ok());
                self.node_leases.stopped_count = stopped.ok_or("expected `renewed` or `N of 6 stale`")?;
                self.node_leases.stopped_at = now;
            }
            ("observer", "cut off" | "connected") => self.is_defib_isolated = clause == "cut off",
            ("observer", _) if clause.starts_with("link delay ") => {
                self.link_delay = parse_duration(&clause["link delay ".len()..])?;
            }
            ("quorum" | "observer", _) => return Ok(false),
            _ => return Err(format!("unknown subject `{subject}`")),
        }
        Ok(true)
    }

    fn set_snapshots(&mut self, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["none"] => self.snapshots.newest_snapshot = None,
            ["taken"] => {
                self.snapshots.newest_snapshot =
                    Some(SnapshotInfo { taken_at: wall_clock_at(now), size_bytes: 40_000_000 })
            }
            ["last", "good", kind @ ("plain" | "encrypted")] => {
                self.snapshots.last_good_at = Some(wall_clock_at(now));
                self.snapshots.is_last_good_encrypted = *kind == "encrypted";
            }
            ["empty"] => self.snapshots.newest_verdict = Some(BackupVerdict::Empty),
            ["shrunk"] => {
                self.snapshots.newest_verdict =
                    Some(BackupVerdict::LostObjects { before: 900, after: 300, kind: CountedObjects::All })
            }
            ["good"] => self.snapshots.newest_verdict = Some(BackupVerdict::Good),
            ["damaged", files @ ..] => self.snapshots.damaged_files = files.iter().map(ToString::to_string).collect(),
            ["future", files @ ..] => self.snapshots.future_files = files.iter().map(ToString::to_string).collect(),
            [state @ ("encrypted" | "unencrypted")] => self.snapshots.is_upload_withheld = *state == "unencrypted",
            ["uploaded"] => self.snapshots.upload_error = None,
            ["upload", "fails", reason @ ..] => self.snapshots.upload_error = Some(reason.join(" ")),
            ["every", time] => self.snapshots.interval = parse_duration(time)?,
            ["succeed"] => self.snapshots.last_error = None,
            ["fail", reason @ ..] => self.snapshots.last_error = Some(reason.join(" ")),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_defib_subsystem_health(&mut self, clause: &str) -> bool {
        match clause.strip_prefix("fail ") {
            Some(reason) => self.defib_subsystem_health.problems.push(reason.to_owned()),
            None if clause == "work" => self.defib_subsystem_health.problems.clear(),
            None => return false,
        }
        true
    }

    /// Returns what the nodes have sent to defib's log receiver, which listens from the start of the scenario.
    fn received_logs_summary(&self, sent_at: MonotonicTime) -> ReceivedLogsSummary {
        let last_line_age = |(name, node): (&NodeName, &SimNode)| {
            let last = node.last_log_line_at.unwrap_or(sent_at);
            (last > MonotonicTime(0)).then(|| (name.clone(), sent_at.duration_since(last)))
        };
        let kernel_log =
            |(name, node): (&NodeName, &SimNode)| Some((name.clone(), node.logs.forwarded_kernel_log(sent_at)?));
        let unauthenticated_kernel_logs = self.nodes.iter().filter_map(kernel_log).collect();
        ReceivedLogsSummary {
            listening_duration: sent_at.duration_since(MonotonicTime(0)),
            last_line_age: self.nodes.iter().filter_map(last_line_age).collect(),
            unauthenticated_kernel_logs,
        }
    }

    fn set_credential(&mut self, target_service: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        if !CREDENTIAL_NAMES.contains(&target_service) {
            return Err(format!("unknown credential `{target_service}`"));
        }
        // Ignore clauses about a credential that this run does not have.
        let Some(credential) = self.credentials.iter_mut().find(|candidate| candidate.target_service == target_service)
        else {
            return Ok(true);
        };
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["ends", "in", time] => credential.not_after = Some(wall_clock_at(now).later_by(parse_duration(time)?)),
            ["authority", "ends", "in", time] => {
                credential.ca_not_after = Some(wall_clock_at(now).later_by(parse_duration(time)?));
            }
            ["unreadable"] => credential.unusable_reason = Some("cannot read the file".to_owned()),
            ["readable"] => credential.unusable_reason = None,
            ["names", "the", "vip"] => credential.has_vip_as_server_address = true,
            ["has", roles @ ..] => {
                credential.groups = roles.iter().map(|role| (*role).to_owned()).collect();
                *credential = talos::with_permissions_from_talos_roles(credential.clone());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns `None` if the probe never completes. With `through_talos`, etcd is queried through the Talos API.
    pub(crate) fn probe_outcome_and_latency(
        &self,
        target: &ProbeTarget,
        kind: ProbeKind,
        sent_at: MonotonicTime,
        through_talos: bool,
    ) -> Option<(ProbeOutcome, Duration)> {
        let dialed_node = if kind == ProbeKind::Vip { self.endpoint_node.as_ref() } else { target.node() };
        let is_lost =
            |node: &SimNode| node.is_unreachable || node.state_overrides.drops_probe_by_packet_loss(kind, sent_at);
        let unreachable =
            self.is_defib_isolated || dialed_node.is_some_and(|node| self.nodes.get(node).is_none_or(is_lost));
        let needs_ready_apiserver = kind.spec().config_prerequisite == ProbeConfigPrerequisite::KubernetesObjectAccess;
        let response = match target {
            _ if needs_ready_apiserver && self.api_objects.lacks_ready_apiserver(self) => {
                SimResponse::Fails(ProbeFailure::ConnectionRefused)
            }
            ProbeTarget::WholeCluster(_) => SimResponse::Healthy,
            ProbeTarget::Node(_, node)
                if kind.spec().config_prerequisite == ProbeConfigPrerequisite::Hypervisor
                    && !self.is_defib_isolated =>
            {
                self.hypervisors.host_response(node)
            }
            ProbeTarget::Node(_, node)
                if matches!(kind, ProbeKind::ClusterApi | ProbeKind::Power) && !self.is_defib_isolated =>
            {
                self.node_response(node, kind)
            }
            _ if unreachable => SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Connect)),
            ProbeTarget::Vip(_) => self.endpoint_response(),
            ProbeTarget::NetworkCheck(_) => self.network_checks.clone(),
            ProbeTarget::Node(_, node) if through_talos => {
                let etcd_running = self
                    .nodes
                    .get(node)
                    .and_then(|node_state| node_state.service_states.get("etcd"))
                    .is_some_and(|state| state == "Running");
                credentials::etcd_response_through_talos(
                    self.node_response(node, ProbeKind::NodeServices),
                    self.node_response(node, kind),
                    etcd_running,
                )
            }
            ProbeTarget::Node(_, node) => self.node_response(node, kind),
        };
        self.outcome_of_response(response, target, kind, sent_at)
    }

    fn endpoint_response(&self) -> SimResponse {
        match (&self.vip, &self.endpoint_node) {
            (SimResponse::Healthy, Some(node)) => self.node_response(node, ProbeKind::Apiserver),
            (response, _) => response.clone(),
        }
    }

    fn outcome_of_response(
        &self,
        response: SimResponse,
        target: &ProbeTarget,
        kind: ProbeKind,
        sent_at: MonotonicTime,
    ) -> Option<(ProbeOutcome, Duration)> {
        Some(match response.resolve_alternation_at(sent_at) {
            SimResponse::ProbeStuck => return None,
            SimResponse::Healthy | SimResponse::AlternatesWithHealthy(_) => {
                let fenced = target.node().filter(|_| kind == ProbeKind::Power).and_then(|node| self.nodes.get(node));
                let latency = RESPONSE_LATENCY + fenced.map_or(Duration::ZERO, |node| node.function.fence_latency);
                let read_time = if kind == ProbeKind::ControlPlaneObjects {
                    self.api_objects.latency
                } else {
                    self.jobs.latency(kind)
                };
                (ProbeOutcome::Succeeded(self.probe_data(target, kind, sent_at)), latency + read_time + self.link_delay)
            }
            SimResponse::NameNotResolved => {
                let error = "cannot resolve api.example.org (Name or service not known)".to_owned();
                (ProbeOutcome::Unknown(UnknownStateCause::LocalError(error)), RESPONSE_LATENCY)
            }
            SimResponse::DefibOverloaded => {
                (ProbeOutcome::Unknown(UnknownStateCause::DefibOverloaded), RESPONSE_LATENCY)
            }
            SimResponse::DefibCertificateExpired => {
                let error = "the client certificate has expired".to_owned();
                (ProbeOutcome::Unknown(UnknownStateCause::LocalError(error)), RESPONSE_LATENCY)
            }
            SimResponse::Unauthorized => {
                (ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("status 401".to_owned())), RESPONSE_LATENCY)
            }
            SimResponse::Fails(failure) => {
                let latency = match failure {
                    ProbeFailure::Timeout(TimeoutStage::Connect) => CONNECT_TIMEOUT.min(kind.timeout()),
                    ProbeFailure::Timeout(_) => kind.timeout(),
                    _ => RESPONSE_LATENCY,
                };
                (ProbeOutcome::Failed(failure), latency)
            }
        })
    }

    pub(super) fn etcd_nodes(&self) -> impl Iterator<Item = &SimNode> {
        self.nodes.iter().filter(|(name, _)| self.topology.runs_etcd(name)).map(|(_, node)| node)
    }

    /// Returns the leader's member id. That is `scripted_leader_id`, or the first live member if that one is down.
    pub(super) fn etcd_leader_id(&self, scripted_leader_id: u64) -> u64 {
        let live_members = || {
            self.etcd_nodes()
                .filter(|node| !node.is_unreachable || node.is_unreachable_only_from_defib)
                .map(|node| node.number)
        };
        live_members()
            .find(|number| *number == scripted_leader_id)
            .or(live_members().next())
            .unwrap_or(scripted_leader_id)
    }

    fn node_response(&self, node: &NodeName, kind: ProbeKind) -> SimResponse {
        let response_to = |kind| self.nodes.get(node).and_then(|node| node.unhealthy_responses.get(&kind)).cloned();
        let is_sent_to_apiserver = matches!(kind, ProbeKind::ApiserverCounters | ProbeKind::ServiceAccountKeys);
        let configured =
            response_to(kind).or_else(|| response_to(ProbeKind::Apiserver).filter(|_| is_sent_to_apiserver));
        match configured {
            Some(response) => response,
            None if self.is_quorum_lost && PROBES_NEEDING_QUORUM.contains(&kind) => {
                SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Response))
            }
            None => SimResponse::Healthy,
        }
    }

    fn probe_data(&self, target: &ProbeTarget, kind: ProbeKind, sent_at: MonotonicTime) -> ProbeData {
        let node = target.node().and_then(|node| self.nodes.get(node));
        if let (ProbeTarget::Node(_, name), ProbeConfigPrerequisite::Hypervisor) =
            (target, kind.spec().config_prerequisite)
        {
            return self.hypervisors.probe_data(name, kind);
        }
        match (target, kind) {
            (ProbeTarget::Vip(_), _) => ProbeData::Vip(VipStatus {
                is_ready: match self.endpoint_node.as_ref().and_then(|node| self.nodes.get(node)) {
                    Some(node) => node.has_ready_apiserver() && !self.is_quorum_lost,
                    None => self.is_vip_holder_ready,
                },
                certificate_sha256: format!(
                    "certificate of {}",
                    self.endpoint_node.as_ref().unwrap_or(&self.vip_holder)
                ),
                connect_duration: self.link_delay,
                ..VipStatus::default()
            }),
            (_, ProbeKind::ControlPlaneObjects) => self.api_objects.probe_data(self, sent_at),
            (_, ProbeKind::ClientJobs | ProbeKind::TokenJob | ProbeKind::WorkloadJobs) => {
                self.jobs.probe_data(kind, sent_at)
            }
            (ProbeTarget::Node(_, node), ProbeKind::ComponentReport) => {
                let mut report = self.logs_and_configs.report(node, self.ssh_platform.is_none(), sent_at);
                let booted_at =
                    self.ssh_platform.and(self.nodes.get(node)).and_then(|node| node.metrics.scripted_boot_at);
                report.uptime = booted_at.map(|at| sent_at.duration_since(at));
                ProbeData::ComponentReport(report)
            }
            (ProbeTarget::WholeCluster(_), _) => match kind {
                ProbeKind::ReceivedLogs => ProbeData::ReceivedLogs(self.received_logs_summary(sent_at)),
                ProbeKind::Workers => {
                    ProbeData::Workers(self.workers.probe_data(self.nodes.keys(), &self.node_leases, sent_at))
                }
                ProbeKind::Snapshots => ProbeData::Snapshots(self.snapshots.clone()),
                ProbeKind::DefibSubsystems => ProbeData::DefibSubsystems(self.defib_subsystem_health.clone()),
                ProbeKind::NewWorkloads => ProbeData::NewWorkloads(self.logs_and_configs.facts.workloads()),
                _ => ProbeData::Credentials(self.credentials.clone()),
            },
            _ => node.map_or(ProbeData::NetworkCheck, |node| node.probe_data(kind, self, sent_at)),
        }
    }
}

pub(crate) fn wall_clock_at(now: MonotonicTime) -> UnixMs {
    UnixMs(START_UNIX_MS).later_by(now.duration_since(MonotonicTime(0)))
}

fn fresh_snapshots(now: MonotonicTime) -> SnapshotStatus {
    let newest_snapshot = Some(SnapshotInfo { taken_at: wall_clock_at(now), size_bytes: 40_000_000 });
    SnapshotStatus { interval: Duration::from_secs(6 * 3_600), newest_snapshot, ..SnapshotStatus::default() }
}

pub(crate) fn parse_number<T: std::str::FromStr>(token: &str) -> Result<T, String> {
    token.parse().map_err(|_| format!("`{token}` is not a number"))
}

/// Parses a duration such as `30s` or `2m40s`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|error| format!("`{text}` is not a duration: {error}"))
}
