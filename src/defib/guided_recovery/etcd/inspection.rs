//! Reads the nodes, and builds a plan if the preconditions hold. Writes only temporary files on the nodes.

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_clusters::guided_recovery::etcd_recovery_script::{DatabaseCopy, EtcdRecoveryScript};
use defib_clusters::guided_recovery::script_runner::{NodeScriptError, test_login};
use defib_config::NodeConfig;
use defib_engine::reviewed_versions::ReviewedProgram;

use super::plan::{PlannedNode, RecoveryPlan, RestoreSource};
use super::planner::{Planner, Replacement, Request, Restore};
use super::refusal::{Refusal, check_version};
use super::replacement::ProofOfDamage;
use super::survey::{InspectedNode, Survey, responds_over_tcp};
use crate::guided_recovery::{AdminSshAccess, RecoveryError, VerificationFailure};

impl AdminSshAccess<'_> {
    pub(super) fn on_node<T>(
        &self,
        node: &PlannedNode,
        operation: impl FnOnce(EtcdRecoveryScript<'_>) -> Result<T, NodeScriptError>,
    ) -> Result<T, RecoveryError> {
        operation(EtcdRecoveryScript::new(&self.login, node.address)).map_err(RecoveryError::for_node(&node.name))
    }

    /// Inspects every node that is not declared powered off.
    pub(crate) fn survey(&self, declared_failed: &[String]) -> Result<Survey, RecoveryError> {
        let powered_off = self.check_powered_off(declared_failed)?.into_iter().cloned().collect();
        let mut survey = Survey { powered_off, ..Survey::default() };
        for node in self.cluster.nodes.iter().filter(|node| !declared_failed.contains(&node.name)) {
            let script = EtcdRecoveryScript::new(&self.login, node.address);
            // The inspection itself may fail on a later version.
            let versions = script.versions();
            for version in versions.iter().flatten() {
                check_version(ReviewedProgram::Etcd, version, &node.name)?;
            }
            match versions.and_then(|_| script.inspect()) {
                Err(NodeScriptError::Unreachable(error)) => survey.unreachable.push((node.clone(), error)),
                state => {
                    let state = state.map_err(RecoveryError::for_node(&node.name))?;
                    survey.nodes.push(InspectedNode::new(node, state)?);
                }
            }
        }
        Ok(survey)
    }

    /// Returns the declared nodes, unless one of them responds. The SSH login also reaches a node behind a jump host.
    pub(super) fn check_powered_off(&self, declared_failed: &[String]) -> Result<Vec<&NodeConfig>, RecoveryError> {
        let nodes = Vec::from_iter(self.cluster.nodes.iter().filter(|node| declared_failed.contains(&node.name)));
        for node in &nodes {
            match test_login(&self.login, node.address) {
                Err(NodeScriptError::Unreachable(_))
                    if !responds_over_tcp(self.cluster, node, self.login.admin.port) => {}
                Err(error @ NodeScriptError::Spawn(_)) => return Err(RecoveryError::LocalSpawnOrIo(error)),
                _ => return Err(Refusal::NotPoweredOff(node.name.clone()).into()),
            }
        }
        Ok(nodes)
    }

    /// A snapshot is checked again by the node's own etcd version, whose count of keys the restore must match.
    pub(crate) fn plan_restore(
        &self,
        survey: &Survey,
        Restore { source, discarded, .. }: Restore<'_>,
        mut data: RestoreSource,
    ) -> Result<RecoveryPlan, RecoveryError> {
        if let Some((file, sha256)) = data.local_snapshot().cloned().zip(data.snapshot_sha256.as_ref()) {
            self.on_node(&source.identity, |node| node.upload(&file, sha256))?;
            let database = self.on_node(&source.identity, |node| node.check_database(DatabaseCopy::Uploaded))?;
            let DatabaseState::Intact(summary) = database else { return Err(Refusal::InvalidSnapshot(file).into()) };
            (data.revision, data.key_count) = (summary.revision, summary.key_count);
        }
        let changed_nodes = survey.nodes.iter().map(|node| node.identity.clone()).collect();
        Ok(RecoveryPlan::for_restore(data, source.identity.clone(), changed_nodes, discarded))
    }

    pub(crate) fn plan_replacement(
        &self,
        survey: &Survey,
        request: &Request,
        target_name: &str,
    ) -> Result<(RecoveryPlan, ProofOfDamage), RecoveryError> {
        if let Some((_, error)) = survey.unreachable.iter().find(|(node, _)| node.name == target_name) {
            return Err(RecoveryError::for_node(target_name)(NodeScriptError::Unreachable(error.clone())));
        }
        let planner = Planner::new(survey, request);
        let Replacement { target, healthy, discarded } = planner.replacement(target_name)?;
        let mut compared = healthy.nodes.clone();
        if target.state.report.has_quorum && healthy.is_in_cluster(target) {
            compared.push(target);
        }
        let revision = compared.iter().map(|node| node.state.revision()).min().unwrap_or_default();
        let hashes = self.read_hashes(compared.iter().map(|node| &node.identity), revision)?;
        let proof = healthy.prove_damage(target, &hashes).map_err(|reason| planner.refuse(reason))?;
        let plan = RecoveryPlan::for_replacement(
            target.identity.clone(),
            healthy.member_id_of(target),
            healthy.reference_member.identity.clone(),
            healthy.nodes.iter().map(|node| node.identity.clone()).collect(),
            discarded,
        );
        Ok((RecoveryPlan { is_source_chosen: planner.has_several_histories(), ..plan }, proof))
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
}
