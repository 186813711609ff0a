//! What stood still on a machine, according to its kernel's log.
//!
//! This module reads the lines of the kernel's own watchdogs: for tasks that wait two minutes for a disk or a lock, for
//! processors that run nothing else or do not respond for 20 s (soft and hard lock-ups, RCU stalls), for the clock
//! source and for network cards, the line about a full connection table, and Talos's own line about static pods that it
//! cannot write. It returns the newest line of each sort. Not here: for how long a line counts (the engine).

use std::collections::BTreeMap;

use defib_engine::observation::{KernelStall, StallKind};

use super::log_time::{ago, at_ms, kernel_line};
use crate::client::detail;

/// The words that identify each sort. A time stamp counter that differs between processors during the start does not
/// count, because the kernel then uses another clock source from the beginning.
const WORDS: [(StallKind, &[&str]); 5] = [
    (StallKind::Task, &[" blocked for more than "]),
    (
        StallKind::Cpu,
        &["soft lockup - CPU#", "detected hard LOCKUP", "self-detected stall on CPU", " stalls on CPUs/tasks"],
    ),
    (StallKind::ClockSource, &["as unstable because the skew is too large", "unstable due to clocksource watchdog"]),
    (
        StallKind::NetworkCard,
        &["Detected Hardware Unit Hang", "NETDEV WATCHDOG: ", "Reset adapter", "Detected Tx Unit Hang"],
    ),
    (StallKind::Conntrack, &["nf_conntrack: table full"]),
];

/// The controllers of Talos that write the control plane's static pods and their files.
const POD_WRITERS: [&str; 3] = [
    "k8s.RenderConfigsStaticPodController",
    "k8s.RenderSecretsStaticPodController",
    "k8s.ControlPlaneStaticPodController",
];

/// Whether this module reads such a line.
pub(super) fn reads(line: &str) -> bool {
    WORDS.iter().flat_map(|(_, words)| *words).any(|word| line.contains(word)) || pods_failure(line).is_some()
}

/// The time and the error of such a controller's failure. Talos writes to the kernel's log as `user`.
fn pods_failure(line: &str) -> Option<(i64, &str)> {
    let (head, fields) = line.split_once("]: [talos] controller failed ")?;
    let (_, time) = head.split_once('[').filter(|_| POD_WRITERS.iter().any(|name| fields.contains(name)))?;
    let error = fields.split_once("\"error\": \"").map_or(fields, |(_, error)| error);
    Some((at_ms(time)?, error.trim_end().trim_end_matches(['"', '}'])))
}

/// The newest line of each sort, while a log is read line by line.
#[derive(Clone, Debug, Default)]
pub struct Stalls(BTreeMap<StallKind, (String, i64)>);

impl Stalls {
    /// Takes the next line.
    pub fn hear(&mut self, line: &str) {
        if let Some((at_ms, error)) = pods_failure(line) {
            self.0.insert(StallKind::StaticPods, (detail(error), at_ms));
        }
        let Some((at_ms, message)) = kernel_line(line) else { return };
        let known = WORDS.iter().find(|(_, words)| words.iter().any(|word| message.contains(word)));
        if let Some((what, _)) = known {
            self.0.insert(*what, (detail(message), at_ms));
        }
    }

    /// Forgets the lines before this time, in milliseconds since 1970.
    pub(super) fn expire(&mut self, before_ms: i64) {
        self.0.retain(|_, (_, at_ms)| *at_ms >= before_ms);
    }

    /// Ages count from `now_unix_ms`, milliseconds since 1970.
    #[must_use]
    pub fn finish(self, now_unix_ms: i64) -> Vec<KernelStall> {
        let stall = |(what, (line, at_ms))| KernelStall { kind: what, line, age: ago(at_ms, now_unix_ms) };
        self.0.into_iter().map(stall).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-05-13T15:14:11Z.
    const NOW: i64 = 1_715_613_251_000;

    fn told(messages: &[&str]) -> Vec<(StallKind, u64)> {
        let mut stalls = Stalls::default();
        for (message, at) in messages.iter().zip(10..) {
            stalls.hear(&format!("kern:     err: [2024-05-13T15:13:{at}.99476118Z]: {message}\n"));
        }
        stalls.finish(NOW).into_iter().map(|stall| (stall.kind, stall.age.as_secs())).collect()
    }

    #[test]
    fn each_watchdog_is_read_in_the_words_of_its_generations() {
        for (message, what) in [
            ("INFO: task etcd:2735 blocked for more than 122 seconds.", StallKind::Task),
            ("INFO: task jbd2/sda1-8:412 blocked for more than 120 seconds.", StallKind::Task),
            ("watchdog: BUG: soft lockup - CPU#1 stuck for 22s! [etcd:2735]", StallKind::Cpu),
            ("NMI watchdog: BUG: soft lockup - CPU#0 stuck for 23s! [kworker/0:1:17]", StallKind::Cpu),
            ("watchdog: Watchdog detected hard LOCKUP on cpu 3", StallKind::Cpu),
            ("rcu: INFO: rcu_preempt self-detected stall on CPU", StallKind::Cpu),
            ("rcu: INFO: rcu_sched detected stalls on CPUs/tasks:", StallKind::Cpu),
            (
                "clocksource: timekeeping watchdog on CPU1: Marking clocksource 'tsc' as unstable because the skew is too large:",
                StallKind::ClockSource,
            ),
            ("tsc: Marking TSC unstable due to clocksource watchdog", StallKind::ClockSource),
            ("e1000e 0000:00:1f.6 eno1: Detected Hardware Unit Hang:", StallKind::NetworkCard),
            ("e1000e 0000:00:1f.6 eno1: Reset adapter unexpectedly", StallKind::NetworkCard),
            ("NETDEV WATCHDOG: enp2s0 (r8169): transmit queue 0 timed out", StallKind::NetworkCard),
            (
                "virtio_net virtio2 eth0: NETDEV WATCHDOG: CPU: 1: transmit queue 0 timed out 5120 ms",
                StallKind::NetworkCard,
            ),
            ("nf_conntrack: nf_conntrack: table full, dropping packet", StallKind::Conntrack),
        ] {
            assert_eq!(told(&[message]), [(what, 60)], "{message}");
        }
    }

    #[test]
    fn of_the_controllers_that_fail_only_those_that_write_the_pods_count() {
        let said = |what: &str, controller: &str| {
            let fields = format!(
                r#"{{"component": "controller-runtime", "controller": "k8s.{controller}", "error": "no file"}}"#
            );
            let line = format!("user: warning: [2024-05-13T15:13:11Z]: [talos] {what} {fields}\n");
            let mut stalls = Stalls::default();
            stalls.hear(&line);
            (reads(&line), stalls.finish(NOW).pop().map(|stall| (stall.kind, stall.line)))
        };
        let writer = "RenderSecretsStaticPodController";
        assert_eq!(said("controller failed", writer), (true, Some((StallKind::StaticPods, "no file".to_owned()))));
        assert_eq!(said("controller failed", "KubeletStaticPodController"), (false, None));
        assert_eq!(said("restarting controller in 289ms", writer), (false, None));
    }

    #[test]
    fn the_newest_of_each_sort_is_told_and_nothing_else() {
        let task = "INFO: task etcd:2735 blocked for more than 122 seconds.";
        assert_eq!(
            told(&[task, "tsc: Marking TSC unstable due to clocksource watchdog", task]),
            [(StallKind::Task, 58), (StallKind::ClockSource, 59)]
        );
        let others = [
            "clocksource: Switched to clocksource kvm-clock",
            "tsc: Marking TSC unstable due to TSCs unsynchronized",
            "Call Trace:",
            "",
        ];
        assert!(told(&others).is_empty());
        let mut stalls = Stalls::default();
        stalls.hear(&format!("user: warning: [2024-05-13T15:13:11Z]: {task}"));
        stalls.hear(task);
        assert!(stalls.finish(NOW).is_empty(), "only the kernel's own word counts");
    }
}
