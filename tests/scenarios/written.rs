//! What a node's logs say in a scenario of a pod that does not run and of disks that fail: the lines that kubelets,
//! containerd and kernels write, read as the program reads them.

use std::time::Duration;

use defib::observe::disk_errors::DiskErrorCollector;
use defib::observe::dmesg::OomKillCollector;
use defib::observe::kernel_stalls::StallCollector;
use defib::observe::{exit_logs, image_pull, klog};
use defib_engine::observation::{KernelLog, KubeletLog};
use defib_engine::time::MonotonicTime;

use super::world::{duration, wall};

/// Since when what is said.
#[derive(Default)]
pub(crate) struct Written {
    /// The reason that the kubelet gives for not running the API server's pod.
    says: Option<(String, MonotonicTime)>,
    /// The last line of the API server's dead container.
    ended: Option<(String, MonotonicTime)>,
    /// The API server's image is being pulled.
    pulls: Option<MonotonicTime>,
    /// How often the kubelet repeats its back-off, if not every ten seconds.
    pub(crate) syncs_every_s: Option<u64>,
    /// The kernel's lines.
    kernel: Vec<(String, MonotonicTime)>,
    /// The kernel's lines that came from its address. They need not be in its log.
    sends: Vec<(String, MonotonicTime)>,
}

impl Written {
    /// Words of the kubelet or the kernel; false where they are none.
    pub(crate) fn set(&mut self, part: &str, clause: &str, now: MonotonicTime) -> bool {
        match (part, clause) {
            ("kernel", _) => self.kernel.push((clause.to_owned(), now)),
            ("sends", _) => self.sends.push((clause.to_owned(), now)),
            ("apiserver", _) => self.ended = clause.strip_prefix("says ").map(|line| (line.to_owned(), now)),
            (_, "says nothing") => (self.says, self.pulls) = (None, None),
            (_, "is 1.35") => self.syncs_every_s = Some(90),
            (_, "pulls the image") => self.pulls = Some(now),
            _ => match clause.strip_prefix("says ") {
                Some(reason) => self.says = Some((reason.to_owned(), now)),
                None => return false,
            },
        }
        true
    }

    /// What the kubelet and its runtime write about the API server's pod, as they write it, read as it is read.
    pub(crate) fn of_the_pod(&self, sent: MonotonicTime) -> KubeletLog {
        let line = self.says.as_ref().map(|(reason, since)| {
            // It tries again every minute or so.
            let at = stamp(sent - Duration::from_secs(sent.since(*since).as_secs() % 75));
            let (month, day, time) = (&at[5..7], &at[8..10], &at[11..19]);
            let pod = r#"pod="kube-system/kube-apiserver-cp1" podUID="e2c7""#;
            if reason == "DiskPressure" {
                return format!(r#"I{month}{day} {time}.653716    1641 eviction_manager.go:167] "Failed to admit pod to node" {pod} nodeCondition=["DiskPressure"]"#);
            }
            let (action, target, words) = match reason.as_str() {
                "CreatePodSandboxError" => ("CreatePodSandbox", "kube-apiserver-cp1_kube-system(e2c7)", "Failed to create sandbox for pod: rpc error: code = Unknown desc = failed to get sandbox image"),
                "CrashLoopBackOff" => ("StartContainer", "kube-apiserver", "back-off 10s restarting failed container"),
                _ => ("StartContainer", "kube-apiserver", "Back-off pulling image: ErrImagePull: connection refused"),
            };
            format!(r#"E{month}{day} {time}.653716    1641 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \"{action}\" for \"{target}\" with {reason}: \"{words}\"" {pod}"#)
        });
        let pull = self.pulls.map(|since| {
            let image = r#"PullImage \"registry.k8s.io/kube-apiserver:v1.34.4\""#;
            format!(r#"{{"level":"info","msg":"{image}","time":"{}"}}"#, stamp(since))
        });
        let now = wall(sent).0;
        let last = self.ended.as_ref().map(|(line, at)| format!("{} stderr F {line}", stamp(*at)));
        let exit_code = self.ended.as_ref().and_then(|(line, _)| line.strip_prefix("nothing, and exits with "));
        let event = exit_code.map_or_else(String::new, |code| format!("exit event c0ffee c0ffee exit_status:{code} "));
        let ended = last.and_then(|line| exit_logs::parse_exit(&line, now));
        let ended = ended.map(|ending| exit_logs::apply_exit_code(ending, "c0ffee", &event));
        let said = KubeletLog { last_exit: ended, ..klog::parse_kubelet_log(&line.unwrap_or_default(), now) };
        image_pull::merge_runtime_log(said, &pull.unwrap_or_default(), now)
    }

    /// What the lines say that came from its address within the last hour; `None`: none came.
    pub(crate) fn of_what_it_sends(&self, sent: MonotonicTime) -> Option<KernelLog> {
        let kernel = self.sends.iter().filter(|(_, at)| sent.since(*at).as_secs() < 3_600).cloned().collect();
        let (sends, mut kills) = (Written { kernel, ..Written::default() }, OomKillCollector::default());
        sends.kernel.iter().for_each(|(words, at)| kills.push_line(&format!("kern: err: [{}]: {words}", stamp(*at))));
        let oom_kills = kills.finish(&[], wall(sent).0).oom_kills;
        (!sends.kernel.is_empty()).then(|| KernelLog { oom_kills, ..sends.of_the_kernel(sent) })
    }

    /// What the kernel's lines say of the machine.
    pub(crate) fn of_the_kernel(&self, sent: MonotonicTime) -> KernelLog {
        let (mut disks, mut stalls) = (DiskErrorCollector::default(), StallCollector::default());
        for (words, at) in &self.kernel {
            let writer = if words.starts_with("[talos]") { "user: warning" } else { "kern:     err" };
            let line = format!("{writer}: [{}]: {words}", stamp(*at));
            disks.push_line(&line);
            stalls.push_line(&line);
        }
        let now = wall(sent).0;
        KernelLog { disk_errors: disks.finish(now), stalls: stalls.finish(now), ..KernelLog::default() }
    }
}

/// As logs have it: `2026-01-01T00:06:00Z`.
fn stamp(at: MonotonicTime) -> String {
    let since = Duration::from_millis(wall(at).0.unsigned_abs());
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + since).to_string()
}

/// `back-off 2m40s just begun`, `back-off 2m40s begun 1m ago`.
pub(crate) fn back_off(clause: &str, now: MonotonicTime) -> Result<(Duration, MonotonicTime), String> {
    match clause.split(' ').collect::<Vec<_>>().as_slice() {
        [_, length, "just", "begun"] => Ok((duration(length)?, now)),
        [_, length, "begun", ago, "ago"] => Ok((duration(length)?, now - duration(ago)?)),
        _ => Err(format!("a back-off is `back-off 40s just begun` or `back-off 40s begun 10s ago`, not `{clause}`")),
    }
}

/// The last event of a service in this state. A kubelet waits for other services. The others wait after a crash.
pub(crate) fn last_event(service: &str, state: &str) -> String {
    match (service, state) {
        ("kubelet", "Waiting") => "Waiting for service \"cri\" to be \"up\"".to_owned(),
        (_, "Waiting") => format!("Error running Containerd({service}), going to restart forever: exit code 1"),
        _ => String::new(),
    }
}

/// Talos's word for a service's state.
pub(crate) fn talos_word(word: &str) -> Result<String, String> {
    let known = ["Initialized", "Preparing", "Waiting", "Pre", "Running", "Stopping", "Finished", "Failed", "Skipped"];
    match known.into_iter().find(|state| *state == word) {
        Some(state) => Ok(state.to_owned()),
        None => Err(format!("Talos has no state {word}")),
    }
}
