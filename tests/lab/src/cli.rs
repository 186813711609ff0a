//! The command line of the lab.
//!
//! Results go to stdout and progress to stderr. Exit codes: 0 success, 1 failure (including a drill that was not `ok`),
//! 2 usage error. With `--output json`, stdout holds exactly one object.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the command line's own edge")]

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand, ValueEnum};
use defib_lab::drill::{self, DRILL_NAMES, DrillOptions, DrillSeriesOptions, TimelineOutput};
use defib_lab::fault::{LabFaultKind, ParseFaultError};
use defib_lab::layout::{
    API_SERVER_PORT, DEFIB_HOST_ADDRESS, GATEWAY_ADDRESS, LabHypervisorHost, NETWORK_DEVICE, PROXMOX_PORT,
    ParseNamespaceError, ParseNodeError, VIP,
};
use defib_lab::proxmox::{
    self, GuestWorkload, InventoryFile, ProxmoxConnectionDetails, ProxmoxInventory, ProxmoxRelease,
    StandaloneProxmoxOptions,
};
use defib_lab::vip_agent::VipAgentOptions;
use defib_lab::{ExecTarget, Lab, LabComponent, LabFault, LabLayout, LabNamespace, LabNode, LabUpOptions, status};
use serde::Serialize;

#[derive(Parser)]
#[command(
    name = "defib-lab",
    version,
    about = "A control plane of real parts on this machine, to break and to recover"
)]
struct LabCli {
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value_t = LabOutputFormat::Text)]
    output: LabOutputFormat,
    #[command(subcommand)]
    command: LabCommand,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LabOutputFormat {
    /// For people.
    Text,
    /// One JSON object.
    Json,
}

#[derive(Subcommand)]
enum LabCommand {
    /// Find, install or build etcd, Kubernetes and what comes from Talos (once, some minutes)
    Build {
        /// What only tests need, too: real Talos, the clients of Kubernetes, etcd and Proxmox VE, and axe-core
        #[arg(long)]
        judges: bool,
    },
    /// Raise the lab, and say how to use it
    Up {
        /// The longest that a kubelet waits before it starts a crashed container again, in seconds (else 300)
        #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(1..=300))]
        back_off_cap: Option<u64>,
        /// Keep everything in memory, so that a busy disk is not felt; takes about 2 GB more
        #[arg(long)]
        in_memory: bool,
        /// Real nodes of Talos, with its own machined and VIP, and without Proxmox; takes about 5 GB
        #[arg(long)]
        talos: bool,
        /// Two workers, too, and a node controller that marks a silent node NotReady after 10 s
        #[arg(long, conflicts_with = "talos")]
        workers: bool,
    },
    /// Take the lab away, whatever its state
    Down,
    /// Show what runs and what serves
    Status,
    /// Break something of a node, or beneath it
    Break {
        /// freeze, hang, kill-PART or hang-PART (etcd, containerd, kubelet, machined, vip, kube-apiserver,
        /// kube-controller-manager), starve, slow-disk, no-talos, lose-vip, clock=MS. Of the defib host: isolate-ops,
        /// starve-ops. Of a node's virtual machine: hang-qemu, kill-qemu, pause-vm, lock-vm, lock-vm=LOCK, move-vm,
        /// ha-error. Of the Proxmox hosts: noisy-neighbours, hungry-neighbours, lose-host, cut-host, hang-pvestatd,
        /// lose-quorum
        #[arg(value_parser = parse_fault)]
        fault: LabFaultKind,
        /// cp1, cp2, cp3, worker1 or worker2
        #[arg(value_parser = parse_node)]
        node: Option<LabNode>,
        /// Break it for a `defib-lab proxmox` that runs alone, by its state file
        #[arg(long, value_name = "FILE")]
        state: Option<PathBuf>,
    },
    /// Mend everything, restart the kubelets, and wait until the lab serves
    Heal {
        /// Mend a `defib-lab proxmox` that runs alone, by its state file
        #[arg(long, value_name = "FILE")]
        state: Option<PathBuf>,
    },
    /// Answer as two hosts of Proxmox VE, without a lab and without root: the guests are a model
    Proxmox(StandaloneProxmoxArgs),
    /// Reboot a node: all of it is killed and booted again
    Reboot {
        /// Erase the data of its etcd meanwhile: it joins anew, once its old member is removed
        #[arg(long)]
        erase: bool,
        /// cp1, cp2 or cp3
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    /// Play an outage and judge what comes back
    Drill(DrillArgs),
    /// Play an outage many times, with defib and without, and sum up
    Repeat(RepeatArgs),
    /// Have defib restart kubelets, take it away in the middle, and see whether they run again
    LostCaller(ClientDisconnectDrillArgs),
    /// Run a program on a node or on the defib host
    Exec {
        /// Count as this part of the node
        #[arg(long, hide = true, value_parser = parse_component)]
        part: Option<LabComponent>,
        /// Leave the terminal
        #[arg(long, hide = true)]
        detach: bool,
        /// cp1, cp2, cp3, worker1, worker2, pve1, pve2, ops or bridge
        #[arg(value_parser = parse_namespace)]
        place: LabNamespace,
        /// The program and its arguments
        #[arg(last = true, required = true)]
        line: Vec<String>,
    },
    /// Lead a port of this machine's loopback to the same port of the defib host, until `down`
    Relay {
        /// The port
        port: u16,
    },
    #[command(hide = true)]
    ProxmoxHosts,
    #[command(hide = true)]
    Collector,
    #[command(hide = true)]
    Neighbour {
        id: u64,
        #[arg(value_parser = parse_guest_workload)]
        work: GuestWorkload,
    },
    #[command(hide = true)]
    Machined {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(hide = true)]
    Join {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(hide = true)]
    TalosImages,
    #[command(hide = true)]
    TalosNode {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(hide = true)]
    VipAgent {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
}

#[derive(Args)]
struct StandaloneProxmoxArgs {
    /// Where the host pve1 listens; port 0 is any free one
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, PROXMOX_PORT)))]
    listen: SocketAddr,
    /// The same for pve2
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))]
    beside: SocketAddr,
    /// Write the certificate that clients trust to this file
    #[arg(long, value_name = "FILE")]
    ca_out: PathBuf,
    /// Keep guests, tokens and faults in this file (else beside the certificate, as FILE.state.json)
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Answer as Proxmox VE 8.3 or 9.2: 8.3 tells the text of an error in the status line alone
    #[arg(long, value_parser = parse_release, default_value = "9.2")]
    release: ProxmoxRelease,
}

#[derive(Args)]
struct DrillArgs {
    /// Which one
    #[arg(value_parser = DRILL_NAMES)]
    name: String,
    /// Measure the cluster alone
    #[arg(long)]
    without_defib: bool,
    /// The defib program (else DEFIB_BIN, else beside this one)
    #[arg(long, value_name = "PATH", conflicts_with = "without_defib")]
    defib: Option<PathBuf>,
    /// Print only the main events and the time saved, as `make demo` does; the full story goes to stderr
    #[arg(long)]
    brief: bool,
    /// Keep story, verdict, journal and logs in this folder
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

#[derive(Args)]
struct RepeatArgs {
    /// Which one
    #[arg(value_parser = [drill::BACK_OFF_DRILL, drill::HOST_STARVED_DRILL, drill::STARVATION_AND_FREEZE_DRILL, drill::APISERVER_OOM_DRILL])]
    name: String,
    /// How often with defib (with --append: 0 if not given)
    #[arg(
        long = "with",
        value_name = "N",
        default_value_t = 10,
        default_value_if("append", ArgPredicate::IsPresent, "0")
    )]
    with_defib: usize,
    /// How often without it (with --append: 0 if not given)
    #[arg(
        long = "without",
        value_name = "N",
        default_value_t = 3,
        default_value_if("append", ArgPredicate::IsPresent, "0")
    )]
    without_defib: usize,
    /// The defib program (else DEFIB_BIN, else beside this one)
    #[arg(long, value_name = "PATH")]
    defib: Option<PathBuf>,
    /// The folder for stories, verdicts, journals, logs and summary.json
    #[arg(long, value_name = "DIR", required_unless_present = "append", conflicts_with = "append")]
    keep: Option<PathBuf>,
    /// The same, and add the runs to those that the folder holds
    #[arg(long, value_name = "DIR")]
    append: Option<PathBuf>,
}

#[derive(Args)]
struct ClientDisconnectDrillArgs {
    /// How many rounds, of half a minute each
    #[arg(long, value_name = "N", default_value_t = 10)]
    rounds: u64,
    /// The defib program (else DEFIB_BIN, else beside this one)
    #[arg(long, value_name = "PATH")]
    defib: Option<PathBuf>,
    /// Keep the story and the lab's logs in this folder
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

fn parse_node(text: &str) -> Result<LabNode, ParseNodeError> {
    text.parse()
}

fn parse_namespace(text: &str) -> Result<LabNamespace, ParseNamespaceError> {
    text.parse()
}

fn parse_fault(text: &str) -> Result<LabFaultKind, ParseFaultError> {
    text.parse()
}

fn parse_guest_workload(text: &str) -> Result<GuestWorkload, String> {
    GuestWorkload::ALL.into_iter().find(|work| work.name() == text).ok_or_else(|| format!("there is no work {text:?}"))
}

fn parse_release(text: &str) -> Result<ProxmoxRelease, String> {
    match text {
        "8.3" => Ok(ProxmoxRelease::V8),
        "9.2" => Ok(ProxmoxRelease::V9),
        _ => Err("8.3 and 9.2 are known".to_owned()),
    }
}

fn parse_component(text: &str) -> Result<LabComponent, String> {
    LabComponent::ALL
        .into_iter()
        .find(|component| component.name() == text)
        .ok_or_else(|| format!("there is no part {text:?}"))
}

/// Any error, printed in `main`.
type CliError = Box<dyn std::error::Error>;

/// Parses the arguments, runs the command, and prints any error.
pub(crate) fn main() -> ExitCode {
    let cli = LabCli::parse();
    match run(cli) {
        Ok(code) => code,
        Err(error) => {
            eprint!("defib-lab: {error}");
            let mut cause = error.source();
            while let Some(next) = cause {
                eprint!(": {next}");
                cause = next.source();
            }
            eprintln!();
            ExitCode::FAILURE
        }
    }
}

fn build_binaries(json: bool, judges: bool) -> Result<(), CliError> {
    let mut programs = defib_lab::provide_lab_binaries(&print_progress)?;
    if judges {
        programs.extend(defib_lab::ensure_talosctl_installed(&print_progress)?);
        programs.extend(defib_lab::provide_kubernetes_and_etcd_clis(&print_progress)?);
        programs.extend(defib_lab::provide_talos_node_binaries(&print_progress)?);
        programs.extend(defib_lab::fetch_or_build_proxmox_clients(&print_progress)?);
        programs.push(defib_lab::provide_axe_core(&print_progress)?);
    }
    print_result(json, &programs, "every program is there");
    Ok(())
}

fn run(cli: LabCli) -> Result<ExitCode, CliError> {
    let json = cli.output == LabOutputFormat::Json;
    match cli.command {
        LabCommand::Build { judges } => build_binaries(json, judges)?,
        LabCommand::Up { back_off_cap, in_memory, talos, workers } => {
            let lab = Lab::up(&LabUpOptions {
                on_progress: print_progress,
                back_off_cap_s: back_off_cap,
                keeps_files_in_memory: in_memory,
                uses_real_talos: talos,
                has_workers: workers,
            })?;
            print_result(json, &lab.metadata(), &usage(lab.layout()));
        }
        LabCommand::Down => {
            Lab::tear_down_if_present()?;
            print_result(json, &serde_json::json!({ "down": true }), "nothing of the lab remains");
        }
        LabCommand::Status => {
            let status = status::collect_lab_status(&Lab::attach()?)?;
            print_result(json, &status, &status.render_table());
        }
        LabCommand::Break { fault, node, state } => {
            let fault = fault.to_fault_on_node(node).ok_or("this fault needs a node: cp1, cp2 or cp3")?;
            inject_fault(fault, state)?;
            print_result(json, &serde_json::json!({ "broken": fault.to_string() }), &format!("broken: {fault}"));
        }
        LabCommand::Heal { state } => {
            match state {
                Some(state) => drop(InventoryFile::new(state).update(ProxmoxInventory::heal)?),
                None => Lab::attach()?.clear_faults_and_recover()?,
            }
            print_result(json, &serde_json::json!({ "healed": true }), "all is mended and serves");
        }
        LabCommand::Reboot { node, erase: true } => {
            Lab::attach()?.erase_etcd_and_reboot(node)?;
            let text = format!("{node} boots, without the data of its etcd");
            print_result(json, &serde_json::json!({ "erased": node.name() }), &text);
        }
        LabCommand::Reboot { node, erase: false } => {
            Lab::attach()?.reboot_node(node)?;
            print_result(json, &serde_json::json!({ "rebooted": node.name() }), &format!("{node} boots"));
        }
        LabCommand::Drill(args) => return run_drill(args, json),
        LabCommand::Repeat(args) => return run_repeat(args, json),
        LabCommand::LostCaller(args) => return run_client_disconnect(args, json),
        LabCommand::Exec { part, detach, place, line } => {
            let (program, arguments) = line.split_first().ok_or("no program is named")?;
            return Err(defib_lab::exec_at_target(
                ExecTarget { namespace: place, component: part, detaches_from_terminal: detach },
                program,
                arguments,
            )
            .into());
        }
        LabCommand::Relay { port } => defib_lab::run_port_relay(port)?,
        LabCommand::Proxmox(args) => serve_standalone_proxmox(args, json)?,
        LabCommand::ProxmoxHosts => proxmox::serve_mock_proxmox_hosts()?,
        LabCommand::Collector => drill::run_memory_holding_log_collector()?,
        LabCommand::Neighbour { id, work } => proxmox::run_workload(id, work)?,
        LabCommand::Join { node } => defib_lab::rejoin_as_learner(node)?,
        LabCommand::Machined { node } => defib_lab::run_machined(node, &defib_lab::find_lab_binary()?)?,
        LabCommand::TalosImages => defib_lab::serve_registry()?,
        LabCommand::TalosNode { node } => {
            return Err(defib_lab::exec_machined(node).err().ok_or("it has ended")?.into());
        }
        LabCommand::VipAgent { node } => defib_lab::vip_agent::run_vip_agent(vip_agent_options(node))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Injects the fault into the lab, or into a standalone Proxmox if `state` is given.
fn inject_fault(fault: LabFault, state: Option<PathBuf>) -> Result<(), CliError> {
    match (state, fault) {
        (None, _) => Lab::attach()?.inject_fault(fault)?,
        (Some(state), LabFault::Hypervisor(host_fault, node)) => {
            InventoryFile::new(state).update(|inventory| host_fault.set_active(inventory, node, true))?;
        }
        (Some(_), _) => {
            return Err("a Proxmox that runs alone has no nodes: `defib-lab break --help` lists its faults".into());
        }
    }
    Ok(())
}

fn serve_standalone_proxmox(args: StandaloneProxmoxArgs, json: bool) -> Result<(), CliError> {
    let StandaloneProxmoxArgs { listen, beside, ca_out: ca, state, release } = args;
    let inventory = state.unwrap_or_else(|| ca.with_extension("state.json"));
    let ready = |serving: &ProxmoxConnectionDetails| print_result(json, serving, &standalone_usage(serving));
    proxmox::run_standalone(
        StandaloneProxmoxOptions {
            pve1_listen_address: listen,
            pve2_listen_address: beside,
            ca_file: ca,
            inventory_file: inventory,
            release,
        },
        ready,
    )?;
    Ok(())
}

fn standalone_usage(serving: &ProxmoxConnectionDetails) -> String {
    let hosts: Vec<String> =
        serving.host_addresses.iter().map(|(host, address)| format!("{host} https://{address}")).collect();
    let tokens: String = serving.token_secrets.iter().map(|(name, secret)| format!("  {name}={secret}\n")).collect();
    let ca = serving.ca_file.display();
    let state = serving.inventory_file.display();
    format!(
        "
Proxmox VE with modelled guests: no machine is behind them. {hosts}
Trust {ca}. API tokens:
{tokens}
  curl --cacert {ca} -H 'Authorization: PVEAPIToken=TOKEN' URL/api2/json/cluster/resources
  defib-lab break --state {state} noisy-neighbours · hang-qemu cp1 · lock-vm cp2 · lose-host
  defib-lab heal --state {state}

It answers until you stop it.
",
        hosts = hosts.join(", "),
    )
}

fn run_drill(args: DrillArgs, json: bool) -> Result<ExitCode, CliError> {
    let verdict = drill::run_named_drill(&DrillOptions {
        name: args.name,
        with_defib: !args.without_defib,
        defib_binary: args.defib,
        artifacts_dir: args.keep,
        timeline_output: match (json, args.brief) {
            (true, _) => TimelineOutput::Stderr,
            (false, true) => TimelineOutput::Brief,
            (false, false) => TimelineOutput::Stdout,
        },
    })?;
    if json {
        println!("{}", serde_json::to_string(&verdict)?);
    }
    Ok(if verdict.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_repeat(args: RepeatArgs, json: bool) -> Result<ExitCode, CliError> {
    let append = args.append.is_some();
    let options = DrillSeriesOptions {
        drill_name: args.name,
        runs_with_defib: args.with_defib,
        runs_without_defib: args.without_defib,
        defib_binary: args.defib,
        artifacts_dir: args.append.or(args.keep).ok_or("no folder is named")?,
        appends_to_existing: append,
    };
    std::fs::create_dir_all(&options.artifacts_dir)?;
    // Report progress immediately: thirteen runs take an hour.
    let summary = drill::run_series(&options, if json { print_progress } else { |line| println!("{line}") })?;
    print_result(json, &summary, &summary.render_table());
    Ok(if summary.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_client_disconnect(args: ClientDisconnectDrillArgs, json: bool) -> Result<ExitCode, CliError> {
    let ClientDisconnectDrillArgs { rounds, defib, keep } = args;
    let options = drill::ClientDisconnectOptions { round_count: rounds, defib_binary: defib, artifacts_dir: keep };
    let result =
        drill::run_client_disconnect_drill(&options, if json { print_progress } else { |line| println!("{line}") })?;
    print_result(json, &result, &result.summary());
    Ok(if result.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn vip_agent_options(node: LabNode) -> VipAgentOptions {
    let layout = LabLayout::default();
    VipAgentOptions {
        node: node.to_string(),
        vip: VIP,
        device: NETWORK_DEVICE.to_owned(),
        api_server_address: node.api_server_address(),
        ca_file: layout.certificate_file("kubernetes-ca"),
        certificate_file: layout.certificate_file("vip"),
        key_file: layout.key_file("vip"),
    }
}

fn print_progress(line: &str) {
    eprintln!("{line}");
}

fn print_result(json: bool, object: &impl Serialize, text: &str) {
    let line = if json { serde_json::to_string(object).ok() } else { None };
    println!("{}", line.as_deref().unwrap_or(text.trim_end()));
}

fn usage(layout: &LabLayout) -> String {
    let run = layout.run_dir().display();
    let nodes: Vec<String> = layout.nodes().map(|node| format!("{node} {}", node.address())).collect();
    format!(
        "
The lab is up: {nodes}; VIP {VIP}:{API_SERVER_PORT}; gateway and canary {GATEWAY_ADDRESS}.
Nothing of it can be reached from this machine but through the ops host, {DEFIB_HOST_ADDRESS}:

  defib-lab exec ops -- PROGRAM …                       run a program there
  defib-lab exec ops -- defib run --config {config}
  defib-lab exec ops -- talosctl --talosconfig {talos} -e {own} -n {own} version   (contexts lab, reader, admin)
  defib-lab exec ops -- kubectl --kubeconfig {kube} get nodes
  defib-lab break freeze cp3 · break hang-etcd cp2 · break kill-kube-apiserver cp1 · heal
  defib-lab break noisy-neighbours · break hang-qemu cp1
  defib-lab status · drill back-off · down

The nodes are virtual machines of a Proxmox VE: https://{pve1}:{PROXMOX_PORT} and https://{pve2}:{PROXMOX_PORT}, with
{pki}/pve-root-ca.crt; the secrets of defib@pve!watch and defib@pve!act are in {pki}/pve-*.secret.
Logs: {run}/cpN/*.log; calls of each machined: {run}/cpN/calls.jsonl; certificates: {pki}
",
        nodes = nodes.join(", "),
        config = layout.observe_mode_config_file().display(),
        talos = layout.talosconfig_file().display(),
        own = LabNode::Cp1.address(),
        kube = layout.kubeconfig_file().display(),
        pki = layout.pki_dir().display(),
        pve1 = LabHypervisorHost::Pve1.address(),
        pve2 = LabHypervisorHost::Pve2.address(),
    )
}
