//! A node's name in `defib.yaml` need not be the host name of its machine.
//!
//! The journal keeps the host name that the machine shows at first. The engine knows only the names of nodes, so that
//! host name is replaced by the node's name before an answer reaches it. Any other host name stays as it is, and the
//! guard `identity` blocks.

use defib_engine::event::EngineEvent;
use defib_engine::observation::{MachineIdentity, Observation, ProbeData, ProbeOutcome, ProbeTarget};

use super::{Binding, machines};
use crate::config::Config;
use crate::journal::JournalReader;
use crate::journal::successors::{self, KnownMachine};

impl Binding {
    /// If a machine says who it is, calls it by the name of its node.
    pub(in crate::daemon) fn identify(&mut self, event: &mut EngineEvent) {
        let EngineEvent::Observed(observation) = event else { return };
        let Some(at) = call_by_name(&mut self.known, observation) else { return };
        self.unwritten = true;
        if let Some(KnownMachine { cluster, node, host_name: Some(host_name), .. }) = self.known.get(at)
            && !(MachineIdentity { host_name: host_name.clone(), ..MachineIdentity::default() }).matches_node(node)
        {
            tracing::warn!("{cluster}: {node} has the host name {host_name:?}; defib acts on no other machine there");
        }
    }

    /// The host name that a node's machine showed at first.
    pub(in crate::daemon) fn host_name(&self, cluster: &str, node: &str) -> Option<&str> {
        let is_it = |one: &&KnownMachine| one.watched && one.cluster == cluster && one.node == node;
        self.known.iter().find(is_it)?.host_name.as_deref()
    }
}

/// These answers as a daemon would give them to the engine, by the host names in its journal. The journal is only read.
/// If it cannot be read, every host name counts as the first one.
pub fn as_the_daemon_sees(config: &Config, seen: &[Observation]) -> Vec<Observation> {
    let known = JournalReader::open(&config.journal_dir).and_then(|reader| reader.machines()).unwrap_or_default();
    let watched: Vec<KnownMachine> = config.clusters.iter().flat_map(machines).collect();
    let (_, mut known) = successors::find_successors(&known, &watched, 0);
    let mut seen = seen.to_vec();
    for one in &mut seen {
        call_by_name(&mut known, one);
    }
    seen
}

/// Calls a machine that says who it is by the name of its node. Returns the index of that node if it has a new host
/// name.
fn call_by_name(known: &mut [KnownMachine], observation: &mut Observation) -> Option<usize> {
    let Observation {
        target: ProbeTarget::Node(cluster, node),
        outcome: ProbeOutcome::Healthy(ProbeData::TalosIdentity(who)),
        ..
    } = observation
    else {
        return None;
    };
    let is_there = |one: &KnownMachine| one.watched && one.cluster == *cluster;
    let learns = identify(known.iter_mut().filter(|one| is_there(one)).collect(), node, who);
    learns.then(|| known.iter().position(|one| is_there(one) && one.node == *node)).flatten()
}

/// Takes the answer at the address of one of these `nodes`. True if that node has a new host name.
fn identify(mut nodes: Vec<&mut KnownMachine>, node: &str, who: &mut MachineIdentity) -> bool {
    if who.host_name.is_empty() || !who.has_matching_certificate() {
        return false;
    }
    let showed = |one: &KnownMachine| one.host_name.as_ref().is_some_and(|name| who.matches_node(name));
    // The configuration comes first: an operator accepts another machine by giving the node its host name.
    let named = nodes.iter().position(|one| who.matches_node(&one.node));
    let known = named.or_else(|| nodes.iter().position(|one| showed(one)));
    let new = || nodes.iter().position(|one| one.node == node && one.host_name.is_none());
    let Some(machine) = known.or_else(new).and_then(|at| nodes.get_mut(at)) else { return false };
    let learns = machine.node == node && !showed(machine);
    if learns {
        machine.host_name = Some(who.host_name.clone());
    }
    if named.is_none() {
        who.host_name.clone_from(&machine.node);
        who.certificate_name.clear();
    }
    learns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_look_knows_the_host_names_of_the_journal() {
        use defib_engine::observation::{ProbeKind, ProbePath};
        use defib_engine::time::{MonotonicTime, UnixMs};

        use crate::journal::{Journal, WriteBatch};

        let folder = tempfile::tempdir().unwrap();
        let text = "clusters: [{ name: prod, nodes: [{ name: cp1, address: 192.0.2.1 }] }]";
        let config = crate::config::ParsedConfig::new(&folder.path().join("defib.yaml"), text).finish().unwrap();
        let answer = |host_name: &str| {
            let who = MachineIdentity { host_name: host_name.to_owned(), ..MachineIdentity::default() };
            let (target, kind) = (ProbeTarget::Node("prod".to_owned(), "cp1".to_owned()), ProbeKind::TalosIdentity);
            let seen = ProbeOutcome::Healthy(ProbeData::TalosIdentity(who));
            [Observation {
                target,
                path: ProbePath::Talos,
                kind,
                sent_at: MonotonicTime(0),
                finished_at: MonotonicTime(0),
                outcome: seen,
            }]
        };
        assert_eq!(as_the_daemon_sees(&config, &answer("talos-000")), answer("cp1"), "a daemon would accept it");
        assert!(!config.journal_dir.exists());

        let first = |one| KnownMachine { host_name: Some("talos-7f1".to_owned()), ..one };
        let watched = Some((0, machines(&config.clusters[0]).map(first).collect()));
        let journal = Journal::open(&config.journal_dir, UnixMs(0)).unwrap().journal;
        journal.append(WriteBatch { watched, ..WriteBatch::default() }, drop);
        drop(journal);
        assert_eq!(as_the_daemon_sees(&config, &answer("talos-7f1")), answer("cp1"));
        assert_eq!(as_the_daemon_sees(&config, &answer("talos-000")), answer("talos-000"));
    }

    #[test]
    fn the_first_host_name_is_demanded_from_then_on() {
        let mut nodes = ["cp1", "cp2"].map(|node| KnownMachine { node: node.to_owned(), ..KnownMachine::default() });
        for (at, host_name, certificate, called, learns) in [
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
            let (host_name, certificate_name) = (host_name.to_owned(), certificate.to_owned());
            let shown = MachineIdentity { host_name, certificate_name, ..MachineIdentity::default() };
            let mut who = shown.clone();
            let learned = identify(nodes.iter_mut().collect(), at, &mut who);
            assert_eq!((who.host_name.as_str(), learned), (called, learns), "{shown:?} at {at}");
            assert_eq!(who.has_matching_certificate(), shown.has_matching_certificate());
        }
    }
}
