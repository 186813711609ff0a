//! A simulated node, and what its probes observe. A scenario (a test script) changes the node with lines of the form
//! `NODE COMPONENT: clause, clause`, such as `cp1 etcd: no leader`.
//!
//! The clause `well` restores health, and `killed` is an OOM kill.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::observation::{
    ApiserverStatus, ClusterApiState, ClusterUid, CrashLoopBackOff, EtcdDataVersion, EtcdMember, EtcdMembers,
    EtcdStatus, KernelLog, KubeletLog, LeaderElectionLeases, LifecycleStage, MachineReplacement, NodeName, NodeService,
    NodeServices, PodContainer, ProbeData, ProbeFailure, ProbeKind, TimeoutStage, TlsServer, VipStatus,
};
use defib_engine::platform::{Platform, talos};
use defib_engine::time::MonotonicTime;
use defib_node_logs::parsers::image_pull;

use super::certificates::SimCertificates;
use super::crash_loop::CrashLoop;
use super::leases::LeaderElectedPod;
use super::logs::{NodeLogs, last_service_event, parse_back_off, parse_talos_service_state};
use super::metrics::SimNodeMetrics;
use super::node_function::SimNodeFunction;
use super::node_state_overrides::NodeStateOverrides;
use super::probe_response::{SimResponse, parse_response};
use super::systemd_units::SimSystemdUnits;
use super::world::{RESPONSE_LATENCY, ScenarioWorld, parse_duration, wall_clock_at};
use super::wrong_machine_at_address::MachineIdentityOverrides;

pub(super) struct SimNode {
    /// The node's position in the configuration, starting at 1. Also its initial etcd member ID.
    pub(super) number: u64,
    pub(super) is_unreachable: bool,
    pub(super) is_unreachable_only_from_defib: bool,
    /// The probe kinds that do not get a healthy response.
    pub(super) unhealthy_responses: BTreeMap<ProbeKind, SimResponse>,
    /// The Talos state of each service.
    pub(super) service_states: BTreeMap<&'static str, String>,
    pub(super) systemd_units: SimSystemdUnits,
    pub(super) is_cordoned: bool,
    /// When the kubelet last started or exited.
    kubelet_changed_at: MonotonicTime,
    has_kubelet_started_unhealthy: bool,
    name: NodeName,
    /// Its etcd member's name and ID, by default the node's own name and number.
    member_name: String,
    member_id: u64,
    pub(super) metrics: SimNodeMetrics,
    /// The Talos machine stage.
    stage: String,
    /// Simulates that another machine responds at this node's address.
    identity_overrides: MachineIdentityOverrides,
    cluster_api: ClusterApiState,
    has_leader: bool,
    /// The member that it follows while there is a leader.
    followed_leader_number: u64,
    raft_term: u64,
    /// The etcd alarm that it reports, and the member that raised it.
    alarm: Option<(String, u64)>,
    /// The numbers of the members that it no longer lists.
    unlisted_member_numbers: BTreeSet<u64>,
    /// Number of extra voters that it lists: members that never started.
    extra_voters: u64,
    readyz_latency: Duration,
    apiserver_version: String,
    certificates: SimCertificates,
    is_learner: bool,
    cluster_id: u64,
    raft_index: u64,
    data_version: EtcdDataVersion,
    forces_new_etcd_cluster: bool,
    failing_readyz_checks: Vec<String>,
    /// `None` if there is no container.
    is_apiserver_container_running: Option<bool>,
    /// How many API server containers and pods were created so far. Their IDs are derived from these counts.
    apiserver_container_count: u64,
    apiserver_pod_count: u64,
    apiserver_back_off: Option<(Duration, MonotonicTime)>,
    /// What its logs say about pods that do not run, and about disks.
    pub(crate) logs: NodeLogs,
    /// OOM kills: the process and the time.
    oom_kills: Vec<(&'static str, MonotonicTime)>,
    /// Faults that only a few scenarios use, such as a changed etcd peer address.
    pub(super) state_overrides: NodeStateOverrides,
    pub(super) function: SimNodeFunction,
    kube_vip: LeaderElectedPod,
    kube_vip_crash_loop: Option<CrashLoop>,
    controller_manager: LeaderElectedPod,
    scheduler: LeaderElectedPod,
    /// When its last log line arrived, if the logs have stopped. Time zero means that none ever arrived.
    pub(super) last_log_line_at: Option<MonotonicTime>,
}

impl SimNode {
    pub(super) fn new(number: u64, name: &NodeName) -> SimNode {
        let running = |id: &'static str| (id, "Running".to_owned());
        SimNode {
            number,
            is_unreachable: false,
            is_unreachable_only_from_defib: false,
            unhealthy_responses: BTreeMap::new(),
            service_states: ["containerd", "etcd", "kubelet"].into_iter().map(running).collect(),
            systemd_units: SimSystemdUnits::default(),
            is_cordoned: false,
            kubelet_changed_at: MonotonicTime(0),
            has_kubelet_started_unhealthy: false,
            name: name.clone(),
            member_name: name.clone(),
            member_id: number,
            metrics: SimNodeMetrics::new(),
            stage: "running".to_owned(),
            identity_overrides: MachineIdentityOverrides::default(),
            cluster_api: ClusterApiState::default(),
            has_leader: true,
            followed_leader_number: 1,
            raft_term: 7,
            alarm: None,
            unlisted_member_numbers: BTreeSet::new(),
            extra_voters: 0,
            readyz_latency: RESPONSE_LATENCY,
            apiserver_version: String::new(),
            certificates: SimCertificates::default(),
            is_learner: false,
            cluster_id: 42,
            raft_index: 1_000,
            data_version: EtcdDataVersion { cluster_uid: ClusterUid::Known(1), revision: 900 },
            forces_new_etcd_cluster: false,
            failing_readyz_checks: Vec::new(),
            is_apiserver_container_running: Some(true),
            apiserver_container_count: 1,
            apiserver_pod_count: 1,
            apiserver_back_off: None,
            logs: NodeLogs::default(),
            oom_kills: Vec::new(),
            state_overrides: NodeStateOverrides::default(),
            function: SimNodeFunction::default(),
            kube_vip: LeaderElectedPod::ABSENT,
            kube_vip_crash_loop: None,
            controller_manager: LeaderElectedPod::RUNNING,
            scheduler: LeaderElectedPod::RUNNING,
            last_log_line_at: None,
        }
    }

    /// Restores health, but keeps the history: container and pod counts, OOM kills, backoff and metrics.
    pub(super) fn heal(&mut self) {
        self.set_apiserver_container_running(true);
        *self = SimNode {
            kubelet_changed_at: self.kubelet_changed_at,
            oom_kills: std::mem::take(&mut self.oom_kills),
            apiserver_container_count: self.apiserver_container_count,
            apiserver_pod_count: self.apiserver_pod_count,
            apiserver_back_off: self.apiserver_back_off,
            raft_term: self.raft_term,
            metrics: self.metrics.clone(),
            ..SimNode::new(self.number, &self.name)
        };
    }

    /// Whether its API server serves its kubelet, provided that etcd has quorum.
    pub(super) fn has_ready_apiserver(&self) -> bool {
        (!self.is_unreachable || self.is_unreachable_only_from_defib)
            && !self.unhealthy_responses.contains_key(&ProbeKind::Apiserver)
            && self.failing_readyz_checks.is_empty()
    }

    fn set_apiserver_container_running(&mut self, is_running: bool) {
        if is_running && self.is_apiserver_container_running != Some(true) {
            self.apiserver_container_count += 1;
        }
        self.is_apiserver_container_running = Some(is_running);
    }

    /// Applies a clause. Returns `false` if it is not recognized.
    pub(super) fn apply_clause(&mut self, component: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        if self.certificates.apply_scenario_clause(component, clause, now)?
            || self.state_overrides.apply_clause(component, clause, now)
        {
            return Ok(true);
        }
        match (component, clause) {
            ("machine", _) if clause.starts_with("stage ") => self.stage = clause["stage ".len()..].to_owned(),
            ("systemd", _) => return Ok(self.systemd_units.apply_clause(clause, now)),
            ("machine", "cordoned" | "uncordoned") => self.is_cordoned = clause == "cordoned",
            ("counters" | "consistency" | "fence" | "datastore", _) => return self.function.apply_clause(clause, now),
            ("address", _) => return self.identity_overrides.apply_clause(clause),
            ("cluster-api", "unmarked") => self.cluster_api = ClusterApiState::default(),
            ("cluster-api", "about to replace it") => self.cluster_api.is_remediation_requested = true,
            ("cluster-api", "deleting") => self.cluster_api.replacement_reason = Some(MachineReplacement::Deleting),
            ("cluster-api", "marked for deletion") => {
                self.cluster_api.replacement_reason = Some(MachineReplacement::MarkedForDeletion)
            }
            ("cluster-api", "updating") => {
                self.cluster_api.replacement_reason = Some(MachineReplacement::UpdatingInPlace)
            }
            ("cluster-api", "outdated") => self.cluster_api.replacement_reason = Some(MachineReplacement::Outdated),
            ("cluster-api", "no machine") => {
                self.cluster_api = ClusterApiState { has_no_matching_machine: true, ..ClusterApiState::default() }
            }
            ("cluster-api", _) if clause.ends_with(" paused") => {
                self.cluster_api.paused_resource_description = clause.strip_suffix(" paused").map(str::to_owned);
            }
            ("logs", "come") => self.last_log_line_at = None,
            ("logs", "end") => self.last_log_line_at = Some(now),
            ("logs", "never came") => self.last_log_line_at = Some(MonotonicTime(0)),
            ("machine", "boots") => self.metrics.scripted_boot_at = Some(now),
            ("machine", "unreachable" | "hidden" | "well") => {
                self.is_unreachable = clause != "well";
                self.is_unreachable_only_from_defib = clause == "hidden";
            }
            ("machine", _) => return self.metrics.apply_machine_clause(&clause.split(' ').collect::<Vec<_>>(), now),
            ("containerd", state) => drop(self.service_states.insert("containerd", parse_talos_service_state(state)?)),
            // `sends` is the kernel log that the node ships to defib.
            ("kubelet" | "kernel" | "sends", _) if self.logs.apply_clause(component, clause, now) => {}
            ("kubelet", state) => {
                if (state == "Running") != self.service_states.get("kubelet").is_some_and(|known| known == "Running") {
                    self.kubelet_changed_at = now;
                    self.has_kubelet_started_unhealthy = self.state_overrides.unhealthy_services.contains("kubelet");
                }
                self.service_states.insert("kubelet", parse_talos_service_state(state)?);
            }
            ("talos", _) => self.set_responses_by_prefix("talos.", clause)?,
            ("etcd", _) => self.apply_etcd_clause(clause, now)?,
            ("kube-vip", _) => return Ok(self.apply_kube_vip_clause(clause, now)),
            ("controller-manager", "runs" | "dead") => self.controller_manager.set_running(clause == "runs", now),
            ("scheduler", "runs" | "dead") => self.scheduler.set_running(clause == "runs", now),
            ("controller-manager", "is not here") => self.controller_manager.is_running = None,
            ("scheduler", "is not here") => self.scheduler.is_running = None,
            ("apiserver", _) => self.apply_apiserver_clause(clause, now)?,
            (kind, _) => {
                let kind =
                    ProbeKind::from_name(kind).ok_or_else(|| format!("unknown component or probe `{component}`"))?;
                self.set_response(&[kind], clause)?;
            }
        }
        Ok(true)
    }

    fn apply_kube_vip_clause(&mut self, clause: &str, now: MonotonicTime) -> bool {
        self.kube_vip_crash_loop = CrashLoop::parse(clause, now).map(|(crash_loop, _)| crash_loop);
        match clause {
            "runs" | "dead" => self.kube_vip.set_running(clause == "runs", now),
            "absent" => self.kube_vip.is_running = None,
            _ => return self.kube_vip_crash_loop.is_some(),
        }
        true
    }

    fn apply_etcd_clause(&mut self, clause: &str, now: MonotonicTime) -> Result<(), String> {
        match clause {
            "killed" => self.oom_kills.push(("etcd", now)),
            "no leader" => self.has_leader = false,
            "learner" => self.is_learner = true,
            "of another cluster" => self.cluster_id = 43,
            "leads" => self.followed_leader_number = self.number,
            _ if clause.starts_with("follows cp") => {
                self.followed_leader_number =
                    clause["follows cp".len()..].parse().map_err(|_| format!("invalid node in `{clause}`"))?;
            }
            "another election" => self.raft_term += 1,
            "alarm NOSPACE" | "alarm CORRUPT" => self.alarm = Some((clause["alarm ".len()..].to_owned(), 1)),
            _ if clause.starts_with("alarm CORRUPT of cp") => {
                let member = clause["alarm CORRUPT of cp".len()..].parse();
                self.alarm = Some(("CORRUPT".to_owned(), member.map_err(|_| format!("invalid node in `{clause}`"))?));
            }
            _ if clause.starts_with("lists no cp") => {
                let member = clause["lists no cp".len()..].parse();
                self.unlisted_member_numbers.insert(member.map_err(|_| format!("invalid node in `{clause}`"))?);
            }
            _ if clause.starts_with("index ") => {
                self.raft_index =
                    clause["index ".len()..].parse().map_err(|_| format!("invalid index in `{clause}`"))?;
            }
            _ if clause.starts_with("revision ") => {
                self.data_version.revision =
                    clause["revision ".len()..].parse().map_err(|_| format!("invalid revision in `{clause}`"))?;
            }
            "original data" => self.data_version.cluster_uid = ClusterUid::Known(1),
            "other data" => self.data_version.cluster_uid = ClusterUid::Known(2),
            "no objects" => self.data_version.cluster_uid = ClusterUid::Missing,
            "force-new-cluster set" => self.forces_new_etcd_cluster = true,
            "force-new-cluster removed" => self.forces_new_etcd_cluster = false,
            "one more voter" => self.extra_voters += 1,
            _ if clause.starts_with("named ") => self.member_name = clause["named ".len()..].to_owned(),
            _ if clause.starts_with("added again as ") => {
                self.member_name = clause["added again as ".len()..].to_owned();
                self.member_id += 200;
            }
            _ if self.metrics.apply_etcd_clause(&clause.split(' ').collect::<Vec<_>>(), now)? => {}
            _ if clause.starts_with("service ") => {
                self.service_states.insert("etcd", parse_talos_service_state(&clause["service ".len()..])?);
            }
            "well" => {
                self.set_responses_by_prefix("etcd.", clause)?;
                self.has_leader = true;
                self.is_learner = false;
                self.cluster_id = 42;
                self.followed_leader_number = 1;
                self.alarm = None;
                self.extra_voters = 0;
                self.unlisted_member_numbers.clear();
                self.service_states.insert("etcd", "Running".to_owned());
            }
            _ => self.set_responses_by_prefix("etcd.", clause)?,
        }
        Ok(())
    }

    fn apply_apiserver_clause(&mut self, clause: &str, now: MonotonicTime) -> Result<(), String> {
        match clause {
            "container dead" => self.set_apiserver_container_running(false),
            "container runs" => self.set_apiserver_container_running(true),
            _ if clause.starts_with("version ") => self.apiserver_version = clause["version ".len()..].to_owned(),
            "container absent" => self.is_apiserver_container_running = None,
            "clients overload it" => self.set_response(&[ProbeKind::Apiserver], "status 429")?,
            _ if clause.starts_with("uses ") => self.metrics.set_apiserver_memory(&clause["uses ".len()..])?,
            "pod changed" => self.apiserver_pod_count += 1,
            _ if clause.starts_with("takes ") => self.readyz_latency = parse_duration(&clause["takes ".len()..])?,
            "killed" => self.oom_kills.push(("kube-apiserver", now)),
            _ if clause.starts_with("says ") => drop(self.logs.apply_clause("apiserver", clause, now)),
            "no back-off" => self.apiserver_back_off = None,
            _ if clause.starts_with("back-off ") => self.apiserver_back_off = Some(parse_back_off(clause, now)?),
            _ if clause.starts_with("failing ") => {
                self.failing_readyz_checks.push(clause["failing ".len()..].to_owned());
            }
            "well" => {
                self.set_response(&[ProbeKind::Apiserver], clause)?;
                self.failing_readyz_checks.clear();
                self.logs.apply_clause("apiserver", clause, now);
                self.readyz_latency = RESPONSE_LATENCY;
                self.certificates.renew(TlsServer::Apiserver);
                self.set_apiserver_container_running(true);
            }
            _ => self.set_response(&[ProbeKind::Apiserver], clause)?,
        }
        Ok(())
    }

    fn members(&self, world: &ScenarioWorld) -> EtcdMembers {
        let address = |number: u64| format!("192.0.2.{number}");
        let peer = |address: String| vec![format!("https://{address}:2380")];
        let listed = world.etcd_nodes().filter(|node| !self.unlisted_member_numbers.contains(&node.number));
        let configured = listed.map(|node| EtcdMember {
            id: node.member_id,
            name: node.member_name.clone(),
            is_learner: node.is_learner,
            peer_urls: peer(node.state_overrides.etcd_peer_address.clone().unwrap_or_else(|| address(node.number))),
            ..EtcdMember::default()
        });
        let extra = (0..self.extra_voters).map(|number| EtcdMember {
            id: 100 + number,
            peer_urls: peer(address(100 + number)),
            ..EtcdMember::default()
        });
        EtcdMembers {
            cluster_id: self.cluster_id,
            members: configured.chain(extra).collect(),
            probed_address: Some(address(self.number)),
        }
    }

    /// Sets the response for every probe kind of this component.
    fn set_responses_by_prefix(&mut self, prefix: &str, clause: &str) -> Result<(), String> {
        // The newer probes of a node also use the Talos API or SSH.
        let has_prefix = |kind: &ProbeKind| {
            kind.name().starts_with(prefix) || prefix == "talos." && kind.name().starts_with("node.")
        };
        let kinds: Vec<_> = ProbeKind::ALL.into_iter().filter(has_prefix).collect();
        self.set_response(&kinds, clause)
    }

    fn set_response(&mut self, kinds: &[ProbeKind], clause: &str) -> Result<(), String> {
        let response = parse_response(clause)?;
        for &kind in kinds {
            match response {
                SimResponse::Healthy => drop(self.unhealthy_responses.remove(&kind)),
                _ => drop(self.unhealthy_responses.insert(kind, response.clone())),
            }
        }
        Ok(())
    }

    pub(super) fn probe_data(&self, kind: ProbeKind, world: &ScenarioWorld, sent_at: MonotonicTime) -> ProbeData {
        match kind {
            ProbeKind::NodeServices => self.services_data(world, sent_at),
            ProbeKind::NodeContainers => self.containers_data(world, sent_at),
            ProbeKind::KubeletLog => ProbeData::KubeletLog(KubeletLog {
                apiserver_back_off: self.apiserver_back_off.map(|(wait_duration, logged_at)| CrashLoopBackOff {
                    wait_duration,
                    first_log_line_age: sent_at.duration_since(logged_at),
                    last_log_line_age: Duration::from_secs(
                        sent_at.duration_since(logged_at).as_secs() % self.logs.back_off_log_interval_s.unwrap_or(10),
                    ),
                }),
                ..self.logs.kubelet_log(sent_at)
            }),
            ProbeKind::KernelLog => {
                let kill =
                    |(process, at): &(&str, MonotonicTime)| self.metrics.oom_kill(process, sent_at.duration_since(*at));
                let log = self.logs.kernel_log(sent_at);
                // A script that states its kills may log the same ones.
                let stated = Vec::from_iter(self.oom_kills.iter().map(kill));
                ProbeData::KernelLog(if stated.is_empty() { log } else { KernelLog { oom_kills: stated, ..log } })
            }
            ProbeKind::EtcdStatus => ProbeData::EtcdStatus(EtcdStatus {
                cluster_id: self.cluster_id,
                member_id: self.member_id,
                leader_id: self.etcd_leader_id(world),
                raft_term: self.raft_term,
                raft_index: self.raft_index,
                raft_applied_index: self.raft_index,
                db_size_bytes: (self.metrics.db_size_mib * 1_048_576.0) as u64,
                db_in_use_bytes: (self.metrics.db_in_use_mib * 1_048_576.0) as u64,
                errors: self.alarm.iter().map(|(alarm, member)| format!("memberID:{member} alarm:{alarm} ")).collect(),
                is_learner: self.is_learner,
                version: self.state_overrides.etcd_version.clone(),
            }),
            ProbeKind::EtcdReadSerializable | ProbeKind::EtcdReadLinearizable => {
                ProbeData::EtcdRead { latency: RESPONSE_LATENCY, version: Some(self.data_version) }
            }
            ProbeKind::Apiserver => self.apiserver_data(world, sent_at),
            ProbeKind::ApiserverVersion => ProbeData::ApiserverVersion(self.apiserver_version.clone()),
            ProbeKind::Vip => ProbeData::Vip(VipStatus { is_ready: true, ..VipStatus::default() }),
            ProbeKind::EtcdMembers => ProbeData::EtcdMembers(self.members(world)),
            ProbeKind::EtcdNodeLeases => ProbeData::EtcdNodeLeases(world.node_leases.probe_data_at(sent_at)),
            ProbeKind::LeaderLeasesFromEtcd => ProbeData::LeaderLeasesFromEtcd(leader_leases(world, sent_at)),
            ProbeKind::EtcdMetrics => {
                let is_leader = self.number == self.etcd_leader_id(world);
                ProbeData::EtcdMetrics(Box::new(self.metrics.scrape_etcd(is_leader, sent_at)))
            }
            ProbeKind::MachineMetrics => {
                ProbeData::MachineMetrics(Box::new(self.metrics.sample_machine_metrics(sent_at)))
            }
            ProbeKind::LifecycleStage => ProbeData::LifecycleStage(LifecycleStage::from_name(&self.stage)),
            ProbeKind::ClusterApi => ProbeData::ClusterApi(self.cluster_api.clone()),
            ProbeKind::MachineIdentity => {
                ProbeData::MachineIdentity(self.identity_overrides.identity_at_address(&self.name, self.member_id))
            }
            ProbeKind::Certificates => {
                ProbeData::Certificates(self.certificates.served_certificates(&self.name, sent_at))
            }
            ProbeKind::CertificateFiles => ProbeData::CertificateFiles(self.certificates.certificate_files()),
            ProbeKind::ApiserverCounters
            | ProbeKind::NodeCounters
            | ProbeKind::ServiceAccountKeys
            | ProbeKind::DatastoreCompaction
            | ProbeKind::Power
            | ProbeKind::NodeConsistency => self.function.probe_data(kind, sent_at),
            _ => kind.empty_probe_data(),
        }
    }

    /// Returns the leader that this member follows, or 0.
    fn etcd_leader_id(&self, world: &ScenarioWorld) -> u64 {
        if self.has_leader && !world.is_quorum_lost { world.etcd_leader_id(self.followed_leader_number) } else { 0 }
    }

    fn services_data(&self, world: &ScenarioWorld, sent_at: MonotonicTime) -> ProbeData {
        let os_version = |default: &str| self.state_overrides.os_version.as_deref().unwrap_or(default).to_owned();
        if let Some(platform) = world.ssh_platform {
            let services = self.systemd_units.services(platform, self.has_ready_apiserver(), sent_at);
            return ProbeData::NodeServices(NodeServices {
                os_version: os_version(""),
                services,
                forces_new_etcd_cluster: self.forces_new_etcd_cluster,
            });
        }
        let service = |(id, state): (&&str, &String)| {
            let scripted_event = self.state_overrides.last_service_events.get(*id).cloned();
            let last_event_message = scripted_event.unwrap_or_else(|| last_service_event(id, state));
            talos::with_derived_role_and_state(NodeService {
                is_image_missing: image_pull::reports_missing_image(&last_event_message),
                last_event_message,
                was_healthy_since_start: !matches!(
                    self.unhealthy_responses.get(&ProbeKind::EtcdStatus),
                    Some(SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Handshake)))
                ) && (*id != "kubelet" || !self.has_kubelet_started_unhealthy),
                id: (*id).to_owned(),
                state_name: state.clone(),
                is_healthy: Some(state == "Running" && !self.state_overrides.unhealthy_services.contains(*id)),
                started_or_exited_at: (*id == "kubelet").then(|| wall_clock_at(self.kubelet_changed_at)),
                ..NodeService::default()
            })
        };
        let services = self.service_states.iter().map(service).collect();
        ProbeData::NodeServices(NodeServices {
            os_version: os_version("v1.13.2"),
            services,
            forces_new_etcd_cluster: false,
        })
    }

    fn containers_data(&self, world: &ScenarioWorld, sent_at: MonotonicTime) -> ProbeData {
        let apiserver = PodContainer {
            name: "kube-apiserver".to_owned(),
            pod: "kube-system/kube-apiserver".to_owned(),
            pod_uid: format!("pod-{}", self.apiserver_pod_count),
            id: format!("container-{}", self.apiserver_container_count),
            is_running: self.is_apiserver_container_running == Some(true),
        };
        let (is_kube_vip_running, kube_vip_restarts) = match self.kube_vip_crash_loop {
            Some(crash_loop) => (Some(crash_loop.is_running(sent_at)), crash_loop.restart_count(sent_at)),
            None => (self.kube_vip.is_running, 0),
        };
        let static_pods = [
            ("kube-vip", is_kube_vip_running, self.kube_vip.start_count + kube_vip_restarts),
            ("kube-controller-manager", self.controller_manager.is_running, self.controller_manager.start_count),
            ("kube-scheduler", self.scheduler.is_running, self.scheduler.start_count),
            ("etcd", world.ssh_platform.map(|_| true), 1),
        ];
        let mut containers = Vec::from_iter(self.is_apiserver_container_running.map(|_| apiserver.clone()));
        if self.state_overrides.has_old_apiserver_container {
            containers.push(PodContainer {
                pod_uid: "old".to_owned(),
                id: "old".to_owned(),
                is_running: true,
                ..apiserver
            });
        }
        for (name, running, starts) in static_pods {
            let Some(running) = running else { continue };
            containers.push(PodContainer {
                name: name.to_owned(),
                pod: format!("kube-system/{name}"),
                pod_uid: name.to_owned(),
                id: format!("{name}-{starts}"),
                is_running: running,
            });
        }
        if world.ssh_platform == Some(Platform::K3s) {
            containers.retain(|container| container.name == "kube-vip");
        }
        ProbeData::NodeContainers(containers)
    }

    fn apiserver_data(&self, world: &ScenarioWorld, sent_at: MonotonicTime) -> ProbeData {
        let mut failing_checks = self.failing_readyz_checks.clone();
        if world.is_quorum_lost {
            failing_checks.push("etcd".to_owned());
        }
        ProbeData::Apiserver(ApiserverStatus {
            is_ready: failing_checks.is_empty(),
            is_live: !self.state_overrides.fails_apiserver_liveness,
            failing_checks,
            readyz_latency: self.readyz_latency,
            certificate_sha256: format!("certificate of {}", self.name),
            certificate_not_after: Some(self.certificates.expires_at(TlsServer::Apiserver, sent_at)),
        })
    }
}

pub(super) fn leader_leases(world: &ScenarioWorld, sent_at: MonotonicTime) -> LeaderElectionLeases {
    let nodes = || world.nodes.values();
    let lease_age = |node: &SimNode, component: &str, pod: LeaderElectedPod| match node
        .state_overrides
        .lease_renewal_stopped_since
        .get(component)
    {
        Some(stopped_at) => Some(sent_at.duration_since(*stopped_at)),
        None => pod.lease_age(sent_at),
    };
    LeaderElectionLeases {
        scheduler_renewal_age: nodes().filter_map(|node| lease_age(node, "scheduler", node.scheduler)).min(),
        controller_manager_renewal_age: nodes()
            .filter_map(|node| lease_age(node, "controller-manager", node.controller_manager))
            .min(),
    }
}
