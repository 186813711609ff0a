//! What a drill is played on: the lab, the lab's own probes, and defib when it takes part.
//!
//! Everything that a drill asks of the lab goes through here, so that a drill's own file reads as its plot. Dropping a
//! stage ends the probes and defib. Left out: healing, which the caller does even when the plot fails.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;

use super::DrillError;
use super::client::Client;
use super::clock::UnixMs;
use super::defib::{self, Defib, DefibError};
use super::judge::Call;
use super::probe::Probes;
use super::story::{Story, Voice};
use crate::fault::{Fault, FaultError};
use crate::files;
use crate::https::{HttpsClient, HttpsError};
use crate::layout::{API_PORT, LIFELINE, Layout, Node, Part, Place, TALOS_PORT, VIP};
use crate::proxmox::{EstateFile, HostFault};
use crate::system::namespace;
use crate::{Lab, LabError, UpOptions};

/// The VIP's name among the probes' targets; the others have their node's.
pub(super) const VIP_TARGET: &str = "vip";
/// Where the lab's configurations let defib listen, on the ops host.
const DEFIB_LISTENS: ([u8; 4], u16) = ([127, 0, 0, 1], 9870);

/// The log of the drill's defib.
pub(super) fn defib_log(layout: &Layout) -> PathBuf {
    layout.run().join("drill-defib.log")
}

/// The lab that is up, or one raised for this drill; true for the latter.
pub(super) fn lab(story: &Story) -> Result<(Lab, bool), DrillError> {
    match Lab::attach() {
        Err(LabError::NotUp) => {}
        found => {
            let lab = found?;
            if !lab.faults()?.is_empty() {
                story.say(Voice::Lab, "mends what is broken in the lab that is up");
                lab.heal()?;
            }
            return Ok((lab, false));
        }
    }
    story.say(Voice::Lab, "starts a lab");
    Ok((Lab::up(&UpOptions { say: told_to_stderr, ..UpOptions::default() })?, true))
}

/// A new lab for a drill that needs special options.
pub(super) fn own_lab(drill: &'static str, with: fn(UpOptions) -> UpOptions, story: &Story) -> Result<Lab, DrillError> {
    story.say(Voice::Lab, "raises a lab; this takes about a minute");
    match Lab::up(&with(UpOptions { say: told_to_stderr, ..UpOptions::default() })) {
        Err(LabError::UpAlready) => Err(DrillError::NeedsOwnLab(drill)),
        raised => Ok(raised?),
    }
}

/// The lab's own client, with an administrator's certificate.
fn client(layout: &Layout) -> Result<HttpsClient, HttpsError> {
    HttpsClient::new(&layout.certificate("kubernetes-ca"), &layout.certificate("admin"), &layout.key("admin"))
}

pub(super) fn empty(path: &Path) -> std::io::Result<()> {
    let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    removed.or_else(|e| if e.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

/// What happens while a lab is raised is no part of the story.
fn told_to_stderr(line: &str) {
    // Nobody is left to be told when stderr is closed.
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// What a drill looks at of a guest of the nodes' host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Guest {
    /// Its share of the host's processors; none where none is written down.
    pub(super) share: Option<u64>,
    /// How often it was started or reset.
    pub(super) boots: u64,
}

/// The lab during a drill.
pub(super) struct Stage<'a> {
    /// The lab itself.
    pub(super) lab: &'a Lab,
    program: Option<PathBuf>,
    defib: Option<Defib>,
    /// Where everything lies.
    pub(super) layout: Layout,
    /// The lab's own probes.
    pub(super) probes: Probes,
    /// The story, told by everybody.
    pub(super) story: Arc<Story>,
}

impl<'a> Stage<'a> {
    /// Sets the lab's probes to work. `program` is defib's, if it takes part.
    pub(super) fn set(lab: &'a Lab, program: Option<PathBuf>, story: Arc<Story>) -> Result<Self, DrillError> {
        let layout = lab.layout().clone();
        // Limits are remembered in the journal: one drill must not spend the next one's, nor be taken for it.
        let journal = layout.drill_journal();
        for path in [journal.with_extension("mark"), journal, defib_log(&layout)] {
            empty(&path).map_err(|source| DrillError::Left { path, source })?;
        }
        files::write(&layout).map_err(LabError::from)?;
        let client = client(&layout)?;
        let mut targets: Vec<_> = Node::ALL.iter().map(|node| (node.name().to_owned(), node.api())).collect();
        targets.push((VIP_TARGET.to_owned(), (VIP, API_PORT).into()));
        let ops = layout.namespace(Place::Ops);
        let enter = move || namespace::enter(&ops).map_err(Into::into);
        let probes = Probes::start(targets, client, Arc::clone(&story), enter)?;
        Ok(Self { lab, program, defib: None, layout, probes, story })
    }

    /// Has defib ask the Proxmox beneath the nodes, and allows it these playbooks there.
    pub(super) fn allow_beneath(&self, playbooks: &[&str]) -> Result<(), DrillError> {
        Ok(files::drill_beneath(&self.layout, playbooks).map_err(LabError::from)?)
    }

    /// Has the nodes' neighbours on their host take all processor time that they get, or lets them rest.
    pub(super) fn neighbours_burn(&self, burn: bool) -> Result<(), DrillError> {
        let fault = Fault::Beneath(HostFault::NoisyNeighbours, None);
        Ok(if burn { self.lab.break_(fault) } else { self.lab.mend(fault) }?)
    }

    /// What can be done to the guests of the nodes' host, as it stands now, by their numbers.
    pub(super) fn guests(&self) -> Result<BTreeMap<u64, Guest>, DrillError> {
        let estate = EstateFile::at(self.layout.proxmox()).read()?;
        let guest = |guest: &crate::proxmox::Guest| Guest { share: guest.share(), boots: guest.boots };
        Ok(estate.guests.iter().map(|(id, one)| (*id, guest(one))).collect())
    }

    /// A client on the ops host that goes through defib's lifeline.
    pub(super) fn through_lifeline(&self) -> Result<Client, DrillError> {
        let ops = self.layout.namespace(Place::Ops);
        let enter = move || namespace::enter(&ops).map_err(Into::into);
        Ok(Client::start(LIFELINE.into(), client(&self.layout)?, Arc::clone(&self.story), enter)?)
    }

    /// Takes the VIP away from every node, and keeps it away.
    pub(super) fn lose_vip(&self) -> Result<(), DrillError> {
        Ok(Node::ALL.into_iter().try_for_each(|node| self.lab.break_(Fault::LoseVip(node)))?)
    }

    /// Lets the VIP's agents go on.
    pub(super) fn return_vip(&self) -> Result<(), DrillError> {
        Ok(Node::ALL.into_iter().try_for_each(|node| self.lab.mend(Fault::LoseVip(node)))?)
    }

    /// The longest that the lab's kubelets wait before they start a container again; none: Kubernetes's own.
    pub(super) fn back_off_cap_s(&self) -> Option<u64> {
        self.lab.about()?.back_off_cap_s
    }

    /// Whether defib takes part.
    pub(super) fn with_defib(&self) -> bool {
        self.program.is_some()
    }

    /// Starts defib on the ops host, in mode act, if it takes part.
    pub(super) fn start_defib(&mut self) -> Result<(), DrillError> {
        let Some(program) = &self.program else { return Ok(()) };
        let mut command = self.lab.command_in_ops(program)?;
        command.args(["run", "--config"]).arg(self.layout.drill_config());
        let log = defib_log(&self.layout);
        self.defib = Some(Defib::start(command, &log, Arc::clone(&self.story))?);
        Ok(())
    }

    /// Has the drill's defib read its configuration again.
    pub(super) fn reload_defib(&self) {
        if let Some(defib) = &self.defib {
            defib.signal(Signal::SIGHUP);
        }
    }

    /// Starts defib on the ops host with this configuration.
    pub(super) fn start(&self, config: &Path, arguments: &[&str], log: &Path) -> Result<Defib, DrillError> {
        let program = self.program.as_deref().unwrap_or(Path::new("defib"));
        let mut command = self.lab.command_in_ops(program)?;
        command.arg("--config").arg(config).args(arguments);
        Ok(Defib::start(command, log, Arc::clone(&self.story))?)
    }

    /// An error once defib has ended by itself.
    pub(super) fn check_defib(&mut self) -> Result<(), DrillError> {
        self.defib.as_mut().map_or(Ok(()), |defib| defib.check().map_err(Into::into))
    }

    /// Ends defib, if it runs.
    pub(super) fn stop_defib(&mut self) {
        if self.defib.take().is_some_and(|defib| !defib.stop()) {
            self.story.say(Voice::Lab, "defib did not end well after SIGTERM");
        }
    }

    /// Whether the drill's defib says on the ops host that it is ready.
    pub(super) fn defib_is_ready(&self) -> bool {
        namespace::inside(&self.layout.namespace(Place::Ops), || defib::is_ready(DEFIB_LISTENS.into())).unwrap_or(false)
    }

    /// What `defib status --output json` prints on the ops host; null where that is no JSON.
    pub(super) fn defib_status(&self) -> Result<serde_json::Value, DrillError> {
        let program = self.program.as_deref().unwrap_or(Path::new("defib"));
        let mut command = self.lab.command_in_ops(program)?;
        command.args(["status", "--output", "json", "--config"]).arg(self.layout.drill_config());
        let printed = command.output().map_err(|source| DefibError::Start { program: program.to_owned(), source })?;
        Ok(serde_json::from_slice(&printed.stdout).unwrap_or_default())
    }

    /// The database of the drill's journal.
    pub(super) fn journal(&self) -> PathBuf {
        self.layout.drill_journal().join("journal.sqlite")
    }

    /// Stops a whole machine, its network too.
    pub(super) fn freeze(&self, node: Node) -> Result<(), DrillError> {
        Ok(self.lab.break_(Fault::Freeze(node))?)
    }

    /// Stops every process of a machine without ending it. Its kernel goes on taking connections, and its host sees
    /// that it does nothing.
    pub(super) fn hang(&self, node: Node) -> Result<(), DrillError> {
        // The kernel would go on answering for the VIP, too, which no frozen machine does.
        self.lab.break_(Fault::LoseVip(node))?;
        Ok(self.lab.break_(Fault::Hang(node, None))?)
    }

    /// Stops a node's etcd without ending it.
    pub(super) fn hang_etcd(&self, node: Node) -> Result<(), DrillError> {
        Ok(self.lab.break_(Fault::Hang(node, Some(Part::Etcd)))?)
    }

    /// Lets it go on.
    pub(super) fn thaw_etcd(&self, node: Node) -> Result<(), DrillError> {
        Ok(self.lab.mend(Fault::Hang(node, Some(Part::Etcd)))?)
    }

    /// Sends a node's kubelet a signal, if it runs.
    pub(super) fn signal_kubelet(&self, node: Node, signal: Signal) -> Result<(), DrillError> {
        match self.lab.signal(node, Part::Kubelet, signal) {
            Err(LabError::Fault(FaultError::Absent { .. })) => Ok(()),
            sent => Ok(sent?),
        }
    }

    /// Whether a node's kubelet runs.
    pub(super) fn kubelet_runs(&self, node: Node) -> bool {
        self.lab.runs(node, Part::Kubelet)
    }

    /// Ends every connection of the ops host to Talos, as a firewall on the way does that loses its table, and takes
    /// the network away: who only waited for an answer would get it afterwards.
    pub(super) fn cut_off(&self) -> Result<(), DrillError> {
        let mut ends = self.lab.command_in_ops(Path::new("ss"))?;
        ends.args(["--kill", "dport", "=", &TALOS_PORT.to_string()]).stdout(std::process::Stdio::null());
        ends.stderr(std::process::Stdio::null());
        let ended = ends.status().map_err(|source| LabError::File { path: "ss".into(), source })?;
        if !ended.success() {
            self.story.say(Voice::Lab, "the kernel ends no connection by order: the call may only be late");
        }
        self.isolate(true)
    }

    /// Has the next restart of a node's service get lost before Talos hears of it.
    pub(super) fn lose_a_restart(&self, node: Node) -> Result<(), DrillError> {
        let path = self.layout.lost_restart(node);
        Ok(std::fs::write(&path, "").map_err(|source| LabError::File { path, source })?)
    }

    /// That restart was sent, and got lost.
    pub(super) fn lost_the_restart(&self, node: Node) -> bool {
        !self.layout.lost_restart(node).exists()
    }

    /// Takes the ops host's network away, or gives it back.
    pub(super) fn isolate(&self, away: bool) -> Result<(), DrillError> {
        Ok(if away { self.lab.break_(Fault::IsolateOps) } else { self.lab.mend(Fault::IsolateOps) }?)
    }

    /// Kills a node's API server if one runs. Returns whether one did.
    pub(super) fn kill_api_server(&self, node: Node) -> Result<bool, DrillError> {
        match self.lab.break_(Fault::Kill(node, Part::KubeApiserver)) {
            Err(LabError::Fault(FaultError::Absent { .. })) => Ok(false),
            made => Ok(made.map(|()| true)?),
        }
    }

    /// The calls that changed something, or were meant to, on any node since `began`; by time.
    pub(super) fn mutating_calls(&self, began: UnixMs) -> Result<Vec<Call>, DrillError> {
        let mut calls = Vec::new();
        for node in self.layout.nodes() {
            let ours = self.lab.call_log(node)?.into_iter().filter(|call| call.mutating && call.at_ms >= began);
            calls.extend(ours.map(|call| Call {
                at: call.at_ms,
                node: call.node,
                rpc: call.rpc,
                argument: call.argument,
            }));
        }
        calls.sort_by_key(|call| call.at);
        Ok(calls)
    }
}
