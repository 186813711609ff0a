//! A node's name in `defib.yaml` need not be the host name of its machine.
//!
//! The journal stores the host name that a machine first reports. The engine knows only node names, so that host name
//! is replaced by the node name before an observation reaches the engine. Any other host name is left unchanged, and
//! the `identity` safety check blocks actions on that node.
//!
//! [`PauseAndLimitStore`] tracks these machines, because repair pauses and rate limits must follow a renamed node.

use defib_config::Config;
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{MachineIdentity, Observation, ProbeData, ProbeOutcome, ProbeTarget};
use defib_journal::state_transfer_on_rename::KnownNode;
use defib_journal::{JournalReader, state_transfer_on_rename};

use super::{PauseAndLimitStore, configured_nodes_of};

impl PauseAndLimitStore {
    /// Replaces the host name in an identity observation with the node name.
    pub(in crate::daemon) fn replace_hostname_with_node_name(&mut self, event: &mut EngineEvent) {
        let EngineEvent::ProbeCompleted(observation) = event else { return };
        let Some(index) = apply_node_name(&mut self.known_nodes, observation) else { return };
        self.has_unsaved_node_identities = true;
        if let Some(KnownNode { cluster, node_name: node, host_name: Some(host_name), .. }) =
            self.known_nodes.get(index)
            && !(MachineIdentity { host_name: host_name.clone(), ..MachineIdentity::default() })
                .has_hostname_of_node(node)
        {
            tracing::warn!(
                "{cluster}: {node} has the hostname {host_name:?}; defib will not act on any other machine at that \
                 address"
            );
        }
    }

    /// Returns the host name that a node's machine first reported.
    pub(in crate::daemon) fn first_reported_host_name(&self, cluster: &str, node: &str) -> Option<&str> {
        let is_target = |machine: &&KnownNode| {
            machine.is_in_current_config && machine.cluster == cluster && machine.node_name == node
        };
        self.known_nodes.iter().find(is_target)?.host_name.as_deref()
    }
}

/// Maps host names in observations to node names as a daemon would, using the journal read-only. If the journal cannot
/// be read, every host name counts as the first one reported.
#[derive(Debug)]
pub struct HostNameMapper(Vec<KnownNode>);

impl HostNameMapper {
    pub fn new(config: &Config) -> HostNameMapper {
        let known_nodes =
            JournalReader::open(&config.journal_dir).and_then(|reader| reader.known_nodes()).unwrap_or_default();
        let configured_nodes: Vec<KnownNode> = config.clusters.iter().flat_map(configured_nodes_of).collect();
        let highest_run_number = 0;
        HostNameMapper(state_transfer_on_rename::detect_renames(&known_nodes, &configured_nodes, highest_run_number).1)
    }

    pub fn apply(&mut self, observation: &mut Observation) {
        apply_node_name(&mut self.0, observation);
    }
}

/// Replaces the reported host name with the node name. Returns the node's index if its host name is new.
fn apply_node_name(known_nodes: &mut [KnownNode], observation: &mut Observation) -> Option<usize> {
    let Observation {
        target: ProbeTarget::Node(cluster, node),
        outcome: ProbeOutcome::Succeeded(ProbeData::MachineIdentity(identity)),
        ..
    } = observation
    else {
        return None;
    };
    let in_cluster = |entry: &KnownNode| entry.is_in_current_config && entry.cluster == *cluster;
    let is_new_name =
        pin_and_replace_host_name(known_nodes.iter_mut().filter(|entry| in_cluster(entry)).collect(), node, identity);
    if !is_new_name {
        return None;
    }
    known_nodes.iter().position(|entry| in_cluster(entry) && entry.node_name == *node)
}

/// Finds the node that `identity` belongs to and replaces its host name with the node name. Returns true if this stored
/// a new host name for `node`, at whose address the identity was reported.
fn pin_and_replace_host_name(mut nodes: Vec<&mut KnownNode>, node: &str, identity: &mut MachineIdentity) -> bool {
    if identity.host_name.is_empty() || !identity.certificate_matches_host_name() {
        return false;
    }
    let has_reported =
        |entry: &KnownNode| entry.host_name.as_ref().is_some_and(|name| identity.has_hostname_of_node(name));
    // A match with a node name takes precedence over a stored host name. That is how an operator accepts a replacement
    // machine: by naming the node after its host name.
    let index_by_node_name = nodes.iter().position(|entry| identity.has_hostname_of_node(&entry.node_name));
    let known_index = index_by_node_name.or_else(|| nodes.iter().position(|entry| has_reported(entry)));
    let index_without_host_name =
        || nodes.iter().position(|entry| entry.node_name == node && entry.host_name.is_none());
    let Some(machine) = known_index.or_else(index_without_host_name).and_then(|index| nodes.get_mut(index)) else {
        return false;
    };
    let is_new_name = machine.node_name == node && !has_reported(machine);
    if is_new_name {
        machine.host_name = Some(identity.host_name.clone());
    }
    if index_by_node_name.is_none() {
        identity.host_name.clone_from(&machine.node_name);
        identity.certificate_common_name.clear();
    }
    is_new_name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_host_names_to_nodes(config: &Config, observations: &[Observation]) -> Vec<Observation> {
        let mut observations = observations.to_vec();
        observations.iter_mut().for_each(|observation| HostNameMapper::new(config).apply(observation));
        observations
    }

    #[test]
    fn one_shot_check_uses_host_names_from_the_journal() {
        use defib_engine::observation::{ProbeAccessRoute, ProbeKind};
        use defib_engine::time::{MonotonicTime, UnixMs};
        use defib_journal::{Journal, WriteBatch};

        let dir = tempfile::tempdir().unwrap();
        let text = "clusters: [{ name: prod, nodes: [{ name: cp1, address: 192.0.2.1 }] }]";
        let config =
            defib_config::UnvalidatedConfig::new(&dir.path().join("defib.yaml"), text).into_validated().unwrap();
        let observe = |host_name: &str| {
            let identity = MachineIdentity { host_name: host_name.to_owned(), ..MachineIdentity::default() };
            let target = ProbeTarget::Node("prod".to_owned(), "cp1".to_owned());
            let kind = ProbeKind::MachineIdentity;
            let outcome = ProbeOutcome::Succeeded(ProbeData::MachineIdentity(identity));
            [Observation {
                target,
                access_route: ProbeAccessRoute::TalosApi,
                kind,
                sent_at: MonotonicTime(0),
                finished_at: MonotonicTime(0),
                outcome,
            }]
        };
        assert_eq!(map_host_names_to_nodes(&config, &observe("talos-000")), observe("cp1"), "a daemon would accept it");
        assert!(!config.journal_dir.exists());

        let with_host_name = |machine| KnownNode { host_name: Some("talos-7f1".to_owned()), ..machine };
        let configured = Some((0, configured_nodes_of(&config.clusters[0]).map(with_host_name).collect()));
        let journal = Journal::open(&config.journal_dir, UnixMs(0)).unwrap().journal;
        journal.append(WriteBatch { known_nodes_update: configured, ..WriteBatch::default() }, drop);
        drop(journal);
        assert_eq!(map_host_names_to_nodes(&config, &observe("talos-7f1")), observe("cp1"));
        assert_eq!(map_host_names_to_nodes(&config, &observe("talos-000")), observe("talos-000"));
    }

    #[test]
    fn first_host_name_is_pinned() {
        let mut nodes = ["cp1", "cp2"].map(|node| KnownNode { node_name: node.to_owned(), ..KnownNode::default() });
        for (node_name, host_name, certificate, expected_name, expect_new_name) in [
            ("cp1", "cp2", "", "cp2", false),
            ("cp1", "talos-7f1", "talos-000", "talos-7f1", false),
            ("cp1", "talos-7f1", "talos-7f1", "cp1", true),
            ("cp1", "talos-7f1", "talos-7f1", "cp1", false),
            ("cp1", "talos-000", "talos-000", "talos-000", false),
            ("cp2", "talos-7f1", "talos-7f1", "cp1", false),
            ("cp2", "cp2", "cp2", "cp2", true),
            ("cp2", "talos-000", "talos-000", "talos-000", false),
            ("cp1", "cp1", "cp1", "cp1", true),
            ("cp1", "talos-7f1", "talos-7f1", "talos-7f1", false),
        ] {
            let host_name = host_name.to_owned();
            let certificate_common_name = certificate.to_owned();
            let reported = MachineIdentity { host_name, certificate_common_name, ..MachineIdentity::default() };
            let mut identity = reported.clone();
            let is_new_name = pin_and_replace_host_name(nodes.iter_mut().collect(), node_name, &mut identity);
            assert_eq!(
                (identity.host_name.as_str(), is_new_name),
                (expected_name, expect_new_name),
                "{reported:?} at {node_name}"
            );
            assert_eq!(identity.certificate_matches_host_name(), reported.certificate_matches_host_name());
        }
    }
}
