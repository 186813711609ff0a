//! The command line of the lab.
//!
//! Results go to stdout; what happens on the way goes to stderr. Exit codes: 0 done, 1 not (a drill that was not `ok`,
//! too), 2 not understood. With `--output json` stdout holds one object and nothing else.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the command line's own edge")]

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand, ValueEnum};
use defib_lab::drill::{self, DRILLS, DrillOptions, ManyOptions, Told};
use defib_lab::fault::{Kind, NotAFault};
use defib_lab::layout::{API_PORT, DEVICE, GATEWAY, Host, NotANode, NotAPlace, OPS, PROXMOX_PORT, VIP};
use defib_lab::proxmox::{self, AloneOptions, Estate, EstateFile, Release, Serving, Work};
use defib_lab::vip::VipAgentOptions;
use defib_lab::{Fault, Joined, Lab, Layout, Node, Part, Place, UpOptions, status};
use serde::Serialize;

#[derive(Parser)]
#[command(
    name = "defib-lab",
    version,
    about = "A control plane of real parts on this machine, to break and to recover"
)]
struct Cli {
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(subcommand)]
    command: Task,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people.
    Text,
    /// One JSON object.
    Json,
}

#[derive(Subcommand)]
enum Task {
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
        /// kube-controller-manager), starve, slow-disk, no-talos, lose-vip, clock=MS. Of the ops host: isolate-ops,
        /// starve-ops. Of a node's virtual machine: hang-qemu, kill-qemu, pause-vm, lock-vm, lock-vm=LOCK, move-vm,
        /// ha-error. Of the Proxmox hosts: noisy-neighbours, hungry-neighbours, lose-host, cut-host, hang-pvestatd,
        /// lose-quorum
        #[arg(value_parser = fault)]
        fault: Kind,
        /// cp1, cp2, cp3, worker1 or worker2
        #[arg(value_parser = node)]
        node: Option<Node>,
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
    Proxmox(Alone),
    /// Reboot a node: all of it is killed and booted again
    Reboot {
        /// Erase the data of its etcd meanwhile: it joins anew, once its old member is removed
        #[arg(long)]
        erase: bool,
        /// cp1, cp2 or cp3
        #[arg(value_parser = node)]
        node: Node,
    },
    /// Play an outage and judge what comes back
    Drill(Drill),
    /// Play an outage many times, with defib and without, and sum up
    Repeat(Repeat),
    /// Have defib restart kubelets, take it away in the middle, and see whether they run again
    LostCaller(LostCaller),
    /// Run a program on a node or on the ops host
    Exec {
        /// Count as this part of the node
        #[arg(long, hide = true, value_parser = part)]
        part: Option<Part>,
        /// Leave the terminal
        #[arg(long, hide = true)]
        detach: bool,
        /// cp1, cp2, cp3, worker1, worker2, pve1, pve2, ops or bridge
        #[arg(value_parser = place)]
        place: Place,
        /// The program and its arguments
        #[arg(last = true, required = true)]
        line: Vec<String>,
    },
    /// Lead a port of this machine's loopback to the same port of the ops host, until `down`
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
        #[arg(value_parser = work)]
        work: Work,
    },
    #[command(hide = true)]
    Machined {
        #[arg(value_parser = node)]
        node: Node,
    },
    #[command(hide = true)]
    Join {
        #[arg(value_parser = node)]
        node: Node,
    },
    #[command(hide = true)]
    TalosImages,
    #[command(hide = true)]
    TalosNode {
        #[arg(value_parser = node)]
        node: Node,
    },
    #[command(hide = true)]
    VipAgent {
        #[arg(value_parser = node)]
        node: Node,
    },
}

#[derive(Args)]
struct Alone {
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
    #[arg(long, value_parser = release, default_value = "9.2")]
    release: Release,
}

#[derive(Args)]
struct Drill {
    /// Which one
    #[arg(value_parser = DRILLS)]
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
struct Repeat {
    /// Which one
    #[arg(value_parser = [drill::BACK_OFF, drill::HOST_STARVED, drill::INCIDENT_A, drill::INCIDENT_B])]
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
struct LostCaller {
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

fn node(text: &str) -> Result<Node, NotANode> {
    text.parse()
}

fn place(text: &str) -> Result<Place, NotAPlace> {
    text.parse()
}

fn fault(text: &str) -> Result<Kind, NotAFault> {
    text.parse()
}

fn work(text: &str) -> Result<Work, String> {
    Work::ALL.into_iter().find(|work| work.name() == text).ok_or_else(|| format!("there is no work {text:?}"))
}

fn release(text: &str) -> Result<Release, String> {
    match text {
        "8.3" => Ok(Release::V8),
        "9.2" => Ok(Release::V9),
        _ => Err("8.3 and 9.2 are known".to_owned()),
    }
}

fn part(text: &str) -> Result<Part, String> {
    Part::ALL.into_iter().find(|part| part.name() == text).ok_or_else(|| format!("there is no part {text:?}"))
}

/// What could not be done, for the one place that prints it.
type Trouble = Box<dyn std::error::Error>;

/// Parses, does, and prints what went wrong.
pub(crate) fn main() -> ExitCode {
    let cli = Cli::parse();
    match run(cli) {
        Ok(code) => code,
        Err(trouble) => {
            eprint!("defib-lab: {trouble}");
            let mut cause = trouble.source();
            while let Some(next) = cause {
                eprint!(": {next}");
                cause = next.source();
            }
            eprintln!();
            ExitCode::FAILURE
        }
    }
}

fn build(json: bool, judges: bool) -> Result<(), Trouble> {
    let mut programs = defib_lab::provide_programs(&say)?;
    if judges {
        programs.extend(defib_lab::provide_judges(&say)?);
        programs.extend(defib_lab::provide_clients(&say)?);
        programs.extend(defib_lab::provide_talos(&say)?);
        programs.extend(defib_lab::provide_proxmox_judges(&say)?);
        programs.push(defib_lab::provide_axe(&say)?);
    }
    print_done(json, &programs, "every program is there");
    Ok(())
}

fn run(cli: Cli) -> Result<ExitCode, Trouble> {
    let json = cli.output == Output::Json;
    match cli.command {
        Task::Build { judges } => build(json, judges)?,
        Task::Up { back_off_cap, in_memory, talos, workers } => {
            let lab = Lab::up(&UpOptions { say, back_off_cap_s: back_off_cap, in_memory, talos, workers })?;
            print_done(json, &lab.about(), &usage(lab.layout()));
        }
        Task::Down => {
            Lab::clear()?;
            print_done(json, &serde_json::json!({ "down": true }), "nothing of the lab remains");
        }
        Task::Status => {
            let status = status::of(&Lab::attach()?)?;
            print_done(json, &status, &status.table());
        }
        Task::Break { fault, node, state } => {
            let fault = fault.on(node).ok_or("this fault needs a node: cp1, cp2 or cp3")?;
            break_(fault, state)?;
            print_done(json, &serde_json::json!({ "broken": fault.to_string() }), &format!("broken: {fault}"));
        }
        Task::Heal { state } => {
            match state {
                Some(state) => drop(EstateFile::at(state).change(Estate::heal)?),
                None => Lab::attach()?.heal()?,
            }
            print_done(json, &serde_json::json!({ "healed": true }), "all is mended and serves");
        }
        Task::Reboot { node, erase: true } => {
            Lab::attach()?.erase(node)?;
            let text = format!("{node} boots, without the data of its etcd");
            print_done(json, &serde_json::json!({ "erased": node.name() }), &text);
        }
        Task::Reboot { node, erase: false } => {
            Lab::attach()?.reboot(node)?;
            print_done(json, &serde_json::json!({ "rebooted": node.name() }), &format!("{node} boots"));
        }
        Task::Drill(asked) => return drill(asked, json),
        Task::Repeat(asked) => return repeat(asked, json),
        Task::LostCaller(LostCaller { rounds, defib, keep }) => {
            let options = drill::LostCallerOptions { rounds, defib, keep };
            let played = drill::lost_callers(&options, if json { say } else { |line| println!("{line}") })?;
            print_done(json, &played, &played.words());
            return Ok(if played.passed { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Task::Exec { part, detach, place, line } => {
            let (program, arguments) = line.split_first().ok_or("no program is named")?;
            return Err(defib_lab::exec(Joined { place, part, detach }, program, arguments).into());
        }
        Task::Relay { port } => defib_lab::relay(port)?,
        Task::Proxmox(asked) => answer_alone(asked, json)?,
        Task::ProxmoxHosts => proxmox::run_hosts()?,
        Task::Collector => drill::collect()?,
        Task::Neighbour { id, work } => proxmox::run_neighbour(id, work)?,
        Task::Join { node } => defib_lab::run_join(node)?,
        Task::Machined { node } => defib_lab::run_machined(node, &defib_lab::program()?)?,
        Task::TalosImages => defib_lab::serve_images()?,
        Task::TalosNode { node } => return Err(defib_lab::become_talos_node(node).err().ok_or("it has ended")?.into()),
        Task::VipAgent { node } => defib_lab::vip::run(vip_agent(node))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// In the lab, or for a Proxmox that runs alone.
fn break_(fault: Fault, state: Option<PathBuf>) -> Result<(), Trouble> {
    match (state, fault) {
        (None, _) => Lab::attach()?.break_(fault)?,
        (Some(state), Fault::Beneath(beneath, node)) => {
            EstateFile::at(state).change(|estate| beneath.set(estate, node, true))?;
        }
        (Some(_), _) => {
            return Err("a Proxmox that runs alone has no nodes: `defib-lab break --help` lists its faults".into());
        }
    }
    Ok(())
}

fn answer_alone(asked: Alone, json: bool) -> Result<(), Trouble> {
    let Alone { listen, beside, ca_out: ca, state, release } = asked;
    let estate = state.unwrap_or_else(|| ca.with_extension("state.json"));
    let ready = |serving: &Serving| print_done(json, serving, &alone_usage(serving));
    proxmox::run_alone(AloneOptions { listen, beside, ca, estate, release }, ready)?;
    Ok(())
}

fn alone_usage(serving: &Serving) -> String {
    let hosts: Vec<String> = serving.hosts.iter().map(|(host, address)| format!("{host} https://{address}")).collect();
    let tokens: String = serving.tokens.iter().map(|(name, secret)| format!("  {name}={secret}\n")).collect();
    let (ca, state) = (serving.ca.display(), serving.estate.display());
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

fn drill(asked: Drill, json: bool) -> Result<ExitCode, Trouble> {
    let verdict = drill::run(&DrillOptions {
        name: asked.name,
        with_defib: !asked.without_defib,
        defib: asked.defib,
        keep: asked.keep,
        told: match (json, asked.brief) {
            (true, _) => Told::Stderr,
            (false, true) => Told::Brief,
            (false, false) => Told::Stdout,
        },
    })?;
    if json {
        println!("{}", serde_json::to_string(&verdict)?);
    }
    Ok(if verdict.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn repeat(asked: Repeat, json: bool) -> Result<ExitCode, Trouble> {
    let append = asked.append.is_some();
    let options = ManyOptions {
        name: asked.name,
        with_defib: asked.with_defib,
        without_defib: asked.without_defib,
        defib: asked.defib,
        keep: asked.append.or(asked.keep).ok_or("no folder is named")?,
        append,
    };
    std::fs::create_dir_all(&options.keep)?;
    // Told as it comes: thirteen runs take an hour.
    let many = drill::many(&options, if json { say } else { |line| println!("{line}") })?;
    print_done(json, &many, &many.table());
    Ok(if many.passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn vip_agent(node: Node) -> VipAgentOptions {
    let layout = Layout::default();
    VipAgentOptions {
        node: node.to_string(),
        vip: VIP,
        device: DEVICE.to_owned(),
        api: node.api(),
        authority: layout.certificate("kubernetes-ca"),
        certificate: layout.certificate("vip"),
        key: layout.key("vip"),
    }
}

fn say(line: &str) {
    eprintln!("{line}");
}

fn print_done(json: bool, object: &impl Serialize, text: &str) {
    let line = if json { serde_json::to_string(object).ok() } else { None };
    println!("{}", line.as_deref().unwrap_or(text.trim_end()));
}

fn usage(layout: &Layout) -> String {
    let run = layout.run().display();
    let nodes: Vec<String> = layout.nodes().map(|node| format!("{node} {}", node.address())).collect();
    format!(
        "
The lab is up: {nodes}; VIP {VIP}:{API_PORT}; gateway and canary {GATEWAY}.
Nothing of it can be reached from this machine but through the ops host, {OPS}:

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
        config = layout.config().display(),
        talos = layout.talosconfig().display(),
        own = Node::Cp1.address(),
        kube = layout.kubeconfig().display(),
        pki = layout.pki().display(),
        pve1 = Host::Pve1.address(),
        pve2 = Host::Pve2.address(),
    )
}
