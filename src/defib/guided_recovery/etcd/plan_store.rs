//! The operator's directory for one cluster's backups and plans. The journal is not used, because it belongs to the
//! daemon's user, and a recovery must also work without a daemon.

use std::io;
use std::path::PathBuf;

use defib_system::input_file::read_with_size_limit;
use defib_system::private_files;

use super::plan::{PlannedNode, RecoveryPlan, RecoveryStep};
use crate::guided_recovery::RecoveryError;
use crate::guided_recovery::operator_lock::OperatorLock;

const MAX_PLAN_BYTES: u64 = 1 << 20;
const TEMPORARY_PREFIX: &str = "temporary-";

pub(crate) struct PlanStore {
    dir: PathBuf,
    pub(crate) lock: OperatorLock,
}

impl PlanStore {
    /// Creates and locks the directory.
    pub(crate) fn open(dir: PathBuf) -> Result<PlanStore, RecoveryError> {
        Ok(PlanStore { lock: OperatorLock::acquire(&dir)?, dir })
    }

    pub(crate) fn unfinished_plan_file(&self) -> PathBuf {
        self.dir.join("unfinished.json")
    }

    pub(crate) fn backup_file(&self, plan: &RecoveryPlan) -> PathBuf {
        self.dir.join(format!("{}.db", plan.created_at))
    }

    pub(crate) fn node_data_file(&self, plan: &RecoveryPlan, node: &PlannedNode) -> PathBuf {
        self.dir.join(format!("{}-{}.db", plan.created_at, node.name))
    }

    /// A file that is needed only until the plan has finished.
    pub(crate) fn temporary_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{TEMPORARY_PREFIX}{name}.db"))
    }

    /// Ignores failures, because the next recovery overwrites the files.
    pub(crate) fn remove_temporary_files(&self) {
        let files = self.dir.read_dir().into_iter().flatten().flatten();
        for file in files.filter(|file| file.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX)) {
            let _ = std::fs::remove_file(file.path());
        }
    }

    /// Runs the remaining steps. Stores the plan and calls `on_step` before each, and archives the plan after the last.
    pub(super) fn run_steps(
        &self,
        plan: &mut RecoveryPlan,
        mut on_step: impl FnMut(&RecoveryPlan, &RecoveryStep),
        mut run_step: impl FnMut(&mut RecoveryPlan, &RecoveryStep) -> Result<(), RecoveryError>,
    ) -> Result<(), RecoveryError> {
        while let Some(step) = &plan.steps.get(plan.completed_steps).cloned() {
            if !step.is_preparation() {
                self.save(plan)?;
            }
            on_step(plan, step);
            run_step(plan, step)?;
            plan.completed_steps += 1;
        }
        self.archive(plan)
    }

    pub(crate) fn load_unfinished(&self) -> Result<Option<RecoveryPlan>, RecoveryError> {
        self.with_plan_file(|file| match read_with_size_limit(file, MAX_PLAN_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        })
    }

    pub(crate) fn save(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        self.with_plan_file(|file| {
            private_files::write_atomic(file, &serde_json::to_string_pretty(plan)?)?;
            private_files::sync_parent_dir(file)
        })
    }

    /// Keeps a finished or canceled plan as a record beside its backup.
    pub(crate) fn archive(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        self.save(plan)?;
        self.with_plan_file(|file| {
            std::fs::rename(file, self.backup_file(plan).with_extension("json"))?;
            private_files::sync_parent_dir(file)
        })
    }

    fn with_plan_file<T>(&self, operation: impl FnOnce(&PathBuf) -> io::Result<T>) -> Result<T, RecoveryError> {
        let file = self.unfinished_plan_file();
        operation(&file).map_err(|error| RecoveryError::LocalFile(file, error))
    }
}
