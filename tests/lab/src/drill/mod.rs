//! Drills: a control plane is broken as it once broke in earnest, and whoever watches is judged by what comes back.
//!
//! A drill runs on the lab that is up, or on one that it raises and takes down. It tells its story while it happens,
//! ends with a table of times, and gives a [`Verdict`]. The lab judges, not defib: what was done is read from the
//! machineds' call logs, service is what the lab's own probes see. Whatever happens, the faults are healed at the end.
//! Left out: any knowledge of how defib decides.

mod back_off;
mod beneath;
mod brief;
mod client;
mod clock;
mod defib;
mod host_starved;
mod incident_a;
mod incident_b;
mod journal;
mod judge;
mod keep;
mod kubelet_log;
mod lost_caller;
mod many;
mod probe;
mod report;
mod stage;
mod story;
mod summary;
mod vip_lost;

use std::path::PathBuf;
use std::sync::Arc;

pub use clock::Late;
pub use defib::DefibError;
pub use incident_b::{Memory, collect};
pub use journal::JournalError;
pub use judge::{Action, Client, Held, Verdict};
pub use keep::KeepError;
pub use lost_caller::{Loss, LostCallerOptions, LostCallers, Round, lost_callers};
pub use many::{Many, ManyOptions, Run, many};
pub use probe::ProbeError;

use crate::https::HttpsError;
use crate::proxmox::EstateError;
use crate::{Lab, LabError};
use stage::Stage;
pub use story::Told;
use story::{Story, Voice};
pub use summary::SummaryError;

/// The names of all drills.
pub const DRILLS: [&str; 5] = [BACK_OFF, vip_lost::NAME, HOST_STARVED, INCIDENT_A, INCIDENT_B];
/// The drill of incident A's end.
pub const BACK_OFF: &str = back_off::NAME;
/// The drill of incident A's beginning, where defib may help at once.
pub const HOST_STARVED: &str = host_starved::NAME;
/// The drill of incident A, whole.
pub const INCIDENT_A: &str = incident_a::NAME;
/// The drill of incident B. It raises a lab of its own.
pub const INCIDENT_B: &str = incident_b::NAME;

/// What to drill, and how to tell it.
#[derive(Clone, Debug)]
pub struct DrillOptions {
    /// One of [`DRILLS`].
    pub name: String,
    /// Without it, the cluster is alone: how long does it need by itself?
    pub with_defib: bool,
    /// The program; none: `DEFIB_BIN`, else `defib` beside this executable.
    pub defib: Option<PathBuf>,
    /// A folder that gets the story, the verdict, the journal and the logs; made when missing.
    pub keep: Option<PathBuf>,
    /// Where the story is told; it is kept whole all the same.
    pub told: Told,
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
    /// It is about what defib alone provides.
    #[error("the drill {0} is about defib's lifeline: without defib there is nothing to judge")]
    NeedsDefib(&'static str),
    /// It cannot use the lab that is up.
    #[error("the drill {0} starts a lab of its own: run `defib-lab down` first, or set DEFIB_LAB to another name")]
    NeedsOwnLab(&'static str),
    /// The kernel's log could not be followed.
    #[error("cannot read the kernel's log, /dev/kmsg")]
    KernelLog(#[source] std::io::Error),
    /// Something did not come in time.
    #[error(transparent)]
    Late(#[from] Late),
    /// defib does not run.
    #[error(transparent)]
    Defib(#[from] DefibError),
    /// What the Proxmox beneath the nodes has is not known.
    #[error(transparent)]
    Estate(#[from] EstateError),
    /// defib's journal tells nothing.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The lab's own probes do not run.
    #[error(transparent)]
    Probe(#[from] ProbeError),
    /// The lab's own probes have no client.
    #[error("the lab's own probes have no client")]
    Client(#[from] HttpsError),
    /// A kubelet's log could not be followed.
    #[error("cannot read a kubelet's log")]
    KubeletLog(#[source] std::io::Error),
    /// What an earlier drill left could not be removed.
    #[error("cannot remove {}, which an earlier drill left", path.display())]
    Left {
        /// The file or folder.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// What earlier runs came to is not known, or these could not be kept.
    #[error(transparent)]
    Summary(#[from] SummaryError),
    /// The story and the logs could not be kept.
    #[error(transparent)]
    Keep(#[from] KeepError),
}

/// Runs a drill from beginning to end and heals, or takes down, the lab after it. The story is told where
/// [`DrillOptions::told`] says; the verdict is the caller's to print.
pub fn run(options: &DrillOptions) -> Result<Verdict, DrillError> {
    if !DRILLS.contains(&options.name.as_str()) {
        return Err(DrillError::Unknown(options.name.clone()));
    }
    let program = options.with_defib.then(|| defib::find(options.defib.clone())).transpose()?;
    let story = Arc::new(Story::new(options.told));
    let (lab, raised) = match options.name.as_str() {
        INCIDENT_B => (stage::own_lab(INCIDENT_B, incident_b::lab, &story)?, true),
        _ => stage::lab(&story)?,
    };
    let claim = lab.claim()?;
    let verdict = perform(&options.name, &lab, program.clone(), &story);
    drop(claim);
    // Kept also when there is no verdict: that is when it is needed most. And before the lab, with its logs, is gone.
    let kept = options.keep.as_deref().map_or(Ok(()), |folder| keep::files(folder, lab.layout()));
    let after = if raised {
        story.say(Voice::Lab, "takes the lab down");
        lab.down()
    } else {
        story.say(Voice::Lab, "heals the lab and restarts its kubelets, so that no back-off is left");
        lab.heal()
    };
    if let Ok(verdict) = &verdict {
        story.close(&report::table(verdict, options.with_defib));
        let mut next = None;
        if let (Some(program), Some(folder)) = (&program, &options.keep) {
            let here = std::env::current_dir().unwrap_or_default();
            let program = options.defib.as_ref().unwrap_or(program);
            story.close(&format!("\n{}", next.insert(report::next(program, &keep::config(folder), &here))));
        }
        story.close_brief(&report::brief_summary(verdict, options.with_defib, next));
    }
    if let Some(folder) = &options.keep {
        keep::words(folder, &story.text(), verdict.as_ref().ok())?;
    }
    let verdict = verdict?;
    kept?;
    after?;
    Ok(verdict)
}

fn perform(name: &str, lab: &Lab, program: Option<PathBuf>, story: &Arc<Story>) -> Result<Verdict, DrillError> {
    let mut stage = Stage::set(lab, program, Arc::clone(story))?;
    match name {
        vip_lost::NAME => vip_lost::perform(&mut stage),
        host_starved::NAME => host_starved::perform(&mut stage),
        incident_a::NAME => incident_a::perform(&mut stage),
        incident_b::NAME => incident_b::perform(&mut stage),
        _ => back_off::perform(&mut stage),
    }
}
