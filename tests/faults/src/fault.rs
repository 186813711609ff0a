//! A fault: how to cause and end it on real nodes, and what defib must make of it.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use defib_lab::LabNode;
use regex_lite::Regex;

use crate::{Answer, Grade, Screen};

pub(crate) const FUNCTIONS_FILE: &str = "functions.sh";

/// The lab on which a fault is played, and the directory of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabKind {
    Kubeadm,
    /// kubeadm with a real kube-vip instead of keepalived and HAProxy.
    KubeVip,
    Talos,
}

impl LabKind {
    pub const ALL: [LabKind; 3] = [LabKind::Kubeadm, LabKind::KubeVip, LabKind::Talos];

    pub fn name(self) -> &'static str {
        match self {
            LabKind::Kubeadm => "kubeadm",
            LabKind::KubeVip => "kube-vip",
            LabKind::Talos => "talos",
        }
    }

    pub fn uses_kubeadm(self) -> bool {
        self != LabKind::Talos
    }

    /// Returns the files with the shell functions that the scripts of this lab can call.
    pub fn functions_files(self) -> Vec<PathBuf> {
        let base = (self == LabKind::KubeVip).then_some(LabKind::Kubeadm);
        base.into_iter().chain([self]).map(|lab| crate::directory().join(lab.name()).join(FUNCTIONS_FILE)).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    Node(LabNode),
    /// The host on which defib runs.
    Ops,
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Node(node) => node.fmt(f),
            Host::Ops => f.write_str("ops"),
        }
    }
}

/// Bash commands for one host.
#[derive(Debug, PartialEq, Eq)]
pub struct Script {
    pub host: Host,
    pub commands: String,
}

#[derive(Debug)]
pub struct Fault {
    /// The directory and the file's stem, such as `kubeadm/vrrp-blocked`.
    pub name: String,
    pub lab: LabKind,
    pub summary: String,
    /// Runs before the daemon starts.
    pub prepare: Vec<Script>,
    pub inject: Vec<Script>,
    /// All of these succeed only while the fault is in effect.
    pub verify: Vec<Script>,
    pub undo: Vec<Script>,
    /// Runs after the daemon has stopped.
    pub cleanup: Vec<Script>,
    pub status_answer: Answer,
    pub check_answer: Answer,
    /// The time for the right answer of `status`, from when the fault is in effect.
    pub within: Duration,
    /// How long that answer must stay right.
    pub steady_for: Duration,
    /// The playbook with which the daemon must end the fault.
    pub repaired_by: Option<String>,
    /// If set, the player types the `defib recover` commands that defib prints. The plan must contain this text.
    pub guided_repair: Option<String>,
    pub(crate) never: Vec<Regex>,
    /// Findings that the daemon must not open at any time.
    pub never_detects: Vec<String>,
    /// Each is `PLAYBOOK`, or `PLAYBOOK NODE`.
    pub(crate) allowed_actions: Vec<String>,
}

impl Fault {
    /// Fails if any of the screens gives advice that this fault forbids.
    pub fn grade_advice(&self, screens: &[Screen]) -> Grade {
        let forbidden = screens.iter().flat_map(Screen::advice).find_map(|advice| {
            let found = self.never.iter().find_map(|pattern| pattern.find(&advice))?;
            Some(format!("advises {:?}", found.as_str()))
        });
        Grade::from_mismatches(Vec::from_iter(forbidden))
    }

    /// Grades the daemon's actions, each given as `PLAYBOOK NODE`. `has_ended` tells whether the fault ended before it
    /// was undone.
    pub fn grade_actions(&self, actions: &[String], has_ended: bool) -> Grade {
        let is_allowed = |action: &str| {
            self.allowed_actions.iter().chain(&self.repaired_by).any(|allowed| matches_name_and_node(allowed, action))
        };
        let unexpected = actions.iter().filter(|action| !is_allowed(action));
        let mut mismatches = Vec::from_iter(unexpected.map(|action| format!("ran {action}")));
        if let Some(playbook) = &self.repaired_by
            && !(has_ended && actions.iter().any(|action| matches_name_and_node(playbook, action)))
        {
            mismatches.push(format!("did not end the fault with {playbook}"));
        }
        Grade::from_mismatches(mismatches)
    }
}

/// Whether `NAME NODE` matches an expectation, which may leave the node out.
pub(crate) fn matches_name_and_node(expected: &str, actual: &str) -> bool {
    actual == expected || actual.split_once(' ').is_some_and(|(name, _)| name == expected)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fault_file::tests::fault_with;

    #[test]
    fn forbidden_advice_is_found_on_the_screen_and_in_hidden_steps_but_not_in_quotes() {
        let fault = fault_with("expect: { state: outage }\nnever: [talosctl .*reset]").unwrap();
        let grade = |text: &str, report| fault.grade_advice(&[Screen::new(text.to_owned(), report)]);
        let forbidden = Grade::Wrong("advises \"talosctl -n cp1 reset\"".to_owned());
        assert_eq!(grade("  next    Run `talosctl -n \\\n            cp1 reset`.", json!({})), forbidden);
        assert_eq!(grade("", json!({ "next": ["talosctl -n cp1 reset"] })), forbidden);
        assert_eq!(grade("", json!({ "findings": [{ "next": ["talosctl -n cp1 reset"] }] })), forbidden);
        assert_eq!(grade("  log     machined on cp1: try talosctl -n cp1 reset", json!({})), Grade::Right(None));
    }

    #[test]
    fn only_listed_actions_may_run_and_a_repair_must_end_the_fault() {
        let keys = "expect: { state: outage }\nactions: [start-haproxy cp2]\nrepaired-by: reclaim-space";
        let fault = fault_with(keys).unwrap();
        let grade = |actions: &[&str], has_ended| {
            fault.grade_actions(&Vec::from_iter(actions.iter().map(|action| (*action).to_owned())), has_ended)
        };
        let wrong = |reason: &str| Grade::Wrong(reason.to_owned());
        assert_eq!(grade(&["reclaim-space cp1", "start-haproxy cp2"], true), Grade::Right(None));
        assert_eq!(grade(&["reclaim-space cp1", "start-haproxy cp3"], true), wrong("ran start-haproxy cp3"));
        assert_eq!(grade(&["reclaim-space cp1"], false), wrong("did not end the fault with reclaim-space"));
        assert_eq!(grade(&[], true), wrong("did not end the fault with reclaim-space"));
    }
}
