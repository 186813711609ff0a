//! Drills: break a control plane as it once broke in production, and evaluate how it recovers.
//!
//! A drill runs on the lab that is up, or starts one and takes it down afterwards. It prints its timeline as events
//! happen, ends with a table of times, and returns a [`DrillVerdict`]. The lab evaluates the result, not defib: actions
//! are read from the machineds' call logs, and availability from the lab's own probes. Faults are always healed at the
//! end. A drill knows nothing about how defib decides.
//!
//! The *API fallback* is defib's local proxy to the API servers, for use while the VIP is down. A *series* repeats
//! drills and summarizes the results.

mod api_fallback_client;
mod artifacts;
mod brief_timeline;
mod client_disconnect;
mod clock;
mod context;
mod cpu_starvation_and_frozen_machine;
mod crash_loop_back_off;
mod defib_process;
mod host_starvation_common;
mod host_starved;
mod journal;
mod kubelet_log;
mod oom_outage;
mod readyz_probes;
mod series;
mod series_summary;
mod timeline;
mod verdict;
mod verdict_table;
mod vip_lost;

use std::path::PathBuf;
use std::sync::Arc;

pub use artifacts::ArtifactError;
pub use client_disconnect::{
    ClientDisconnectKind, ClientDisconnectOptions, ClientDisconnectReport, ClientDisconnectRound,
    run_client_disconnect_drill,
};
pub use clock::WaitTimeoutError;
use context::DrillContext;
pub use journal::DrillJournalError;
pub use oom_outage::{OomDrillVerdict, run_memory_holding_log_collector};
pub use readyz_probes::LabProbeError;
pub use series::{DrillRunResult, DrillSeries, DrillSeriesOptions, run_series};
pub use series_summary::DrillSummaryError;
pub use timeline::TimelineOutput;
use timeline::{DrillTimeline, TimelineSource};
pub use verdict::{DrillVerdict, FailedSafetyCheckSummary, FallbackClientVerdict, PerformedAction};

pub use self::defib_process::DefibProcessError;
use crate::https::LabHttpsError;
use crate::proxmox::InventoryError;
use crate::{Lab, LabError};

/// The names of all drills.
pub const DRILL_NAMES: [&str; 5] =
    [BACK_OFF_DRILL, vip_lost::NAME, HOST_STARVED_DRILL, STARVATION_AND_FREEZE_DRILL, APISERVER_OOM_DRILL];
/// API servers stay in CrashLoopBackOff after etcd has recovered.
pub const BACK_OFF_DRILL: &str = crash_loop_back_off::NAME;
/// Other VMs starve the control plane of CPU, and defib may act at once.
pub const HOST_STARVED_DRILL: &str = host_starved::NAME;
/// CPU starvation, a frozen VM and API servers in CrashLoopBackOff, all in one outage.
pub const STARVATION_AND_FREEZE_DRILL: &str = cpu_starvation_and_frozen_machine::NAME;
/// The kernel OOM-kills an API server and a worker's kubelet. This drill starts its own lab.
pub const APISERVER_OOM_DRILL: &str = oom_outage::NAME;

/// Which drill to run, and how to report it.
#[derive(Clone, Debug)]
pub struct DrillOptions {
    /// One of [`DRILL_NAMES`].
    pub name: String,
    /// If `false`, measures how long the cluster needs by itself.
    pub with_defib: bool,
    /// The defib binary. Defaults to `DEFIB_BIN`, then to `defib` beside this executable.
    pub defib_binary: Option<PathBuf>,
    /// A directory for the timeline, the verdict, the journal and the logs; created if missing.
    pub artifacts_dir: Option<PathBuf>,
    /// Where the timeline is printed. It is always saved in full.
    pub timeline_output: TimelineOutput,
}

/// Why a drill has no verdict.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// There is no such drill.
    #[error("unknown drill {0:?}; expected one of {list}", list = DRILL_NAMES.join(", "))]
    Unknown(String),
    /// The lab failed.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// The drill tests something that only defib provides.
    #[error("the drill {0} tests defib's API fallback, so it cannot run without defib")]
    NeedsDefib(&'static str),
    /// The drill cannot use the lab that is up.
    #[error("the drill {0} starts a lab of its own: run `defib-lab down` first, or set DEFIB_LAB to another name")]
    NeedsOwnLab(&'static str),
    /// The kernel's log could not be followed.
    #[error("cannot read the kernel log, /dev/kmsg")]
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
    /// The HTTPS client of the lab's own probes could not be created.
    #[error("cannot create the HTTPS client for the lab's probes")]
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

/// Runs a drill, then heals the lab or takes it down. Prints the timeline as [`DrillOptions::timeline_output`]
/// specifies; the caller prints the verdict.
pub fn run_named_drill(options: &DrillOptions) -> Result<DrillVerdict, DrillError> {
    if !DRILL_NAMES.contains(&options.name.as_str()) {
        return Err(DrillError::Unknown(options.name.clone()));
    }
    let defib_binary =
        if options.with_defib { Some(defib_process::find_defib_binary(options.defib_binary.clone())?) } else { None };
    let timeline = Arc::new(DrillTimeline::new(options.timeline_output));
    let (lab, started_lab) = match options.name.as_str() {
        APISERVER_OOM_DRILL => {
            (context::start_dedicated_lab(APISERVER_OOM_DRILL, oom_outage::lab_options, &timeline)?, true)
        }
        _ => context::attach_or_start_lab(&timeline)?,
    };
    let lab_lock = lab.lock_exclusively()?;
    let verdict = run_drill_on_lab(&options.name, &lab, defib_binary.clone(), &timeline);
    drop(lab_lock);
    // Save the artifacts even without a verdict, when they are needed most, and before the lab's logs are gone.
    let saved = options
        .artifacts_dir
        .as_deref()
        .map_or(Ok(()), |dir| artifacts::save_journal_config_and_logs(dir, lab.layout()));
    let cleanup = if started_lab {
        timeline.log(TimelineSource::Lab, "tearing down the lab");
        lab.tear_down()
    } else {
        timeline.log(TimelineSource::Lab, "removing all faults, and restarting the kubelets to reset their back-off");
        lab.clear_faults_and_recover()
    };
    if let Ok(verdict) = &verdict {
        timeline.append_raw(&verdict_table::render_table(verdict, options.with_defib));
        let mut history_command = None;
        if let (Some(defib_binary), Some(dir)) = (&defib_binary, &options.artifacts_dir) {
            let current_dir = std::env::current_dir().unwrap_or_default();
            let defib_binary = options.defib_binary.as_ref().unwrap_or(defib_binary);
            timeline.append_raw(&format!(
                "\n{}",
                history_command.insert(verdict_table::history_command(
                    defib_binary,
                    &artifacts::saved_config_path(dir),
                    &current_dir
                ))
            ));
        }
        timeline.append_to_brief_timeline_only(&verdict_table::brief_summary(
            verdict,
            options.with_defib,
            history_command,
        ));
    }
    if let Some(dir) = &options.artifacts_dir {
        artifacts::save_timeline_and_verdict(dir, &timeline.text(), verdict.as_ref().ok())?;
    }
    let verdict = verdict?;
    saved?;
    cleanup?;
    Ok(verdict)
}

fn run_drill_on_lab(
    name: &str,
    lab: &Lab,
    defib_binary: Option<PathBuf>,
    timeline: &Arc<DrillTimeline>,
) -> Result<DrillVerdict, DrillError> {
    let mut context = DrillContext::new(lab, defib_binary, Arc::clone(timeline))?;
    match name {
        vip_lost::NAME => vip_lost::run_drill(&mut context),
        host_starved::NAME => host_starved::run_drill(&mut context),
        cpu_starvation_and_frozen_machine::NAME => cpu_starvation_and_frozen_machine::run_drill(&mut context),
        oom_outage::NAME => oom_outage::run_drill(&mut context),
        _ => crash_loop_back_off::run_drill(&mut context),
    }
}
