//! A machine that shows a known UUID gets its pauses, limits and stops before the engine sees its answer.
//!
//! defib acts on a node only after its Talos or its hypervisor has said which machine it is. So no action comes first.

use std::collections::BTreeSet;

use defib_engine::event::EngineEvent;
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{ClusterId, Observation, ProbeData, ProbeOutcome, ProbeTarget, UnknownCause};
use defib_engine::time::ClockReading;

use crate::daemon::Outside;
use crate::daemon::ports::Live;
use crate::driver::Driver;
use crate::journal::successors::{self, KnownMachine};

impl<O: Outside> Driver<Live<O>> {
    /// Takes note of an answer that says which machine a node is. `settings` are the current ones.
    pub(in crate::daemon) fn identify(
        &mut self,
        event: &mut EngineEvent,
        settings: impl FnOnce() -> FleetSettings,
        now: ClockReading,
    ) {
        self.ports.binding.identify(event);
        let EngineEvent::Observed(Observation { target: ProbeTarget::Node(cluster, node), outcome: seen, .. }) = event
        else {
            return;
        };
        let Some(uuid) = uuid(seen, node) else { return };
        let is_busy = self.status(cluster).is_some_and(|status| status.run.is_some());
        let binding = &mut self.ports.binding;
        let learns =
            |one: &KnownMachine| one.watched && one.cluster == *cluster && one.node == *node && one.is_new_uuid(&uuid);
        let Some(at) = binding.known.iter().position(learns) else { return };
        // The engine cannot take other limits during a run. Without this answer, defib does not act on the node.
        if is_busy && binding.known.iter().any(|one| one.uuids.contains(&uuid)) {
            let why = format!("{node} had another name, and gets its limits when the current run has ended");
            *seen = ProbeOutcome::Unknown(UnknownCause::LocalError(why));
            return;
        }
        let last_run = binding.last_run();
        let heirs = successors::match_by_uuid(&mut binding.known, at, &uuid, last_run);
        if heirs.is_empty() {
            binding.unwritten = true;
            return;
        }
        let batch = binding.inherit(&heirs, now);
        self.ports.append(batch);
        // A cluster that is still watched has only handed something down.
        let changed = |id: &&ClusterId| *id == cluster || self.status(id).is_none();
        let changed = heirs.clusters().filter(changed).cloned().collect();
        self.bind(&settings(), (&BTreeSet::new(), &changed), now);
    }
}

/// The UUID of the node's own machine. Another machine that answers at its address does not count.
fn uuid(seen: &ProbeOutcome, node: &str) -> Option<String> {
    match seen {
        ProbeOutcome::Healthy(ProbeData::TalosIdentity(who))
            if who.matches_node(node) && who.has_matching_certificate() =>
        {
            who.uuid.clone()
        }
        ProbeOutcome::Healthy(ProbeData::HypervisorVm(vm)) => vm.uuid.clone(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use defib_engine::command::{OperatorAction, OperatorCommand};
    use defib_engine::event::StepPermit;
    use defib_engine::observation::{MachineIdentity, ProbeKind, ProbePath, VirtualMachine};
    use defib_engine::route::ApiRoute;
    use tokio::sync::mpsc;

    use super::*;
    use crate::clock::Clock;
    use crate::compose;
    use crate::config::{Config, ParsedConfig};
    use crate::daemon::kept::Kept;
    use crate::daemon::settled::settled;
    use crate::hub::StatusHub;

    const UUID: &str = "00000000-0000-4000-8000-000000000101";

    struct Nowhere;

    impl Outside for Nowhere {
        fn ask(&mut self, _: ProbeTarget, _: ProbeKind) {}
        fn start(&mut self, _: StepPermit, _: Option<&str>) {}
        fn lead(&mut self, _: &ClusterId, _: ApiRoute) {}
    }

    /// A process without probes, with a cluster that stays and perhaps one more.
    struct Process {
        driver: Driver<Live<Nowhere>>,
        config: Config,
        clock: Clock,
    }

    impl Process {
        fn start(folder: &std::path::Path, more: &str) -> Process {
            let text = format!("clusters:\n  - {{ name: z, nodes: [{{ name: z, address: 192.0.2.9 }}] }}\n{more}");
            let (config, clock) =
                (ParsedConfig::new(&folder.join("defib.yaml"), &text).finish().unwrap(), Clock::start());
            let Kept { journal, mut binding, watched, .. } = Kept::open(&config, clock).unwrap();
            let (settings, saved) = (compose::settings(&config, Vec::new()), binding.saved(clock.now()).clone());
            let hub = Arc::new(StatusHub::new(clock, settled(&config, &settings, None)).0);
            let journal = (Ok(Arc::new(journal.unwrap())), mpsc::channel(1).0);
            let ports = Live::new(journal, Nowhere, (hub, std::sync::mpsc::sync_channel(0).0), None, binding);
            ports.append(watched);
            Process { driver: Driver::new(&settings, &saved, clock.now(), ports), config, clock }
        }

        fn sees(&mut self, (cluster, node): (&str, &str), kind: ProbeKind, facts: ProbeData) {
            let (target, now) = (ProbeTarget::Node(cluster.to_owned(), node.to_owned()), self.clock.now());
            let (sent, at, seen) = (now.mono, now.mono, ProbeOutcome::Healthy(facts));
            let mut event = EngineEvent::Observed(Observation {
                target,
                path: ProbePath::Talos,
                kind,
                sent_at: sent,
                finished_at: at,
                outcome: seen,
            });
            self.driver.identify(&mut event, || compose::settings(&self.config, Vec::new()), now);
            self.driver.turn([event], now);
            let watched = self.driver.ports.binding.unwritten();
            self.driver.ports.append(crate::journal::WriteBatch { watched, ..Default::default() });
        }

        fn is_paused(&mut self, cluster: &str) -> bool {
            self.driver.turn([], self.clock.now());
            !self.driver.status(&cluster.to_owned()).unwrap().pauses.is_empty()
        }
    }

    fn talos(host_name: &str) -> ProbeData {
        let (host_name, uuid) = (host_name.to_owned(), Some(UUID.to_owned()));
        ProbeData::TalosIdentity(MachineIdentity { host_name, uuid, ..MachineIdentity::default() })
    }

    #[test]
    fn a_machine_with_a_new_name_and_a_new_address_is_paused_as_soon_as_it_shows_its_uuid() {
        let vm =
            ProbeData::HypervisorVm(Box::new(VirtualMachine { uuid: Some(UUID.to_owned()), ..Default::default() }));
        for (kind, facts) in [(ProbeKind::TalosIdentity, talos("n")), (ProbeKind::HypervisorVm, vm)] {
            let folder = tempfile::tempdir().unwrap();
            let mut first = Process::start(folder.path(), "  - { name: a, nodes: [{ name: x, address: 192.0.2.1 }] }");
            first.sees(("a", "x"), ProbeKind::TalosIdentity, talos("x"));
            let for_ = std::time::Duration::from_secs(3_600);
            let ask = OperatorAction::Pause { cluster: Some("a".to_owned()), reason: "racks".to_owned(), for_ };
            first.driver.turn(
                [EngineEvent::CommandReceived(OperatorCommand { id: 1, by: "ada".to_owned(), kind: ask })],
                first.clock.now(),
            );
            drop(first);
            drop(Process::start(folder.path(), ""));

            let nodes = "[{ name: n, address: 192.0.2.3 }, { name: m, address: 192.0.2.4 }]";
            let returned = format!("  - {{ name: b, nodes: {nodes} }}");
            let mut later = Process::start(folder.path(), &returned);
            later.sees(("b", "m"), ProbeKind::TalosIdentity, talos("n"));
            assert!(!later.is_paused("b"), "it answered at the address of another node");
            later.sees(("b", "n"), kind, facts);
            assert!(later.is_paused("b") && !later.is_paused("z"));
            drop(later);
            assert!(Process::start(folder.path(), &returned).is_paused("b"), "the journal has it, too");
        }
    }
}
