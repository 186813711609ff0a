//! Runs the remaining steps of a plan.

use std::path::{Path, PathBuf};

use defib_clusters::guided_recovery::etcd_node_state::{DatabaseState, DatabaseSummary, MemberReport};
use defib_clusters::guided_recovery::etcd_recovery_script::{DatabaseCopy, EtcdNodeChange};

use super::plan::{PlannedNode, Procedure, RecoveryPlan, RecoveryStep};
use super::plan_store::PlanStore;
use super::planner::{Repair, Request};
use super::refusal::Refusal;
use super::snapshot::checksum_of;
use crate::guided_recovery::{AdminSshAccess, NODE_LEASE_NAMESPACE, RecoveryError, Result, VerificationFailure};

impl AdminSshAccess<'_> {
    /// Calls `on_step` before each step. After an error, the store has an unfinished plan if the recovery can resume.
    pub(crate) fn run(
        &self,
        store: &PlanStore,
        plan: &mut RecoveryPlan,
        on_step: impl FnMut(&RecoveryPlan, &RecoveryStep),
    ) -> Result<()> {
        PlanExecution { access: self, store, plan }.check_can_resume()?;
        store.run_steps(plan, on_step, |plan, step| PlanExecution { access: self, store, plan }.run_step(step))
    }
}

struct PlanExecution<'a> {
    access: &'a AdminSshAccess<'a>,
    store: &'a PlanStore,
    plan: &'a RecoveryPlan,
}

impl PlanExecution<'_> {
    /// During an interruption, a member may have failed or returned, or someone may have deleted the new data.
    fn check_can_resume(&self) -> Result<()> {
        let source = &self.plan.source;
        let completed = self.plan.steps.get(..self.plan.completed_steps).unwrap_or_default();
        let Procedure::Restore(data) = &self.plan.procedure else {
            if completed.contains(&RecoveryStep::StopControlPlane) && !completed.contains(&RecoveryStep::MoveDataAside)
            {
                self.check_other_members()?;
            }
            return Ok(());
        };
        let is_serving = completed.contains(&RecoveryStep::StartControlPlane(source.clone()));
        if completed.contains(&RecoveryStep::StopControlPlane) && !is_serving {
            self.access.check_powered_off(&data.powered_off_nodes)?;
        }
        if !completed.is_empty() && !completed.contains(&RecoveryStep::MoveDataAside) {
            self.access.on_node(source, |node| node.require_prepared_restore())?;
        }
        Ok(())
    }

    fn check_other_members(&self) -> Result<()> {
        for node in &self.plan.unchanged_nodes {
            let report = self.access.on_node(node, |node| node.query_member_report())?;
            if !report.has_quorum {
                return Err(Refusal::OtherMemberUnhealthy(node.name.clone()).into());
            }
        }
        self.verify_members(&self.plan.unchanged_nodes)
    }

    fn run_step(&self, step: &RecoveryStep) -> Result<()> {
        let source = &self.plan.source;
        match step {
            RecoveryStep::TakeSnapshot => self.apply(source, EtcdNodeChange::SaveSnapshot),
            RecoveryStep::SaveBackup => self.save_backup(source, self.store.backup_file(self.plan)),
            RecoveryStep::SaveDiscardedData { node, has_quorum } => {
                // The inspection has copied the database of a member without quorum.
                if *has_quorum {
                    self.apply(node, EtcdNodeChange::SaveSnapshot)?;
                }
                self.save_backup(node, self.store.node_data_file(self.plan, node))
            }
            &RecoveryStep::PrepareRestore { revision_bump } => {
                let (copy, sha256) = confirmed_copy(&self.plan.procedure, &self.store.backup_file(self.plan))?;
                // The confirmation may be hours old, and an older defib takes no lock.
                self.access.on_node(source, |node| node.verify_checksum(copy, &sha256))?;
                let cluster_token = &self.plan.created_at;
                self.apply(source, EtcdNodeChange::PrepareRestore { copy, cluster_token, revision_bump })
            }
            RecoveryStep::StopControlPlane => self.stop_or_cancel(),
            RecoveryStep::RemoveMember { member_id } => {
                self.access.retry_until_timeout(|| self.remove_member(*member_id))
            }
            RecoveryStep::MoveDataAside => self.apply_to_changed_nodes(EtcdNodeChange::MoveDataAside {
                directory_name: &self.plan.old_data_dir_name(),
            }),
            RecoveryStep::StartRestoredEtcd { revision, key_count } => self.start_restored_etcd(*revision, *key_count),
            RecoveryStep::JoinMember(node) => self.access.retry_until_timeout(|| self.join_member(node)),
            RecoveryStep::StartControlPlane(node) => self.apply(node, EtcdNodeChange::StartControlPlane),
            RecoveryStep::EraseNode { .. } | RecoveryStep::RestartWorkerKubelets(_) => {
                Err(Refusal::PlanOutdated.into())
            }
            RecoveryStep::Verify => {
                let nodes = self.plan.changed_nodes.iter();
                self.access.verify_leases_are_renewed(
                    NODE_LEASE_NAMESPACE,
                    nodes.map(|node| (node.member_name.as_str(), node.address)),
                )?;
                self.access.retry_until_timeout(|| self.verify_members(&Vec::from_iter(self.plan.all_nodes().cloned())))
            }
        }
    }

    fn apply(&self, node: &PlannedNode, change: EtcdNodeChange<'_>) -> Result<()> {
        self.access.on_node(node, |node| node.apply(change))
    }

    fn apply_to_changed_nodes(&self, change: EtcdNodeChange<'_>) -> Result<()> {
        self.plan.changed_nodes.iter().try_for_each(|node| self.apply(node, change))
    }

    /// Returns a complete report of a member that has quorum.
    fn query_serving_member(&self, node: &PlannedNode) -> Result<MemberReport> {
        let report = self.access.on_node(node, |node| node.query_member_report())?;
        if !report.has_quorum || report.status.is_none() || report.members.is_empty() {
            return Err(VerificationFailure::NotServing(node.name.clone()).into());
        }
        Ok(report)
    }

    fn save_backup(&self, node: &PlannedNode, file: PathBuf) -> Result<()> {
        self.access.on_node(node, |node| node.download(&file))?;
        match self.access.on_node(node, |node| node.check_database(DatabaseCopy::FromLocalMember))? {
            DatabaseState::Intact(DatabaseSummary { revision, .. }) => match &self.plan.procedure {
                Procedure::Restore(data)
                    if data.snapshot_file.is_none() && *node == self.plan.source && revision != data.revision =>
                {
                    Err(Refusal::PlanOutdated.into())
                }
                _ => Ok(()),
            },
            _ => Err(Refusal::InvalidSnapshot(file).into()),
        }
    }

    /// This is the last point at which the old members can simply start again. The confirmation may be hours old.
    fn stop_or_cancel(&self) -> Result<()> {
        let stop = || {
            self.check_plan_is_current()?;
            self.apply_to_changed_nodes(EtcdNodeChange::StopControlPlane)?;
            match self.plan.procedure {
                // Only stopped members are certain to accept no further write.
                Procedure::Restore(_) => self.check_plan_is_current(),
                Procedure::ReplaceMember { .. } => Ok(()),
            }
        };
        let result = stop();
        if let Err(RecoveryError::EtcdRefused(_)) = result {
            // An unreachable node must not keep the others stopped.
            let nodes = self.plan.changed_nodes.iter();
            let results = Vec::from_iter(nodes.map(|node| self.apply(node, EtcdNodeChange::StartControlPlane)));
            results.into_iter().collect::<Result<()>>()?;
            self.store.archive(self.plan)?;
            self.apply(&self.plan.source, EtcdNodeChange::DiscardPreparedRestore)?;
        }
        result
    }

    fn check_plan_is_current(&self) -> Result<()> {
        let is_current = match &self.plan.procedure {
            Procedure::Restore(data) => {
                let survey = self.access.survey(&data.powered_off_nodes)?;
                let kept = Vec::from_iter(survey.nodes.iter().filter(|node| !self.plan.discards(&node.identity.name)));
                survey.check_quorum_is_lost(&kept)?;
                kept.iter().all(|node| node.state.revision() <= data.newest_revision)
                    && survey.nodes.iter().map(|node| &node.identity).eq(&self.plan.changed_nodes)
            }
            Procedure::ReplaceMember { node } => {
                let request = Request {
                    repair: Repair::ReplaceMember(node.clone()),
                    source_node: self.plan.is_source_chosen.then(|| self.plan.source.name.clone()),
                    ..Request::default()
                };
                let (plan, _) = self.access.plan_replacement(&self.access.survey(&[])?, &request, node)?;
                plan.changes().eq(self.plan.changes())
            }
        };
        if is_current { Ok(()) } else { Err(Refusal::PlanOutdated.into()) }
    }

    fn remove_member(&self, member_id: u64) -> Result<()> {
        let source = &self.plan.source;
        if self.query_serving_member(source)?.members.iter().any(|member| member.id == member_id) {
            self.apply(source, EtcdNodeChange::RemoveMember(member_id))?;
        }
        // A CORRUPT alarm persists after its member is removed.
        self.apply(source, EtcdNodeChange::DisarmAlarms)
    }

    fn start_restored_etcd(&self, revision: u64, key_count: Option<u64>) -> Result<()> {
        let source = &self.plan.source;
        self.apply(source, EtcdNodeChange::StartRestoredEtcd)?;
        // The database contains the alarms of the old cluster.
        self.access.retry_until_timeout(|| self.apply(source, EtcdNodeChange::DisarmAlarms))?;
        let actual =
            self.access.retry_until_timeout(|| self.access.on_node(source, |node| node.count_keys_at(revision)))?;
        match key_count {
            // An earlier revision bump leaves a record with an empty key, which only etcdutl counts.
            Some(expected) if !matches!(expected.checked_sub(actual), Some(0 | 1)) => {
                Err(VerificationFailure::KeyCount { expected, actual }.into())
            }
            _ => Ok(()),
        }
    }

    /// Continues from whatever the member list shows. A learner has no vote, so a failed join cannot cost quorum.
    fn join_member(&self, node: &PlannedNode) -> Result<()> {
        let source = &self.plan.source;
        let mut report = self.query_serving_member(source)?;
        if report.find_member(&node.peer_url).is_none() {
            self.apply(source, EtcdNodeChange::AddLearner { name: &node.member_name, peer_url: &node.peer_url })?;
            report = self.query_serving_member(source)?;
        }
        let joining =
            report.find_member(&node.peer_url).ok_or_else(|| VerificationFailure::NotListed(node.name.clone()))?;
        if joining.is_learner {
            let entries = report.members.iter().flat_map(|member| {
                let name = if member == joining { &node.member_name } else { &member.name };
                member.peer_urls.iter().map(move |url| format!("{name}={url}"))
            });
            self.apply(node, EtcdNodeChange::StartJoiningEtcd { initial_cluster: &Vec::from_iter(entries).join(",") })?;
            if self.access.on_node(node, |node| node.query_member_report())?.cluster_id() != report.cluster_id() {
                return Err(VerificationFailure::NotServing(node.name.clone()).into());
            }
            self.apply(source, EtcdNodeChange::PromoteMember(joining.id))?;
        }
        self.query_serving_member(node).map(drop)
    }

    fn verify_members(&self, nodes: &[PlannedNode]) -> Result<()> {
        let expected = self.query_serving_member(&self.plan.source)?;
        for node in nodes {
            let report = self.query_serving_member(node)?;
            if report.cluster_id() != expected.cluster_id() || report.members != expected.members {
                return Err(VerificationFailure::MembershipDiffers.into());
            }
        }
        let revision = expected.status.map_or(0, |status| status.header.revision);
        let hashes = self.access.read_hashes(nodes.iter(), revision)?;
        if hashes.iter().any(|hash| *hash != hashes[0]) {
            return Err(VerificationFailure::HashesDiffer.into());
        }
        Ok(())
    }
}

/// Returns the node's copy that is restored, and the checksum that it must have.
fn confirmed_copy(procedure: &Procedure, backup_file: &Path) -> Result<(DatabaseCopy, String)> {
    if let Procedure::Restore(data) = procedure
        && let Some(file) = data.local_snapshot()
    {
        return Ok((DatabaseCopy::Uploaded, data.snapshot_sha256.clone().map_or_else(|| checksum_of(file), Ok)?));
    }
    Ok((DatabaseCopy::FromLocalMember, checksum_of(backup_file)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_without_a_checksum_still_restores_its_snapshot() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older/3b99c0c9/state/unfinished.json");
        let mut plan: RecoveryPlan = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let Procedure::Restore(data) = &mut plan.procedure else { panic!("the plan is a restore") };
        data.opened_snapshot = Some(file.clone());
        let (copy, sha256) = confirmed_copy(&plan.procedure, Path::new("missing")).unwrap();
        assert!(matches!(copy, DatabaseCopy::Uploaded) && sha256 == checksum_of(&file).unwrap());
    }
}
