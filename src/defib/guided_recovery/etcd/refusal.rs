//! Why an etcd repair is refused, and what the operator can do instead.

use std::path::PathBuf;
use std::time::Duration;

use defib_engine::reason::join_with_and;
use defib_engine::reviewed_versions::{ReviewedProgram, UnreviewedVersion};
use defib_engine::time::HumanDuration;

use super::planner::{MIN_TIME_WITHOUT_WRITES, Request};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("another recovery of this cluster is running")]
    AlreadyRunning,
    #[error("cannot log in to {node} ({error})")]
    Unreachable { node: String, error: String },
    #[error("{0} responds, so it cannot be declared powered off")]
    NotPoweredOff(String),
    #[error("every node is declared powered off")]
    NoNode,
    #[error("the address of {node} belongs to the etcd member {member_name}; check defib.yaml")]
    WrongNode { node: String, member_name: String },
    #[error("etcd on {0} has quorum")]
    HasQuorum(String),
    #[error("etcd has quorum on {}, and a snapshot would replace its data", join_with_and(.0))]
    SnapshotWouldReplaceLiveData(Vec<String>),
    #[error("etcd is running on {}, which is enough for quorum", join_with_and(.0))]
    MajorityRunning(Vec<String>),
    #[error("the etcd member {0} may still be running; add its node to defib.yaml")]
    UnconfiguredMember(String),
    #[error("the database changed {} ago, and the other members may still return", HumanDuration(*.0))]
    TooEarly(Duration),
    #[error("no reachable node has an intact database with Kubernetes objects")]
    NoIntactDatabase,
    #[error("{0} has no intact database")]
    NoDataOn(String),
    #[error("the data on {} has diverged, and a higher revision does not show which is right", join_with_and(.0))]
    Diverged(Vec<String>),
    #[error("etcd on {0} reports a CORRUPT alarm, so defib cannot tell which data is correct")]
    CorruptAlarm(String),
    #[error("an earlier recovery moved the data on {0} aside, and its backup is in the state directory on this host")]
    DataMovedAside(String),
    #[error("{} is not an intact etcd snapshot", .0.display())]
    InvalidSnapshot(PathBuf),
    #[error("{} is not an intact etcd snapshot, because {}", .0.display(), .1)]
    DamagedSnapshot(PathBuf, String),
    #[error("no intact backup has passed its checks")]
    NoGoodBackup,
    #[error("several clusters have backups under this name, and defib cannot tell which one this is")]
    BackupsOfSeveralClusters,
    #[error("{place} has {version}")]
    UnreviewedVersion { place: String, version: UnreviewedVersion },
    #[error("there is no backup named {0}")]
    NoSuchBackup(String),
    #[error("the snapshot belongs to another cluster: its namespace kube-system has another UID, or is missing")]
    OtherCluster,
    #[error("the machine type of {0} is not `controlplane`. A node of type `init` would start an empty cluster")]
    NotControlPlaneType(String),
    #[error("the cluster has changed since the plan was made")]
    PlanOutdated,
    #[error("the best data is on {0}, whose member has no quorum")]
    BestDataHasNoQuorum(String),
    #[error("etcd has no quorum without {0}")]
    NoQuorumWithout(String),
    #[error("the etcd member {0} is not a healthy voting member on a reachable node; repair or remove it first")]
    OtherMemberUnhealthy(String),
    #[error("the other etcd members report different data hashes, so defib cannot tell which data is correct")]
    OtherMembersDisagree,
    #[error("defib found no proof that the etcd data on {0} is damaged or lost")]
    NoProofOfDamage(String),
    #[error(
        "Cluster API manages these nodes, and its Cluster may not be paused. Its controllers would remove joining \
         members, and delete Machines whose Nodes are missing from the restored data"
    )]
    ClusterApiNotPaused,
}

/// `place` is a node or a snapshot.
pub(crate) fn check_version(program: ReviewedProgram, version: &str, place: &str) -> Result<(), Refusal> {
    program
        .unreviewed(version)
        .map_or(Ok(()), |version| Err(Refusal::UnreviewedVersion { place: place.to_owned(), version }))
}

/// A refusal with its way forward.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Refused {
    pub(crate) reason: Refusal,
    /// Alternatives, of which the one that risks the least comes first. Never empty.
    pub(crate) next_steps: Vec<NextStep>,
}

impl From<Refusal> for Refused {
    fn from(reason: Refusal) -> Refused {
        let action = match reason {
            Refusal::NoGoodBackup | Refusal::NoSuchBackup(_) | Refusal::BackupsOfSeveralClusters => {
                ManualAction::ChooseBackup
            }
            Refusal::UnreviewedVersion { .. } => ManualAction::RepairManually,
            _ => ManualAction::RunAgain,
        };
        Refused { reason, next_steps: vec![NextStep::Manual(action)] }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    Run(Purpose, Request),
    Manual(ManualAction),
}

/// When another command is the right one. The text is followed by the command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Purpose {
    #[error("To restore etcd")]
    Restore,
    #[error("To go back to a snapshot, replace FILE with its path, or with `latest` for the last good backup")]
    RestoreSnapshot,
    #[error("To replace the member on {0}")]
    ReplaceMember(String),
    #[error("To keep the data on {node} (revision {revision}), and back up and discard the rest")]
    KeepDataOf { node: String, revision: u64 },
    #[error("If {0} is powered off and will stay off")]
    DeclarePoweredOff(String),
    #[error("If they cannot return, wait until it is unchanged for {}, or", HumanDuration(MIN_TIME_WITHOUT_WRITES))]
    SkipWait,
    #[error("If you have rebuilt this cluster with the keys of that one, and its present data may be replaced")]
    AllowOtherCluster,
    #[error("Once it is paused")]
    ConfirmClusterApiPaused,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ManualAction {
    #[error("Once that is resolved, run the command again.")]
    RunAgain,
    #[error("Choose another snapshot. `defib snapshot --list` shows the scheduled backups.")]
    ChooseBackup,
    #[error(
        "Upgrade defib, or repair etcd yourself, after checking these steps against the release notes. Save the best \
         data with `defib snapshot`. If etcd has quorum, remove the bad member with `etcdctl member remove ID`. If \
         not, stop etcd and the API server on every node, and restore that snapshot with etcdutl on one. Then \
         reset each remaining node in turn, and join it again. \"Manual etcd recovery on kubeadm\" in \
         docs/recovery.md has the commands."
    )]
    RepairManually,
    #[error("Bring {0} back, because it may hold data that the other nodes lack. Then run the command again.")]
    BringNodeBack(String),
    #[error("Start etcd on the other nodes, which loses no data. `defib explain` shows why it is down.")]
    StartMembers,
    #[error("Get etcd on {0} running and connected to its peers. `defib explain` shows what is wrong with it.")]
    CheckMember(String),
    #[error("Every member is healthy, and none has other data.")]
    NothingToRepair,
    #[error("Wait for etcd to become ready, or check its certificates and the network between the members.")]
    AwaitQuorum,
    #[error(
        "To restore anyway, stop etcd on {}, and then run the command again. On each of those nodes, as root: `mkdir -p \
         /etc/kubernetes/defib-stopped && mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/defib-stopped/`.",
        join_with_and(.0)
    )]
    StopMembers(Vec<String>),
    #[error(
        "Pause it in the management cluster: `kubectl -n NAMESPACE annotate cluster NAME cluster.x-k8s.io/paused=true`."
    )]
    PauseClusterApi,
}
