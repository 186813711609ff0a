//! Saves what the node's machine reports before defib changes it: services, containers, the end of the kubelet's log,
//! and the ends of the logs of static pods' dead containers. This is harmless, has limits, and runs beside the
//! recovery, which does not wait for it.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use defib_base::private_files;
use defib_engine::event::StepPermit;
use defib_engine::observation::PodContainer;
use defib_engine::record::StepOutcome;

use crate::client::Trouble;
use crate::client::talos::Talos;

/// For each request.
const ASK_WITHIN: Duration = Duration::from_secs(3);
/// Lines of the kubelet's log. The client limits their bytes.
const LOG_LINES: u16 = 1_000;
/// The logs of at most this many dead containers are saved, with the last `LAST_LINES` lines of each.
const DEAD_MAX: usize = 4;
const LAST_LINES: u16 = 200;

pub(super) async fn run(talos: &Talos, step: &StepPermit, folder: &Path) -> StepOutcome {
    let (services, (containers, last_lines), log) =
        tokio::join!(talos.services(ASK_WITHIN), containers(talos), talos.kubelet_log(LOG_LINES, ASK_WITHIN));
    let mut text = format!("evidence of step {} on {} in {}\n", step.id(), step.node(), step.cluster());
    // Writing to a string cannot fail.
    let _ = writeln!(text, "\n== services\n{services:#?}\n\n== containers\n{containers:#?}");
    let _ = writeln!(text, "{last_lines}\n== kubelet's log");
    match log {
        Ok(log) => text.push_str(&log),
        Err(error) => {
            let _ = writeln!(text, "{error}");
        }
    }
    let file = super::kept(folder, step, "txt");
    let kept = file.clone();
    let folder = folder.to_owned();
    let write = move || {
        private_files::create_dir_all(&folder).and_then(|()| private_files::write_atomic(&file, &text).map(drop))
    };
    match tokio::task::spawn_blocking(write).await {
        Ok(Ok(())) => StepOutcome::Done(format!("kept in {}", kept.display())),
        Ok(Err(error)) => StepOutcome::Failed(format!("cannot keep {}: {error}", kept.display())),
        Err(error) => StepOutcome::Failed(format!("cannot keep {}: {error}", kept.display())),
    }
}

/// The containers, and the ends of dead containers' logs. A restarted kubelet soon removes both, so defib reads the
/// logs directly after the list.
async fn containers(talos: &Talos) -> (Result<Vec<PodContainer>, Trouble>, String) {
    let containers = talos.containers(ASK_WITHIN).await;
    let mut text = String::new();
    for dead in containers.iter().flatten().filter(|container| !container.running).take(DEAD_MAX) {
        let log = talos.container_log(dead, LAST_LINES, ASK_WITHIN).await;
        let log = log.unwrap_or_else(|error| error.to_string());
        // Writing to a string cannot fail.
        let _ = writeln!(text, "\n== log of {} in {}, {}\n{log}", dead.name, dead.pod, dead.id);
    }
    (containers, text)
}
