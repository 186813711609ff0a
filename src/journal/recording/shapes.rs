//! The types that a recording contains: everything that goes into the engine, field by field.
//!
//! Left out: the engine's output, which is stored as the journal's own rows.

use std::time::Duration;

use defib_engine::action::{ActionClass, RestartableService};
use defib_engine::command::{Ask, Command, Recover};
use defib_engine::diagnosis;
use defib_engine::event::{Event, ObserverHealth};
use defib_engine::finding::{FindingKey, Subject};
use defib_engine::harm::{Harm, Loss};
use defib_engine::latch::Timing;
use defib_engine::ledger::{Ack, Effect, Kept, Reservation, Unheard};
use defib_engine::limit::{Disruptive, Limit};
use defib_engine::maintenance::Maintenance;
use defib_engine::observation::{
    Apiserver, BackOff, Cause, ClusterApi, Container, CpuTimes, Credential, DefibPlace, Disk, DiskError, Ending,
    EtcdMember, EtcdMembers, EtcdMetrics, EtcdStatus, Facts, Failure, Filesystem, GuestUse, Hindrance, Histogram,
    HostTask, HypervisorHost, Identity, KernelLog, KubeletLog, Leaders, Logs, NodeLeases, Obeys, Observation, OomKill,
    Path, PodTrouble, ProbeKind, SafetyNets, Seen, Served, ServerCertificate, Service, Snapshot, Snapshots, Stage,
    Stall, Stalled, StoppedBy, TalosMachine, TalosServices, Target, TlsFault, Vip, VirtualMachine, VmState, Why,
    Worker, WorkerMachine, WorkerVm, Workers,
};
use defib_engine::observation::{BegunTask, MemoryUser, OomReport, RanOut, Replaced, Workloads};
use defib_engine::pause::{Pause, PauseKind};
use defib_engine::record::{Left, Outcome, StepId};
use defib_engine::route::Route;
use defib_engine::saved::{OpenIncident, Saved};
use defib_engine::settings::{ClusterSettings, Mode, VipProvider};
use defib_engine::threshold::{CLOSES_AFTER, OPENS_AFTER, Thresholds};
use serde_json::{Map, Value};

use super::shape::{Misshapen, Shape, field, fields, tag, tagged, variants};

variants! {
    Target { Node(cluster, node), Vip(cluster), Own(cluster), Canary(address) }
    Path { Direct, Vip, LoadBalancer(port), Talos, Hypervisor, Own, Outside, Watch }
    Seen { Healthy(facts), Unhealthy(failure), Unknown(why) }
    Why { Unauthorized(detail), OwnSide(detail), NoCredential, Unreadable(detail) }
    Stage { Connect, Handshake, Response }
    Failure {
        Refused, Reset, Unreachable, Timeout(stage), Tls { fault, detail }, Status { code, detail }, TooLarge,
        Garbage(detail), Protocol(detail),
    }
    // Older programs wrote only a text.
    TlsFault or Other { Expired(at), NotYetValid(from), UnknownAuthority(name), WrongName, Alert(code), Other }
    Facts {
        TalosServices(facts), TalosContainers(facts), TalosKubeletLog(facts), TalosDmesg(facts), EtcdStatus(facts),
        EtcdRead { took }, EtcdMembers(facts), EtcdMetrics(facts), TalosMachine(facts), Apiserver(facts), Vip(facts),
        Credentials(facts), Snapshots(facts), Logs(facts), Canary, HypervisorHost(facts), HypervisorVm(facts),
        TalosStage(facts), ClusterApi(facts), TalosIdentity(facts), ApiserverVersion(facts),
        EtcdNodeLeases(facts), Certificates(facts), EtcdLeaders(facts), SafetyNets(facts), Workers(facts),
        EtcdWorkloads(facts),
    }
    VmState {
        Running, Stopped, Paused, Prelaunch, IoError, Suspended, ShutDown, Crashed(word), Busy(word), Unlisted,
        Unknown(word),
    }
    Obeys { Yes, NoToken, Refuses(said), OnlyPower }
    DefibPlace { Host, Vm { id, name }, Container { id, name } }
    Replaced { Deleted, Deleting, Marked, Updating, Outdated }
    Served { Apiserver, Etcd, EtcdPeers, Talos }
    Cause { Etcd, Certificate, Encryption, File, Setting, Port, Other, Unsaid, Killed }
    RanOut { Machine, Cgroup, Pod }
    Stalled { Task, Processor, ClockSource, NetworkCard, Conntrack, StaticPods }
    Hindrance { Image, Pulling, Sandbox, Creation, Start, Admission }
    Event {
        Observed(observation), Stored { cluster, batch, result }, Ended { cluster, step, outcome },
        Suspected { target, kind }, Observer(health), Asked(command),
    }
    Outcome { Done(text), Failed(text), Refused(text), Unknown(text), Withdrawn(text) }
    Loss { Voters { before, left }, Service }
    Ask {
        Pause { cluster, reason, for_ }, Resume { cluster }, Ack { cluster, playbook, node }, Preview(recover),
        Recover(recover), Approve { cluster, run },
    }
    Mode { Observe, Ask, Act }
    VipProvider { Talos, KubeVip, Keepalived, LoadBalancer }
    ActionClass { Harmless, Service, Data, Disruptive, Erasing }
    PauseKind { Command, File, Window }
    RestartableService { Kubelet }
}

fields! {
    Observation { target, path, kind, sent, at, seen }
    TalosServices { version, services }
    Service { id, state, healthy, ran_at, said or String::new(), was_healthy or false }
    Container { name, pod, pod_uid, id, running }
    KubeletLog { back_off, trouble, ended }
    Ending { cause, said, ago }
    KernelLog { oom_kills, disk_errors, stalls, configured }
    Stall { what, line, ago }
    PodTrouble { what, said, ago }
    OomKill { process, rss_bytes, ago, report }
    OomReport { ran_out, limit_bytes, used_bytes, users, first }
    MemoryUser { name, bytes, score_adj }
    DiskError { device, line, ago, lasts }
    BackOff { length, first_said_ago, last_said_ago }
    EtcdStatus {
        cluster_id, member_id, leader, term, index, applied_index, db_size_bytes, db_in_use_bytes, learner, errors,
        version,
    }
    EtcdMembers { cluster_id, members, asked_at }
    NodeLeases { moved, stopped, still_for, names }
    Workers { all, lost, troubled, well_versions, control_plane_ready or Default::default() }
    Worker { name, address, version, lost, changes, changed_ago, machine, vm }
    WorkerMachine { memory_total_bytes, memory_available_bytes, booted_ago, oom_kills, status_versions }
    WorkerVm { id, host, state, stopped_by, pressure_cpu_percent }
    Leaders { scheduler, controller_manager }
    EtcdMember { id, name, learner, peer_urls, client_urls }
    EtcdMetrics {
        fsync, commit, has_leader, is_leader, leader_changes, heartbeat_send_failures, peer_sent_failures,
        received_bytes or Vec::new(), proposals_failed, slow_apply, peer_round_trip, quota_bytes, db_size_bytes,
        db_in_use_bytes, process_start_s, resident_bytes,
    }
    Histogram { buckets, sum, count }
    TalosMachine {
        memory_total_bytes, memory_available_bytes, boot_time_s, cpu, load1, load5, load15, processes_running,
        processes_blocked, disks, filesystems, watchdog, clock_offset_ms, clock_uncertainty_ms,
    }
    HypervisorHost {
        name, cpu_percent, cpus, cpus_promised, memory_total_bytes, memory_used_bytes, memory_promised_bytes,
        swap_used_bytes, memory_shared_bytes, guests, tasks, defib, obeys or Obeys::Yes, no_quorum or false,
        scanned_pool, others or Vec::new(), begun or Vec::new(),
    }
    GuestUse { id, name, cpus_used, pressure_cpu_percent, container or false, can_be_limited or false }
    HostTask { kind, guest }
    VirtualMachine {
        id or 0, host, state, answers, stopped_by, starts_with_host, lock, task, ha, cpu_units, cpu_units_default,
        cpu_units_beside, cpu_limit, cpu_percent, pressure_cpu_percent, memory_bytes, memory_reclaimed_bytes,
        memory_least_bytes, unverified or false, uuid,
    }
    CpuTimes { user_s, nice_s, system_s, idle_s, iowait_s, irq_s, softirq_s, steal_s }
    Disk { name, write_completed, write_time_ms, io_in_progress, io_time_ms }
    Filesystem { mounted_on, size_bytes, available_bytes }
    Apiserver { ready, live, failing, took, certificate_sha256, certificate_not_after }
    Vip { ready, certificate_sha256, certificate_not_after, connect, handshake, response }
    ClusterApi { paused, remediated, replaced, unlisted or false }
    BegunTask { kind, guest, user, at }
    Workloads { named, more, within }
    Identity { host_name, certificate_name, member_id, holds_vip, uuid }
    Credential {
        what, not_after, problem, groups, names_vip, port, certificate_file, authority_file, authority_not_after,
        lifetime,
    }
    ServerCertificate { server, names, not_after, lifetime }
    Snapshots { every, newest, failed }
    Snapshot { at, bytes }
    SafetyNets { broken }
    Logs { listening_for, silent_for, kernel }
    ObserverHealth { late, pause_file }
    Command { id, by, ask }
    Recover { cluster, playbook, node, plan, waive_for, pass_limits }
    ClusterSettings { nodes, sources, armed, not_armed or Vec::new(), maintenance, thresholds, vip_provider }
    Maintenance { days, from, length, offset_minutes, shifts or Vec::new(), holds, words }
    Saved {
        reservations, last_incident, last_run, routes, pauses, paused_with_all or Default::default(), acks, incidents,
        left, harm,
    }
    OpenIncident { id, root, findings }
    Left { playbook, node, findings }
    Harm { run, playbook, node, loss }
    Reservation { cluster, node, playbook, run, class, at, age, ended, action, unheard, changed_nothing or false }
    Unheard { service, awaited, paused }
    Route { direct, direct_since, ready, suspect }
    Pause { kind, by, reason, since, until, holds }
    Ack { cluster, playbook, node }
}

/// Stored by its name in the code, like other variants. `ProbeKind::ALL` lists them.
impl Shape for ProbeKind {
    fn put(&self) -> Value {
        Value::from(format!("{self:?}"))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let word = value.as_str().ok_or_else(|| Misshapen::new("not a word"))?;
        let known = ProbeKind::ALL.into_iter().find(|kind| format!("{kind:?}") == word);
        known.ok_or_else(|| Misshapen::new(format!("{word:?} is no ProbeKind")))
    }
}

/// Stored as one word. Older programs wrote only a person's name. A name in Proxmox VE has an `@`, and these words have
/// none.
impl Shape for StoppedBy {
    fn put(&self) -> Value {
        Value::from(match self {
            StoppedBy::Person(who) => who,
            StoppedBy::Host => "Host",
            StoppedBy::Manager => "Manager",
            StoppedBy::Itself => "Itself",
        })
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(match String::take(value)?.as_str() {
            "Host" => StoppedBy::Host,
            "Manager" => StoppedBy::Manager,
            "Itself" => StoppedBy::Itself,
            who => StoppedBy::Person(who.to_owned()),
        })
    }
}

/// Older programs wrote only whether the run had ended.
impl Shape for Effect {
    fn put(&self) -> Value {
        Value::from(match self {
            Effect::Unverified => "Unverified",
            Effect::Ended => "Ended",
            Effect::CuredNothing => "CuredNothing",
            Effect::CameBack => "CameBack",
        })
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let word = match value {
            Value::Bool(ended) => return Ok(if *ended { Effect::Ended } else { Effect::Unverified }),
            other => other.as_str().unwrap_or_default(),
        };
        let all = [Effect::Unverified, Effect::Ended, Effect::CuredNothing, Effect::CameBack];
        let found = all.into_iter().find(|one| one.put() == word);
        found.ok_or_else(|| Misshapen::new(format!("{word:?} is no Effect")))
    }
}

/// Older programs did not write this, and had no configurable limit.
impl Shape for Disruptive {
    fn put(&self) -> Value {
        let one = |limit: Limit| Value::Array(vec![u64::from(limit.count).put(), limit.window.put()]);
        Value::Object(Map::from_iter([
            ("per_node".to_owned(), one(self.per_node)),
            ("per_fleet".to_owned(), one(self.per_fleet)),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        if value.is_null() {
            return Ok(Disruptive::default());
        }
        let limit = |key: &str| match value.get(key).and_then(Value::as_array).map(Vec::as_slice) {
            Some([count, window]) => {
                let count = u32::try_from(u64::take(count)?).map_err(|_| Misshapen::new("too many"))?;
                Ok(Limit { count, window: Duration::take(window)? })
            }
            _ => Err(Misshapen::new(format!("{key}: no count and window"))),
        };
        Ok(Disruptive { per_node: limit("per_node")?, per_fleet: limit("per_fleet")? })
    }
}

/// A list of finding, name and value, for figures and durations alike. It is empty if nothing is set. Older programs
/// did not write it.
impl Shape for Thresholds {
    fn put(&self) -> Value {
        let one =
            |(finding, name, value): (&str, &str, f64)| Value::Array(vec![finding.into(), name.into(), value.put()]);
        Value::Array(self.all().map(one).collect())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let mut thresholds = Thresholds::default();
        let Value::Array(all) = value else {
            return if value.is_null() { Ok(thresholds) } else { Err(Misshapen::new("not a list")) };
        };
        for one in all {
            let [Value::String(finding), Value::String(name), value] = one.as_array().map_or(&[][..], Vec::as_slice)
            else {
                return Err(Misshapen::new("neither a finding, a name nor a figure"));
            };
            let rule =
                diagnosis::rule(finding).ok_or_else(|| Misshapen::new(format!("there is no finding {finding}")))?;
            let value = f64::take(value)?;
            let time = Duration::try_from_secs_f64(value).map_err(|_| Misshapen::new("no time"));
            let (known, timing) =
                (rule.thresholds.iter().find(|known| known.name == name), thresholds.timing(rule.name, rule.timing));
            match (known, name.as_str()) {
                (Some(threshold), _) => thresholds.set(threshold, value),
                (None, OPENS_AFTER) => thresholds.wait(rule.name, Timing { open_after: time?, ..timing }),
                (None, CLOSES_AFTER) => thresholds.wait(rule.name, Timing { close_after: time?, ..timing }),
                (None, _) => return Err(Misshapen::new(format!("{finding} has no {name}"))),
            }
        }
        Ok(thresholds)
    }
}

impl Shape for FindingKey {
    fn put(&self) -> Value {
        Value::Object(Map::from_iter([
            ("rule".to_owned(), self.rule.into()),
            ("node".to_owned(), self.subject.node().cloned().put()),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let (rule, node): (String, Option<String>) = (field(value, "rule")?, field(value, "node")?);
        let rule = diagnosis::rule(&rule).ok_or_else(|| Misshapen::new(format!("there is no finding {rule}")))?;
        Ok(FindingKey { rule: rule.name, subject: node.map_or(Subject::Cluster, Subject::Node) })
    }
}

impl Shape for StepId {
    fn put(&self) -> Value {
        self.0.put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        String::take(value).map(StepId)
    }
}

impl<T: Shape> Shape for Kept<T> {
    fn put(&self) -> Value {
        let Kept { what, at, age } = self;
        Value::Object(Map::from_iter([
            ("what".to_owned(), what.put()),
            ("at".to_owned(), at.put()),
            ("age".to_owned(), age.put()),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(Kept { what: field(value, "what")?, at: field(value, "at")?, age: field(value, "age")? })
    }
}
