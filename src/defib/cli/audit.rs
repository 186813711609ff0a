//! `defib audit`: lists hardening advice, each item with the exact change to make.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use defib_config::{Config, NodeConfig};
use defib_engine::diagnosis;
use defib_engine::observation::{ProbeConfigPrerequisite, ProbeKind};
use defib_engine::playbook::Playbook;
use defib_node_logs::ReceivedLogsRoot;
use defib_presentation::api::{AdviceJson, CheckReport, HealthLevel, OpenFindingJson, add_log_shipping_advice};
use defib_presentation::report::{TERMINAL_COLUMNS, finding_title, substitute_cli_invocation, wrap_words};

use super::discovered_config::DiscoveredConfig;
use super::kubeconfig_args::KubeconfigArgs;
use super::{
    CliExit, OutputFormat, build_tokio_runtime, check, defib_command_prefix, print_json, print_styled_line,
    reject_simulation_journal,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib audit\n  \
                  defib audit --context prod\n  \
                  defib audit --output json | jq '.[0].advice[].next'\n\nExit codes: 0 audit completed, 2 usage \
                  error, 4 cluster state unknown")]
pub(super) struct AuditArgs {
    /// Limit the output to this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    #[command(flatten)]
    pub(super) kubeconfig_args: KubeconfigArgs,
}

pub(super) fn main(args: &AuditArgs, mut config: Config, playbooks: Vec<Playbook>) -> CliExit {
    let reports = reject_simulation_journal(&config).and_then(|()| {
        let has_multiple_clusters = check::retain_selected_cluster(args.cluster.as_deref(), &mut config)?;
        Ok(build_tokio_runtime()?.block_on(check::probe_and_diagnose_once(&config, has_multiple_clusters, playbooks)))
    });
    let mut reports = match reports {
        Ok(reports) => reports,
        Err(exit) => return exit,
    };
    reports.iter_mut().for_each(|report| add_log_shipping_patch(report, &config));
    let exit = print_reports(&reports, args.output, &defib_command_prefix(&config));
    if args.output == OutputFormat::Json {
        return exit;
    }
    if config.clusters.iter().all(|cluster| cluster.hypervisor.is_none()) {
        let text = "If the nodes are Proxmox VMs, add `hypervisor` to defib.yaml to audit their hosts as well.";
        print_paragraph(text);
    }
    if config.log_receiver.is_none() && config.clusters.iter().any(|cluster| cluster.talos_credential.is_some()) {
        let text = "To keep the last log lines of a failed node, add `logs: { listen: ADDRESS:6050 }` to defib.yaml. \
                    Then run this command again to get the Talos patch.";
        print_paragraph(text);
    }
    exit
}

/// Audits the cluster that `kubectl` would use.
pub(super) fn main_with_kubeconfig(args: &AuditArgs) -> CliExit {
    let result = DiscoveredConfig::discover(&args.kubeconfig_args, args.cluster.as_deref()).and_then(|discovered| {
        let runtime = build_tokio_runtime()?;
        let has_multiple_clusters = false;
        let mut reports =
            runtime.block_on(check::probe_and_diagnose_once(&discovered.config, has_multiple_clusters, Vec::new()));
        runtime.shutdown_background();
        reports.iter_mut().for_each(|report| discovered.adapt_suggestions_to_kubeconfig(report));
        let exit = print_reports(&reports, args.output, &discovered.command_prefix);
        // A managed or proxied cluster exposes only its endpoint, so more credentials would not help.
        if args.output == OutputFormat::Text && !discovered.is_endpoint_only() {
            let init = super::init::init_subcommand_for_kubeconfig();
            let text = &format!(
                "With more credentials in defib.yaml, defib also audits etcd and the nodes. See `defib {init}`."
            );
            let text = substitute_cli_invocation(text, &discovered.command_prefix);
            print_paragraph(&text);
        }
        Ok(exit)
    });
    result.unwrap_or_else(|exit| exit)
}

fn print_paragraph(text: &str) {
    print_styled_line("");
    wrap_words(text, 0, TERMINAL_COLUMNS).iter().for_each(|line| print_styled_line(line));
}

fn print_reports(reports: &[CheckReport], output: OutputFormat, command_prefix: &str) -> CliExit {
    let unknown = reports.iter().any(|report| report.state.headline.health_level == HealthLevel::Unknown);
    let exit = if unknown { CliExit::StateUnknown } else { CliExit::Success };
    if output == OutputFormat::Json {
        return print_json(&reports).max(exit);
    }
    for (index, report) in reports.iter().enumerate() {
        if index > 0 {
            print_styled_line("");
        }
        render_audit(report, command_prefix).iter().for_each(|line| print_styled_line(line));
    }
    exit
}

/// Adds the Talos configuration patch that enables log shipping on the nodes that send no logs.
fn add_log_shipping_patch(report: &mut CheckReport, config: &Config) {
    let cluster = config.clusters.iter().find(|cluster| {
        cluster.name == report.state.cluster && cluster.meets_probe_prerequisite(ProbeConfigPrerequisite::LogReceiver)
    });
    let Some(cluster) = cluster else { return };
    let Some(log_receiver) = config.log_receiver else { return };
    let log_dir = ReceivedLogsRoot::in_journal_dir(&config.journal_dir);
    // Log files that this user cannot read do not count as missing.
    let has_lines =
        |node: &NodeConfig| !matches!(log_dir.node_log(&cluster.name, &node.name).last_received_at_ms(), Ok(None));
    let listen_ip = log_receiver.listen_address.ip();
    let local_ip = match cluster.nodes.first() {
        Some(node) if listen_ip.is_unspecified() => local_address_for(node.address).unwrap_or(listen_ip),
        _ => listen_ip,
    };
    add_log_shipping_advice(
        &mut report.advice,
        &cluster.nodes,
        has_lines,
        SocketAddr::new(local_ip, log_receiver.listen_address.port()),
    );
}

/// Returns the local address that routes to `node`. Sends no packet.
fn local_address_for(node: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if node.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    let any_port = 9;
    socket.connect((node, any_port)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn render_audit(report: &CheckReport, command_prefix: &str) -> Vec<String> {
    // There is no advice for a host that defib cannot query, so such findings are listed too.
    let is_monitoring_gap = |finding: &&OpenFindingJson| diagnosis::finding_prevents_observing(&finding.key.finding);
    let monitoring_gaps: Vec<&OpenFindingJson> = report.state.open_findings.iter().filter(is_monitoring_gap).collect();
    let summary = match report.advice.len() {
        0 if !monitoring_gaps.is_empty() => "no recommendations, but some checks could not run".to_owned(),
        0 => "no recommendations".to_owned(),
        1 => "1 recommendation".to_owned(),
        count => format!("{count} recommendations"),
    };
    let level = report.state.headline.health_level;
    let mut lines = vec![format!("Cluster \"{}\": {summary}", report.state.cluster)];
    if level.urgency_rank() > HealthLevel::Risk.urgency_rank() {
        let level = level.display_name().to_lowercase();
        lines.push(format!("  The cluster is not healthy ({level}). Run this first: {command_prefix} check"));
    }
    for finding in monitoring_gaps {
        let text =
            format!("  ! {} [{}]: {}", finding_title(&finding.key.finding, &[]), finding.key.finding, finding.evidence);
        lines.extend(wrap_words(&text, 4, TERMINAL_COLUMNS));
        for step in &finding.next_steps {
            lines.extend(wrap_words(
                &format!("    → {}", substitute_cli_invocation(&step.to_string(), command_prefix)),
                6,
                TERMINAL_COLUMNS,
            ));
        }
    }
    for (index, advice) in report.advice.iter().enumerate() {
        lines.push(String::new());
        lines.extend(render_advice(index + 1, advice, command_prefix));
    }
    // Without node access, every answer is unknown.
    if report.probe_results.iter().any(|probe| probe.kind == ProbeKind::MachineIdentity.name()) {
        let section = super::preflight::render_all_nodes(&report.preflight);
        lines.extend(section.iter().map(|line| substitute_cli_invocation(line, command_prefix)));
    }
    lines
}

fn render_advice(number: usize, advice: &AdviceJson, command_prefix: &str) -> Vec<String> {
    // Do not capitalize a node name.
    let starts_with_node =
        advice.nodes.iter().any(|node| advice.title.split([' ', ',', '\'']).next() == Some(node.as_str()));
    let mut chars = advice.title.chars();
    let title = match chars.next() {
        Some(first) if !starts_with_node => first.to_uppercase().chain(chars).collect::<String>(),
        _ => advice.title.clone(),
    };
    let indented =
        |text: &str, mark: &str| wrap_words(&format!("   {mark}{text}"), 3 + mark.chars().count(), TERMINAL_COLUMNS);
    let mut lines = wrap_words(&format!("{number}. {title}  [{}]", advice.rule_name), 3, TERMINAL_COLUMNS);
    lines.extend(advice.evidence.iter().filter(|text| !text.is_empty()).flat_map(|text| indented(text, "")));
    lines.extend(
        advice
            .next_steps
            .iter()
            .flat_map(|step| indented(&substitute_cli_invocation(&step.to_string(), command_prefix), "→ ")),
    );
    // Not wrapped, so that it can be copied.
    lines.extend(advice.command.iter().map(|command| format!("     {command}")));
    for step in &advice.follow_up_steps {
        lines.extend(indented(step.text, "→ "));
        lines.push(format!("     {}", step.command));
    }
    lines.extend(
        advice.iac_snippets.iter().flat_map(|snippet| indented(&format!("{}: {}", snippet.tool, snippet.text), "  ")),
    );
    lines
}
