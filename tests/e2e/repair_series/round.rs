//! One repair, by a daemon with an empty journal and therefore unused rate limits.

use std::time::{Duration, Instant};

use defib_lab::LabNode;

use crate::support::{DaemonProcess, E2eContext, TestConfig, stdout_and_stderr, wait_until};

const TIMEOUT: Duration = Duration::from_secs(4 * 60);
/// Covers one playbook's delay, cooldown, veto period and verification.
const AUTOMATIC_RUN_TIMEOUT: Duration = Duration::from_secs(12 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartedBy {
    Daemon,
    /// With `defib recover --skip-wait`.
    Operator,
}

pub(super) struct RepairRound<'a> {
    e2e: &'a E2eContext,
    started_by: StartedBy,
    playbooks: &'a [&'a str],
    config: TestConfig,
    daemon: DaemonProcess,
}

impl<'a> RepairRound<'a> {
    /// Returns when the daemon has seen every component serve.
    pub(super) fn start(e2e: &'a E2eContext, started_by: StartedBy, playbooks: &'a [&'a str]) -> Self {
        let round = Self::start_during_fault(e2e, started_by, playbooks);
        round.wait_until("the cluster is healthy", TIMEOUT, || {
            matches!(e2e.run_status_json(&round.config)["state"].as_str(), Some("well" | "risk"))
        });
        round
    }

    pub(super) fn start_during_fault(e2e: &'a E2eContext, started_by: StartedBy, playbooks: &'a [&'a str]) -> Self {
        let allowed = format!("arm-unproven: {playbooks:?}");
        let mut edits = match started_by {
            StartedBy::Daemon => vec![("mode: observe", "mode: act"), ("arm: [restart-kubelet]", &allowed)],
            StartedBy::Operator => {
                vec![("arm: [restart-kubelet]", "thresholds: { kubelet-wedged: { opens-after: 10s } }")]
            }
        };
        if playbooks == ["replace-removed-member"] {
            edits.push(("context: lab", "context: admin"));
        }
        let config = e2e.write_config("repair-series", &edits);
        let daemon = e2e.spawn_daemon(&config);
        wait_until("the daemon responds", TIMEOUT, || !e2e.run_status_json(&config).is_null());
        RepairRound { e2e, started_by, playbooks, config, daemon }
    }

    /// Waits until each playbook has acted once on the node, and defib has verified the last one.
    pub(super) fn await_repair(mut self, node: LabNode) {
        let started = Instant::now();
        let calls_before = self.e2e.mutating_talos_call_count();
        // The operator's next playbook gets a new journal, which saves the node's cooldown.
        let count = if self.started_by == StartedBy::Operator { 1 } else { self.playbooks.len() };
        let (playbooks, remaining) = self.playbooks.split_at(count);
        let last = playbooks[count - 1];
        if self.started_by == StartedBy::Operator {
            self.recover(last, node);
        }
        self.wait_until(&format!("defib verifies {last}"), AUTOMATIC_RUN_TIMEOUT * count.try_into().unwrap(), || {
            let decisions = self.daemon.journal_records("decision");
            let Some(decision) = decisions.iter().find(|row| row.raw_body["playbook"] == last) else { return false };
            let runs = self.daemon.journal_records("run");
            let has_state = |state| {
                runs.iter().any(|run| run.raw_body["run"] == decision.raw_body["run"] && run.raw_body["state"] == state)
            };
            assert!(!has_state("failed"), "{}", self.output_of("history"));
            has_state("recovered")
        });
        let mut expected = Vec::from_iter(playbooks.iter().map(|playbook| format!("{playbook} {node}")));
        expected.sort();
        assert_eq!(self.daemon.journaled_actions(), expected);
        // A leadership transfer goes to etcd.
        let talos_action_count = playbooks.iter().filter(|playbook| !playbook.starts_with("move-leader")).count();
        assert_eq!(self.e2e.mutating_talos_call_count() - calls_before, talos_action_count);
        println!("verified {expected:?} after {:.0?}, started by {:?}", started.elapsed(), self.started_by);
        println!("{}", self.output_of("history"));
        assert!(self.daemon.terminate().success());
        if !remaining.is_empty() {
            RepairRound::start_during_fault(self.e2e, self.started_by, remaining).await_repair(node);
        }
    }

    /// Repeats `defib recover` until the finding is open and no safety check blocks the playbook.
    fn recover(&self, playbook: &str, node: LabNode) {
        let command = format!("recover --playbook {playbook} --node {node} --confirm {node} --skip-wait --yes");
        let started = Instant::now();
        wait_until(&command, Duration::MAX, || {
            let output = self.output_of(&command);
            let has_acted = self.daemon.journaled_action_count() > 0;
            assert!(has_acted || started.elapsed() < TIMEOUT, "timed out: {command}\n{output}");
            has_acted
        });
    }

    /// Like [`wait_until`], with defib's explanation after a timeout.
    fn wait_until(&self, goal: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
        let started = Instant::now();
        wait_until(goal, Duration::MAX, || {
            assert!(started.elapsed() < timeout, "timed out: {goal}\n{}", self.output_of("explain"));
            condition()
        });
    }

    fn output_of(&self, command: &str) -> String {
        let output = self.e2e.run_defib(&self.config, &Vec::from_iter(command.split(' ')));
        stdout_and_stderr(&output)
    }
}
