//! `defib audit`: what to improve on a quiet day, with the exact change.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::{Exit, Output, again, check, out_json, real, runtime, show};
use crate::api::{AdviceJson, CheckReport, HealthLevel, OpenFindingJson, add_log_shipping_advice};
use crate::config::{Config, NodeConfig};
use crate::logs::LogDirectory;
use crate::report::{COLUMNS, finding_title, with_invocation, wrap};
use defib_engine::diagnosis;
use defib_engine::observation::ProbeRequirement;
use defib_engine::playbook::Playbook;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib audit\n  \
    defib audit --output json | jq '.[0].advice[].next'\n\n\
    Exit codes: 0 the clusters were looked at, 2 misuse, 4 unknown")]
pub(super) struct Typed {
    /// Only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

pub(super) fn main(typed: &Typed, mut config: Config, playbooks: Vec<Playbook>) -> Exit {
    let reports = real(&config).and_then(|()| {
        let beside = check::only(typed.cluster.as_deref(), &mut config)?;
        Ok(runtime()?.block_on(check::look(&config, beside, playbooks)))
    });
    let mut reports = match reports {
        Ok(reports) => reports,
        Err(exit) => return exit,
    };
    reports.iter_mut().for_each(|report| add_the_patch(report, &config));
    let unknown = reports.iter().any(|report| report.state.headline.state == HealthLevel::Unknown);
    let exit = if unknown { Exit::CannotTell } else { Exit::Well };
    if typed.output == Output::Json {
        return out_json(&reports).max(exit);
    }
    let defib = again(&config);
    for (number, report) in reports.iter().enumerate() {
        (number > 0).then(|| show(""));
        lines(report, &defib).iter().for_each(|line| show(line));
    }
    if config.clusters.iter().all(|cluster| cluster.hypervisor.is_none()) {
        show("");
        let text = "If the nodes are VMs on Proxmox: with `hypervisor` in defib.yaml, defib also checks their hosts.";
        wrap(text, 0, COLUMNS).iter().for_each(|line| show(line));
    }
    if config.logs.is_none() && config.clusters.iter().any(|cluster| cluster.talos.is_some()) {
        show("");
        let text = "With `logs: { listen: ADDRESS:6050 }` in defib.yaml, defib keeps the last log lines of a machine that \
            fails. This command then prints the patch for Talos.";
        wrap(text, 0, COLUMNS).iter().for_each(|line| show(line));
    }
    exit
}

/// Adds the patch for the nodes that send no logs.
fn add_the_patch(report: &mut CheckReport, config: &Config) {
    let cluster =
        config.clusters.iter().find(|one| one.name == report.state.cluster && one.satisfies(ProbeRequirement::Logs));
    let Some((cluster, logs)) = cluster.zip(config.logs) else { return };
    let folder = LogDirectory::in_journal_dir(&config.journal_dir);
    // Lines that this user may not read are no reason for the patch.
    let has_lines =
        |node: &NodeConfig| !matches!(folder.node_log(&cluster.name, &node.name).last_received_ms(), Ok(None));
    let every_address = cluster.nodes.first().filter(|_| logs.listen.ip().is_unspecified());
    let own = every_address.and_then(|node| own_address(node.address)).unwrap_or(logs.listen.ip());
    add_log_shipping_advice(&mut report.advice, &cluster.nodes, has_lines, SocketAddr::new(own, logs.listen.port()));
}

/// This host's address on the way to a node. No packet is sent.
fn own_address(node: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if node.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((node, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn lines(report: &CheckReport, defib: &str) -> Vec<String> {
    // Of a host that defib cannot ask, it has no advice.
    let blinds = |one: &&OpenFindingJson| diagnosis::limits_visibility(&one.key.finding);
    let blind: Vec<&OpenFindingJson> = report.state.findings.iter().filter(blinds).collect();
    let many = match report.advice.len() {
        0 if !blind.is_empty() => "nothing to improve, as far as defib can see".to_owned(),
        0 => "nothing to improve".to_owned(),
        1 => "1 thing to improve".to_owned(),
        many => format!("{many} things to improve"),
    };
    let state = report.state.headline.state;
    let mut lines = vec![format!("{}: {many}", report.state.cluster)];
    if state.urgency() > HealthLevel::Risk.urgency() {
        let state = state.title().to_lowercase();
        lines.push(format!("  The cluster is not well at the moment ({state}). First run: {defib} check"));
    }
    for one in blind {
        let text = format!("  ! {} [{}]: {}", finding_title(&one.key.finding, &[]), one.key.finding, one.text);
        lines.extend(wrap(&text, 4, COLUMNS));
        lines.extend(
            one.next_steps.iter().flat_map(|step| wrap(&format!("    → {}", with_invocation(step, defib)), 6, COLUMNS)),
        );
    }
    for (number, advice) in report.advice.iter().enumerate() {
        lines.push(String::new());
        lines.extend(one(number + 1, advice, defib));
    }
    lines
}

fn one(number: usize, advice: &AdviceJson, defib: &str) -> Vec<String> {
    let mut title = advice.title.chars();
    let title: String = title.next().into_iter().flat_map(char::to_uppercase).chain(title).collect();
    // A node's name keeps its small letter.
    let title = if advice.nodes.iter().any(|node| advice.title.starts_with(&format!("{node} "))) {
        &advice.title
    } else {
        &title
    };
    let indented = |text: &str, mark: &str| wrap(&format!("   {mark}{text}"), 3 + mark.chars().count(), COLUMNS);
    let mut lines = wrap(&format!("{number}. {title}  [{}]", advice.finding), 3, COLUMNS);
    lines.extend(advice.evidence.iter().filter(|text| !text.is_empty()).flat_map(|text| indented(text, "")));
    lines.extend(advice.next_steps.iter().flat_map(|step| indented(&with_invocation(step, defib), "→ ")));
    // In one line, so that it can be copied.
    lines.extend(advice.command.iter().map(|command| format!("     {command}")));
    for step in &advice.afterwards {
        lines.extend(indented(step.text, "→ "));
        lines.push(format!("     {}", step.command));
    }
    lines.extend(advice.iac_snippets.iter().flat_map(|one| indented(&format!("{}: {}", one.tool, one.text), "  ")));
    lines
}
