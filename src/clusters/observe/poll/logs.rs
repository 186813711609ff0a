//! What the machines have sent to defib: when each node's last line came, and what its kernel's lines say.
//!
//! The lines are read from defib's own disk, by the same readers as the kernel's log that Talos gives. Anybody on the
//! network can send a line. The engine knows that, and never acts on them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use defib_base::awake;
use defib_base::clock::Clock;
use defib_config::Cluster;
use defib_engine::observation::{Facts, KernelLog, Logs, NodeName, ProbeKind, Seen, Why};
use defib_engine::time::UnixMs;
use tokio::sync::Semaphore;

use crate::logs::{Folder, Line, Log, Stream};
use crate::observe::disk_errors::{self, Disks};
use crate::observe::dmesg::{self, Kills};
use crate::observe::stalls::{self, Stalls};

/// The kernel's lines count for this long after they came.
const COUNT_FOR: Duration = Duration::from_secs(3_600);
/// The most bytes that are read of a node's kernel log: some ten kills, each with its table of tasks.
const BYTES_MAX: u64 = 512 * 1_024;

/// The received lines of one cluster.
#[derive(Debug)]
pub struct Received {
    folder: Folder,
    nodes: Vec<(NodeName, Log)>,
    /// One look at a time, however long the disk hangs.
    turn: Arc<Semaphore>,
}

impl Received {
    /// `None`: defib receives no logs.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Option<Received> {
        let folder = Folder::beside(cluster.logs.as_ref()?);
        let nodes = cluster.nodes.iter().map(|node| (node.name.clone(), folder.node(&cluster.name, &node.name)));
        Some(Received { nodes: nodes.collect(), folder, turn: Arc::new(Semaphore::new(1)) })
    }

    /// `None`: no receiver works now.
    fn look(&self, now: UnixMs) -> io::Result<Option<Logs>> {
        let Some(since_ms) = self.folder.received_since()? else { return Ok(None) };
        let mut logs = Logs { listening_for: now.since(UnixMs(since_ms)), ..Logs::default() };
        for (node, log) in &self.nodes {
            let last_ms = log.last_ms()?.filter(|last_ms| *last_ms >= since_ms);
            logs.silent_for.extend(last_ms.map(|last_ms| (node.clone(), now.since(UnixMs(last_ms)))));
            let said = kernel_log(log, now)?;
            logs.kernel.extend((said != KernelLog::default()).then(|| (node.clone(), said)));
        }
        Ok(Some(logs))
    }
}

/// Reads the folder on a thread that may wait for the disk.
pub async fn poll(received: &Arc<Received>, _: ProbeKind, deadline: Duration) -> Seen {
    let unknown = |why: String| Seen::Unknown(Why::OwnSide(why));
    let folder = received.folder.as_ref().display();
    let hangs = || unknown(format!("{folder}: the disk does not answer"));
    let Ok(turn) = Arc::clone(&received.turn).try_acquire_owned() else { return hangs() };
    let (own, now) = (Arc::clone(received), Clock::start().now().wall);
    let look = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        own.look(now)
    });
    match awake::timeout(deadline, look).await {
        Ok(Ok(Ok(Some(logs)))) => Seen::Healthy(Facts::Logs(logs)),
        Ok(Ok(Ok(None))) => unknown("no daemon receives logs now".to_owned()),
        Ok(Ok(Err(error))) => unknown(format!("{folder}: {error}")),
        Ok(Err(error)) => unknown(error.to_string()),
        Err(_) => hangs(),
    }
}

fn kernel_log(log: &Log, now: UnixMs) -> io::Result<KernelLog> {
    let (mut kills, mut disks, mut stalls) = (Kills::default(), Disks::default(), Stalls::default());
    let mut heard = BTreeSet::new();
    for line in log.since(&[Stream::Kernel], now.before(COUNT_FOR).0).tail(BYTES_MAX)? {
        let line = line?;
        // The VIP may have moved before defib knew, and then the line is another node's.
        let Some(text) = as_talos_gives(&line).filter(|_| !line.from_vip) else { continue };
        // Talos sends a line to each destination, and its whole log again when its sender restarts.
        if heard.insert((line.kernel.map(|kernel| kernel.seq), line.text)) {
            kills.hear(&text);
            disks.hear(&text);
            stalls.hear(&text);
        }
    }
    Ok(KernelLog { disk_errors: disks.finish(now.0), stalls: stalls.finish(now.0), ..kills.finish(&[], now.0) })
}

/// A kernel's line in the form of Talos's `Dmesg`; `None`: it is a service's.
fn as_talos_gives(line: &Line) -> Option<String> {
    // A time before 1970 is not kept, and none after the line came.
    let at = UNIX_EPOCH + Duration::from_millis(line.happened_ms().unsigned_abs());
    let facility = &line.kernel.as_ref()?.facility;
    Some(format!("{facility}: {}: [{}]: {}", line.level, humantime::format_rfc3339_millis(at), line.text))
}

/// Whether a finding can rest on this line: it is about a kill, a failing disk or a hang.
#[must_use]
pub fn matters(line: &Line) -> bool {
    as_talos_gives(line).is_some_and(|text| dmesg::reads(&text) || disk_errors::reads(&text) || stalls::reads(&text))
}
