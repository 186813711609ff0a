//! What can be asked with some of the credentials alone, as a configuration decides it (`config::Cluster::sources`).

use defib_engine::observation::{Credential, Failure, Needs, Seen, Stage, Why};
use defib_engine::time::UnixMs;

use super::answer::Answer;
use super::world::{WALL_START_MS, YEAR};

/// Those of a configuration.
pub(crate) const CREDENTIALS: [&str; 3] = ["kubernetes", "etcd", "talos"];

/// The credentials that there are.
pub(crate) type Held = Vec<&'static str>;

/// Those that are named; `hypervisor` is no certificate, and may stand beside them.
pub(crate) fn held(names: &[&str]) -> Result<Held, String> {
    match names.iter().find(|name| !CREDENTIALS.contains(name) && !["hypervisor", "none"].contains(name)) {
        Some(name) => Err(format!("there is no credential for {name}")),
        None => Ok(CREDENTIALS.into_iter().filter(|one| names.contains(one)).collect()),
    }
}

/// What needs this can be asked with them.
pub(crate) fn suffice(names: &[&str], needs: Needs) -> bool {
    let has = |name| names.contains(&name);
    match needs {
        Needs::Credential => CREDENTIALS.into_iter().any(has),
        Needs::Kubernetes => has("kubernetes"),
        Needs::Talos => has("talos"),
        Needs::Etcd | Needs::EtcdMetrics => has("etcd"),
        Needs::EtcdOrTalos => has("etcd") || has("talos"),
        Needs::KubernetesOrEtcd => has("kubernetes") || has("etcd"),
        Needs::Hypervisor => has("hypervisor"),
        Needs::Nothing | Needs::Program | Needs::Snapshots | Needs::Logs | Needs::ClusterApi => true,
    }
}

/// What the port of a server tells without a credential for it.
pub(crate) fn by_its_port(seen: Seen) -> Seen {
    match seen {
        Seen::Unhealthy(Failure::Refused | Failure::Unreachable | Failure::Timeout(Stage::Connect)) => seen,
        _ => Seen::Unknown(Why::NoCredential),
    }
}

/// What etcd answers through Talos. Where Talos itself does not answer, nothing comes; what refuses only us answers
/// Talos; and where etcd is dead, or its certificate has ended, Talos waits until we give up.
pub(crate) fn relayed(talos: Answer, etcd: Answer, runs: bool) -> Answer {
    let dead = Answer::Fails(Failure::Timeout(Stage::Response));
    match (talos, etcd) {
        (Answer::Well, Answer::Fails(Failure::Refused) | Answer::Unauthorized) if runs => Answer::Well,
        (Answer::Well, Answer::Fails(Failure::Refused | Failure::Reset | Failure::Tls { .. })) => dead,
        (Answer::Well, Answer::Unauthorized) => dead,
        (Answer::Well, etcd) => etcd,
        (talos, _) => talos,
    }
}

/// What is true of each of them at first.
pub(crate) fn own(held: &[&'static str]) -> Vec<Credential> {
    let one = |what: &str| Credential {
        what: what.to_owned(),
        not_after: Some(UnixMs(WALL_START_MS).after(YEAR)),
        groups: if what == "talos" { vec!["os:operator".to_owned()] } else { Vec::new() },
        port: match what {
            "kubernetes" => Some(6_443),
            "etcd" => Some(2_379),
            _ => Some(50_000),
        },
        certificate_file: Some(format!("{what}.crt")),
        authority_file: Some(format!("{what}-ca.crt")),
        authority_not_after: Some(UnixMs(WALL_START_MS).after(10 * YEAR)),
        ..Credential::default()
    };
    held.iter().copied().map(one).collect()
}
