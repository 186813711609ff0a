//! Moves the log directories of renamed clusters and nodes.
//!
//! The receiver must be stopped first, because it caches file paths.

use std::path::{Path, PathBuf};
use std::{fs, io};

use defib_journal::state_transfer_on_rename::RenamesRecordBody;
use defib_node_logs::ReceivedLogsRoot;

/// Moves the directories. A failure is logged and deletes nothing.
pub(in crate::daemon) fn move_renamed_log_dirs(log_dir: &ReceivedLogsRoot, renames: &RenamesRecordBody) {
    let cluster_dir = |parent: &str, cluster: &str| {
        // Names are escaped in paths, so take the cluster's directory name from the path of an arbitrary node.
        let node = log_dir.node_log(cluster, "node");
        Some(log_dir.as_ref().join(parent).join(node.as_ref().parent()?.file_name()?))
    };
    let mut cluster_moves = Vec::new();
    for parent in ["nodes", "incidents"] {
        for (from, to) in &renames.new_cluster_names {
            if let Some(from_dir) = cluster_dir(parent, from)
                && let Some(to_dir) = cluster_dir(parent, to)
            {
                cluster_moves.push((from_dir, to_dir));
            }
        }
    }
    let node_dir = |cluster, node| log_dir.node_log(cluster, node).as_ref().to_owned();
    let node_moves =
        renames.renamed_nodes().map(|(cluster, from, to)| (node_dir(cluster, from), node_dir(cluster, to)));
    if let Err(error) = move_all(cluster_moves.into_iter()).and_then(|()| move_all(node_moves)) {
        tracing::error!(%error, folder = %log_dir.as_ref().display(), "failed to move the received logs after a \
            rename");
    }
}

/// Moves all sources to temporary names first, because two of them may swap names.
fn move_all(moves: impl Iterator<Item = (PathBuf, PathBuf)>) -> io::Result<()> {
    let mut staged = Vec::new();
    for (from, to) in moves.filter(|(from, _)| from.exists()) {
        // Cannot collide: real directory names have `%` only before two hexadecimal digits.
        let mut temp = from.clone().into_os_string();
        temp.push("%moving");
        move_merging(&from, Path::new(&temp))?;
        staged.push((PathBuf::from(temp), to));
    }
    staged.iter().try_for_each(|(from, to)| move_merging(from, to))
}

/// Moves a file or merges a directory, without replacing any file.
fn move_merging(from: &Path, to: &Path) -> io::Result<()> {
    if !to.exists() {
        return fs::rename(from, to);
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        move_merging(&entry.path(), &to.join(entry.file_name()))?;
    }
    fs::remove_dir(from)
}

#[cfg(test)]
mod tests {
    use defib_journal::state_transfer_on_rename::{KnownNode, detect_renames};

    use super::*;

    #[test]
    fn logs_follow_swapped_clusters_and_a_renamed_node() {
        let journal = tempfile::tempdir().unwrap();
        let log_dir = ReceivedLogsRoot::in_journal_dir(journal.path());
        let path = |relative: &str| log_dir.as_ref().join(relative).join("kernel.0.jsonl");
        let moves =
            [("nodes/a/x", "nodes/b/z"), ("nodes/b/y", "nodes/a/y"), ("incidents/a/I-1/x", "incidents/b/I-1/x")];
        for (from, _) in moves {
            fs::create_dir_all(path(from).parent().unwrap()).unwrap();
            fs::write(path(from), from).unwrap();
        }
        let machine = |[cluster, node, address]: [&str; 3]| KnownNode {
            cluster: cluster.to_owned(),
            node_name: node.to_owned(),
            apiserver_address: Some(address.to_owned()),
            is_in_current_config: true,
            ..KnownNode::default()
        };
        let before = [["a", "x", "1"], ["b", "y", "2"]];
        let after = [["b", "z", "1"], ["a", "y", "2"]];
        let highest_run_number = 0;
        let (renames, _) = detect_renames(&before.map(machine), &after.map(machine), highest_run_number);
        move_renamed_log_dirs(&log_dir, &renames);
        for (from, to) in moves {
            assert_eq!(fs::read_to_string(path(to)).unwrap(), from);
            assert!(!path(from).exists(), "{from}");
        }
    }
}
