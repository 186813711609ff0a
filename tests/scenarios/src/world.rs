//! The state of a scenario: a table of probe responses, set by the scenario's clauses and read by probes.
//!
//! Nothing is derived: a scenario states everything that an observer would see. Only latency is modelled (2 ms, or the
//! deadline for a timeout), not the consequences of a response.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    CredentialInfo, NodeName, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeRequirement, ProbeTarget,
    ShippedLogs, SnapshotInfo, SnapshotStatus, SubsystemHealth, TimeoutStage, UnknownCause, VipStatus,
};
use defib_engine::platform::talos;
use defib_engine::time::{MonotonicTime, UnixMs};

use super::credentials::{self, CREDENTIALS, CredentialSet};
use super::hypervisor::SimHypervisors;
use super::node::SimNode;
use super::response::{SimResponse, parse_response};
use super::workers::SimWorkers;

/// The wall clock at 00:00.0: the first of January 2026.
pub(crate) const WALL_START_MS: i64 = 1_767_225_600_000;
/// The lifetime of certificates.
pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
pub(super) const RESPONSE_LATENCY: Duration = Duration::from_millis(2);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

const QUORUM_READS: [ProbeKind; 3] =
    [ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdNodeLeases, ProbeKind::EtcdLeaders];

/// Everything that a probe could see.
pub(crate) struct ScenarioWorld {
    pub(super) nodes: BTreeMap<NodeName, SimNode>,
    hypervisors: SimHypervisors,
    vip: SimResponse,
    /// Set if the endpoint is a load balancer instead of a VIP.
    pub(super) load_balancer_port: Option<u16>,
    network_checks: SimResponse,
    pub(super) quorum_lost: bool,
    /// The number of stopped node leases, the total that were being renewed, and when they stopped.
    pub(super) leases: (u64, u64, MonotonicTime),
    workers: SimWorkers,
    observer_isolated: bool,
    /// The node that holds the VIP, and whether its API server is ready.
    vip_holder: (NodeName, bool),
    credentials: Vec<CredentialInfo>,
    /// The credentials that defib has in this run.
    held_credentials: CredentialSet,
    snapshots: SnapshotStatus,
    safety_nets: SubsystemHealth,
}

impl ScenarioWorld {
    /// Creates a healthy world.
    pub(crate) fn new(nodes: &[NodeName], held_credentials: CredentialSet) -> ScenarioWorld {
        let node = |(index, name): (usize, &NodeName)| (name.clone(), SimNode::new(index as u64 + 1, name));
        ScenarioWorld {
            nodes: nodes.iter().enumerate().map(node).collect(),
            hypervisors: SimHypervisors::new(nodes),
            vip: SimResponse::Healthy,
            load_balancer_port: None,
            network_checks: SimResponse::Healthy,
            quorum_lost: false,
            leases: (0, 6, MonotonicTime(0)),
            workers: SimWorkers::default(),
            observer_isolated: false,
            vip_holder: (nodes.first().cloned().unwrap_or_default(), true),
            credentials: credentials::initial_credentials(&held_credentials),
            held_credentials,
            snapshots: fresh_snapshots(MonotonicTime(0)),
            safety_nets: SubsystemHealth::default(),
        }
    }

    pub(crate) fn heal(&mut self) {
        (self.vip, self.network_checks, self.quorum_lost, self.observer_isolated) =
            (SimResponse::Healthy, SimResponse::Healthy, false, false);
        (self.vip_holder.1, self.credentials) = (true, credentials::initial_credentials(&self.held_credentials));
        (self.leases.0, self.workers) = (0, SimWorkers::default());
        let nodes: Vec<NodeName> = self.nodes.keys().cloned().collect();
        self.hypervisors = SimHypervisors::new(&nodes);
        self.nodes.values_mut().for_each(SimNode::heal);
    }

    /// Applies a `SUBJECT: clause, clause` line from `now` on.
    pub(crate) fn apply_line(&mut self, subject: &str, clauses: &str, now: MonotonicTime) -> Result<(), String> {
        // A quoted log line may contain commas, so it must be the last clause.
        let quoted = if subject.ends_with(" kernel") { Some(0) } else { clauses.find("says ") };
        let (plain, quoted) = clauses.split_at(quoted.unwrap_or(clauses.len()));
        for clause in plain.split(',').chain([quoted]).map(str::trim).filter(|clause| !clause.is_empty()) {
            let known = match subject.split_once(' ') {
                None => self.set_cluster_wide(subject, clause, now)?,
                Some(("node", "leases")) => self.set_cluster_wide(subject, clause, now)?,
                Some(("our", "snapshots")) => self.set_snapshots(clause, now)?,
                Some(("our", "safety nets")) => self.set_safety_nets(clause),
                Some(("our", purpose)) => self.set_credential(purpose, clause, now)?,
                Some(("worker", name)) => self.workers.apply(name, clause, now)?,
                Some((node, "node")) => self.workers.apply_control_plane(node, clause),
                Some((host, "host")) => self.hypervisors.apply_host(host, clause)?,
                Some((node, "vm")) => self.hypervisors.apply_vm(node, clause)?,
                Some((node, component)) => {
                    let node = self.nodes.get_mut(node).ok_or_else(|| format!("there is no node {node}"))?;
                    node.apply(component, clause, now)?
                }
            };
            if !known {
                return Err(format!("{subject} does not know the words `{clause}`"));
            }
        }
        Ok(())
    }

    fn set_cluster_wide(&mut self, subject: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match (subject, clause) {
            ("vip", _) if clause.starts_with("held by ") => {
                self.vip_holder.0 = clause["held by ".len()..].to_owned();
            }
            ("vip", "load balancer") => self.load_balancer_port = Some(8_443),
            ("vip", "not ready" | "ready") => self.vip_holder.1 = clause == "ready",
            ("vip", _) => self.vip = parse_response(clause)?,
            ("canaries", _) => self.network_checks = parse_response(clause)?,
            ("quorum", "lost" | "well") => self.quorum_lost = clause == "lost",
            ("node leases", "move") => self.leases.0 = 0,
            ("node leases", _) => {
                let stopped = clause.strip_suffix(" of 6 stop").and_then(|count| count.parse().ok());
                self.leases = (stopped.ok_or("node leases `move`, or `4 of 6 stop`")?, 6, now);
            }
            ("observer", "cut off" | "connected") => self.observer_isolated = clause == "cut off",
            ("quorum" | "observer", _) => return Ok(false),
            _ => return Err(format!("nothing is called {subject}")),
        }
        Ok(true)
    }

    fn set_snapshots(&mut self, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["none"] => self.snapshots.newest = None,
            ["taken"] => self.snapshots.newest = Some(SnapshotInfo { taken_at: wall_clock(now), bytes: 40_000_000 }),
            ["every", time] => self.snapshots.interval = parse_duration(time)?,
            ["succeed"] => self.snapshots.last_error = None,
            ["fail", reason @ ..] => self.snapshots.last_error = Some(reason.join(" ")),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_safety_nets(&mut self, clause: &str) -> bool {
        match clause.strip_prefix("fail ") {
            Some(reason) => self.safety_nets.problems.push(reason.to_owned()),
            None if clause == "work" => self.safety_nets.problems.clear(),
            None => return false,
        }
        true
    }

    /// Returns the log facts, as if the receiver had listened from the start.
    fn log_facts(&self, sent: MonotonicTime) -> ShippedLogs {
        let silence = |(name, node): (&NodeName, &SimNode)| {
            let last = node.last_line.unwrap_or(sent);
            (last > MonotonicTime(0)).then(|| (name.clone(), sent.since(last)))
        };
        let kernel_log =
            |(name, node): (&NodeName, &SimNode)| Some((name.clone(), node.logs.received_kernel_log(sent)?));
        let kernel = self.nodes.iter().filter_map(kernel_log).collect();
        ShippedLogs {
            listening_for: sent.since(MonotonicTime(0)),
            last_line_age: self.nodes.iter().filter_map(silence).collect(),
            kernel,
        }
    }

    fn set_credential(&mut self, purpose: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        if !CREDENTIALS.contains(&purpose) {
            return Err(format!("we have no credential for {purpose}"));
        }
        // Ignore clauses about a credential that this run does not have.
        let Some(credential) = self.credentials.iter_mut().find(|candidate| candidate.purpose == purpose) else {
            return Ok(true);
        };
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["ends", "in", time] => credential.not_after = Some(wall_clock(now).after(parse_duration(time)?)),
            ["authority", "ends", "in", time] => {
                credential.ca_not_after = Some(wall_clock(now).after(parse_duration(time)?));
            }
            ["unreadable"] => credential.problem = Some("cannot be read".to_owned()),
            ["readable"] => credential.problem = None,
            ["names", "the", "vip"] => credential.uses_vip = true,
            ["has", roles @ ..] => {
                credential.groups = roles.iter().map(|role| (*role).to_owned()).collect();
                *credential = talos::translate_credential(credential.clone());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the outcome and latency of a probe sent at `sent`, or `None` if it never returns. With `relayed`, etcd
    /// is queried through Talos.
    pub(crate) fn probe(
        &self,
        target: &ProbeTarget,
        kind: ProbeKind,
        sent: MonotonicTime,
        relayed: bool,
    ) -> Option<(ProbeOutcome, Duration)> {
        let unreachable = self.observer_isolated
            || target.node().is_some_and(|node| self.nodes.get(node).is_none_or(|n| n.unreachable));
        let answer = match target {
            ProbeTarget::Local(_) => SimResponse::Healthy,
            ProbeTarget::Node(_, node)
                if kind.spec().requires == ProbeRequirement::Hypervisor && !self.observer_isolated =>
            {
                self.hypervisors.response(node)
            }
            ProbeTarget::Node(_, node) if kind == ProbeKind::ClusterApi && !self.observer_isolated => {
                self.node_answer(node, kind)
            }
            _ if unreachable => SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Connect)),
            ProbeTarget::Vip(_) => self.vip.clone(),
            ProbeTarget::NetworkCheck(_) => self.network_checks.clone(),
            ProbeTarget::Node(_, node) if relayed => {
                let etcd_running = self
                    .nodes
                    .get(node)
                    .and_then(|node_state| node_state.services.get("etcd"))
                    .is_some_and(|state| state == "Running");
                credentials::relayed_response(
                    self.node_answer(node, ProbeKind::NodeServices),
                    self.node_answer(node, kind),
                    etcd_running,
                )
            }
            ProbeTarget::Node(_, node) => self.node_answer(node, kind),
        };
        Some(match answer.at(sent) {
            SimResponse::Stuck => return None,
            SimResponse::Healthy | SimResponse::Alternating(_) => {
                (ProbeOutcome::Healthy(self.facts(target, kind, sent)), RESPONSE_LATENCY)
            }
            SimResponse::Unauthorized => {
                (ProbeOutcome::Unknown(UnknownCause::Unauthorized("401".to_owned())), RESPONSE_LATENCY)
            }
            SimResponse::Fails(failure) => {
                let latency = match failure {
                    ProbeFailure::Timeout(TimeoutStage::Connect) => CONNECT_TIMEOUT.min(kind.deadline()),
                    ProbeFailure::Timeout(_) => kind.deadline(),
                    _ => RESPONSE_LATENCY,
                };
                (ProbeOutcome::Unhealthy(failure), latency)
            }
        })
    }

    /// Returns the leader's member id. Members do not follow a machine that is gone.
    pub(super) fn leader(&self, followed: u64) -> u64 {
        let living =
            || self.nodes.values().filter(|node| !node.unreachable || node.hidden_from_defib).map(|node| node.number);
        living().find(|number| *number == followed).or(living().next()).unwrap_or(followed)
    }

    fn node_answer(&self, node: &NodeName, kind: ProbeKind) -> SimResponse {
        let configured = self.nodes.get(node).and_then(|node| node.responses.get(&kind)).cloned();
        match configured {
            Some(answer) => answer,
            None if self.quorum_lost && QUORUM_READS.contains(&kind) => {
                SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Response))
            }
            None => SimResponse::Healthy,
        }
    }

    fn facts(&self, target: &ProbeTarget, kind: ProbeKind, sent: MonotonicTime) -> ProbeData {
        let node = target.node().and_then(|node| self.nodes.get(node));
        if let (ProbeTarget::Node(_, name), ProbeRequirement::Hypervisor) = (target, kind.spec().requires) {
            return self.hypervisors.facts(name, kind);
        }
        match (target, node) {
            (ProbeTarget::Vip(_), _) => ProbeData::Vip(VipStatus {
                ready: self.vip_holder.1,
                certificate_sha256: format!("certificate of {}", self.vip_holder.0),
                ..VipStatus::default()
            }),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Logs => ProbeData::Logs(self.log_facts(sent)),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Workers => {
                ProbeData::Workers(self.workers.facts(self.nodes.keys(), self.leases, sent))
            }
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Snapshots => ProbeData::Snapshots(self.snapshots.clone()),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::SafetyNets => {
                ProbeData::SafetyNets(self.safety_nets.clone())
            }
            (ProbeTarget::Local(_), _) if kind == ProbeKind::EtcdWorkloads => kind.empty_facts(),
            (ProbeTarget::Local(_), _) => ProbeData::Credentials(self.credentials.clone()),
            (_, Some(node)) => node.facts(kind, self, sent),
            (_, None) => ProbeData::Canary,
        }
    }
}

pub(crate) fn wall_clock(now: MonotonicTime) -> UnixMs {
    UnixMs(WALL_START_MS).after(now.since(MonotonicTime(0)))
}

fn fresh_snapshots(now: MonotonicTime) -> SnapshotStatus {
    let newest = Some(SnapshotInfo { taken_at: wall_clock(now), bytes: 40_000_000 });
    SnapshotStatus { interval: Duration::from_secs(6 * 3_600), newest, last_error: None }
}

/// `30s`, `2m40s`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|error| format!("`{text}` is no duration: {error}"))
}
