//! Moves the received log lines of renamed clusters and nodes to the folders of their new names.
//!
//! No receiver may run meanwhile, because it remembers the paths of its files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::journal::successors::SuccessorsBody;
use crate::logs::LogDirectory;

/// Moves the folders. A failure is logged, and deletes nothing.
pub(in crate::daemon) fn move_folders(folder: &LogDirectory, heirs: &SuccessorsBody) {
    let cluster_folder = |parent: &str, cluster: &str| {
        let node = folder.node_log(cluster, "node");
        Some(folder.as_ref().join(parent).join(node.as_ref().parent()?.file_name()?))
    };
    let clusters = ["nodes", "incidents"].into_iter().flat_map(|parent| {
        let paths = move |(from, to): (&String, &String)| cluster_folder(parent, from).zip(cluster_folder(parent, to));
        heirs.renamed.iter().filter_map(paths)
    });
    let node_folder = |cluster, node| folder.node_log(cluster, node).as_ref().to_owned();
    let nodes = heirs.renamed_nodes().map(|(cluster, from, to)| (node_folder(cluster, from), node_folder(cluster, to)));
    if let Err(error) = move_all(clusters).and_then(|()| move_all(nodes)) {
        tracing::error!(%error, folder = %folder.as_ref().display(), "cannot move received logs to their new name");
    }
}

/// Moves all sources aside first, because two of them may swap their names.
fn move_all(moves: impl Iterator<Item = (PathBuf, PathBuf)>) -> io::Result<()> {
    let mut staged = Vec::new();
    for (from, to) in moves.filter(|(from, _)| from.exists()) {
        // The folder of a cluster or a node has `%` only before two hexadecimal digits.
        let mut aside = from.clone().into_os_string();
        aside.push("%moving");
        merge(&from, Path::new(&aside))?;
        staged.push((PathBuf::from(aside), to));
    }
    staged.iter().try_for_each(|(from, to)| merge(from, to))
}

/// Moves a file or a folder, and replaces no file.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    if !to.exists() {
        return fs::rename(from, to);
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        merge(&entry.path(), &to.join(entry.file_name()))?;
    }
    fs::remove_dir(from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::successors::{KnownMachine, find_successors};

    #[test]
    fn logs_follow_swapped_clusters_and_a_renamed_node() {
        let journal = tempfile::tempdir().unwrap();
        let folder = LogDirectory::in_journal_dir(journal.path());
        let path = |below: &str| folder.as_ref().join(below).join("kernel.0.jsonl");
        let moves =
            [("nodes/a/x", "nodes/b/z"), ("nodes/b/y", "nodes/a/y"), ("incidents/a/I-1/x", "incidents/b/I-1/x")];
        for (from, _) in moves {
            fs::create_dir_all(path(from).parent().unwrap()).unwrap();
            fs::write(path(from), from).unwrap();
        }
        let machine = |[cluster, node, address]: [&str; 3]| KnownMachine {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            address: Some(address.to_owned()),
            watched: true,
            ..KnownMachine::default()
        };
        let (before, after) = ([["a", "x", "1"], ["b", "y", "2"]], [["b", "z", "1"], ["a", "y", "2"]]);
        move_folders(&folder, &find_successors(&before.map(machine), &after.map(machine), 0).0);
        for (from, to) in moves {
            assert_eq!(fs::read_to_string(path(to)).unwrap(), from);
            assert!(!path(from).exists(), "{from}");
        }
    }
}
