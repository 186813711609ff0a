//! Audit results: advice and hypervisor host risks to fix before the next outage, each with the exact change.
//!
//! A command changes only the running system. A tool such as Terraform that manages the same value needs the change,
//! too.

use std::net::SocketAddr;

use super::DisplayText;
use defib_config::NodeConfig;
use defib_engine::diagnosis::{self, RuleTag, VmSetting};
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding};
use serde::Serialize;

use super::headline::{finding_title, next_steps_for_finding};
use super::{ClusterWithOperatingMode, group_by_key};

/// One recommendation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename = "Advice")]
pub struct AdviceJson {
    /// The finding.
    #[serde(rename = "finding")]
    pub rule_name: &'static str,
    /// The affected nodes; empty: the whole cluster.
    pub nodes: Vec<String>,
    /// What is wrong, in a sentence.
    pub title: String,
    /// The evidence, without duplicates.
    pub evidence: Vec<String>,
    /// What an operator can do, with the commands.
    #[serde(rename = "next")]
    pub next_steps: Vec<DisplayText>,
    /// The command that makes the change, if it is too long for a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What to do after `command`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "afterwards")]
    pub follow_up_steps: Vec<FollowUpStep>,
    /// The same change in tools that manage the value, such as Terraform.
    #[serde(rename = "written_as")]
    pub iac_snippets: Vec<IacSnippet>,
}

/// A step that follows a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename = "FollowUp")]
pub struct FollowUpStep {
    /// When it is needed, and what it does.
    pub text: &'static str,
    /// Its command.
    pub command: String,
}

/// A change in the syntax of an infrastructure-as-code tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename = "Written")]
pub struct IacSnippet {
    /// The tool.
    pub tool: &'static str,
    /// The text for the tool's definition of the VM.
    pub text: &'static str,
}

const TERRAFORM: &str = "Terraform (bpg/proxmox)";
const PULUMI: &str = "Pulumi (proxmoxve)";

const DISABLE_BALLOONING: &[IacSnippet] = &[
    IacSnippet { tool: TERRAFORM, text: "memory { floating = 0 }" },
    IacSnippet { tool: PULUMI, text: "memory: { floating: 0 }" },
];

/// Migrates the VM to another host. By default the Terraform and Pulumi providers would recreate it there.
const MIGRATE_VM: &[IacSnippet] = &[
    IacSnippet { tool: TERRAFORM, text: "node_name = \"HOST\", migrate = true" },
    IacSnippet { tool: PULUMI, text: "nodeName: \"HOST\", migrate: true" },
];

/// Returns the change that such tools would undo.
fn iac_snippets_for(tag: &RuleTag) -> &'static [IacSnippet] {
    match tag {
        RuleTag::FixedByVmSetting(VmSetting::CpuWeight) => &[
            IacSnippet { tool: TERRAFORM, text: "cpu { units = 1024 }" },
            IacSnippet { tool: PULUMI, text: "cpu: { units: 1024 }" },
        ],
        RuleTag::FixedByVmSetting(VmSetting::Ballooning) => DISABLE_BALLOONING,
        RuleTag::FixedByVmSetting(VmSetting::Host) => MIGRATE_VM,
        RuleTag::FixedByVmSetting(VmSetting::Memory) => &[
            IacSnippet { tool: TERRAFORM, text: "memory { dedicated = 5120 }" },
            IacSnippet { tool: PULUMI, text: "memory: { dedicated: 5120 }" },
        ],
        _ => &[],
    }
}

/// Returns the recommendations, most serious first. Excludes current cluster faults.
pub(crate) fn build_advice(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> Vec<AdviceJson> {
    let is_included = |severity: Severity, layer: StackLayer| {
        severity == Severity::Advice || layer == StackLayer::Host && severity == Severity::Risk
    };
    let mut findings_to_report: Vec<_> =
        status.findings.iter().filter(|finding| is_included(finding.severity, finding.layer)).collect();
    findings_to_report
        .sort_by_key(|finding| (finding.severity == Severity::Advice, finding.layer, finding.key.clone()));
    let by_finding = group_by_key(findings_to_report.into_iter().map(|finding| (finding.key.rule_name, finding)));
    by_finding.into_iter().map(|(rule, findings)| advice_for_rule(context, status, rule, &findings)).collect()
}

/// Merges the open findings of one rule into one recommendation.
fn advice_for_rule(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    rule_name: &'static str,
    findings: &[&Finding],
) -> AdviceJson {
    let keys: Vec<&FindingKey> = findings.iter().map(|finding| &finding.key).collect();
    let mut evidence: Vec<String> =
        findings.iter().map(|finding| finding.evidence_with_staleness_note(status.evaluated_at).into_owned()).collect();
    evidence.dedup();
    let mut next_steps: Vec<DisplayText> = Vec::new();
    // A step that names no node is the same for all nodes.
    for step in keys.iter().flat_map(|key| next_steps_for_finding(context, status, key)) {
        if !next_steps.contains(&step) {
            next_steps.push(step);
        }
    }
    let tags = diagnosis::find_rule(rule_name).map_or(&[][..], |rule| rule.tags);
    let iac_snippets = tags.iter().flat_map(iac_snippets_for).cloned().collect();
    AdviceJson {
        rule_name,
        nodes: keys.iter().filter_map(|key| key.subject.node().cloned()).collect(),
        title: finding_title(&keys),
        evidence,
        next_steps,
        command: None,
        follow_up_steps: Vec::new(),
        iac_snippets,
    }
}

/// Adds the Talos log shipping patch to the advice, for nodes that stopped sending logs and nodes without any received
/// line (`has_received_logs`). `receiver` is the address at which the nodes reach defib's receiver.
pub fn add_log_shipping_advice(
    advice: &mut Vec<AdviceJson>,
    nodes: &[NodeConfig],
    has_received_logs: impl Fn(&NodeConfig) -> bool,
    receiver: SocketAddr,
) {
    let Some(rule) = diagnosis::ALL_RULES.iter().find(|rule| rule.has_tag(RuleTag::FixedByLogShipping)) else { return };
    let existing_advice = advice.extract_if(.., |item| item.rule_name == rule.name).next();
    let stopped_sending = |node: &NodeConfig| {
        existing_advice.as_ref().is_some_and(|existing_advice| existing_advice.nodes.contains(&node.name))
    };
    let nodes: Vec<&NodeConfig> =
        nodes.iter().filter(|node| stopped_sending(node) || !has_received_logs(node)).collect();
    if nodes.is_empty() {
        return;
    }
    let addresses = nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(",");
    let services_patch = format!(
        "'{{machine: {{logging: {{destinations: [{{endpoint: \"tcp://{receiver}/\", format: json_lines}}]}}}}}}'"
    );
    let kernel_patch =
        format!("'{{apiVersion: v1alpha1, kind: KmsgLogConfig, name: defib, url: \"tcp://{receiver}/\"}}'");
    let command =
        ["talosctl", "-n", &addresses, "patch mc --mode no-reboot -p", &services_patch, "-p", &kernel_patch].join(" ");
    let mut next_steps = Vec::new();
    if receiver.ip().is_loopback() && nodes.iter().any(|node| !node.address.is_loopback()) {
        next_steps.push(format!(
            "The nodes cannot reach {receiver}. First set `logs.listen` to an address that they can reach."
        ));
    }
    next_steps.extend([
        format!(
            "Allow traffic from the nodes to {receiver}. If they are already patched, check which nodes send \
                 logs: `defib logs`."
        ),
        "If the nodes also send logs to another destination, replace tcp:// with udp://. Otherwise those logs are \
         delayed while defib's host is down."
            .to_owned(),
        "Apply this patch once with your admin talosconfig (no reboot required):".to_owned(),
    ]);
    advice.push(AdviceJson {
        rule_name: rule.name,
        nodes: nodes.iter().map(|node| node.name.clone()).collect(),
        title: rule.render_title(&nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>()),
        evidence: match existing_advice {
            Some(existing_advice) => existing_advice.evidence,
            None => vec!["defib has received no logs from these nodes".to_owned()],
        },
        next_steps: next_steps.into_iter().map(DisplayText::from).collect(),
        command: Some(command),
        follow_up_steps: old_destination_steps(&addresses),
        iac_snippets: Vec::new(),
    });
}

/// Talos appends to the list of destinations, but replaces the `KmsgLogConfig` of the same name. The `os:reader` role
/// cannot read the machine configuration, so defib does not know an earlier destination.
fn old_destination_steps(addresses: &str) -> Vec<FollowUpStep> {
    let talosctl = |arguments: &str| ["talosctl", "-n", addresses, arguments].join(" ");
    let patch = "'{machine: {logging: {destinations: [{endpoint: \"OLD\", $patch: delete}]}}}'";
    vec![
        FollowUpStep {
            text: "The patch keeps existing destinations, and an unreachable destination delays all logs. List the \
                   destinations:",
            command: talosctl("get mc -o yaml | grep -B1 json_lines"),
        },
        FollowUpStep {
            text: "If defib's address has changed, remove the old endpoint (replace OLD with its URL):",
            command: talosctl(&format!("patch mc --mode no-reboot -p {patch}")),
        },
    ]
}
