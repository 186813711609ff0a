//! Decides, without I/O, whether a restore or a member replacement is safe, and what to do if it is not.
//!
//! No flag overrides these checks, except that the operator may skip the waiting time, and chooses between histories
//! that have diverged. Every next step either adds a flag, or is a command that passes the check that led to it. So the
//! refusals never form a circle, which `enumeration_tests` shows for three nodes.

use std::path::PathBuf;
use std::time::Duration;

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_engine::etcd_copies::{CopyComparison, History};

use super::plan::{DiscardedHistory, RestoreSource};
use super::refusal::{ManualAction, NextStep, Purpose, Refusal, Refused};
use super::replacement::HealthyMembers;
use super::snapshot::OpenedSnapshot;
use super::survey::{InspectedNode, Survey};

/// Members that are rebooting return within this time, and then no data is lost.
pub(crate) const MIN_TIME_WITHOUT_WRITES: Duration = Duration::from_secs(600);
/// Stands for the operator's snapshot in a suggested command.
const SNAPSHOT_PLACEHOLDER: &str = "FILE";

/// The arguments of `defib recover` that decide the repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) repair: Repair,
    /// The node whose data the operator keeps.
    pub(crate) source_node: Option<String>,
    pub(crate) snapshot_file: Option<PathBuf>,
    pub(crate) declared_failed_nodes: Vec<String>,
    pub(crate) skips_wait: bool,
    pub(crate) is_cluster_api_declared_paused: bool,
    pub(crate) allows_other_cluster: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Repair {
    #[default]
    Restore,
    ReplaceMember(String),
}

/// What the management cluster says about the Cluster object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterApiPause {
    /// defib.yaml names no management cluster.
    NotConfigured,
    Unreadable,
    Paused,
    NotPaused,
}

impl Request {
    /// Cluster API's controllers stop while the Cluster is paused. If defib cannot check, the operator's word counts.
    pub(crate) fn check_cluster_api(&self, pause: ClusterApiPause, is_managed: bool) -> Result<(), Refused> {
        let declare = Request { is_cluster_api_declared_paused: true, ..self.clone() };
        let next_step = match pause {
            ClusterApiPause::Paused => return Ok(()),
            ClusterApiPause::NotPaused => NextStep::Manual(ManualAction::RunAgain),
            _ if !is_managed || self.is_cluster_api_declared_paused => return Ok(()),
            _ => NextStep::Run(Purpose::ConfirmClusterApiPaused, declare),
        };
        let next_steps = vec![NextStep::Manual(ManualAction::PauseClusterApi), next_step];
        Err(Refused { reason: Refusal::ClusterApiNotPaused, next_steps })
    }
}

pub(crate) struct Restore<'a> {
    /// The node that starts the new cluster, from its own data or from the snapshot.
    pub(crate) source: &'a InspectedNode,
    pub(crate) discarded: Vec<DiscardedHistory>,
    /// The highest revision on the other nodes.
    pub(crate) newest_revision: u64,
}

impl Restore<'_> {
    pub(crate) fn data(&self, request: &Request, snapshot: Option<OpenedSnapshot>) -> Result<RestoreSource, Refusal> {
        let (revision, key_count) = match (&snapshot, self.source.state.database) {
            (Some(snapshot), _) => (snapshot.content.revision, None),
            (None, DatabaseState::Intact(summary)) => (summary.revision, summary.key_count),
            (None, _) => return Err(Refusal::PlanOutdated),
        };
        Ok(RestoreSource {
            snapshot_file: request.snapshot_file.clone(),
            snapshot_sha256: snapshot.as_ref().map(|snapshot| snapshot.sha256.clone()),
            taken_at_ms: snapshot.as_ref().and_then(OpenedSnapshot::taken_at).map(|at| at.0),
            opened_snapshot: snapshot.map(|snapshot| snapshot.file),
            revision,
            key_count,
            newest_revision: self.newest_revision,
            powered_off_nodes: request.declared_failed_nodes.clone(),
        })
    }
}

pub(crate) struct Replacement<'a> {
    pub(crate) target: &'a InspectedNode,
    pub(crate) healthy: HealthyMembers<'a>,
    pub(crate) discarded: Option<DiscardedHistory>,
}

pub(crate) struct Planner<'a> {
    survey: &'a Survey,
    request: &'a Request,
    comparison: CopyComparison,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(survey: &'a Survey, request: &'a Request) -> Planner<'a> {
        Planner { survey, request, comparison: survey.compare_copies() }
    }

    pub(crate) fn has_several_histories(&self) -> bool {
        self.comparison.histories().count() > 1
    }

    pub(crate) fn restore(&self) -> Result<Restore<'a>, Refused> {
        self.check_restore().map_err(|reason| self.refuse(reason))
    }

    /// The caller still has to prove that the target's data is bad, which may need its hash.
    pub(crate) fn replacement(&self, target: &str) -> Result<Replacement<'a>, Refused> {
        self.kept_history().and_then(|kept| self.check_replacement(kept, target)).map_err(|reason| self.refuse(reason))
    }

    fn kept_history(&self) -> Result<&History, Refusal> {
        if let Some(node) = &self.request.source_node {
            return self.comparison.history_of(node).ok_or_else(|| self.refusal_for_unusable_node(node));
        }
        match self.comparison.candidates.as_slice() {
            [] => Err(self
                .survey
                .unreachable
                .first()
                .map_or(Refusal::NoIntactDatabase, |(node, _)| self.refusal_for_unusable_node(&node.name))),
            [best] => Ok(best),
            several => Err(Refusal::Diverged(several.iter().map(|history| history.newest_node.clone()).collect())),
        }
    }

    fn refusal_for_unusable_node(&self, name: &str) -> Refusal {
        match self.survey.unreachable.iter().find(|(node, _)| node.name == name) {
            Some((_, error)) => Refusal::Unreachable { node: name.to_owned(), error: error.clone() },
            None => Refusal::NoDataOn(name.to_owned()),
        }
    }

    fn check_restore(&self) -> Result<Restore<'a>, Refusal> {
        let own_data = if self.request.snapshot_file.is_none() { Some(self.kept_history()?) } else { None };
        let is_discarded = |history: &&History| match own_data {
            Some(kept) => *history != kept,
            // A member alone always has quorum, even if it has started an empty cluster.
            None if history.has_quorum => history.has_single_member,
            None => self.has_several_histories(),
        };
        let discarded = Vec::from_iter(self.comparison.histories().filter(is_discarded));
        let is_kept = |node: &&InspectedNode| !discarded.iter().any(|history| history.contains(&node.identity.name));
        let kept = Vec::from_iter(self.survey.nodes.iter().filter(is_kept));
        let serving = Vec::from_iter(kept.iter().filter(|node| node.state.report.has_quorum).map(|node| node.name()));
        if own_data.is_none() && !serving.is_empty() {
            return Err(Refusal::SnapshotWouldReplaceLiveData(serving));
        }
        self.survey.check_quorum_is_lost(&kept)?;
        // With a snapshot, the disk of the best survivor is the most likely to work.
        let newest = own_data.or(self.comparison.histories().next());
        let source = self.request.source_node.as_ref().or(newest.map(|history| &history.newest_node));
        let source = source.and_then(|node| self.survey.find(node));
        if own_data.is_some() {
            check_databases_are_trustworthy(&kept, &self.survey.nodes)?;
        }
        // Kubernetes writes every few seconds, so the database has been idle for at most as long as quorum is lost.
        if let Some(idle) = source.filter(is_kept).map(|node| node.state.time_since_last_write.unwrap_or_default())
            && idle < MIN_TIME_WITHOUT_WRITES
            && self.comparison.can_quorum_return
            && !self.request.skips_wait
        {
            return Err(Refusal::TooEarly(idle));
        }
        let source = source.or(self.survey.nodes.first()).ok_or(Refusal::NoNode)?;
        // Stopped members with one identity look like one history, but the operator may know that they have diverged.
        let is_newer = |node: &&InspectedNode| {
            self.request.source_node.is_some() && node.state.revision() > source.state.revision()
        };
        let (newer, kept): (Vec<_>, Vec<_>) = kept.into_iter().partition(is_newer);
        let discarded =
            discarded.iter().map(|history| history.nodes.clone()).chain(newer.iter().map(|node| vec![node.name()]));
        Ok(Restore {
            source,
            discarded: discarded.filter_map(|nodes| self.discard(&nodes)).collect(),
            newest_revision: kept.iter().map(|node| node.state.revision()).max().unwrap_or_default(),
        })
    }

    fn check_replacement(&self, kept: &History, target: &str) -> Result<Replacement<'a>, Refusal> {
        let target = self.survey.find(target).ok_or_else(|| self.refusal_for_unusable_node(target))?;
        let healthy = HealthyMembers::find(self.survey, kept, target)?;
        let other_history = self.comparison.history_of(&target.identity.name).filter(|history| *history != kept);
        let discarded = other_history.and_then(|_| self.discard(&[target.name()]));
        Ok(Replacement { target, healthy, discarded })
    }

    /// `nodes` are those of one history that the repair changes, with the newest first.
    fn discard(&self, nodes: &[String]) -> Option<DiscardedHistory> {
        let newest = self.survey.find(nodes.first()?)?;
        Some(DiscardedHistory {
            nodes: nodes.to_vec(),
            newest_node: newest.identity.clone(),
            revision: newest.state.revision(),
            has_quorum: newest.state.report.has_quorum,
        })
    }

    /// Adds the next steps to a refusal.
    pub(crate) fn refuse(&self, reason: Refusal) -> Refused {
        let request = || self.request.clone();
        let next_steps = match &reason {
            Refusal::Unreachable { node, .. } => self.steps_for_unreachable(node),
            Refusal::SnapshotWouldReplaceLiveData(nodes) => {
                vec![NextStep::Manual(ManualAction::StopMembers(nodes.clone()))]
            }
            Refusal::MajorityRunning(nodes) => {
                [ManualAction::AwaitQuorum, ManualAction::StopMembers(nodes.clone())].map(NextStep::Manual).into()
            }
            Refusal::TooEarly(_) => vec![
                NextStep::Manual(ManualAction::StartMembers),
                NextStep::Run(Purpose::SkipWait, Request { skips_wait: true, ..request() }),
            ],
            Refusal::NoIntactDatabase | Refusal::CorruptAlarm(_) | Refusal::DataMovedAside(_) => {
                vec![self.snapshot_step()]
            }
            Refusal::Diverged(_) => self.comparison.candidates.iter().map(|kept| self.step_to_keep(kept)).collect(),
            Refusal::NoDataOn(_) => {
                let request = Request { repair: Repair::Restore, source_node: None, ..request() };
                vec![NextStep::Run(Purpose::Restore, request)]
            }
            Refusal::OtherCluster => vec![
                NextStep::Manual(ManualAction::ChooseBackup),
                NextStep::Run(Purpose::AllowOtherCluster, Request { allows_other_cluster: true, ..request() }),
            ],
            Refusal::NoProofOfDamage(node) => vec![NextStep::Manual(ManualAction::CheckMember(node.clone()))],
            Refusal::HasQuorum(_)
            | Refusal::BestDataHasNoQuorum(_)
            | Refusal::NoQuorumWithout(_)
            | Refusal::OtherMemberUnhealthy(_) => self.steps_for_kept_history(),
            _ => return reason.into(),
        };
        Refused { reason, next_steps }
    }

    fn steps_for_unreachable(&self, node: &String) -> Vec<NextStep> {
        let mut steps = vec![NextStep::Manual(ManualAction::BringNodeBack(node.clone()))];
        let is_needed = self.request.source_node.as_ref() == Some(node) || self.survey.nodes.is_empty();
        if self.request.repair == Repair::Restore && !is_needed {
            let mut request = self.request.clone();
            request.declared_failed_nodes.push(node.clone());
            steps.push(NextStep::Run(Purpose::DeclarePoweredOff(node.clone()), request));
        }
        steps
    }

    fn snapshot_step(&self) -> NextStep {
        let snapshot_file = Some(SNAPSHOT_PLACEHOLDER.into());
        let request = Request { repair: Repair::Restore, source_node: None, snapshot_file, ..self.request.clone() };
        NextStep::Run(Purpose::RestoreSnapshot, request)
    }

    fn step_to_keep(&self, kept: &History) -> NextStep {
        let node = kept.newest_node.clone();
        match self.first_repair(kept, Some(node.clone())) {
            NextStep::Run(_, request) => {
                NextStep::Run(Purpose::KeepDataOf { node, revision: kept.version.revision }, request)
            }
            manual @ NextStep::Manual(_) => manual,
        }
    }

    fn steps_for_kept_history(&self) -> Vec<NextStep> {
        let Ok(kept) = self.kept_history() else { return vec![NextStep::Manual(ManualAction::RunAgain)] };
        let mut steps = vec![self.first_repair(kept, self.request.source_node.clone())];
        // Without another history, nothing shows whether the cluster is new, or was rolled back.
        let is_complete = steps == [NextStep::Manual(ManualAction::NothingToRepair)];
        if kept.has_quorum && (kept.has_single_member || is_complete) && !self.has_several_histories() {
            steps.push(self.snapshot_step());
        }
        steps
    }

    /// Returns the first step toward a cluster in which every node has the `kept` data.
    fn first_repair(&self, kept: &History, source_node: Option<String>) -> NextStep {
        let request = Request { source_node, ..self.request.clone() };
        if !kept.has_quorum {
            return NextStep::Run(Purpose::Restore, Request { repair: Repair::Restore, ..request });
        }
        if let Some(node) = self.survey.absent_nodes().next() {
            return NextStep::Manual(ManualAction::BringNodeBack(node.name.clone()));
        }
        let is_healthy = |node: &&InspectedNode| node.state.report.has_quorum && kept.contains(&node.identity.name);
        let unhealthy = || self.survey.nodes.iter().filter(|node| !is_healthy(node));
        let is_replaceable = |node: &&InspectedNode| {
            let replacement = self.check_replacement(kept, &node.identity.name);
            replacement.is_ok_and(|replacement| replacement.healthy.prove_damage(node, &[]).is_ok())
        };
        match (unhealthy().find(is_replaceable), unhealthy().next()) {
            (Some(node), _) => {
                let repair = Repair::ReplaceMember(node.name());
                let request = Request { repair, declared_failed_nodes: Vec::new(), skips_wait: false, ..request };
                NextStep::Run(Purpose::ReplaceMember(node.name()), request)
            }
            (None, Some(node)) => NextStep::Manual(ManualAction::CheckMember(node.name())),
            (None, None) => NextStep::Manual(ManualAction::NothingToRepair),
        }
    }
}

fn check_databases_are_trustworthy(kept: &[&InspectedNode], all: &[InspectedNode]) -> Result<(), Refusal> {
    let has_alarm = |node: &&&InspectedNode| {
        node.state.report.status.iter().flat_map(|status| &status.errors).any(|error| error.contains("CORRUPT"))
    };
    if let Some(node) = kept.iter().find(has_alarm) {
        return Err(Refusal::CorruptAlarm(node.name()));
    }
    match all.iter().find(|node| node.state.is_data_moved_aside) {
        Some(node) => Err(Refusal::DataMovedAside(node.name())),
        None => Ok(()),
    }
}
