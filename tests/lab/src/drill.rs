//! Drills: break a control plane as it once broke in production, and evaluate how it recovers.
//!
//! A drill runs on the lab that is up, or starts one and takes it down afterwards. It prints its timeline as events
//! happen, ends with a table of times, and returns a [`DrillVerdict`]. The lab evaluates the result, not defib: actions
//! are read from the machineds' call logs, and availability from the lab's own probes. Faults are always healed at the
//! end. A drill knows nothing about how defib decides.

mod artifacts;
mod back_off;
mod brief;
mod client;
mod clock;
mod context;
mod defib;
mod host_starvation;
mod host_starved;
mod incident_a;
mod incident_b;
mod journal;
mod kubelet_log;
mod lost_caller;
mod probe;
mod repeat;
mod report;
mod summary;
mod timeline;
mod verdict;
mod vip_lost;

use std::path::PathBuf;
use std::sync::Arc;

pub use artifacts::ArtifactError;
pub use clock::WaitTimeoutError;
use context::DrillContext;
pub use defib::DefibProcessError;
pub use incident_b::{MemoryVerdict, run_collector};
pub use journal::DrillJournalError;
pub use lost_caller::{CallerLoss, LostCallerOptions, LostCallerReport, LostCallerRound, run_lost_caller};
pub use probe::LabProbeError;
pub use repeat::{DrillRunResult, DrillSeries, DrillSeriesOptions, run_series};
pub use summary::DrillSummaryError;
pub use timeline::TimelineOutput;
use timeline::{DrillTimeline, TimelineSource};
pub use verdict::{BlockerSummary, DrillVerdict, FallbackVerdict, PerformedAction};

use crate::https::LabHttpsError;
use crate::proxmox::InventoryError;
use crate::{Lab, LabError};

/// The names of all drills.
pub const DRILLS: [&str; 5] = [BACK_OFF, vip_lost::NAME, HOST_STARVED, INCIDENT_A, INCIDENT_B];
/// The drill of incident A's end.
pub const BACK_OFF: &str = back_off::NAME;
/// The drill of incident A's beginning, where defib may help at once.
pub const HOST_STARVED: &str = host_starved::NAME;
/// The drill of the whole of incident A.
pub const INCIDENT_A: &str = incident_a::NAME;
/// The drill of incident B. It starts its own lab.
pub const INCIDENT_B: &str = incident_b::NAME;

/// Which drill to run, and how to report it.
#[derive(Clone, Debug)]
pub struct DrillOptions {
    /// One of [`DRILLS`].
    pub name: String,
    /// If `false`, measures how long the cluster needs by itself.
    pub with_defib: bool,
    /// The defib binary. Defaults to `DEFIB_BIN`, then to `defib` beside this executable.
    pub defib: Option<PathBuf>,
    /// A directory for the timeline, the verdict, the journal and the logs; created if missing.
    pub artifacts_dir: Option<PathBuf>,
    /// Where the timeline is printed. It is always saved in full.
    pub output: TimelineOutput,
}

/// Why a drill has no verdict.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// There is no such drill.
    #[error("there is no drill {0:?}; there is: {list}", list = DRILLS.join(", "))]
    Unknown(String),
    /// The lab failed.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// The drill tests something that only defib provides.
    #[error("the drill {0} is about defib's lifeline: without defib there is nothing to judge")]
    NeedsDefib(&'static str),
    /// The drill cannot use the lab that is up.
    #[error("the drill {0} starts a lab of its own: run `defib-lab down` first, or set DEFIB_LAB to another name")]
    NeedsOwnLab(&'static str),
    /// The kernel's log could not be followed.
    #[error("cannot read the kernel's log, /dev/kmsg")]
    KernelLog(#[source] std::io::Error),
    /// A wait timed out.
    #[error(transparent)]
    Timeout(#[from] WaitTimeoutError),
    /// defib does not run.
    #[error(transparent)]
    Defib(#[from] DefibProcessError),
    /// The inventory of the lab's Proxmox cannot be read.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    /// defib's journal cannot be read.
    #[error(transparent)]
    Journal(#[from] DrillJournalError),
    /// The lab's own probes do not run.
    #[error(transparent)]
    Probe(#[from] LabProbeError),
    /// The lab's own probes have no client.
    #[error("the lab's own probes have no client")]
    Client(#[from] LabHttpsError),
    /// A kubelet's log could not be followed.
    #[error("cannot read a kubelet's log")]
    KubeletLog(#[source] std::io::Error),
    /// Files of an earlier drill could not be removed.
    #[error("cannot remove {}, which an earlier drill left", path.display())]
    Cleanup { path: PathBuf, source: std::io::Error },
    /// The results of earlier runs cannot be read, or the new ones cannot be saved.
    #[error(transparent)]
    Summary(#[from] DrillSummaryError),
    /// The timeline and the logs could not be saved.
    #[error(transparent)]
    Artifacts(#[from] ArtifactError),
}

/// Runs a drill, then heals the lab or takes it down. Prints the timeline as [`DrillOptions::output`] specifies; the
/// caller prints the verdict.
pub fn run(options: &DrillOptions) -> Result<DrillVerdict, DrillError> {
    if !DRILLS.contains(&options.name.as_str()) {
        return Err(DrillError::Unknown(options.name.clone()));
    }
    let binary = if options.with_defib { Some(defib::find_binary(options.defib.clone())?) } else { None };
    let timeline = Arc::new(DrillTimeline::new(options.output));
    let (lab, started_lab) = match options.name.as_str() {
        INCIDENT_B => (context::start_dedicated_lab(INCIDENT_B, incident_b::lab_options, &timeline)?, true),
        _ => context::attach_or_start_lab(&timeline)?,
    };
    let claim = lab.claim()?;
    let verdict = perform(&options.name, &lab, binary.clone(), &timeline);
    drop(claim);
    // Save the artifacts even without a verdict, when they are needed most, and before the lab's logs are gone.
    let saved = options.artifacts_dir.as_deref().map_or(Ok(()), |dir| artifacts::save_files(dir, lab.layout()));
    let cleanup = if started_lab {
        timeline.log(TimelineSource::Lab, "takes the lab down");
        lab.down()
    } else {
        timeline.log(TimelineSource::Lab, "heals the lab and restarts its kubelets, so that no back-off is left");
        lab.heal()
    };
    if let Ok(verdict) = &verdict {
        timeline.append_raw(&report::render_table(verdict, options.with_defib));
        let mut next = None;
        if let (Some(binary), Some(dir)) = (&binary, &options.artifacts_dir) {
            let current_dir = std::env::current_dir().unwrap_or_default();
            let binary = options.defib.as_ref().unwrap_or(binary);
            timeline.append_raw(&format!(
                "\n{}",
                next.insert(report::history_command(binary, &artifacts::config_path(dir), &current_dir))
            ));
        }
        timeline.append_brief(&report::brief_summary(verdict, options.with_defib, next));
    }
    if let Some(dir) = &options.artifacts_dir {
        artifacts::save_report(dir, &timeline.text(), verdict.as_ref().ok())?;
    }
    let verdict = verdict?;
    saved?;
    cleanup?;
    Ok(verdict)
}

fn perform(
    name: &str,
    lab: &Lab,
    binary: Option<PathBuf>,
    timeline: &Arc<DrillTimeline>,
) -> Result<DrillVerdict, DrillError> {
    let mut context = DrillContext::new(lab, binary, Arc::clone(timeline))?;
    match name {
        vip_lost::NAME => vip_lost::run_drill(&mut context),
        host_starved::NAME => host_starved::run_drill(&mut context),
        incident_a::NAME => incident_a::run_drill(&mut context),
        incident_b::NAME => incident_b::run_drill(&mut context),
        _ => back_off::perform(&mut context),
    }
}
