//! The probe `workers`: every node that is no control plane.
//!
//! A worker that is well gets no question. Its lease is read from etcd anyway, and the API server lists all nodes in
//! one answer. Only a worker that is lost, or was a short time ago, is asked: one in a round, through a control plane
//! that is well, within an allowance for all of them ([`visit`]). A source that fails changes nothing that is known;
//! the control plane's own probes report it.

mod roll;
mod visit;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use defib_base::awake_time;
use defib_engine::observation::{
    Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, UnknownCause, WorkerMachine, WorkerVm,
};

use self::roll::{Entry, Roll};
use self::visit::Allowance;
use crate::client::Trouble;
use crate::client::etcd::Member;
use crate::client::kept::Kept;
use crate::client::kubernetes::Kubernetes;
use crate::client::talos::Talos;
use crate::clients::ClusterClients;
use crate::hypervisor::Driver;

/// While the leases show that all is well, the nodes are listed this often. A kubelet may renew its lease and report
/// NotReady.
const LIST_EVERY: Duration = Duration::from_secs(55);
/// Without the role, defib tries again after this time. Each refusal is a line in the cluster's audit log.
const REFUSED_FOR: Duration = Duration::from_secs(5 * 60);
/// Without the role, this many nodes are read from etcd in one round.
const DESCRIBED_AT_ONCE: usize = 4;
/// What etcd and the hypervisor said about an unsteady worker is asked again after this time.
const AGAIN_AFTER: Duration = Duration::from_secs(25);
/// A control plane is well if the newest answers of these kinds were.
const WELL_BY: [ProbeKind; 3] = [ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::TalosServices];

/// The newest probe of each cluster, for the receiver of logs. A reload makes new probes.
static PROBES: Mutex<BTreeMap<String, Weak<Workers>>> = Mutex::new(BTreeMap::new());

/// The workers of a cluster whose address is known, each with its name.
#[must_use]
pub fn addresses(cluster: &str) -> Vec<(String, IpAddr)> {
    let probe = PROBES.lock().unwrap_or_else(PoisonError::into_inner).get(cluster).and_then(Weak::upgrade);
    probe.map_or_else(Vec::new, |probe| probe.known().roll.addresses())
}

/// The workers of one cluster.
#[derive(Debug)]
pub(super) struct Workers {
    planes: Vec<Plane>,
    talos: Option<Arc<Kept>>,
    hypervisor: Option<Arc<dyn Driver>>,
    known: Mutex<Known>,
}

/// A control plane.
#[derive(Debug)]
struct Plane {
    name: String,
    talos: SocketAddr,
    apiserver: Option<Arc<Kubernetes>>,
    member: Option<Arc<Member>>,
}

#[derive(Debug, Default)]
struct Known {
    roll: Roll,
    allowance: Allowance,
    /// The nodes are not listed before this time, and whether that is because defib was refused.
    listed: Option<(Instant, bool)>,
    is_list_too_large: bool,
    /// For each control plane and kind: whether its newest answer was bad, and when one last was.
    bad: BTreeMap<(usize, ProbeKind), (bool, Instant)>,
    /// How an API server last failed. It is the answer until a source has told of the workers.
    failed: Option<ProbeFailure>,
    /// Where the search for a control plane begins.
    turn: usize,
    /// Why the last Node object in etcd could not be read.
    unreadable: Option<UnknownCause>,
}

impl Workers {
    pub(super) fn new(cluster: &ClusterClients) -> Arc<Workers> {
        let config = &cluster.config;
        let plane = |node: &defib_config::NodeConfig| {
            let clients = cluster.nodes.get(&node.name);
            Plane {
                name: node.name.clone(),
                talos: SocketAddr::new(node.address, config.ports.talos),
                apiserver: clients.and_then(|clients| clients.apiserver.clone()),
                member: clients.and_then(|clients| clients.member.clone()),
            }
        };
        let roll = Roll::new(config.nodes.iter().map(|node| (node.name.clone(), node.address)).collect());
        let workers = Arc::new(Workers {
            planes: config.nodes.iter().map(plane).collect(),
            talos: cluster.talos.clone(),
            hypervisor: cluster.hypervisor.clone(),
            known: Mutex::new(Known { roll, ..Known::default() }),
        });
        let mut probes = PROBES.lock().unwrap_or_else(PoisonError::into_inner);
        probes.retain(|_, probe| probe.strong_count() > 0);
        probes.insert(config.name.clone(), Arc::downgrade(&workers));
        workers
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of how a control plane is.
    pub(super) fn see(&self, Observation { target, kind, outcome: seen, .. }: &Observation) {
        let plane = self.planes.iter().position(|plane| Some(&plane.name) == target.node());
        let Some(plane) = plane.filter(|_| WELL_BY.contains(kind)) else { return };
        let is_bad = match seen {
            ProbeOutcome::Healthy(ProbeData::Apiserver(apiserver)) => !apiserver.ready,
            ProbeOutcome::Healthy(_) | ProbeOutcome::Unknown(_) => false,
            ProbeOutcome::Unhealthy(_) => true,
        };
        let mut known = self.known();
        if let (ProbeKind::Apiserver, ProbeOutcome::Unhealthy(failure)) = (kind, seen) {
            known.failed = Some(failure.clone());
        }
        match known.bad.get_mut(&(plane, *kind)) {
            _ if is_bad => drop(known.bad.insert((plane, *kind), (true, Instant::now()))),
            Some((bad, _)) => *bad = false,
            None => {}
        }
    }

    /// The control plane that has been well for longest. Of several, each has its turn after a failure.
    fn well(&self) -> Option<&Plane> {
        let known = self.known();
        let last_bad = |plane: usize| known.bad.iter().filter(|((of, _), _)| *of == plane).map(|(_, bad)| *bad).max();
        let in_turn = (0..self.planes.len()).map(|place| (place + known.turn) % self.planes.len());
        let well = in_turn.filter(|plane| last_bad(*plane).is_none_or(|(bad, _)| !bad));
        self.planes.get(well.min_by_key(|plane| last_bad(*plane))?)
    }

    /// One round.
    pub(super) async fn poll(&self, deadline: Duration) -> ProbeOutcome {
        let (now, began) = (Instant::now(), awake_time::AwakeInstant::now());
        let members = self.planes.iter().filter_map(|plane| plane.member.as_ref());
        // The member that was watched longest has seen most leases move.
        let leases = members.filter_map(|member| member.renewals(ProbeKind::EtcdNodeLeases.max_age()));
        self.known().roll.hear_leases(leases.max_by_key(Vec::len), now);
        let plane = self.well();
        if let Some(plane) = plane {
            self.list(plane, now, began + deadline / 2).await;
        }
        self.known().roll.call(now);
        if let Some(plane) = plane {
            self.read_control_planes(plane, now, began + deadline * 2 / 3).await;
            self.describe(plane, now, began + deadline * 2 / 3).await;
        }
        tokio::join!(self.visit(plane, now, began + deadline), self.look_beneath(now, began + deadline));
        let known = self.known();
        // Without a Node object or the node list, a cordoned worker cannot be told from a lost worker.
        if let Some(why) = known.unreadable.clone().filter(|_| !known.roll.has_list) {
            return ProbeOutcome::Unknown(why);
        }
        let facts = known.roll.facts(now);
        if facts.total.is_none() && known.is_list_too_large {
            return ProbeOutcome::Unhealthy(ProbeFailure::TooLarge);
        }
        let never_told = facts.total.is_none() && known.listed.is_none();
        known
            .failed
            .clone()
            .filter(|_| never_told)
            .map_or(ProbeOutcome::Healthy(ProbeData::Workers(facts)), ProbeOutcome::Unhealthy)
    }

    async fn list(&self, plane: &Plane, now: Instant, until: awake_time::AwakeInstant) {
        let waits = {
            let known = self.known();
            known.listed.is_some_and(|(next, refused)| now < next && (refused || known.roll.is_calm(now)))
        };
        let Some(apiserver) = plane.apiserver.as_ref().filter(|_| !waits) else { return };
        let answer = apiserver.nodes(until).await;
        let mut known = self.known();
        match answer {
            Ok(list) => {
                known.roll.hear_list(Some(list), now);
                (known.listed, known.is_list_too_large) = (Some((now + LIST_EVERY, false)), false);
            }
            // An API server that starts refuses everybody for a second, so one refusal takes no role away.
            Err(Trouble::Unknown(UnknownCause::Unauthorized(_)))
                if known.listed.take().is_none_or(|(_, refused)| refused) =>
            {
                known.roll.hear_list(None, now);
                known.listed = Some((now + REFUSED_FOR, true));
            }
            Err(Trouble::Failed(ProbeFailure::TooLarge)) => {
                known.roll.hear_list(None, now);
                (known.listed, known.is_list_too_large) = (Some((now + REFUSED_FOR, true)), true);
            }
            Err(Trouble::Failed(failure)) => (known.failed, known.turn) = (Some(failure), known.turn + 1),
            Err(Trouble::Unknown(_)) => known.turn += 1,
        }
    }

    /// Without the list, reads from etcd whether the control-plane nodes are Ready. A kubelet whose runtime has stopped
    /// still renews its lease.
    async fn read_control_planes(&self, plane: &Plane, now: Instant, until: awake_time::AwakeInstant) {
        let Some(member) = plane.member.as_ref().filter(|_| self.known().roll.needs_conditions(now)) else { return };
        let mut conditions = BTreeMap::new();
        for Plane { name, .. } in &self.planes {
            match member.is_node_ready(name, until.saturating_duration_since(awake_time::AwakeInstant::now())).await {
                Ok(is_ready) => conditions.extend(is_ready.map(|is_ready| (name.clone(), is_ready))),
                Err(Trouble::Unknown(UnknownCause::Unreadable(_))) => break,
                Err(_) => return,
            }
        }
        self.known().roll.hear_conditions(conditions, now + LIST_EVERY);
    }

    /// Reads from etcd what the list has not said: the unsteady workers first.
    async fn describe(&self, plane: &Plane, now: Instant, until: awake_time::AwakeInstant) {
        let Some(member) = &plane.member else { return };
        let names: Vec<String> = {
            let roll = &mut self.known().roll;
            let lacks = |entry: &mut Entry| {
                let old = entry.node.as_ref().is_none_or(|(at, _)| now.duration_since(*at) >= AGAIN_AFTER);
                old || entry.uuid.is_none() && self.hypervisor.is_some()
            };
            let mut names = roll.unsteady(now);
            names.retain(|name| roll.entry(name).is_some_and(lacks));
            names.extend(roll.undescribed().take(DESCRIBED_AT_ONCE).cloned());
            names
        };
        for name in names.iter().take(DESCRIBED_AT_ONCE) {
            let left = until.saturating_duration_since(awake_time::AwakeInstant::now());
            let described = member.node(name, left).await;
            match &described {
                Ok(_) => self.known().unreadable = None,
                Err(Trouble::Unknown(why @ UnknownCause::Unreadable(_))) => self.known().unreadable = Some(why.clone()),
                Err(_) => {}
            }
            let Ok(described) = described else { return };
            let (node, uuid) = described.unwrap_or_default();
            if let Some(entry) = self.known().roll.entry(name) {
                (entry.node, entry.uuid) = (Some((now, node)), Some(uuid));
            }
        }
    }

    /// Asks the Talos of the unsteady worker that has waited longest.
    async fn visit(&self, plane: Option<&Plane>, now: Instant, until: awake_time::AwakeInstant) -> Option<()> {
        let (plane, credential) = (plane?, self.talos.as_ref()?);
        let (name, address) = {
            let known = &mut *self.known();
            let unsteady = known.roll.unsteady(now);
            let due = |name: String| {
                let entry = known.roll.entry(&name)?;
                let (due, address) = (entry.visit.map(|(due, _)| due), entry.address()?);
                let is_off = entry.is_lost() && entry.vm.as_ref().is_some_and(|vm| vm.state.is_off());
                (due.is_none_or(|due| due <= now) && !is_off).then_some((due, name, address))
            };
            let (_, name, address) = unsteady.into_iter().filter_map(due).min_by_key(|(due, ..)| *due)?;
            known.allowance.take(now, now + ProbeKind::Workers.deadline()).then_some((name, address))?
        };
        let talos = Talos::new(Arc::clone(credential), plane.talos).passing_on_to(address);
        let told = visit::ask(&talos, &name, until).await;
        let mut known = self.known();
        if told.is_none() {
            known.allowance.give_back();
        }
        let entry = known.roll.entry(&name)?;
        let unanswered = if told.is_some() { 0 } else { entry.visit.map_or(0, |(_, times)| times).saturating_add(1) };
        entry.visit = Some((now + visit::pause(unanswered), unanswered));
        let first = entry.machine.as_ref().and_then(|(_, machine)| Some(machine.status_versions?.0));
        let told = told?;
        // A reboot begins the count again.
        let status_versions = told.status_versions.map(|(_, now)| (first.unwrap_or(now).min(now), now));
        entry.machine = Some((now, WorkerMachine { status_versions, ..told }));
        Some(())
    }

    /// Finds the VMs of the unsteady workers, and asks about one of them in detail.
    async fn look_beneath(&self, now: Instant, until: awake_time::AwakeInstant) -> Option<()> {
        let hypervisor = self.hypervisor.as_ref()?;
        let mut all: Vec<_> = {
            let roll = &mut self.known().roll;
            let names = roll.unsteady(now);
            names
                .into_iter()
                .filter_map(|name| roll.entry(&name).map(|it| (it.looked, it.uuid.clone(), name)))
                .collect()
        };
        all.sort_by_key(|(looked, ..)| *looked);
        for (place, (looked, uuid, name)) in all.into_iter().enumerate() {
            let closely = place == 0 && looked.is_none_or(|at| now.duration_since(at) >= AGAIN_AFTER);
            let told = hypervisor.worker(&name, uuid.as_deref(), closely, until).await;
            let mut known = self.known();
            let entry = known.roll.entry(&name)?;
            entry.looked = if closely { Some(now) } else { looked };
            let same = |before: &WorkerVm| {
                told.as_ref().is_none_or(|vm| (&vm.host, &vm.state) == (&before.host, &before.state))
            };
            if closely && told.is_some() || !entry.vm.as_ref().is_some_and(same) {
                entry.vm = told;
            }
        }
        Some(())
    }
}
