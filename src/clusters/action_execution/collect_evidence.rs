//! Saves the state of a node before defib changes it. Runs concurrently with the recovery, which does not wait for it.

use std::path::Path;

use defib_engine::interface::event::StepExecutionPermit;
use defib_engine::interface::record::StepOutcome;
use defib_system::private_files;

use crate::node_driver::NodeDriver;

/// Writes the node's diagnostics to a file in `directory`. `step` is the playbook step that passed its safety checks.
pub(super) async fn run(node: &dyn NodeDriver, step: &StepExecutionPermit, directory: &Path) -> StepOutcome {
    let evidence = node.collect_evidence().await;
    let text = format!("evidence for step {} on {} in {}\n{evidence}", step.id(), step.node(), step.cluster());
    let file = super::step_output_file_path(directory, step, "txt");
    let path = file.clone();
    let directory = directory.to_owned();
    let write = move || {
        private_files::create_private_dir_all(&directory)
            .and_then(|()| private_files::write_atomic(&file, &text).map(drop))
    };
    match tokio::task::spawn_blocking(write).await {
        Ok(Ok(())) => StepOutcome::Done(format!("saved to {}", path.display())),
        Ok(Err(error)) => StepOutcome::Failed(format!("cannot write {}: {error}", path.display())),
        Err(error) => StepOutcome::Failed(format!("cannot write {}: {error}", path.display())),
    }
}
