//! Runs `defib run` as a real process on the lab's defib host, and reads findings and their times from its journal.
//!
//! A finding's time is the timestamp of its record: the engine's wall clock, in milliseconds, at the poll that
//! confirmed it. The lab's faults are timestamped by the same machine's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_engine::time::MIN_REPEATS;
use defib_journal::JournalReader;
use defib_journal::record_body::{ConditionChange, FindingBody, RecordBody};
use defib_lab::Lab;
use defib_lab::layout::{API_SERVER_PORT, GATEWAY_ADDRESS, LabLayout, LabNode, VIP};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::error::{BenchError, poll_until};

/// How long the journal may take to appear after the start.
const START_DEADLINE: Duration = Duration::from_secs(30);
/// How long the daemon may take to exit after SIGTERM.
const EXIT_DEADLINE: Duration = Duration::from_secs(10);
/// The interval between reads of the journal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of recent records read at once. One injected fault writes about ten.
const MAX_ROWS: usize = 1_000;

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the binary under test: `DEFIB_BIN`, or else `defib` next to this one.
pub(crate) fn defib_binary() -> Result<PathBuf, BenchError> {
    let path = match std::env::var_os("DEFIB_BIN") {
        Some(path) => PathBuf::from(path),
        None => std::env::current_exe().map_err(BenchError::wrap_io_error("/proc/self/exe"))?.with_file_name("defib"),
    };
    path.canonicalize().map_err(BenchError::wrap_io_error(path))
}

/// Writes a configuration in mode `observe`, without Talos credentials. `canaries` are connectivity test addresses.
pub(crate) fn write_config_without_talos(layout: &LabLayout) -> Result<PathBuf, BenchError> {
    let nodes: String = LabNode::CONTROL_PLANES
        .iter()
        .map(|node| format!("      - {{ name: {node}, address: {} }}\n", node.address()))
        .collect();
    let text = format!(
        "mode: observe
journal: bench-journal
listen: 127.0.0.1:9870
canaries: [\"{GATEWAY_ADDRESS}:9\"]
clusters:
  - name: lab
    vip: {VIP}:{API_SERVER_PORT}
    nodes:
{nodes}    kubernetes: {{ ca: pki/kubernetes-ca.crt, \
    certificate: pki/defib-kubernetes.crt, key: pki/defib-kubernetes.key }}
    etcd: {{ ca: pki/etcd-ca.crt, certificate: pki/defib-etcd.crt, key: pki/defib-etcd.key }}
"
    );
    let path = layout.run_dir().join("bench.yaml");
    std::fs::write(&path, text).map_err(BenchError::wrap_io_error(&path))?;
    Ok(path)
}

/// A running daemon, terminated on drop.
pub(crate) struct DaemonProcess {
    child: Child,
}

impl DaemonProcess {
    /// Starts `defib run` on the defib host. Its stderr goes to `log`.
    pub(crate) fn start_in_lab(lab: &Lab, config: &Path, log: &Path) -> Result<Self, BenchError> {
        Self::start_from_command(lab.command_on_defib_host(&defib_binary()?)?, config, log)
    }

    /// Starts `defib run` from a command that has no arguments yet.
    pub(crate) fn start_from_command(mut command: Command, config: &Path, log: &Path) -> Result<Self, BenchError> {
        command.args(["run", "--config"]).arg(config);
        let log_file = File::create(log).map_err(BenchError::wrap_io_error(log))?;
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log_file).spawn();
        let child = child.map_err(|source| BenchError::Process {
            program: "defib run".to_owned(),
            problem: format!("could not be started: {source}"),
        })?;
        Ok(Self { child })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns an error if the daemon has exited.
    pub(crate) fn check_running(&mut self) -> Result<(), BenchError> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(BenchError::Process {
                program: "defib run".to_owned(),
                problem: format!("exited unexpectedly: {status}"),
            }),
            _ => Ok(()),
        }
    }
}

impl Drop for DaemonProcess {
    fn drop(&mut self) {
        if let Ok(pid) = i32::try_from(self.child.id()) {
            // It may have exited already.
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        let exited = || Ok(self.child.try_wait().ok().flatten());
        if poll_until("defib to exit", EXIT_DEADLINE, POLL_INTERVAL, exited).is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// A finding was raised or cleared, or the API route switched between the VIP and direct API server addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FindingEvent {
    /// When, in Unix milliseconds.
    pub(crate) at_ms: i64,
    /// The finding's name; `route` for a route.
    pub(crate) name: String,
    /// `cluster`, or the node's name.
    pub(crate) scope: String,
    /// Raised rather than cleared. For a route: it bypasses the VIP.
    pub(crate) is_raised: bool,
}

/// Reads the findings of a journal in order.
pub(crate) struct FindingReader {
    reader: JournalReader,
    last_seq: i64,
    open: BTreeSet<(String, String)>,
    pub(crate) route_bypasses_vip: bool,
    /// How often each finding was raised.
    raise_counts: BTreeMap<(String, String), usize>,
    /// A finding has flapped so often that defib may keep it open and report no further recurrence.
    pub(crate) is_flapping: bool,
}

impl FindingReader {
    /// Waits for the journal to appear in a directory.
    pub(crate) fn await_journal(dir: &Path, daemon: &mut DaemonProcess) -> Result<Self, BenchError> {
        let reader = poll_until("defib's journal", START_DEADLINE, POLL_INTERVAL, || {
            daemon.check_running()?;
            Ok(JournalReader::open(dir).ok())
        })?;
        Ok(Self {
            reader,
            last_seq: 0,
            open: BTreeSet::new(),
            route_bypasses_vip: false,
            raise_counts: BTreeMap::new(),
            is_flapping: false,
        })
    }

    /// Returns the events written since the last call.
    pub(crate) fn read_new_events(&mut self) -> Result<Vec<FindingEvent>, BenchError> {
        let page = self.reader.recent_records(MAX_ROWS, Some("lab"), &["finding", "route"])?;
        let mut events = Vec::new();
        let previous_seq = self.last_seq;
        for row in page.rows.into_iter().rev().filter(|row| row.seq > previous_seq) {
            self.last_seq = row.seq;
            let event = match row.body {
                RecordBody::ApiserverRouteChange(route) => {
                    // A route that stays direct is written again when the order of the API servers changes.
                    if route.bypasses_vip != std::mem::replace(&mut self.route_bypasses_vip, route.bypasses_vip) {
                        let name = row.kind;
                        let scope = "cluster".to_owned();
                        events.push(FindingEvent { at_ms: row.at_ms, name, scope, is_raised: route.bypasses_vip });
                    }
                    continue;
                }
                RecordBody::Finding(FindingBody {
                    finding: name,
                    node_or_cluster: scope,
                    change,
                    flapping: is_flapping,
                    ..
                }) => {
                    let count = self.raise_counts.entry((name.clone(), scope.clone())).or_default();
                    *count += usize::from(change == ConditionChange::Raised);
                    self.is_flapping |= is_flapping || *count >= MIN_REPEATS;
                    FindingEvent { at_ms: row.at_ms, name, scope, is_raised: change == ConditionChange::Raised }
                }
                _ => continue,
            };
            let key = (event.name.clone(), event.scope.clone());
            if event.is_raised {
                self.open.insert(key)
            } else {
                self.open.remove(&key)
            };
            events.push(event);
        }
        Ok(events)
    }

    /// Returns the open findings that an injected fault can raise. Excludes findings about the machine that runs the
    /// benchmark.
    pub(crate) fn open_findings_from_injected_faults(&self) -> Vec<String> {
        let is_fault_symptom = |name: &str| {
            ["etcd-member-", "etcd-no-leader", "etcd-quorum-lost", "apiserver-", "vip-", "machine-unreachable"]
                .iter()
                .any(|prefix| name.starts_with(prefix) && name != "apiserver-slow")
        };
        self.open
            .iter()
            .filter(|(name, _)| is_fault_symptom(name))
            .map(|(name, scope)| format!("{name} {scope}"))
            .collect()
    }
}
