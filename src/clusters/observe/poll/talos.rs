//! What Talos reports about its machine, its containers, its logs and its identity. Without a credential for etcd,
//! Talos also relays the answers of its etcd member.
//!
//! Talos waits for its etcd as long as defib does. So a dead etcd looks like a timeout here, never like a refused
//! connection. Talos's list of services distinguishes the two. A list of members shows that etcd has a quorum
//! ([`Talos::etcd_quorum`]).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{
    APISERVER, ContainerExit, KernelLog, KubeletLog, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage,
    UnknownCause, is_sole_apiserver_running,
};

use crate::client::Trouble;
use crate::client::talos::Talos;
use crate::observe::disk_errors::Disks;
use crate::observe::dmesg::Kills;
use crate::observe::stalls::Stalls;
use crate::observe::{applied, image_pull, klog, last_words};

/// The lines of the kubelet's log that are read. A kubelet with a problem writes a few lines a second, and repeats its
/// back-off every 90 s at the latest.
const TAIL_LINES: u16 = 800;
/// The lines of the container runtime's log that are read. It logs the beginning of a pull once, and a pull can take a
/// quarter of an hour.
const RUNTIME_LINES: u16 = 1_000;
/// The lines of a dead API server's log that are read. The reason is the last line, except before the stack traces of a
/// panic.
const LAST_LINES: u16 = 200;
/// The most dead API server containers that are read. The kubelet keeps one of each, and for a moment the one before.
const DEAD_MAX: usize = 3;

/// The deadline for showing a quorum through Talos. If etcd has no leader, Talos asks again for 2.6 s, and then reports
/// it. Healthy members took up to 1.3 s in an election.
pub const READ_WITHIN: Duration = Duration::from_secs(3);

/// Asks one machine. `closely`: no part of an earlier answer will do.
pub async fn poll(client: &Talos, kind: ProbeKind, closely: bool, deadline: Duration) -> ProbeOutcome {
    if closely {
        client.ask_everything_anew();
    }
    let answer = answer(client, kind, deadline).await;
    // The machine may be rebooting.
    if answer.is_err() && kind == ProbeKind::TalosServices {
        client.ask_everything_anew();
    }
    answer.map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
}

async fn answer(client: &Talos, kind: ProbeKind, deadline: Duration) -> Result<ProbeData, Trouble> {
    match kind {
        ProbeKind::TalosContainers => client.containers(deadline).await.map(ProbeData::TalosContainers),
        ProbeKind::TalosKubeletLog => {
            // Ages count from the moment when the request is sent.
            let sent = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
            let sent_unix_ms = i64::try_from(sent).unwrap_or(i64::MAX);
            let (text, runtime, ended) = tokio::join!(
                client.kubelet_log(TAIL_LINES, deadline),
                client.runtime_log(RUNTIME_LINES, deadline),
                ending(client, sent_unix_ms, deadline),
            );
            // The kubelet's log is required. The others complete it if they can be read.
            let runtime = runtime.unwrap_or_default();
            let ended = ended.map(|(id, ending)| last_words::by_exit_code(ending, &id, &runtime));
            let said = KubeletLog { last_exit: ended, ..klog::read(&text?, sent_unix_ms) };
            Ok(ProbeData::TalosKubeletLog(image_pull::complete(said, &runtime, sent_unix_ms)))
        }
        ProbeKind::TalosDmesg => {
            let sent = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
            let until = AwakeInstant::now() + deadline;
            let hear = |(kills, disks, stalls, configured): &mut (Kills, Disks, Stalls, Option<_>), line: &str| {
                *configured = applied::at(line).or(*configured);
                kills.hear(line);
                disks.hear(line);
                stalls.hear(line);
            };
            let (kills, disks, stalls, configured) = client.kernel_log(hear, deadline).await?;
            // The names of the killed processes are required. Without them the answer would look as if the API server
            // was not killed.
            let left = until.saturating_duration_since(AwakeInstant::now());
            let pods = if kills.name_cgroups() { client.containers(left).await? } else { Vec::new() };
            let sent_unix_ms = i64::try_from(sent).unwrap_or(i64::MAX);
            let (disk_errors, stalls) = (disks.finish(sent_unix_ms), stalls.finish(sent_unix_ms));
            Ok(ProbeData::TalosDmesg(KernelLog {
                disk_errors,
                stalls,
                configured_at: configured,
                ..kills.finish(&pods, sent_unix_ms)
            }))
        }
        ProbeKind::EtcdStatus => client.etcd_status(deadline).await.map(ProbeData::EtcdStatus).map_err(of_etcd),
        ProbeKind::EtcdReadLinearizable => {
            let sent = AwakeInstant::now();
            client.etcd_quorum(deadline).await.map_err(of_etcd)?;
            Ok(ProbeData::EtcdRead { latency: sent.elapsed() })
        }
        ProbeKind::TalosStage => Ok(ProbeData::TalosStage(client.stage(deadline).await?)),
        ProbeKind::TalosIdentity => Ok(ProbeData::TalosIdentity(client.identity(deadline).await?)),
        ProbeKind::EtcdMembers => client.etcd_members(deadline).await.map(ProbeData::EtcdMembers).map_err(of_etcd),
        ProbeKind::TalosMachine => client.machine(deadline).await.map(|facts| ProbeData::TalosMachine(Box::new(facts))),
        _ => client.services(deadline).await.map(ProbeData::TalosServices),
    }
}

/// The last API server's container, and its last words. None if one runs alone, or if no dead one's log can be read.
async fn ending(client: &Talos, now_unix_ms: i64, deadline: Duration) -> Option<(String, ContainerExit)> {
    let until = AwakeInstant::now() + deadline;
    let containers =
        client.containers(deadline).await.ok().filter(|containers| !is_sole_apiserver_running(containers))?;
    let mut newest = None;
    for dead in containers.iter().filter(|container| container.name == APISERVER && !container.running).take(DEAD_MAX) {
        let left = until.saturating_duration_since(AwakeInstant::now());
        let log = client.container_log(dead, LAST_LINES, left).await.ok();
        let ending = log.and_then(|log| last_words::read(&log, now_unix_ms));
        newest = newest
            .into_iter()
            .chain(ending.map(|ending| (dead.id.clone(), ending)))
            .min_by_key(|(_, ending)| ending.age);
    }
    newest
}

/// What a failed request to Talos says about etcd behind it: nothing, if Talos itself failed.
fn of_etcd(trouble: Trouble) -> Trouble {
    match trouble {
        // If the machine does not answer, etcd does not either. A timeout of the answer may come from etcd as well as
        // from Talos.
        Trouble::Failed(
            ProbeFailure::Status { .. }
            | ProbeFailure::Unreachable
            | ProbeFailure::Timeout(TimeoutStage::Connect | TimeoutStage::Response),
        )
        | Trouble::Unknown(_) => trouble,
        Trouble::Failed(failure) => {
            Trouble::Unknown(UnknownCause::LocalError(format!("asked through Talos, which failed: {failure}")))
        }
    }
}
