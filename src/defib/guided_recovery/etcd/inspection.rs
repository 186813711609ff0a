//! Reads the nodes, and builds a plan if the preconditions hold. Writes only temporary files on the nodes.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_clusters::guided_recovery::etcd_recovery_script::{DatabaseCopy, EtcdNodeChange, EtcdRecoveryScript};
use defib_clusters::guided_recovery::script_runner::{NodeScriptError, test_login};
use defib_config::NodeConfig;

use super::plan::{PlannedNode, RecoveryPlan, RestoreSource};
use super::preconditions::{self, HealthyMembers, InspectedNode, ProofOfDamage, Refusal};
use crate::guided_recovery::{AdminSshAccess, RecoveryError, VerificationFailure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminSshAccess<'_> {
    pub(super) fn on_node<T>(
        &self,
        node: &PlannedNode,
        operation: impl FnOnce(EtcdRecoveryScript<'_>) -> Result<T, NodeScriptError>,
    ) -> Result<T, RecoveryError> {
        operation(EtcdRecoveryScript::new(&self.login, node.address)).map_err(RecoveryError::for_node(&node.name))
    }

    fn inspect(&self, node: &NodeConfig) -> Result<InspectedNode, RecoveryError> {
        let state = EtcdRecoveryScript::new(&self.login, node.address)
            .inspect()
            .map_err(RecoveryError::for_node(&node.name))?;
        Ok(InspectedNode::new(node, state)?)
    }

    /// Returns the state of every node that is not powered off, if quorum is lost.
    pub(crate) fn inspect_for_restore(&self, declared_failed: &[String]) -> Result<Vec<InspectedNode>, RecoveryError> {
        let powered_off = self.check_powered_off(declared_failed)?;
        let mut nodes = Vec::new();
        for node in self.cluster.nodes.iter().filter(|node| !declared_failed.contains(&node.name)) {
            match self.inspect(node) {
                Err(RecoveryError::Node { node, source: NodeScriptError::Unreachable(error) }) => {
                    return Err(Refusal::Unreachable { node, error }.into());
                }
                result => nodes.push(result?),
            }
        }
        preconditions::check_quorum_is_lost(&nodes, &powered_off)?;
        Ok(nodes)
    }

    /// Returns the declared nodes, unless one of them responds. The SSH login also reaches a node behind a jump host.
    pub(super) fn check_powered_off(&self, declared_failed: &[String]) -> Result<Vec<&NodeConfig>, RecoveryError> {
        let nodes = Vec::from_iter(self.cluster.nodes.iter().filter(|node| declared_failed.contains(&node.name)));
        for node in &nodes {
            match test_login(&self.login, node.address) {
                Err(NodeScriptError::Unreachable(_)) if !self.responds_over_tcp(node) => {}
                Err(error @ NodeScriptError::Spawn(_)) => return Err(RecoveryError::LocalSpawnOrIo(error)),
                _ => return Err(Refusal::NotPoweredOff(node.name.clone()).into()),
            }
        }
        Ok(nodes)
    }

    /// A refused connection counts, because a booting node responds that way.
    fn responds_over_tcp(&self, node: &NodeConfig) -> bool {
        [self.login.port, self.cluster.ports.etcd, self.cluster.ports.apiserver].into_iter().any(|port| {
            let result = TcpStream::connect_timeout(&SocketAddr::new(node.address, port), CONNECT_TIMEOUT);
            result.err().is_none_or(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
        })
    }

    pub(crate) fn plan_restore(
        &self,
        nodes: &[InspectedNode],
        declared_failed: &[String],
        snapshot_file: Option<&Path>,
    ) -> Result<RecoveryPlan, RecoveryError> {
        let survivor = preconditions::select_survivor(nodes);
        let (source, summary) = match snapshot_file {
            None => survivor?,
            Some(file) => {
                // The survivor's disk is the most likely to work.
                let source = survivor.ok().map(|(node, _)| node).or(nodes.first()).ok_or(Refusal::NoNode)?;
                self.on_node(&source.identity, |node| node.upload(file))?;
                match self.on_node(&source.identity, |node| node.check_database(DatabaseCopy::Uploaded))? {
                    DatabaseState::Intact(summary) => (source, summary),
                    _ => return Err(Refusal::InvalidSnapshot(file.to_owned()).into()),
                }
            }
        };
        let data = RestoreSource {
            snapshot_file: snapshot_file.map(Path::to_owned),
            revision: summary.revision,
            key_count: summary.key_count,
            newest_revision: preconditions::newest_revision(nodes),
            powered_off_nodes: declared_failed.to_vec(),
        };
        let changed_nodes = nodes.iter().map(|node| node.identity.clone()).collect();
        Ok(RecoveryPlan::for_restore(data, source.identity.clone(), changed_nodes))
    }

    pub(crate) fn plan_replacement(&self, target_name: &str) -> Result<(RecoveryPlan, ProofOfDamage), RecoveryError> {
        let mut target = None;
        let mut others = Vec::new();
        for node in &self.cluster.nodes {
            match self.inspect(node) {
                result if node.name == target_name => target = Some(result?),
                // An unreachable node blocks the replacement only if it is in the member list.
                Err(RecoveryError::Node { source: NodeScriptError::Unreachable(_), .. }) => {}
                result => others.push(result?),
            }
        }
        let target = target.ok_or(Refusal::PlanOutdated)?;
        let healthy = HealthyMembers::find(&target, &others)?;
        let mut compared = healthy.nodes.clone();
        if target.state.report.has_quorum && healthy.is_in_cluster(&target) {
            compared.push(&target);
        }
        let revision = compared.iter().map(|node| node.state.revision()).min().unwrap_or_default();
        let hashes = self.read_hashes(compared.iter().map(|node| &node.identity), revision)?;
        let proof = healthy.prove_damage(&target, &hashes)?;
        let member_id = healthy.member_id_of(&target);
        let unchanged_nodes = healthy.nodes.iter().map(|node| node.identity.clone()).collect();
        let source = healthy.reference_member.identity.clone();
        Ok((RecoveryPlan::for_replacement(target.identity, member_id, source, unchanged_nodes), proof))
    }

    /// Returns each member's hash of the same range of revisions.
    pub(super) fn read_hashes<'n>(
        &self,
        nodes: impl Iterator<Item = &'n PlannedNode>,
        revision: u64,
    ) -> Result<Vec<u32>, RecoveryError> {
        let hashes: Vec<_> =
            nodes.map(|node| self.on_node(node, |node| node.hash_at(revision))).collect::<Result<_, _>>()?;
        if hashes.iter().any(|hash| hash.compact_revision != hashes[0].compact_revision) {
            return Err(VerificationFailure::CompactionDiffers.into());
        }
        Ok(hashes.iter().map(|hash| hash.hash).collect())
    }

    /// Ignores failures, because the next recovery overwrites the files.
    pub(crate) fn remove_temporary_files(&self, declared_failed: &[String]) {
        for node in self.cluster.nodes.iter().filter(|node| !declared_failed.contains(&node.name)) {
            let _ = EtcdRecoveryScript::new(&self.login, node.address).apply(EtcdNodeChange::RemoveTemporaryFiles);
        }
    }
}
