//! The commands with which an operator restores etcd after quorum loss. defib displays them and never runs them.
//!
//! The Talos commands are from its "Disaster Recovery" documentation. Does not decide whether to restore.

use std::collections::BTreeMap;

use defib_advice::{RestoreStep, TemplateVars, restore_steps};
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::incident::etcd_restore_plan;
use defib_engine::incident::etcd_restore_plan::{EtcdCopyKind, EtcdCopyRetrievalMethod, QuorumOutlook};
use defib_engine::platform::Platform;
use defib_engine::reason::join_with_and;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The manual procedure for restoring etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Restoration")]
pub struct RestorePlanJson {
    /// What to do before restoring anything, in a sentence.
    #[serde(rename = "first")]
    pub step_before_restore: String,
    /// Quorum cannot return with the cluster's data, so only a repair helps.
    #[serde(default)]
    pub needs_repair: bool,
    /// Each voting member's copy of the data, the best first.
    pub copies: Vec<EtcdDataCopyJson>,
    /// The node to restore from, or null if `refused` gives a reason.
    #[serde(rename = "from")]
    pub source_node: Option<String>,
    /// Why no copy should be restored.
    #[serde(rename = "refused")]
    pub refusal: Option<String>,
    /// The commands, in order. If no copy should be restored, only the backups of diverged data.
    pub commands: Vec<RestoreCommand>,
}

/// A voting member's copy of the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Copy")]
pub struct EtcdDataCopyJson {
    /// The member's node.
    pub node: String,
    /// The last raft index that the member reported, or null if it never responded.
    #[serde(rename = "index")]
    pub last_raft_index: Option<u64>,
    /// When it reported the index; Unix milliseconds.
    #[serde(rename = "heard_ms")]
    pub index_reported_at_ms: Option<i64>,
    /// The last revision that the member reported, or null if it is unknown.
    #[serde(default)]
    pub revision: Option<u64>,
    /// Whose data it is: `candidate` (it may be this cluster's), `other-cluster`, or `missing`.
    #[serde(default)]
    pub content: String,
    /// Where the copy is available: `member` (etcd responds), `machine` (the file can be copied), or `nowhere`.
    pub source: String,
}

/// A command with its purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Typed")]
pub struct RestoreCommand {
    /// The purpose.
    pub purpose: String,
    /// The command.
    pub command: String,
}

/// Builds the restore plan. Its *source copy* is the copy of the data to restore from.
/// `addresses` maps node names to addresses.
pub(crate) fn build_restore_plan(
    plan: &etcd_restore_plan::EtcdRestorePlan,
    addresses: &BTreeMap<&str, &str>,
    environment: ClusterEnvironment,
) -> RestorePlanJson {
    let to_json = |copy: &etcd_restore_plan::EtcdDataCopy| EtcdDataCopyJson {
        node: copy.node.clone(),
        last_raft_index: copy.last_raft_index.map(|(index, _)| index),
        index_reported_at_ms: copy.last_raft_index.map(|(_, at)| at.0),
        revision: copy.revision,
        content: copy.kind.name().to_owned(),
        source: copy.retrieval_method.name().to_owned(),
    };
    let source_copy =
        plan.source_node.as_ref().ok().and_then(|node| plan.data_copies.iter().find(|copy| copy.node == *node));
    RestorePlanJson {
        step_before_restore: describe_first_step(plan),
        needs_repair: plan.outlook != QuorumOutlook::CanReturn,
        copies: plan.data_copies.iter().map(to_json).collect(),
        source_node: source_copy.map(|source_copy| source_copy.node.clone()),
        refusal: plan.source_node.as_ref().err().cloned(),
        commands: match source_copy {
            Some(source_copy) if environment.etcd_platform() == Platform::Talos => {
                talos_commands(source_copy, &plan.data_copies, addresses)
            }
            Some(source_copy) => non_talos_commands(source_copy, environment),
            None => backups_of_each_side(plan, addresses, environment),
        },
    }
}

fn describe_first_step(plan: &etcd_restore_plan::EtcdRestorePlan) -> String {
    match &plan.outlook {
        QuorumOutlook::CanReturn => describe_way_back_to_quorum(plan),
        QuorumOutlook::CannotReturn(nodes) => {
            format!(
                "Quorum cannot return, because the cluster's data is only on {}. Save it first.",
                join_with_and(nodes)
            )
        }
        QuorumOutlook::HasQuorum(nodes) => {
            format!("The cluster's data is on {}, with quorum. Replace the other members.", join_with_and(nodes))
        }
        QuorumOutlook::Diverged(nodes) => format!(
            "The data on {} has diverged, and a higher revision does not show which is right. Back up each side, and \
             then choose one.",
            join_with_and(nodes)
        ),
        QuorumOutlook::NoMemberHasData => "No known member has the missing data, so restore a snapshot.".to_owned(),
    }
}

fn describe_way_back_to_quorum(plan: &etcd_restore_plan::EtcdRestorePlan) -> String {
    let nodes = match (plan.voters_short_of_quorum, plan.unresponsive_nodes.len()) {
        (0, _) => return "Enough members with the cluster's data are running; check their network.".to_owned(),
        (missing, unresponsive) if missing > unresponsive => "the voting members that are not in defib.yaml".to_owned(),
        (missing, unresponsive) if missing == unresponsive => join_with_and(&plan.unresponsive_nodes),
        (1, 2) => format!("either {}", plan.unresponsive_nodes.join(" or ")),
        (missing, _) => format!("any {missing} of {}", join_with_and(&plan.unresponsive_nodes)),
    };
    format!("To regain quorum without data loss, get etcd running on {nodes}.")
}

fn talos_commands(
    source_copy: &etcd_restore_plan::EtcdDataCopy,
    copies: &[etcd_restore_plan::EtcdDataCopy],
    addresses: &BTreeMap<&str, &str>,
) -> Vec<RestoreCommand> {
    let address = |node: &str| addresses.get(node).copied().unwrap_or(node).to_owned();
    let source_address = address(&source_copy.node);
    let all_addresses: Vec<String> = copies.iter().map(|copy| address(&copy.node)).collect();
    let new_command = |purpose: String, command: String| RestoreCommand { purpose, command };
    // A database that was copied as a file has no hash to check.
    let hash_check_flag = if source_copy.retrieval_method == EtcdCopyRetrievalMethod::MemberSnapshot {
        ""
    } else {
        " --recover-skip-hash-check"
    };
    // A node without data already waits to join, and a reset would erase its local volumes.
    let with_data = || copies.iter().filter(|copy| copy.kind != EtcdCopyKind::Missing);
    let mut commands: Vec<RestoreCommand> = with_data().filter_map(|copy| talos_backup(copy, addresses)).collect();
    let node_list = all_addresses.join(",");
    commands.push(new_command(
        "On Talos 1.14 and later, if this command lists an ETCD partition, use ETCD,EPHEMERAL below".to_owned(),
        format!("talosctl -n {node_list} get volumestatus"),
    ));
    // The source's data goes last.
    for copy in with_data().filter(|copy| *copy != source_copy).chain([source_copy]) {
        let address = address(&copy.node);
        let purpose =
            format!("ERASES the data on {}. Do this only with the backup, and if quorum cannot return", copy.node);
        let command = format!(
            "talosctl -n {address} -e {address} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL"
        );
        commands.push(new_command(purpose, command));
    }
    commands.push(new_command(
        "Wait until etcd is Preparing on every node or, from Talos 1.15, is not registered".to_owned(),
        format!("talosctl -n {node_list} service etcd"),
    ));
    let backup_file = etcd_backup_file(&source_copy.node);
    let recover = format!(
        "talosctl -n {source_address} -e {source_address} bootstrap --recover-from={backup_file}{hash_check_flag}"
    );
    commands.push(new_command("Restore on this node only; the other nodes rejoin automatically".to_owned(), recover));
    commands
}

fn talos_backup(copy: &etcd_restore_plan::EtcdDataCopy, addresses: &BTreeMap<&str, &str>) -> Option<RestoreCommand> {
    let node = copy.node.as_str();
    let backup_file = etcd_backup_file(node);
    let address = addresses.get(node).unwrap_or(&node);
    let command = match copy.retrieval_method {
        EtcdCopyRetrievalMethod::Unavailable => return None,
        EtcdCopyRetrievalMethod::MemberSnapshot => {
            format!("talosctl -n {address} -e {address} etcd snapshot {backup_file}")
        }
        EtcdCopyRetrievalMethod::DatabaseFile => {
            format!("talosctl -n {address} -e {address} read /var/lib/etcd/member/snap/db > {backup_file}")
        }
    };
    let purpose = format!("Back up the etcd data on {node} (read-only) and verify that the file exists");
    Some(RestoreCommand { purpose, command })
}

/// Returns a backup of each diverged history that defib can read, and nothing that changes a node.
fn backups_of_each_side(
    plan: &etcd_restore_plan::EtcdRestorePlan,
    addresses: &BTreeMap<&str, &str>,
    environment: ClusterEnvironment,
) -> Vec<RestoreCommand> {
    let QuorumOutlook::Diverged(nodes) = &plan.outlook else { return Vec::new() };
    let backup = |copy: &etcd_restore_plan::EtcdDataCopy| match copy.retrieval_method {
        _ if environment.etcd_platform() == Platform::Talos => talos_backup(copy, addresses),
        EtcdCopyRetrievalMethod::MemberSnapshot => Some(RestoreCommand {
            purpose: format!("Back up the etcd data on {} (read-only)", copy.node),
            command: format!("defib snapshot --node {} {}", copy.node, etcd_backup_file(&copy.node)),
        }),
        EtcdCopyRetrievalMethod::DatabaseFile | EtcdCopyRetrievalMethod::Unavailable => None,
    };
    plan.data_copies.iter().filter(|copy| nodes.contains(&copy.node)).filter_map(backup).collect()
}

/// Returns the file to which the plan's commands save a node's etcd data.
pub fn etcd_backup_file(node: &str) -> String {
    format!("./etcd-{node}.db")
}

/// Returns a backup command, followed by the restore commands if defib knows those of the distribution.
fn non_talos_commands(
    source_copy: &etcd_restore_plan::EtcdDataCopy,
    environment: ClusterEnvironment,
) -> Vec<RestoreCommand> {
    let node = &source_copy.node;
    let backup_file = etcd_backup_file(node);
    let etcd_responds = source_copy.retrieval_method == EtcdCopyRetrievalMethod::MemberSnapshot;
    let snapshot =
        |purpose: String| RestoreCommand { purpose, command: format!("defib snapshot --node {node} {backup_file}") };
    let own_steps = restore_steps(environment, &TemplateVars { node: Some(node), ..TemplateVars::default() });
    match environment.etcd_platform() {
        Platform::Kubeadm => {
            let backup = if etcd_responds {
                snapshot(format!("Back up the etcd data on {node} (read-only)"))
            } else {
                let purpose = format!("As root on {node}, back up the etcd data");
                RestoreCommand { purpose, command: format!("cp /var/lib/etcd/member/snap/db {backup_file}") }
            };
            let purpose = "Review and confirm the restore. This uses your own SSH login".to_owned();
            vec![backup, RestoreCommand { purpose, command: "defib recover --restore-etcd".to_owned() }]
        }
        _ if own_steps.is_empty() => vec![snapshot(format!(
            "Back up the etcd data on {node}, or copy its data directory if etcd is down. Then follow the restore \
             procedure of the tool that installed etcd, such as recover-control-plane.yml in kubespray"
        ))],
        _ => {
            let mut commands = Vec::new();
            if etcd_responds {
                commands.push(snapshot(format!("On defib's host, back up the etcd data of {node} (read-only)")));
            }
            commands.extend(
                own_steps.into_iter().map(|RestoreStep { purpose, command }| RestoreCommand { purpose, command }),
            );
            commands
        }
    }
}

impl RestoreCommand {
    /// Renders the purpose as a shell comment, followed by the command.
    pub fn render_lines(&self) -> [String; 2] {
        [format!("    # {}", self.purpose), format!("    {}", self.command)]
    }
}

impl RestorePlanJson {
    /// Renders the plan as text lines.
    pub fn render_lines(&self, format_time: impl Fn(i64) -> String) -> Vec<String> {
        let mut lines = self.render_without_commands(format_time);
        lines.extend(self.commands.iter().flat_map(RestoreCommand::render_lines));
        lines
    }

    /// Renders the plan without the commands.
    pub fn render_without_commands(&self, format_time: impl Fn(i64) -> String) -> Vec<String> {
        let mut lines = vec![format!("defib never restores etcd automatically. {}", self.step_before_restore)];
        for copy in &self.copies {
            let availability = match copy.source.as_str() {
                name if name == EtcdCopyRetrievalMethod::MemberSnapshot.name() => "etcd responds",
                name if name == EtcdCopyRetrievalMethod::DatabaseFile.name() => {
                    "etcd is not responding, but the node is reachable"
                }
                _ => "neither etcd nor the node responds",
            };
            let last_report = match (copy.last_raft_index, copy.index_reported_at_ms) {
                (Some(index), Some(index_reported_at_ms)) => {
                    format!("raft index {index} at {}", format_time(index_reported_at_ms))
                }
                _ => "raft index unknown".to_owned(),
            };
            let revision = copy.revision.map_or_else(|| "unknown".to_owned(), |revision| revision.to_string());
            let content = match copy.content.as_str() {
                name if name == EtcdCopyKind::Missing.name() => "no data".to_owned(),
                name if name == EtcdCopyKind::OtherCluster.name() => format!("another cluster at revision {revision}"),
                _ => format!("revision {revision}, {last_report}"),
            };
            lines.push(format!("    {}: {content}; {availability}", copy.node));
        }
        match (&self.source_node, &self.refusal) {
            (Some(source_node), _) => lines.push(format!(
                "{} from {source_node}, which has the newest readable data. Later writes will be lost:",
                if self.needs_repair { "Restore" } else { "If that is not possible, restore" }
            )),
            (None, Some(reason)) => lines.push(format!("Do not restore etcd yet, because {reason}.")),
            (None, None) => {}
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::diagnosis::DatastoreLocation;
    use defib_engine::time::UnixMs;

    use super::*;

    const TALOS: ClusterEnvironment = ClusterEnvironment::TALOS_ON_PROXMOX;

    fn engine_plan(
        source_node: Result<&str, &str>,
        cp1_method: EtcdCopyRetrievalMethod,
    ) -> etcd_restore_plan::EtcdRestorePlan {
        let copy = |node: &str, index, retrieval_method| etcd_restore_plan::EtcdDataCopy {
            node: node.to_owned(),
            last_raft_index: Some((index, UnixMs(1_000))),
            revision: Some(index - 100),
            kind: EtcdCopyKind::Candidate,
            retrieval_method,
        };
        etcd_restore_plan::EtcdRestorePlan {
            outlook: QuorumOutlook::CanReturn,
            voters_short_of_quorum: 1,
            unresponsive_nodes: vec!["cp2".to_owned(), "cp3".to_owned()],
            data_copies: vec![
                copy("cp1", 1_200, cp1_method),
                copy("cp2", 1_100, EtcdCopyRetrievalMethod::DatabaseFile),
                copy("cp3", 900, EtcdCopyRetrievalMethod::Unavailable),
            ],
            source_node: source_node.map(str::to_owned).map_err(str::to_owned),
        }
    }

    #[test]
    fn commands_use_addresses_and_back_up_before_erasing() {
        let addresses = BTreeMap::from([("cp1", "192.0.2.11"), ("cp2", "192.0.2.12"), ("cp3", "192.0.2.13")]);
        let from_member =
            build_restore_plan(&engine_plan(Ok("cp1"), EtcdCopyRetrievalMethod::MemberSnapshot), &addresses, TALOS);
        let commands: Vec<_> = from_member.commands.iter().map(|step| step.command.as_str()).collect();
        let erase = |node: u8| {
            format!(
                "talosctl -n 192.0.2.{node} -e 192.0.2.{node} reset --graceful=false --reboot \
                 --system-labels-to-wipe=EPHEMERAL"
            )
        };
        let expected = [
            "talosctl -n 192.0.2.11 -e 192.0.2.11 etcd snapshot ./etcd-cp1.db".to_owned(),
            "talosctl -n 192.0.2.12 -e 192.0.2.12 read /var/lib/etcd/member/snap/db > ./etcd-cp2.db".to_owned(),
            "talosctl -n 192.0.2.11,192.0.2.12,192.0.2.13 get volumestatus".to_owned(),
            erase(12),
            erase(13),
            erase(11),
            "talosctl -n 192.0.2.11,192.0.2.12,192.0.2.13 service etcd".to_owned(),
            "talosctl -n 192.0.2.11 -e 192.0.2.11 bootstrap --recover-from=./etcd-cp1.db".to_owned(),
        ];
        assert_eq!(commands, expected);
        assert!(
            from_member
                .step_before_restore
                .starts_with("To regain quorum without data loss, get etcd running on either cp2 or cp3."),
            "{}",
            from_member.step_before_restore
        );
        assert!(from_member.commands.iter().filter(|step| step.purpose.starts_with("ERASES")).count() == 3);

        let from_file =
            build_restore_plan(&engine_plan(Ok("cp1"), EtcdCopyRetrievalMethod::DatabaseFile), &addresses, TALOS);
        assert!(from_file.commands[0].command.contains("read /var/lib/etcd/member/snap/db > ./etcd-cp1.db"));
        assert!(from_file.commands[7].command.ends_with(" --recover-skip-hash-check"));

        let without_talos = build_restore_plan(
            &engine_plan(Ok("cp1"), EtcdCopyRetrievalMethod::MemberSnapshot),
            &addresses,
            ClusterEnvironment::default(),
        );
        assert_eq!(without_talos.commands[0].command, "defib snapshot --node cp1 ./etcd-cp1.db");
        assert!(without_talos.commands.iter().all(|step| !step.command.contains("talosctl")));
    }

    #[test]
    fn each_distribution_has_its_own_procedure() {
        let commands = |platform, datastore_location, retrieval_method| {
            let environment = ClusterEnvironment { platform, datastore_location, ..ClusterEnvironment::default() };
            let plan = build_restore_plan(&engine_plan(Ok("cp1"), retrieval_method), &BTreeMap::new(), environment);
            assert!(plan.commands.iter().all(|step| !step.purpose.contains('{')));
            plan.commands.into_iter().map(|step| step.command).collect::<Vec<_>>()
        };
        let snapshot = "defib snapshot --node cp1 ./etcd-cp1.db";
        assert_eq!(
            commands(Platform::K3s, DatastoreLocation::Stacked, EtcdCopyRetrievalMethod::MemberSnapshot)[..5],
            [
                snapshot,
                "systemctl stop k3s",
                "ss -Hltn 'sport = :2379'",
                "cp -a /var/lib/rancher/k3s/server/db /root/db.backup",
                "k3s server --cluster-reset"
            ]
        );
        let from_file = |platform, location| commands(platform, location, EtcdCopyRetrievalMethod::DatabaseFile);
        assert_eq!(from_file(Platform::Rke2, DatastoreLocation::Stacked)[3], "rke2 server --cluster-reset");
        assert_eq!(from_file(Platform::K0s, DatastoreLocation::Stacked)[0], "k0s backup --save-path /root");
        assert!(from_file(Platform::Kubeadm, DatastoreLocation::Stacked)[0].starts_with("cp /var/lib/etcd/"));
        assert_eq!(from_file(Platform::Kubeadm, DatastoreLocation::Stacked)[1], "defib recover --restore-etcd");
        assert_eq!(from_file(Platform::Kubeadm, DatastoreLocation::External), [snapshot]);
        assert_eq!(from_file(Platform::Other, DatastoreLocation::Stacked), [snapshot]);
    }

    #[test]
    fn has_no_commands_without_a_source_copy() {
        let refused = build_restore_plan(
            &engine_plan(Err("the copy of cp2 may be newer"), EtcdCopyRetrievalMethod::MemberSnapshot),
            &BTreeMap::new(),
            TALOS,
        );
        assert_eq!((refused.commands.len(), refused.source_node.as_deref()), (0, None));
        let text = refused.render_lines(|_| "03:12".to_owned()).join("\n");
        assert!(text.contains("Do not restore etcd yet, because the copy of cp2 may be newer."), "{text}");
        assert!(text.contains("cp1: revision 1100, raft index 1200 at 03:12; etcd responds"), "{text}");
    }
}
