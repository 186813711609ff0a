//! The command line of the lab.
//!
//! Results go to stdout and progress to stderr. Exit codes: 0 success, 1 failure (including a drill that was not `ok`),
//! 2 usage error. With `--output json`, stdout holds exactly one object.
//!
//! A *drill* is a scripted outage. `ops` is the defib host: the network namespace in which defib runs. The hidden
//! subcommands are the lab's own background processes, such as its simulations of Talos's `machined` and of kube-vip
//! (`VipAgent`).
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "this module prints the command's output")]

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand, ValueEnum};
use defib_lab::drill::{self, DRILL_NAMES, DrillOptions, DrillSeriesOptions, TimelineOutput};
use defib_lab::fault::{LabFaultKind, ParseFaultError};
use defib_lab::layout::{
    API_SERVER_PORT, DEFIB_HOST_ADDRESS, GATEWAY_ADDRESS, LabHypervisorHost, PROXMOX_PORT, ParseNamespaceError,
    ParseNodeError, VIP,
};
use defib_lab::proxmox::{
    self, GuestWorkload, InventoryFile, ProxmoxConnectionDetails, ProxmoxInventory, ProxmoxRelease,
    StandaloneProxmoxOptions,
};
use defib_lab::vip_agent::VipAgentOptions;
use defib_lab::{ExecTarget, Lab, LabComponent, LabFault, LabLayout, LabNamespace, LabNode, LabUpOptions, status};
use serde::Serialize;

const REPEATABLE_DRILL_NAMES: [&str; 4] =
    [drill::BACK_OFF_DRILL, drill::HOST_STARVED_DRILL, drill::STARVATION_AND_FREEZE_DRILL, drill::APISERVER_OOM_DRILL];

#[derive(Parser)]
#[command(
    name = "defib-lab",
    version,
    about = "Run a real Kubernetes control plane on this machine, inject faults and test recovery"
)]
struct LabCli {
    /// Output format
    #[arg(long, global = true, value_enum, default_value_t = LabOutputFormat::Text)]
    output: LabOutputFormat,
    #[command(subcommand)]
    command: LabCommand,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LabOutputFormat {
    /// Human-readable text
    Text,
    /// One JSON object
    Json,
}

#[derive(Subcommand)]
enum LabCommand {
    /// Find, install or build the etcd, Kubernetes and Talos binaries (needed once; takes several minutes)
    Build {
        /// Also install the test-only tools (real Talos, the Kubernetes, etcd and Proxmox VE clients, and axe-core)
        #[arg(long = "judges")]
        with_test_tools: bool,
    },
    /// Start the lab and show how to use it
    Up {
        /// Maximum CrashLoopBackOff delay of the kubelets, in seconds (default 300)
        #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(1..=300))]
        back_off_cap: Option<u64>,
        /// Keep all files in memory so that disk load does not affect the lab (uses about 2 GB more)
        #[arg(long)]
        in_memory: bool,
        /// Run real Talos nodes with Talos's machined and VIP, without Proxmox (uses about 5 GB; DEFIB_LAB_TALOS=DIR
        /// names the binaries of another version)
        #[arg(long)]
        talos: bool,
        /// Add two workers and a node controller that marks an unresponsive node NotReady after 10 s
        #[arg(long, conflicts_with = "talos")]
        workers: bool,
        /// Run Debian nodes with systemd, keepalived and HAProxy, set up by kubeadm (uses about 5 GB)
        #[arg(long, conflicts_with_all = ["talos", "workers", "back_off_cap"])]
        kubeadm: bool,
        /// Kubernetes version of the kubeadm nodes: one from conda-forge, such as 1.29.4, or 1.37.2 with etcd 3.7
        #[arg(long, value_name = "VERSION", requires = "kubeadm", value_parser = parse_version)]
        kubernetes: Option<String>,
        /// Run this kube-vip binary as a static pod on the kubeadm nodes, instead of keepalived and HAProxy
        #[arg(long, value_name = "FILE", requires = "kubeadm")]
        kube_vip: Option<PathBuf>,
    },
    /// Stop and remove the lab, in any state
    Down,
    /// Show which components are running and ready
    Status,
    /// Inject a fault into a node, a VM or a host
    Break {
        /// Node faults: freeze, hang, kill-COMPONENT or hang-COMPONENT (etcd, containerd, kubelet, machined, vip,
        /// kube-apiserver, kube-controller-manager), starve, slow-disk, no-talos, lose-vip, clock=MS. Faults of the
        /// defib host: isolate-ops, starve-ops. VM faults: hang-qemu, kill-qemu, pause-vm, lock-vm, lock-vm=LOCK,
        /// move-vm, ha-error. Proxmox host faults: noisy-neighbours, hungry-neighbours, lose-host, cut-host,
        /// hang-pvestatd, lose-quorum
        #[arg(value_parser = parse_fault)]
        fault: LabFaultKind,
        /// cp1, cp2, cp3, worker1 or worker2
        #[arg(value_parser = parse_node)]
        node: Option<LabNode>,
        /// Inject the fault into the standalone `defib-lab proxmox` that uses this state file
        #[arg(long, value_name = "FILE")]
        state: Option<PathBuf>,
    },
    /// Remove all faults, restart the kubelets and wait until the lab is ready
    Heal {
        /// Remove the faults from the standalone `defib-lab proxmox` that uses this state file
        #[arg(long, value_name = "FILE")]
        state: Option<PathBuf>,
    },
    /// Serve a mock API of two Proxmox VE hosts with simulated VMs (needs no lab and no root)
    Proxmox(StandaloneProxmoxArgs),
    /// Reboot a node by killing all its processes and starting it again
    Reboot {
        /// Also erase the node's etcd data; the node rejoins after its old etcd member is removed
        #[arg(long)]
        erase: bool,
        /// cp1, cp2 or cp3
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    /// Run an outage drill and check the recovery
    Drill(DrillArgs),
    /// Repeat a drill with and without defib and summarize the results
    Repeat(RepeatArgs),
    /// Interrupt defib during kubelet restarts and check that the kubelets start again
    #[command(name = "lost-caller")]
    ClientDisconnect(ClientDisconnectDrillArgs),
    /// Run a command on a node or on the defib host
    Exec {
        /// Run as part of this node component
        #[arg(long = "part", value_name = "PART", hide = true, value_parser = parse_component)]
        component: Option<LabComponent>,
        /// Detach from the terminal
        #[arg(long, hide = true)]
        detach: bool,
        /// cp1, cp2, cp3, worker1, worker2, pve1, pve2, ops or bridge
        #[arg(value_name = "PLACE", value_parser = parse_namespace)]
        namespace: LabNamespace,
        /// The command and its arguments
        #[arg(value_name = "LINE", last = true, required = true)]
        command_line: Vec<String>,
    },
    /// Forward a localhost port to the same port on the defib host, until `down`
    Relay {
        /// The port to forward
        port: u16,
    },
    #[command(hide = true)]
    ProxmoxHosts,
    #[command(name = "collector", hide = true)]
    LogCollector,
    #[command(name = "neighbour", hide = true)]
    NeighborVmWorkload {
        id: u64,
        #[arg(value_name = "WORK", value_parser = parse_guest_workload)]
        workload: GuestWorkload,
    },
    #[command(hide = true)]
    Machined {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(name = "join", hide = true)]
    RejoinEtcd {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(name = "talos-images", hide = true)]
    TalosImageRegistry,
    #[command(hide = true)]
    TalosCpuTimes,
    #[command(hide = true)]
    TalosNode {
        #[arg(value_parser = parse_node)]
        node: LabNode,
    },
    #[command(hide = true)]
    KubeadmNode {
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
    /// Listen address of the host pve1; port 0 selects a free port
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, PROXMOX_PORT)))]
    listen: SocketAddr,
    /// Listen address of the host pve2
    #[arg(long = "beside", value_name = "ADDRESS:PORT", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))]
    pve2_listen_address: SocketAddr,
    /// Write the CA certificate to this file
    #[arg(long, value_name = "FILE")]
    ca_out: PathBuf,
    /// Store VMs, tokens and faults in this file (defaults to FILE.state.json next to the CA certificate)
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Proxmox VE release to simulate, 8.3 or 9.2 (8.3 returns error messages only in the HTTP status line)
    #[arg(long, value_parser = parse_release, default_value = "9.2")]
    release: ProxmoxRelease,
}

#[derive(Args)]
struct DrillArgs {
    /// The drill to run
    #[arg(value_parser = DRILL_NAMES)]
    name: String,
    /// Measure how the cluster recovers without defib
    #[arg(long)]
    without_defib: bool,
    /// Path to the defib binary (defaults to DEFIB_BIN, then to the defib next to this binary)
    #[arg(long, value_name = "PATH", conflicts_with = "without_defib")]
    defib: Option<PathBuf>,
    /// Print only the main events and the time saved, as `make demo` does; the full timeline goes to stderr
    #[arg(long)]
    brief: bool,
    /// Save the timeline, verdict, journal and logs in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

#[derive(Args)]
struct RepeatArgs {
    /// The drill to run
    #[arg(value_parser = REPEATABLE_DRILL_NAMES)]
    name: String,
    /// Number of runs with defib (defaults to 0 with --append)
    #[arg(
        long = "with",
        value_name = "N",
        default_value_t = 10,
        default_value_if("append", ArgPredicate::IsPresent, "0")
    )]
    with_defib: usize,
    /// Number of runs without defib (defaults to 0 with --append)
    #[arg(
        long = "without",
        value_name = "N",
        default_value_t = 3,
        default_value_if("append", ArgPredicate::IsPresent, "0")
    )]
    without_defib: usize,
    /// Path to the defib binary (defaults to DEFIB_BIN, then to the defib next to this binary)
    #[arg(long, value_name = "PATH")]
    defib: Option<PathBuf>,
    /// Save timelines, verdicts, journals, logs and summary.json in this directory
    #[arg(long, value_name = "DIR", required_unless_present = "append", conflicts_with = "append")]
    keep: Option<PathBuf>,
    /// Like --keep, but add to the runs that are already in the directory
    #[arg(long, value_name = "DIR")]
    append: Option<PathBuf>,
}

#[derive(Args)]
struct ClientDisconnectDrillArgs {
    /// Number of the last round (about 30 seconds each)
    #[arg(long, value_name = "N", default_value_t = 10)]
    rounds: u64,
    /// Start at this round, for example to repeat one that failed
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    from_round: u64,
    /// Path to the defib binary (defaults to DEFIB_BIN, then to the defib next to this binary)
    #[arg(long, value_name = "PATH")]
    defib: Option<PathBuf>,
    /// Save the timeline and the lab's logs in this directory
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
    GuestWorkload::ALL
        .into_iter()
        .find(|workload| workload.name() == text)
        .ok_or_else(|| format!("unknown workload {text:?}"))
}

fn parse_release(text: &str) -> Result<ProxmoxRelease, String> {
    match text {
        "8.3" => Ok(ProxmoxRelease::V8),
        "9.2" => Ok(ProxmoxRelease::V9),
        _ => Err("expected 8.3 or 9.2".to_owned()),
    }
}

fn parse_version(text: &str) -> Result<String, String> {
    let is_version = text.split('.').count() == 3 && text.split('.').all(|number| number.parse::<u16>().is_ok());
    if is_version { Ok(text.to_owned()) } else { Err("expected a version such as 1.29.4".to_owned()) }
}

fn parse_component(text: &str) -> Result<LabComponent, String> {
    LabComponent::ALL
        .into_iter()
        .find(|component| component.name() == text)
        .ok_or_else(|| format!("unknown component {text:?}"))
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

fn build_binaries(json: bool, with_test_tools: bool) -> Result<(), CliError> {
    let mut binaries = defib_lab::provide_control_plane_binaries(&print_progress)?;
    if with_test_tools {
        binaries.extend(defib_lab::provide_talosctl(&print_progress)?);
        binaries.extend(defib_lab::provide_kubernetes_and_etcd_clis(&print_progress)?);
        binaries.extend(defib_lab::provide_helm(&print_progress)?);
        binaries.extend(defib_lab::provide_talos_node_binaries(&print_progress)?);
        let kubeadm_programs = defib_lab::provide_kubeadm_node_binaries(None, &print_progress)?;
        binaries.extend(kubeadm_programs.into_iter().filter(|program| program.name == "kube-scheduler"));
        binaries.extend(defib_lab::provide_proxmox_clients(&print_progress)?);
        binaries.push(defib_lab::provide_mcp_client(&print_progress)?);
        binaries.push(defib_lab::provide_axe_core(&print_progress)?);
    }
    print_result(json, &binaries, "all binaries are installed");
    Ok(())
}

fn run(cli: LabCli) -> Result<ExitCode, CliError> {
    let json = cli.output == LabOutputFormat::Json;
    match cli.command {
        LabCommand::Build { with_test_tools } => build_binaries(json, with_test_tools)?,
        LabCommand::Up { kubeadm: true, kubernetes, kube_vip, .. } => {
            start_kubeadm_lab(kubernetes.as_deref(), kube_vip.as_deref(), json)?
        }
        LabCommand::Up { back_off_cap, in_memory, talos, workers, .. } => {
            let lab = Lab::up(&LabUpOptions {
                on_progress: print_progress,
                back_off_cap_s: back_off_cap,
                keeps_files_in_memory: in_memory,
                uses_real_talos: talos,
                has_workers: workers,
                ..LabUpOptions::default()
            })?;
            print_result(json, &lab.metadata(), &usage(lab.layout(), talos));
        }
        LabCommand::Down => {
            Lab::tear_down_if_present()?;
            print_result(json, &serde_json::json!({ "down": true }), "the lab was removed");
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
            print_result(json, &serde_json::json!({ "healed": true }), "all faults were removed");
        }
        LabCommand::Reboot { node, erase: true } => {
            Lab::attach()?.erase_etcd_and_reboot(node)?;
            let text = format!("{node} is booting with its etcd data erased");
            print_result(json, &serde_json::json!({ "erased": node.name() }), &text);
        }
        LabCommand::Reboot { node, erase: false } => {
            Lab::attach()?.reboot_node(node)?;
            print_result(json, &serde_json::json!({ "rebooted": node.name() }), &format!("{node} is booting"));
        }
        LabCommand::Drill(args) => return run_drill(args, json),
        LabCommand::Repeat(args) => return run_repeat(args, json),
        LabCommand::ClientDisconnect(args) => return run_client_disconnect(args, json),
        LabCommand::Exec { component, detach, namespace, command_line } => {
            let (program, arguments) = command_line.split_first().ok_or("no command given")?;
            let target = ExecTarget { namespace, component, detaches_from_terminal: detach };
            return Err(defib_lab::exec_in_lab_namespace(target, program, arguments).into());
        }
        LabCommand::Relay { port } => defib_lab::run_port_relay(port)?,
        LabCommand::Proxmox(args) => serve_standalone_proxmox(args, json)?,
        LabCommand::ProxmoxHosts => proxmox::serve_mock_proxmox_hosts()?,
        LabCommand::LogCollector => drill::run_memory_holding_log_collector()?,
        LabCommand::NeighborVmWorkload { id, workload } => proxmox::run_neighbor_workload(id, workload)?,
        LabCommand::RejoinEtcd { node } => defib_lab::rejoin_as_learner(node)?,
        LabCommand::Machined { node } => defib_lab::run_machined(node, &defib_lab::find_defib_lab_executable()?)?,
        LabCommand::TalosImageRegistry => defib_lab::serve_talos_image_registry()?,
        LabCommand::TalosCpuTimes => defib_lab::run_proc_stat_updater()?,
        LabCommand::TalosNode { node } => match defib_lab::exec_machined(node)? {},
        LabCommand::KubeadmNode { node } => match defib_lab::exec_systemd(node)? {},
        LabCommand::VipAgent { node } => defib_lab::vip_agent::run_vip_agent(VipAgentOptions::of_node(node))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn start_kubeadm_lab(kubernetes_version: Option<&str>, kube_vip: Option<&Path>, json: bool) -> Result<(), CliError> {
    let lab = Lab::up_with_kubeadm(kubernetes_version, kube_vip, print_progress)?;
    let port = lab.layout().endpoint_port();
    let usage = format!(
        "
The kubeadm lab is up: cp1, cp2 and cp3; control plane endpoint {VIP}:{port}.
The lab is reachable only through the ops host ({DEFIB_HOST_ADDRESS}):

  defib-lab exec ops -- defib check --kubeconfig {kubeconfig}
  defib-lab exec cp1 -- kubectl get nodes               run a command on a node, as root
  defib-lab exec cp2 -- systemctl stop kubelet
  defib-lab status · reboot cp3 · down
",
        kubeconfig = lab.layout().kubeconfig_file().display(),
    );
    print_result(json, &lab.metadata(), &usage);
    Ok(())
}

/// Injects the fault into the lab, or into a standalone Proxmox if `state` is given.
fn inject_fault(fault: LabFault, state: Option<PathBuf>) -> Result<(), CliError> {
    match (state, fault) {
        (None, _) => Lab::attach()?.inject_fault(fault)?,
        (Some(state), LabFault::Hypervisor(host_fault, node)) => {
            InventoryFile::new(state).update(|inventory| host_fault.set_active(inventory, node, true))?;
        }
        (Some(_), _) => {
            return Err("a standalone Proxmox has no nodes; see `defib-lab break --help` for VM and host faults".into());
        }
    }
    Ok(())
}

fn serve_standalone_proxmox(args: StandaloneProxmoxArgs, json: bool) -> Result<(), CliError> {
    let StandaloneProxmoxArgs { listen, pve2_listen_address, ca_out: ca, state, release } = args;
    let inventory = state.unwrap_or_else(|| ca.with_extension("state.json"));
    let on_ready =
        |connection: &ProxmoxConnectionDetails| print_result(json, connection, &standalone_usage(connection));
    proxmox::run_standalone(
        StandaloneProxmoxOptions {
            pve1_listen_address: listen,
            pve2_listen_address,
            ca_file: ca,
            inventory_file: inventory,
            release,
        },
        on_ready,
    )?;
    Ok(())
}

fn standalone_usage(connection: &ProxmoxConnectionDetails) -> String {
    let hosts: Vec<String> =
        connection.host_addresses.iter().map(|(host, address)| format!("{host} https://{address}")).collect();
    let tokens: String = connection.token_secrets.iter().map(|(name, secret)| format!("  {name}={secret}\n")).collect();
    let ca = connection.ca_file.display();
    let state = connection.inventory_file.display();
    format!(
        "
Mock Proxmox VE with simulated VMs: {hosts}
The CA certificate is {ca}. API tokens:
{tokens}
  curl --cacert {ca} -H 'Authorization: PVEAPIToken=TOKEN' URL/api2/json/cluster/resources
  defib-lab break --state {state} noisy-neighbours · hang-qemu cp1 · lock-vm cp2 · lose-host
  defib-lab heal --state {state}

Press Ctrl-C to stop the server.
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
        artifacts_dir: args.append.or(args.keep).ok_or("no directory given")?,
        appends_to_existing: append,
    };
    std::fs::create_dir_all(&options.artifacts_dir)?;
    // Report progress immediately: thirteen runs take an hour.
    let summary = drill::run_series(&options, if json { print_progress } else { |line| println!("{line}") })?;
    print_result(json, &summary, &summary.render_table());
    Ok(if summary.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_client_disconnect(args: ClientDisconnectDrillArgs, json: bool) -> Result<ExitCode, CliError> {
    let ClientDisconnectDrillArgs { rounds, from_round, defib, keep } = args;
    if from_round > rounds {
        clap::Error::raw(clap::error::ErrorKind::ValueValidation, "--from-round must not exceed --rounds\n").exit();
    }
    let options =
        drill::ClientDisconnectOptions { rounds: from_round..=rounds, defib_binary: defib, artifacts_dir: keep };
    let result =
        drill::run_client_disconnect_drill(&options, if json { print_progress } else { |line| println!("{line}") })?;
    print_result(json, &result, &result.summary());
    Ok(if result.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_progress(line: &str) {
    eprintln!("{line}");
}

fn print_result(json: bool, object: &impl Serialize, text: &str) {
    let line = if json { serde_json::to_string(object).ok() } else { None };
    println!("{}", line.as_deref().unwrap_or(text.trim_end()));
}

fn usage(layout: &LabLayout, uses_real_talos: bool) -> String {
    let run = layout.run_dir().display();
    let nodes: Vec<String> = layout.nodes().map(|node| format!("{node} {}", node.address())).collect();
    let common = format!(
        "
The lab is up: {nodes}; VIP {VIP}:{API_SERVER_PORT}; gateway and connectivity test address {GATEWAY_ADDRESS}.
The lab is reachable only through the ops host ({DEFIB_HOST_ADDRESS}):

  defib-lab exec ops -- PROGRAM …                       run a command there
  defib-lab exec ops -- defib run --config {config}
  defib-lab exec ops -- {talosctl} --talosconfig {talos} -e {cp1} -n {cp1} version   # contexts: lab, reader, admin
  defib-lab exec ops -- kubectl --kubeconfig {kube} get nodes
  defib-lab break freeze cp3 · break hang-etcd cp2 · break kill-kube-apiserver cp1 · heal
  defib-lab status · down
",
        nodes = nodes.join(", "),
        config = layout.observe_mode_config_file().display(),
        talosctl = layout.binary_symlink("talosctl").display(),
        talos = layout.talosconfig_file().display(),
        cp1 = LabNode::Cp1.address(),
        kube = layout.kubeconfig_file().display(),
    );
    if uses_real_talos {
        return common;
    }
    format!(
        "{common}  defib-lab break noisy-neighbours · break hang-qemu cp1 · drill back-off

The nodes are VMs on a mock Proxmox VE at https://{pve1}:{PROXMOX_PORT} and https://{pve2}:{PROXMOX_PORT}, with
{pki}/pve-root-ca.crt; the secrets of defib@pve!watch and defib@pve!act are in {pki}/pve-*.secret.
Logs: {run}/cpN/*.log; Talos API calls: {run}/cpN/calls.jsonl; certificates: {pki}
",
        pki = layout.pki_dir().display(),
        pve1 = LabHypervisorHost::Pve1.address(),
        pve2 = LabHypervisorHost::Pve2.address(),
    )
}
