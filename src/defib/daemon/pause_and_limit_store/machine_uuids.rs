//! Recognizes a renamed node by its firmware UUID, and transfers its pauses and rate limits before the engine sees the
//! observation.
//!
//! defib acts on a node only after Talos or the hypervisor has identified the machine, so no action can precede the
//! transfer.

use std::collections::BTreeSet;

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{ClusterId, Observation, ProbeData, ProbeOutcome, ProbeTarget, UnknownStateCause};
use defib_engine::time::ClockReading;
use defib_journal::state_transfer_on_rename;
use defib_journal::state_transfer_on_rename::KnownNode;

use crate::daemon::ClusterBackend;
use crate::daemon::engine_io::DaemonEngineIo;
use crate::engine_driver::EngineDriver;

impl<Backend: ClusterBackend> EngineDriver<DaemonEngineIo<Backend>> {
    /// Processes an observation that identifies a node's machine. `settings` returns the current settings.
    pub(in crate::daemon) fn record_node_identity_from_event(
        &mut self,
        event: &mut EngineEvent,
        settings: impl FnOnce() -> FleetSettings,
        now: ClockReading,
    ) {
        self.io.pauses_and_limits.replace_hostname_with_node_name(event);
        let EngineEvent::ProbeCompleted(Observation { target: ProbeTarget::Node(cluster, node), outcome, .. }) = event
        else {
            return;
        };
        let Some(uuid) = machine_uuid(outcome, node) else { return };
        let has_active_run = self.cluster_status(cluster).is_some_and(|status| status.active_run.is_some());
        let pauses_and_limits = &mut self.io.pauses_and_limits;
        let is_new_uuid = |machine: &KnownNode| {
            machine.is_in_current_config
                && machine.cluster == *cluster
                && machine.node_name == *node
                && machine.is_new_uuid(&uuid)
        };
        let Some(index) = pauses_and_limits.known_nodes.iter().position(is_new_uuid) else { return };
        // The engine cannot switch limits during a run. Withholding the observation keeps defib from acting on the
        // node.
        if has_active_run && pauses_and_limits.known_nodes.iter().any(|machine| machine.firmware_uuids.contains(&uuid))
        {
            let reason =
                format!("{node} was renamed; its rate limits will be transferred when the current run finishes");
            *outcome = ProbeOutcome::Unknown(UnknownStateCause::LocalError(reason));
            return;
        }
        let last_run = pauses_and_limits.last_run_number();
        let renames = state_transfer_on_rename::detect_renames_by_uuid(
            &mut pauses_and_limits.known_nodes,
            index,
            &uuid,
            last_run,
        );
        if renames.is_empty() {
            pauses_and_limits.has_unsaved_node_identities = true;
            return;
        }
        let batch = pauses_and_limits.transfer_pauses_and_limits(&renames, now);
        self.io.append_to_journal(batch);
        // Any other cluster that is still monitored was only the source of a transfer, so its own state is unchanged.
        let inherits_state = |id: &&ClusterId| *id == cluster || self.cluster_status(id).is_none();
        let clusters_inheriting_state = renames.affected_clusters().filter(inherits_state).cloned().collect();
        let clusters_with_changed_nodes = BTreeSet::new();
        self.apply_settings(&settings(), &clusters_with_changed_nodes, &clusters_inheriting_state, now);
    }
}

/// The UUID of the node's own machine. Another machine that answers at its address does not count.
fn machine_uuid(outcome: &ProbeOutcome, node: &str) -> Option<String> {
    match outcome {
        ProbeOutcome::Succeeded(ProbeData::MachineIdentity(identity))
            if identity.has_hostname_of_node(node) && identity.certificate_matches_host_name() =>
        {
            identity.firmware_uuid.clone()
        }
        ProbeOutcome::Succeeded(ProbeData::HypervisorVm(vm)) => vm.uuid.clone(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use defib_config::{Config, UnvalidatedConfig};
    use defib_engine::interface::command::{OperatorCommand, OperatorCommandPayload};
    use defib_engine::interface::event::StepExecutionPermit;
    use defib_engine::observation::{MachineIdentity, ProbeAccessRoute, ProbeKind, VirtualMachine};
    use defib_engine::state::apiserver_route::ApiRoute;
    use defib_presentation::status_hub::StatusHub;
    use defib_system::clock::Clock;
    use tokio::sync::mpsc;

    use super::*;
    use crate::daemon::hub_settings::status_hub_settings;
    use crate::daemon::startup::DaemonStartupState;
    use crate::engine_settings_from_config;

    const UUID: &str = "00000000-0000-4000-8000-000000000101";

    struct NoopBackend;

    impl ClusterBackend for NoopBackend {
        fn request_probe(&mut self, _: ProbeTarget, _: ProbeKind) {}
        fn start_step(&mut self, _: StepExecutionPermit, _: Option<&str>) {}
        fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}
    }

    /// A daemon without probes, with one fixed cluster and optionally another.
    struct TestDaemon {
        driver: EngineDriver<DaemonEngineIo<NoopBackend>>,
        config: Config,
        clock: Clock,
    }

    impl TestDaemon {
        fn start(dir: &std::path::Path, extra_cluster: &str) -> TestDaemon {
            let text =
                format!("clusters:\n  - {{ name: z, nodes: [{{ name: z, address: 192.0.2.9 }}] }}\n{extra_cluster}");
            let config = UnvalidatedConfig::new(&dir.join("defib.yaml"), &text).into_validated().unwrap();
            let clock = Clock::start();
            let DaemonStartupState { journal, mut pauses_and_limits, configured_nodes_journal_batch, .. } =
                DaemonStartupState::load_from_journal(&config, clock).unwrap();
            let settings = engine_settings_from_config::engine_settings(&config, Vec::new());
            let saved = pauses_and_limits.saved_state_at(clock.now()).clone();
            let hub = Arc::new(StatusHub::new(clock, status_hub_settings(&config, &settings, None)).0);
            let journal = Ok(Arc::new(journal.unwrap()));
            let (ack_tx, _) = mpsc::channel(1);
            let (written_record_tx, _) = std::sync::mpsc::sync_channel(0);
            let io = DaemonEngineIo::new(journal, ack_tx, NoopBackend, hub, written_record_tx, None, pauses_and_limits);
            io.append_to_journal(configured_nodes_journal_batch);
            TestDaemon { driver: EngineDriver::new(&settings, &saved, clock.now(), io), config, clock }
        }

        fn observe(&mut self, cluster: &str, node: &str, kind: ProbeKind, probe_data: ProbeData) {
            let target = ProbeTarget::Node(cluster.to_owned(), node.to_owned());
            let now = self.clock.now();
            let outcome = ProbeOutcome::Succeeded(probe_data);
            let mut event = EngineEvent::ProbeCompleted(Observation {
                target,
                access_route: ProbeAccessRoute::TalosApi,
                kind,
                sent_at: now.monotonic,
                finished_at: now.monotonic,
                outcome,
            });
            self.driver.record_node_identity_from_event(
                &mut event,
                || engine_settings_from_config::engine_settings(&self.config, Vec::new()),
                now,
            );
            self.driver.run_iteration([event], now);
            let unsaved_nodes = self.driver.io.pauses_and_limits.take_unsaved_node_identities();
            self.driver.io.append_to_journal(defib_journal::WriteBatch {
                known_nodes_update: unsaved_nodes,
                ..Default::default()
            });
        }

        fn is_paused(&mut self, cluster: &str) -> bool {
            self.driver.run_iteration([], self.clock.now());
            !self.driver.cluster_status(&cluster.to_owned()).unwrap().active_pauses.is_empty()
        }
    }

    fn talos_identity(host_name: &str) -> ProbeData {
        let host_name = host_name.to_owned();
        let firmware_uuid = Some(UUID.to_owned());
        ProbeData::MachineIdentity(MachineIdentity { host_name, firmware_uuid, ..MachineIdentity::default() })
    }

    #[test]
    fn pause_follows_uuid_across_new_name_and_address() {
        let vm =
            ProbeData::HypervisorVm(Box::new(VirtualMachine { uuid: Some(UUID.to_owned()), ..Default::default() }));
        for (kind, probe_data) in [(ProbeKind::MachineIdentity, talos_identity("n")), (ProbeKind::HypervisorVm, vm)] {
            let dir = tempfile::tempdir().unwrap();
            let mut before_rename =
                TestDaemon::start(dir.path(), "  - { name: a, nodes: [{ name: x, address: 192.0.2.1 }] }");
            before_rename.observe("a", "x", ProbeKind::MachineIdentity, talos_identity("x"));
            let duration = std::time::Duration::from_secs(3_600);
            let request =
                OperatorCommandPayload::Pause { cluster: Some("a".to_owned()), reason: "racks".to_owned(), duration };
            before_rename.driver.run_iteration(
                [EngineEvent::CommandReceived(OperatorCommand {
                    request_id: 1,
                    requested_by: "ada".to_owned(),
                    action: request,
                })],
                before_rename.clock.now(),
            );
            drop(before_rename);
            drop(TestDaemon::start(dir.path(), ""));

            let nodes = "[{ name: n, address: 192.0.2.3 }, { name: m, address: 192.0.2.4 }]";
            let renamed_cluster = format!("  - {{ name: b, nodes: {nodes} }}");
            let mut after_rename = TestDaemon::start(dir.path(), &renamed_cluster);
            after_rename.observe("b", "m", ProbeKind::MachineIdentity, talos_identity("n"));
            assert!(!after_rename.is_paused("b"), "a machine at another node's address must not transfer the pause");
            after_rename.observe("b", "n", kind, probe_data);
            assert!(after_rename.is_paused("b") && !after_rename.is_paused("z"));
            drop(after_rename);
            assert!(TestDaemon::start(dir.path(), &renamed_cluster).is_paused("b"), "the pause must survive a restart");
        }
    }
}
