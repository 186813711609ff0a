//! A restart of defib lifts no block, and prolongs none.
//!
//! Each seed plays a story twice, once with a restart at a random moment. The process that was never restarted knows
//! everything that the other one knew, so its first step shows how long that knowledge blocks.

use defib_scenarios::{continue_scenario, map_in_parallel, run_scenario_with_extra_cluster_options};
use defib_simulator::rng::SplitMix64;
use libtest_mimic::Failed;

const SEEDS_PER_STORY: u64 = 3;
/// A restart shifts the probes by up to their interval, and a loss takes as long to count as a regression.
pub(crate) const PROBE_PHASE_SECS: u64 = 15;
/// After a restart, a finding must open and last again, and a time may have been rounded up.
const MAX_DELAY_SECS: u64 = 420;

/// defib sees evidence and then cannot read it again. A fault follows that a playbook would otherwise repair.
struct Story {
    cluster: &'static str,
    /// Ends when the evidence can no longer be read. The restart comes after it.
    evidence: &'static str,
    fault: &'static str,
    duration_secs: u64,
}

const FROZEN: &str = "cp2 vm: cpu 100 %|cp2 etcd: unresponsive|cp2 apiserver: unresponsive|cp2 talos: unresponsive|\
    cp1 etcd: peer sends fail 1/s|cp3 etcd: peer sends fail 1/s";
const RESETS: &str = "hypervisor; allowed reset-frozen-vm";

const STORIES: [Story; 11] = [
    Story {
        cluster: RESETS,
        evidence: "cp2 machine: stage upgrading|run 15s|cp2 talos: unresponsive",
        fault: FROZEN,
        duration_secs: 900,
    },
    Story {
        cluster: RESETS,
        evidence: "cp2 kernel: XFS (sda6): Filesystem has been shut down due to log error (0x2).|run 70s|\
            cp2 talos: unresponsive",
        fault: FROZEN,
        duration_secs: 900,
    },
    Story {
        cluster: RESETS,
        evidence: "cp1 etcd: extra voting member|cp2 etcd: extra voting member|cp3 etcd: extra voting member|run 1m|\
            everything is healthy|run 1m",
        fault: FROZEN,
        duration_secs: 1_100,
    },
    Story {
        cluster: "distribution kubeadm; ssh operator; allowed start-haproxy",
        evidence: "cp3 machine: cordoned|run 1m|cp1 apiserver: unresponsive|cp2 apiserver: unresponsive|\
            cp3 apiserver: unresponsive",
        fault: "cp2 systemd: haproxy.service failed",
        duration_secs: 400,
    },
    Story {
        cluster: "cluster-api; allowed start-kubelet",
        evidence: "cp1 cluster-api: the machine paused|run 1m|cp1 cluster-api: unresponsive",
        fault: "cp1 kubelet: Finished",
        duration_secs: 4_100,
    },
    Story {
        cluster: "allowed restart-apiserver",
        evidence: "cp1 address: points to cp2|run 1m|cp1 address: correct|run 5s",
        fault: "cp1 apiserver: unresponsive",
        duration_secs: 800,
    },
    Story {
        cluster: "allowed restart-apiserver",
        evidence: "cp1 apiserver: failing etcd|run 1m|cp1 apiserver: unresponsive",
        fault: "",
        duration_secs: 600,
    },
    Story {
        cluster: "vip-provider kube-vip; allowed revive-vip",
        evidence: "cp1 kube-vip: running|cp2 kube-vip: running|cp3 kube-vip: running|vip: held by cp2|run 1m|\
            cp2 machine: unreachable from defib|vip: connect-timeout",
        fault: "",
        duration_secs: 500,
    },
    Story {
        cluster: "fence cp3; allowed power-cycle-unreachable",
        evidence: "cp3 machine: unreachable|cp3 fence: reports off|cp1 etcd: no traffic from cp3|run 4m|\
            cp3 fence: reports on",
        fault: "run 6m|operator recover playbook power-cycle-unreachable node cp3|run 6m|\
            operator recover playbook power-cycle-unreachable node cp3",
        duration_secs: 820,
    },
    // A repair, and then the loss of a member.
    Story {
        cluster: "allowed restart-apiserver",
        evidence: "cp1 apiserver: unresponsive|run 100s|cp1 apiserver: healthy|run 50s",
        fault: "cp3 etcd: unresponsive|run 30s|cp3 etcd: recovered|run 6m|cp2 apiserver: unresponsive",
        duration_secs: 900,
    },
    // A repair that does not last.
    Story {
        cluster: "allowed restart-apiserver",
        evidence: "cp1 apiserver: unresponsive|run 100s|cp1 apiserver: healthy|run 2m",
        fault: "cp1 apiserver: unresponsive|run 20s|cp1 apiserver: healthy|run 6m|cp2 apiserver: unresponsive",
        duration_secs: 900,
    },
];

#[derive(Clone, Copy, PartialEq)]
enum Restart {
    Never,
    Normal,
    WithoutEvidence,
}

/// Returns the time of the restart, and that of the first step after it.
fn play(story: &Story, seed: u64, restart: Restart) -> Result<(u64, Option<u64>), String> {
    let mut rng = SplitMix64::new(seed);
    let script = format!("# Generated.\n> cluster prod: cp1 cp2 cp3; vip; network checks 1; act; {}", story.cluster);
    let mut runner = run_scenario_with_extra_cluster_options(&script, "")?;
    let warm_up = format!("run {}s", rng.next_in_range(360, 400));
    for line in [warm_up.as_str()].into_iter().chain(story.evidence.split('|')) {
        continue_scenario(&mut runner, line)?;
    }
    let fault_at_s = rng.next_in_range(0, 40);
    let latest_restart_s = if rng.chance_one_in(2) { 60 } else { story.duration_secs / 2 };
    let restart_at_s = rng.next_in_range(0, latest_restart_s);
    let restart_line = if rng.chance_one_in(3) { "defib's host reboots" } else { "defib restarts" };
    let mut inputs = story.fault.split('|').filter(|line| !line.is_empty());
    let mut next_input_at_s = fault_at_s;
    let mut earlier_steps = usize::MAX;
    for now_s in 0..story.duration_secs {
        while now_s == next_input_at_s
            && let Some(line) = inputs.next()
        {
            match line.strip_prefix("run ").map(humantime::parse_duration) {
                Some(wait) => next_input_at_s += wait.map_err(|error| error.to_string())?.as_secs(),
                None => drop(continue_scenario(&mut runner, line)?),
            }
        }
        if now_s == restart_at_s {
            earlier_steps = runner.started_mutating_steps().len();
            if restart == Restart::WithoutEvidence {
                runner.forget_blocking_evidence();
            }
            if restart != Restart::Never {
                continue_scenario(&mut runner, restart_line)?;
            }
        }
        continue_scenario(&mut runner, "run 1s")?;
        if runner.started_mutating_steps().len() > earlier_steps {
            return Ok((restart_at_s, Some(now_s)));
        }
    }
    Ok((restart_at_s, None))
}

/// Whether the restarted process took a step while the other one was still blocked.
pub(crate) fn acts_sooner(restarted_step_s: Option<u64>, control_step_s: Option<u64>, end_s: u64) -> bool {
    restarted_step_s.is_some_and(|at_s| at_s + PROBE_PHASE_SECS < control_step_s.unwrap_or(end_s))
}

pub(crate) fn check_seeds(first_seed: u64) -> Result<(), Failed> {
    let seeds = Vec::from_iter(first_seed..first_seed + SEEDS_PER_STORY * STORIES.len() as u64);
    map_in_parallel(&seeds, |seed| {
        let story = &STORIES[(seed % STORIES.len() as u64) as usize];
        let (restart_s, control) = play(story, *seed, Restart::Never)?;
        let (_, restarted) = play(story, *seed, Restart::Normal)?;
        let is_late = control.is_some_and(|at_s| restarted.unwrap_or(story.duration_secs) > at_s + MAX_DELAY_SECS);
        if acts_sooner(restarted, control, story.duration_secs) || is_late {
            return Err(format!(
                "seed {seed}, `{}`: after a restart at {restart_s} s, the first step is at {restarted:?} s instead of \
                 {control:?} s",
                story.evidence
            ));
        }
        Ok(())
    })?;
    Ok(())
}

/// Shows that every story depends on the saved evidence.
pub(crate) fn check_lifted_blocks_are_detected() -> Result<(), Failed> {
    let is_detected = map_in_parallel(&STORIES, |story| {
        for seed in 0..8 * SEEDS_PER_STORY {
            let (_, forgetful) = play(story, seed, Restart::WithoutEvidence)?;
            if forgetful.is_some() && acts_sooner(forgetful, play(story, seed, Restart::Never)?.1, story.duration_secs)
            {
                return Ok(true);
            }
        }
        Ok(false)
    })?;
    let missed = STORIES.iter().zip(is_detected).filter(|(_, is_detected)| !is_detected);
    let missed = Vec::from_iter(missed.map(|(story, _)| story.evidence));
    if missed.is_empty() { Ok(()) } else { Err(format!("these pass without the saved evidence: {missed:#?}").into()) }
}
