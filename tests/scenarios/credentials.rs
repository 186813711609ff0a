//! What can be asked with some of the credentials alone, as a configuration decides it
//! (`config::ClusterConfig::enabled_probes`).

use defib_engine::observation::{
    CredentialInfo, ProbeFailure, ProbeOutcome, ProbeRequirement, TimeoutStage, UnknownCause,
};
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
pub(crate) fn suffice(names: &[&str], needs: ProbeRequirement) -> bool {
    let has = |name| names.contains(&name);
    match needs {
        ProbeRequirement::Credential => CREDENTIALS.into_iter().any(has),
        ProbeRequirement::Kubernetes => has("kubernetes"),
        ProbeRequirement::Talos => has("talos"),
        ProbeRequirement::Etcd | ProbeRequirement::EtcdMetrics => has("etcd"),
        ProbeRequirement::EtcdOrTalos => has("etcd") || has("talos"),
        ProbeRequirement::KubernetesOrEtcd => has("kubernetes") || has("etcd"),
        ProbeRequirement::Hypervisor => has("hypervisor"),
        ProbeRequirement::Nothing
        | ProbeRequirement::Daemon
        | ProbeRequirement::Snapshots
        | ProbeRequirement::Logs
        | ProbeRequirement::ClusterApi => true,
    }
}

/// What the port of a server tells without a credential for it.
pub(crate) fn by_its_port(seen: ProbeOutcome) -> ProbeOutcome {
    match seen {
        ProbeOutcome::Unhealthy(
            ProbeFailure::Refused | ProbeFailure::Unreachable | ProbeFailure::Timeout(TimeoutStage::Connect),
        ) => seen,
        _ => ProbeOutcome::Unknown(UnknownCause::NoCredential),
    }
}

/// What etcd answers through Talos. Where Talos itself does not answer, nothing comes; what refuses only us answers
/// Talos; and where etcd is dead, or its certificate has ended, Talos waits until we give up.
pub(crate) fn relayed(talos: Answer, etcd: Answer, runs: bool) -> Answer {
    let dead = Answer::Fails(ProbeFailure::Timeout(TimeoutStage::Response));
    match (talos, etcd) {
        (Answer::Well, Answer::Fails(ProbeFailure::Refused) | Answer::Unauthorized) if runs => Answer::Well,
        (Answer::Well, Answer::Fails(ProbeFailure::Refused | ProbeFailure::Reset | ProbeFailure::Tls { .. })) => dead,
        (Answer::Well, Answer::Unauthorized) => dead,
        (Answer::Well, etcd) => etcd,
        (talos, _) => talos,
    }
}

/// What is true of each of them at first.
pub(crate) fn own(held: &[&'static str]) -> Vec<CredentialInfo> {
    let one = |what: &str| CredentialInfo {
        purpose: what.to_owned(),
        not_after: Some(UnixMs(WALL_START_MS).after(YEAR)),
        groups: if what == "talos" { vec!["os:operator".to_owned()] } else { Vec::new() },
        port: match what {
            "kubernetes" => Some(6_443),
            "etcd" => Some(2_379),
            _ => Some(50_000),
        },
        certificate_file: Some(format!("{what}.crt")),
        ca_file: Some(format!("{what}-ca.crt")),
        ca_not_after: Some(UnixMs(WALL_START_MS).after(10 * YEAR)),
        ..CredentialInfo::default()
    };
    held.iter().copied().map(one).collect()
}
