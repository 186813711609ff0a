//! One node in the world of a scenario: the words that change it, and what its probes see.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::observation::{
    ApiserverStatus, ClusterApiState, CrashLoopBackOff, EtcdMember, EtcdMembers, EtcdStatus, KernelLog, KubeletLog,
    LeaderLeases, MachineReplacement, NodeName, PodContainer, ProbeData, ProbeFailure, ProbeKind, TalosService,
    TalosServices, TimeoutStage, TlsServer, VipStatus,
};
use defib_engine::time::MonotonicTime;

use super::address::Address;
use super::answer::{Answer, answer};
use super::certificates::Certificates;
use super::gauges::Gauges;
use super::leases;
use super::rare::Rare;
use super::world::{ANSWER, World, duration, wall};
use super::written::{Written, back_off, last_event, talos_word};

pub(super) struct Node {
    /// From 1, in the configuration's order; also the member's id.
    pub(super) number: u64,
    pub(super) unreachable: bool,
    /// Only we do not reach it.
    pub(super) hidden: bool,
    /// Kinds that do not answer well.
    pub(super) answers: BTreeMap<ProbeKind, Answer>,
    /// Talos's word for each service.
    pub(super) services: BTreeMap<&'static str, String>,
    /// Since when the kubelet runs, or when it ended.
    kubelet_ran: MonotonicTime,
    name: NodeName,
    /// What its member is called, and by which id: the node's own name and number unless a scenario says otherwise.
    member_name: String,
    member_id: u64,
    gauges: Gauges,
    /// Talos's word for what the machine does, and what Cluster API has marked.
    stage: String,
    address: Address,
    marks: ClusterApiState,
    leader: bool,
    /// The member that it follows while there is a leader.
    follows: u64,
    term: u64,
    /// The alarms that it tells of, and of which member.
    alarm: Option<(String, u64)>,
    /// Whom it lists no more, by number.
    unlisted: BTreeSet<u64>,
    /// How many voters it lists beside the configured ones; members that never started.
    strangers: u64,
    takes: Duration,
    certificates: Certificates,
    learner: bool,
    cluster_id: u64,
    /// The raft index.
    index: u64,
    failing: Vec<String>,
    container_runs: bool,
    containers: u64,
    pods: u64,
    back_off: Option<(Duration, MonotonicTime)>,
    /// What its logs say of a pod that does not run, and of disks.
    pub(crate) written: Written,
    /// Which process was killed, and when, for want of memory.
    kills: Vec<(&'static str, MonotonicTime)>,
    /// What few scenarios say.
    rare: Rare,
    /// kube-vip's container: runs, is dead, or there is none.
    kube_vip: Option<bool>,
    /// Of the other static pods; and how often they were started.
    controller_manager: Option<bool>,
    scheduler: Option<bool>,
    starts: [u64; 2],
    /// When each of them last started or ended.
    ended: [MonotonicTime; 2],
    /// When the last line of its logs came, where they do not come any more; at the beginning: none ever did.
    pub(super) last_line: Option<MonotonicTime>,
}

impl Node {
    pub(super) fn new(number: u64, name: &NodeName) -> Node {
        let running = |id: &'static str| (id, "Running".to_owned());
        Node {
            number,
            unreachable: false,
            hidden: false,
            answers: BTreeMap::new(),
            services: ["containerd", "etcd", "kubelet"].into_iter().map(running).collect(),
            kubelet_ran: MonotonicTime(0),
            name: name.clone(),
            member_name: name.clone(),
            member_id: number,
            gauges: Gauges::new(),
            stage: "running".to_owned(),
            address: Address::default(),
            marks: ClusterApiState::default(),
            leader: true,
            follows: 1,
            term: 7,
            alarm: None,
            unlisted: BTreeSet::new(),
            strangers: 0,
            takes: ANSWER,
            certificates: Certificates::default(),
            learner: false,
            cluster_id: 42,
            index: 1_000,
            failing: Vec::new(),
            container_runs: true,
            containers: 1,
            pods: 1,
            back_off: None,
            written: Written::default(),
            kills: Vec::new(),
            rare: Rare::default(),
            kube_vip: None,
            controller_manager: Some(true),
            scheduler: Some(true),
            starts: [1; 2],
            ended: [MonotonicTime(0); 2],
            last_line: None,
        }
    }

    /// All but what happened: the containers and pods that there were, and what the log says.
    pub(super) fn heal(&mut self) {
        self.set_container(true);
        let (containers, pods, back_off, term) = (self.containers, self.pods, self.back_off, self.term);
        let gauges = self.gauges.clone();
        let (name, kills) = (self.name.clone(), std::mem::take(&mut self.kills));
        let kubelet_ran = self.kubelet_ran;
        *self = Node { kubelet_ran, kills, containers, pods, back_off, term, gauges, ..Node::new(self.number, &name) };
    }

    fn set_container(&mut self, runs: bool) {
        if runs && !self.container_runs {
            self.containers += 1;
        }
        self.container_runs = runs;
    }

    /// False: these words mean nothing here.
    pub(super) fn set(&mut self, part: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        if self.certificates.set(part, clause, now)? || self.rare.set(part, clause, now) {
            return Ok(true);
        }
        match (part, clause) {
            ("machine", _) if clause.starts_with("stage ") => self.stage = clause["stage ".len()..].to_owned(),
            ("address", _) => return self.address.set(clause),
            ("cluster-api", "unmarked") => self.marks = ClusterApiState::default(),
            ("cluster-api", "about to replace it") => self.marks.remediating = true,
            ("cluster-api", "deleting") => self.marks.replacement = Some(MachineReplacement::Deleting),
            ("cluster-api", "marked for deletion") => self.marks.replacement = Some(MachineReplacement::Marked),
            ("cluster-api", "updating") => self.marks.replacement = Some(MachineReplacement::Updating),
            ("cluster-api", "outdated") => self.marks.replacement = Some(MachineReplacement::Outdated),
            ("cluster-api", "no machine") => {
                self.marks = ClusterApiState { unlisted: true, ..ClusterApiState::default() }
            }
            ("cluster-api", _) if clause.ends_with(" paused") => {
                self.marks.paused = clause.strip_suffix(" paused").map(str::to_owned);
            }
            ("logs", "come") => self.last_line = None,
            ("logs", "end") => self.last_line = Some(now),
            ("logs", "never came") => self.last_line = Some(MonotonicTime(0)),
            ("machine", "boots") => self.gauges.booted_at = Some(now),
            ("machine", "unreachable" | "hidden" | "well") => {
                (self.unreachable, self.hidden) = (clause != "well", clause == "hidden")
            }
            ("machine", _) => return self.gauges.set_machine(&clause.split(' ').collect::<Vec<_>>(), now),
            ("containerd", state) => drop(self.services.insert("containerd", talos_word(state)?)),
            ("kubelet" | "kernel" | "sends", _) if self.written.set(part, clause, now) => {}
            ("kubelet", state) => {
                // Since when it runs, or when it ended.
                if (state == "Running") != self.services.get("kubelet").is_some_and(|known| known == "Running") {
                    self.kubelet_ran = now;
                }
                self.services.insert("kubelet", talos_word(state)?);
            }
            ("talos", _) => self.set_answers("talos.", clause)?,
            ("etcd", "killed") => self.kills.push(("etcd", now)),
            ("etcd", "no leader") => self.leader = false,
            ("etcd", "learner") => self.learner = true,
            ("etcd", "of another cluster") => self.cluster_id = 43,
            ("etcd", "leads") => self.follows = self.number,
            ("etcd", _) if clause.starts_with("follows cp") => {
                self.follows = clause["follows cp".len()..].parse().map_err(|_| format!("{clause} names no node"))?;
            }
            ("etcd", "another election") => self.term += 1,
            ("etcd", "alarm NOSPACE" | "alarm CORRUPT") => self.alarm = Some((clause["alarm ".len()..].to_owned(), 1)),
            ("etcd", _) if clause.starts_with("alarm CORRUPT of cp") => {
                let of = clause["alarm CORRUPT of cp".len()..].parse();
                self.alarm = Some(("CORRUPT".to_owned(), of.map_err(|_| format!("{clause} names no node"))?));
            }
            ("etcd", _) if clause.starts_with("lists no cp") => {
                let whom = clause["lists no cp".len()..].parse();
                self.unlisted.insert(whom.map_err(|_| format!("{clause} names no node"))?);
            }
            ("etcd", _) if clause.starts_with("index ") => {
                self.index = clause["index ".len()..].parse().map_err(|_| format!("{clause} is no index"))?;
            }
            ("etcd", "one more voter") => self.strangers += 1,
            ("etcd", _) if clause.starts_with("named ") => self.member_name = clause["named ".len()..].to_owned(),
            ("etcd", _) if clause.starts_with("added again as ") => {
                self.member_name = clause["added again as ".len()..].to_owned();
                self.member_id += 200;
            }
            ("etcd", _) if self.gauges.set_etcd(&clause.split(' ').collect::<Vec<_>>(), now)? => {}
            ("etcd", _) if clause.starts_with("service ") => {
                self.services.insert("etcd", talos_word(&clause["service ".len()..])?);
            }
            ("etcd", "well") => {
                self.set_answers("etcd.", clause)?;
                (self.leader, self.learner, self.cluster_id) = (true, false, 42);
                (self.follows, self.alarm, self.strangers) = (1, None, 0);
                self.unlisted.clear();
                self.services.insert("etcd", "Running".to_owned());
            }
            ("etcd", _) => self.set_answers("etcd.", clause)?,
            ("kube-vip", "runs" | "dead") => self.kube_vip = Some(clause == "runs"),
            ("controller-manager", "runs" | "dead") => {
                self.starts[0] += u64::from(clause == "runs" && self.controller_manager != Some(true));
                self.controller_manager = Some(clause == "runs");
                self.ended[0] = now;
            }
            ("scheduler", "runs" | "dead") => {
                self.starts[1] += u64::from(clause == "runs" && self.scheduler != Some(true));
                self.scheduler = Some(clause == "runs");
                self.ended[1] = now;
            }
            ("controller-manager", "is not here") => self.controller_manager = None,
            ("scheduler", "is not here") => self.scheduler = None,
            ("apiserver", "container dead") => self.set_container(false),
            ("apiserver", "container runs") => self.set_container(true),
            ("apiserver", "pod changed") => self.pods += 1,
            ("apiserver", _) if clause.starts_with("takes ") => self.takes = duration(&clause["takes ".len()..])?,
            ("apiserver", "killed") => self.kills.push(("kube-apiserver", now)),
            ("apiserver", _) if clause.starts_with("says ") => drop(self.written.set(part, clause, now)),
            ("apiserver", "no back-off") => self.back_off = None,
            ("apiserver", _) if clause.starts_with("back-off ") => self.back_off = Some(back_off(clause, now)?),
            ("apiserver", _) if clause.starts_with("failing ") => {
                self.failing.push(clause["failing ".len()..].to_owned());
            }
            ("apiserver", "well") => {
                self.set_answer(&[ProbeKind::Apiserver], clause)?;
                self.failing.clear();
                self.written.set(part, clause, now);
                self.takes = ANSWER;
                self.certificates.renew(TlsServer::Apiserver);
                self.set_container(true);
            }
            ("apiserver", _) => self.set_answer(&[ProbeKind::Apiserver], clause)?,
            (kind, _) => {
                let kind =
                    ProbeKind::from_name(kind).ok_or_else(|| format!("no part and no probe is called {part}"))?;
                self.set_answer(&[kind], clause)?;
            }
        }
        Ok(true)
    }

    fn members(&self, world: &World) -> EtcdMembers {
        let address = |number: u64| format!("192.0.2.{number}");
        let peer = |address: String| vec![format!("https://{address}:2380")];
        let listed = world.nodes.values().filter(|node| !self.unlisted.contains(&node.number));
        let own = listed.map(|node| EtcdMember {
            id: node.member_id,
            name: node.member_name.clone(),
            learner: node.learner,
            peer_urls: peer(node.rare.peer_address.clone().unwrap_or_else(|| address(node.number))),
            ..EtcdMember::default()
        });
        let strangers = (0..self.strangers).map(|number| EtcdMember {
            id: 100 + number,
            peer_urls: peer(address(100 + number)),
            ..EtcdMember::default()
        });
        EtcdMembers {
            cluster_id: self.cluster_id,
            members: own.chain(strangers).collect(),
            probed_address: Some(address(self.number)),
        }
    }

    /// Of every kind that belongs to this part of a node.
    fn set_answers(&mut self, part: &str, clause: &str) -> Result<(), String> {
        let kinds: Vec<_> = ProbeKind::ALL.into_iter().filter(|kind| kind.name().starts_with(part)).collect();
        self.set_answer(&kinds, clause)
    }

    fn set_answer(&mut self, kinds: &[ProbeKind], clause: &str) -> Result<(), String> {
        let answer = answer(clause)?;
        for &kind in kinds {
            match answer {
                Answer::Well => drop(self.answers.remove(&kind)),
                _ => drop(self.answers.insert(kind, answer.clone())),
            }
        }
        Ok(())
    }

    pub(super) fn facts(&self, kind: ProbeKind, world: &World, sent: MonotonicTime) -> ProbeData {
        match kind {
            ProbeKind::TalosServices => {
                let service = |(id, state): (&&str, &String)| TalosService {
                    last_event: self.rare.events.get(*id).cloned().unwrap_or_else(|| last_event(id, state)),
                    was_healthy: !matches!(
                        self.answers.get(&ProbeKind::EtcdStatus),
                        Some(Answer::Fails(ProbeFailure::Timeout(TimeoutStage::Handshake)))
                    ),
                    id: (*id).to_owned(),
                    state: state.clone(),
                    healthy: Some(state == "Running" && !self.rare.unhealthy.contains(*id)),
                    ran_at: (*id == "kubelet").then(|| wall(self.kubelet_ran)),
                };
                let services = self.services.iter().map(service).collect();
                ProbeData::TalosServices(TalosServices { version: "v1.13.2".to_owned(), services })
            }
            ProbeKind::TalosContainers => {
                let apiserver = PodContainer {
                    name: "kube-apiserver".to_owned(),
                    pod: "kube-system/kube-apiserver".to_owned(),
                    pod_uid: format!("pod-{}", self.pods),
                    id: format!("container-{}", self.containers),
                    running: self.container_runs,
                };
                let others = [
                    ("kube-vip", self.kube_vip, 1),
                    ("kube-controller-manager", self.controller_manager, self.starts[0]),
                    ("kube-scheduler", self.scheduler, self.starts[1]),
                ];
                let other = |(name, running, starts): (&str, Option<bool>, u64)| {
                    let (name, pod_uid, id) = (name.to_owned(), name.to_owned(), format!("{name}-{starts}"));
                    Some(PodContainer { pod: format!("kube-system/{name}"), name, pod_uid, id, running: running? })
                };
                let old = PodContainer {
                    pod_uid: "old".to_owned(),
                    id: "old".to_owned(),
                    running: true,
                    ..apiserver.clone()
                };
                let old = self.rare.old_container.then_some(old);
                ProbeData::TalosContainers(
                    std::iter::once(apiserver).chain(old).chain(others.into_iter().filter_map(other)).collect(),
                )
            }
            ProbeKind::TalosKubeletLog => ProbeData::TalosKubeletLog(KubeletLog {
                back_off: self.back_off.map(|(length, said)| CrashLoopBackOff {
                    length,
                    first_logged_ago: sent.since(said),
                    last_logged_ago: Duration::from_secs(
                        sent.since(said).as_secs() % self.written.syncs_every_s.unwrap_or(10),
                    ),
                }),
                ..self.written.of_the_pod(sent)
            }),
            ProbeKind::TalosDmesg => {
                let kill = |(process, at): &(&str, MonotonicTime)| self.gauges.kill(process, sent.since(*at));
                let oom_kills = self.kills.iter().map(kill).collect();
                ProbeData::TalosDmesg(KernelLog { oom_kills, ..self.written.of_the_kernel(sent) })
            }
            ProbeKind::EtcdStatus => ProbeData::EtcdStatus(EtcdStatus {
                cluster_id: self.cluster_id,
                member_id: self.member_id,
                leader: u64::from(self.leader && !world.quorum_lost) * world.leader(self.follows),
                term: self.term,
                index: self.index,
                applied_index: self.index,
                db_size_bytes: (self.gauges.db_mib.1 * 1_048_576.0) as u64,
                db_in_use_bytes: (self.gauges.db_mib.0 * 1_048_576.0) as u64,
                errors: self.alarm.iter().map(|(alarm, of)| format!("memberID:{of} alarm:{alarm} ")).collect(),
                learner: self.learner,
                ..EtcdStatus::default()
            }),
            ProbeKind::EtcdReadSerializable | ProbeKind::EtcdReadLinearizable => {
                ProbeData::EtcdRead { latency: ANSWER }
            }
            ProbeKind::Apiserver => {
                let mut failing = self.failing.clone();
                if world.quorum_lost {
                    failing.push("etcd".to_owned());
                }
                ProbeData::Apiserver(ApiserverStatus {
                    ready: failing.is_empty(),
                    live: !self.rare.not_live,
                    failing_checks: failing,
                    latency: self.takes,
                    certificate_sha256: format!("certificate of {}", self.name),
                    certificate_not_after: Some(self.certificates.end(TlsServer::Apiserver, sent)),
                })
            }
            ProbeKind::Vip => ProbeData::Vip(VipStatus { ready: true, ..VipStatus::default() }),
            ProbeKind::EtcdMembers => ProbeData::EtcdMembers(self.members(world)),
            ProbeKind::EtcdNodeLeases => ProbeData::EtcdNodeLeases(leases::of_nodes(world.leases, sent)),
            ProbeKind::EtcdLeaders => {
                let all = || world.nodes.values();
                ProbeData::EtcdLeaders(LeaderLeases {
                    scheduler: leases::of_part(
                        all().map(|node| node.rare.renews("scheduler", (node.scheduler, node.ended[1]))),
                        sent,
                    ),
                    controller_manager: leases::of_part(
                        all().map(|node| {
                            node.rare.renews("controller-manager", (node.controller_manager, node.ended[0]))
                        }),
                        sent,
                    ),
                })
            }
            ProbeKind::EtcdMetrics => ProbeData::EtcdMetrics(Box::new(self.gauges.etcd(self.number == 1, sent))),
            ProbeKind::TalosMachine => ProbeData::TalosMachine(Box::new(self.gauges.machine(sent))),
            ProbeKind::TalosStage => ProbeData::TalosStage(self.stage.clone()),
            ProbeKind::ClusterApi => ProbeData::ClusterApi(self.marks.clone()),
            ProbeKind::TalosIdentity => ProbeData::TalosIdentity(self.address.says(&self.name, self.member_id)),
            ProbeKind::Certificates => ProbeData::Certificates(self.certificates.shown(&self.name, sent)),
            _ => kind.empty_facts(),
        }
    }
}
