//! What to improve before the next outage: advice, and risks of the hosts, each with the exact change.
//!
//! A command changes only the running system. A tool such as Terraform that manages the same value needs the change,
//! too.

use std::net::SocketAddr;

use defib_config::NodeConfig;
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::status::ClusterStatus;
use serde::Serialize;

use super::headline::{open_steps, title};
use super::{About, grouped};

/// One thing to improve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// The finding.
    pub finding: &'static str,
    /// The affected nodes; empty: the whole cluster.
    pub nodes: Vec<String>,
    /// What is wrong, in a sentence.
    pub title: String,
    /// The figures behind it, each distinct text once.
    pub evidence: Vec<String>,
    /// What a person can do, with the commands.
    pub next: Vec<String>,
    /// The command that makes the change, if it is too long for a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What to do after `command`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub afterwards: Vec<FollowUp>,
    /// The same change in tools that manage the value, such as Terraform.
    pub written_as: Vec<Written>,
}

/// A step that follows a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FollowUp {
    /// When it is needed, and what it does.
    pub text: &'static str,
    /// Its command.
    pub command: String,
}

/// A change in the language of a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Written {
    /// The tool.
    pub tool: &'static str,
    /// The text for the tool's definition of the VM.
    pub text: &'static str,
}

const TERRAFORM: &str = "Terraform (bpg/proxmox)";
const PULUMI: &str = "Pulumi (proxmoxve)";

/// The host takes no memory back from the VM.
const NO_BALLOON: &[Written] = &[
    Written { tool: TERRAFORM, text: "memory { floating = 0 }" },
    Written { tool: PULUMI, text: "memory: { floating: 0 }" },
];

/// The machine moves to another host. By default, Terraform's provider and Pulumi's create it anew there.
const MOVED: &[Written] = &[
    Written { tool: TERRAFORM, text: "node_name = \"HOST\", migrate = true" },
    Written { tool: PULUMI, text: "nodeName: \"HOST\", migrate: true" },
];

/// The changes that such tools would undo, by finding.
const WRITTEN: &[(&str, &[Written])] = &[
    (
        "vm-unprioritised",
        &[
            Written { tool: TERRAFORM, text: "cpu { units = 1024 }" },
            Written { tool: PULUMI, text: "cpu: { units: 1024 }" },
        ],
    ),
    ("vm-memory-reclaimed", NO_BALLOON),
    ("vm-ballooning", NO_BALLOON),
    ("host-headroom-low", MOVED),
    ("voters-share-host", MOVED),
    (
        "vm-memory-small",
        &[
            Written { tool: TERRAFORM, text: "memory { dedicated = 5120 }" },
            Written { tool: PULUMI, text: "memory: { dedicated: 5120 }" },
        ],
    ),
];

/// What to improve, the most serious first. Current faults of the cluster are not included.
#[must_use]
pub(crate) fn audit(about: About<'_>, status: &ClusterStatus) -> Vec<Advice> {
    let counts = |class: Severity, layer: StackLayer| {
        class == Severity::Advice || layer == StackLayer::Host && class == Severity::Risk
    };
    let mut open: Vec<_> = status.findings.iter().filter(|one| counts(one.class, one.layer)).collect();
    open.sort_by_key(|one| (one.class == Severity::Advice, one.layer, one.key.clone()));
    let by_finding = grouped(open.into_iter().map(|one| (one.key.rule, one)));
    let advice = |(finding, alike): (&'static str, Vec<&defib_engine::status::Finding>)| {
        let keys: Vec<&FindingKey> = alike.iter().map(|one| &one.key).collect();
        let mut evidence: Vec<String> = alike.iter().map(|one| one.evidence(status.now).into_owned()).collect();
        evidence.dedup();
        let mut next: Vec<String> = Vec::new();
        // A step that names no node is the same for all nodes.
        for (_, step) in keys.iter().flat_map(|key| open_steps(about, status, key)) {
            if !next.contains(&step) {
                next.push(step);
            }
        }
        Advice {
            finding,
            nodes: keys.iter().filter_map(|key| key.subject.node().cloned()).collect(),
            title: title(&keys),
            evidence,
            next,
            command: None,
            afterwards: Vec::new(),
            written_as: WRITTEN
                .iter()
                .filter(|(name, _)| *name == finding)
                .flat_map(|(_, all)| *all)
                .copied()
                .collect(),
        }
    };
    by_finding.into_iter().map(advice).collect()
}

const NOT_SHIPPED: &str = "logs-not-shipped";

/// Puts the patch for Talos into the advice: for the nodes that have fallen silent, and for those of which defib has no
/// line (`has_lines`). `to`: where the nodes reach defib's receiver.
pub fn ship_logs(
    advice: &mut Vec<Advice>,
    nodes: &[NodeConfig],
    has_lines: impl Fn(&NodeConfig) -> bool,
    to: SocketAddr,
) {
    let open = advice.extract_if(.., |one| one.finding == NOT_SHIPPED).next();
    let is_silent = |node: &NodeConfig| open.as_ref().is_some_and(|open| open.nodes.contains(&node.name));
    let nodes: Vec<&NodeConfig> = nodes.iter().filter(|node| is_silent(node) || !has_lines(node)).collect();
    let Some(rule) = defib_engine::diagnosis::find_rule(NOT_SHIPPED).filter(|_| !nodes.is_empty()) else { return };
    let addresses = nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(",");
    let services =
        format!("'{{machine: {{logging: {{destinations: [{{endpoint: \"tcp://{to}/\", format: json_lines}}]}}}}}}'");
    let kernel = format!("'{{apiVersion: v1alpha1, kind: KmsgLogConfig, name: defib, url: \"tcp://{to}/\"}}'");
    let command = ["talosctl", "-n", &addresses, "patch mc --mode no-reboot -p", &services, "-p", &kernel].join(" ");
    let mut next = Vec::new();
    if to.ip().is_loopback() && nodes.iter().any(|node| !node.address.is_loopback()) {
        next.push(format!("The nodes cannot reach {to}. First set `logs.listen` to an address that they reach."));
    }
    next.extend([
        format!("Open {to} to the nodes. If they have the patch already, see who sends lines: `defib logs`."),
        "If the nodes also send logs to another place, write udp:// for tcp://. Otherwise those logs wait while defib's host is off.".to_owned(),
        "Apply this patch once, with your admin talosconfig. It needs no reboot:".to_owned(),
    ]);
    advice.push(Advice {
        finding: NOT_SHIPPED,
        nodes: nodes.iter().map(|node| node.name.clone()).collect(),
        title: rule.render_title(&nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>()),
        evidence: open.map_or_else(|| vec!["defib has no log line from there".to_owned()], |open| open.evidence),
        next,
        command: Some(command),
        afterwards: remove_old_destination(&addresses),
        written_as: Vec::new(),
    });
}

/// Talos appends to the list of destinations, but replaces the `KmsgLogConfig` of the same name. A reader may not read
/// the machine configuration, so defib does not know an earlier destination.
fn remove_old_destination(addresses: &str) -> Vec<FollowUp> {
    let talosctl = |arguments: &str| ["talosctl", "-n", addresses, arguments].join(" ");
    let patch = "'{machine: {logging: {destinations: [{endpoint: \"OLD\", $patch: delete}]}}}'";
    vec![
        FollowUp {
            text: "The patch keeps earlier destinations, and an unreachable one delays all logs. List them:",
            command: talosctl("get mc -o yaml | grep -B1 json_lines"),
        },
        FollowUp {
            text: "If defib had another address before, remove that endpoint. Write it in place of OLD:",
            command: talosctl(&format!("patch mc --mode no-reboot -p {patch}")),
        },
    ]
}

#[cfg(test)]
mod tests {
    use defib_engine::diagnosis;

    use super::*;

    #[test]
    fn every_change_that_is_written_down_belongs_to_a_finding() {
        let unknown = WRITTEN.iter().filter(|(finding, _)| diagnosis::find_rule(finding).is_none());
        assert_eq!(unknown.count(), 0);
    }
}
