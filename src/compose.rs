//! Turns the operator's configuration and playbooks into the engine's settings.

use std::net::SocketAddr;
use std::path::Path;

use defib_engine::check::GuardSet;
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::ProbeRequirement;
use defib_engine::playbook::Playbook;
use defib_engine::proof::PlaybookProof;
use defib_engine::settings::ClusterSettings;

use crate::api::WatchedCluster;
use crate::config::{self, AllowedPlaybook, ClusterConfig, Config};
use crate::playbook;
use crate::yaml::{YamlErrors, YamlReader};

/// Reads the configuration, loads the playbooks of its folder with `load`, and checks the playbooks that it allows.
///
/// # Errors
/// Every problem in the configuration and in the playbooks.
pub fn read(
    file: &Path,
    load: impl FnOnce(Option<&Path>) -> Result<Vec<Playbook>, YamlErrors>,
) -> Result<(Config, Vec<Playbook>), YamlErrors> {
    let text = config::read_config_text(file)?;
    let draft = config::ParsedConfig::new(file, &text);
    let playbooks = load(folder(&draft));
    if let Ok(playbooks) = &playbooks {
        draft.allowed.iter().for_each(|armed| link(&draft.walk, armed, playbooks));
    }
    match (draft.finish(), playbooks) {
        (Ok(config), Ok(playbooks)) => Ok((config, playbooks)),
        (Ok(_), Err(problems)) | (Err(problems), Ok(_)) => Err(problems),
        (Err(mut problems), Err(others)) => {
            problems.0.extend(others.0);
            Err(problems)
        }
    }
}

/// The folder of the operator's own playbooks. If it cannot be read, that is a problem at its place in the
/// configuration, and it counts as empty. So the allowed playbooks are still checked.
fn folder<'a>(draft: &'a config::ParsedConfig<'_>) -> Option<&'a Path> {
    let folder = draft.config.as_ref()?.playbooks_dir.as_deref()?;
    let Err(error) = std::fs::read_dir(folder) else { return Some(folder) };
    let text = format!("the folder {} cannot be read: {error}", folder.display());
    draft.walk.error(draft.playbooks_position?, text);
    None
}

/// An allowed playbook must exist, must be one that may be allowed, and must fit the cluster's thresholds, so that its
/// result can be verified.
fn link(walk: &YamlReader<'_>, armed: &AllowedPlaybook, playbooks: &[Playbook]) {
    let AllowedPlaybook { playbook: name, position: place, thresholds } = armed;
    let find = |name: &str| playbooks.iter().find(|playbook| playbook.name == name);
    let names = playbooks.iter().map(|playbook| playbook.name.as_str());
    let Some(playbook) = walk.keyword(*place, name, "playbook", find, names) else { return };
    if playbook.is_manual_only() {
        let text = format!("{name} erases what a machine keeps: it cannot be armed, only asked for (defib recover)");
        walk.error(*place, text);
    }
    if let Some(why) = playbook::verify_timeout_error(&playbook.steps, &playbook.verify, thresholds) {
        walk.error(*place, format!("{name} could never be verified: {why}"));
    }
}

/// The engine's settings from a configuration and its playbooks.
#[must_use]
pub fn settings(config: &Config, playbooks: Vec<Playbook>) -> FleetSettings {
    let cluster = |cluster: &ClusterConfig| ClusterSettings {
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
        enabled_probes: cluster.enabled_probes().map(|spec| spec.kind).collect(),
        allowed_playbooks: armed(cluster, &playbooks).map(|playbook| playbook.name.clone()).collect(),
        disallowed_reasons: in_vain(cluster, &playbooks).collect(),
        maintenance_windows: cluster.maintenance.clone(),
        thresholds: cluster.thresholds.clone(),
        vip_provider: cluster.vip.as_ref().and_then(|vip| vip.provider),
    };
    FleetSettings {
        mode: config.mode,
        clusters: config.clusters.iter().map(|one| (one.name.clone(), cluster(one))).collect(),
        network_checks: config.network_checks.iter().map(ToString::to_string).collect(),
        playbooks,
        disruption_limits: config.disruptive_limits,
        one_shot: false,
        guards: GuardSet::default(),
    }
}

/// Why a playbook that a cluster lists does not run there by itself.
#[derive(Clone, Copy)]
enum Refusal<'a> {
    /// It acts on VMs, and no token may do that.
    NoToken,
    /// It is a shipped playbook, and steps back for this one.
    StepsBack(&'a Playbook),
    /// `arm` lists only playbooks that were tested on real components. `arm-unproven` may list any playbook.
    Unproven,
}

/// The playbooks that a cluster lists, each with the reason if it does not run by itself.
fn listed<'a>(
    cluster: &'a ClusterConfig,
    playbooks: &'a [Playbook],
) -> impl Iterator<Item = (&'a Playbook, Option<Refusal<'a>>)> {
    let is_listed =
        |one: &&Playbook| cluster.allowed_playbooks.contains(&one.name) || cluster.allowed_unproven.contains(&one.name);
    let refusal = |one: &'a Playbook| match playbook::superseded_by(playbooks, one) {
        _ if one.uses_hypervisor() && !may_order(cluster) => Some(Refusal::NoToken),
        Some(own) => Some(Refusal::StepsBack(own)),
        None => (one.proof == PlaybookProof::Unproven && cluster.allowed_playbooks.contains(&one.name))
            .then_some(Refusal::Unproven),
    };
    playbooks.iter().filter(is_listed).map(move |one| (one, refusal(one)))
}

/// The playbooks that may run by themselves. `playbooks` are all that are loaded.
pub fn armed<'a>(cluster: &'a ClusterConfig, playbooks: &'a [Playbook]) -> impl Iterator<Item = &'a Playbook> {
    listed(cluster, playbooks).filter_map(|(playbook, refusal)| refusal.is_none().then_some(playbook))
}

/// The configuration has a token that may act on the virtual machines of the nodes.
fn may_order(cluster: &ClusterConfig) -> bool {
    cluster.hypervisor.as_ref().is_some_and(|beneath| beneath.proxmox.write_token.is_some())
}

/// Warnings about a configuration and its playbooks that are otherwise valid. It looks into their folders.
#[must_use]
pub fn warnings(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    let mut told = not_armed(config, playbooks);
    told.extend(playbooks.iter().filter_map(playbook::deprecation_warning));
    told.extend(stepping_back(playbooks));
    told.extend(config.playbooks_dir.as_deref().and_then(playbook::skipped_files_warning));
    told.extend(config.warnings());
    told.extend(crate::journal::duplicate_journal_warning(&config.journal_dir));
    told
}

/// Playbooks that the configuration allows and this program does not, each with the reason and what to do. They do not
/// stop the program from watching, because an older version may have accepted them.
#[must_use]
pub fn not_armed(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    let of = |cluster| in_vain(cluster, playbooks).map(move |text| format!("{}: {text}", cluster.name));
    config.clusters.iter().flat_map(of).collect()
}

/// The same for one cluster.
fn in_vain<'a>(cluster: &'a ClusterConfig, playbooks: &'a [Playbook]) -> impl Iterator<Item = String> {
    listed(cluster, playbooks).filter_map(|(Playbook { name, proof, .. }, refusal)| {
        let why = match refusal? {
            Refusal::NoToken => {
                "it has no token that may act on VMs. Set `act` under `hypervisors:`, and `hypervisor` \
                                 for this cluster"
                    .to_owned()
            }
            Refusal::StepsBack(own) => format!("it steps back for your playbook {}", own.name),
            Refusal::Unproven => format!("{proof}; to allow it, move it from `arm` to `arm-unproven`"),
        };
        Some(format!("defib will not run {name} by itself: {why}"))
    })
}

/// A warning for each shipped playbook that steps back for one of the operator's.
pub fn stepping_back(playbooks: &[Playbook]) -> impl Iterator<Item = String> {
    playbooks.iter().filter_map(|shipped| {
        let (name, own) = (&shipped.name, &playbook::superseded_by(playbooks, shipped)?.name);
        Some(format!(
            "{own} and {name} both answer {}, so the shipped {name} steps back: defib never starts it by itself. To \
             use both, make one the other's `on-failure`",
            shipped.trigger.finding.name
        ))
    })
}

/// For each cluster that lists a playbook in vain: the two keys as they would be right. A missing token is left out,
/// because these keys are right then.
#[must_use]
pub fn corrections(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    let correction = |cluster: &ClusterConfig| {
        let (mut arm, mut unproven, mut wrong) = (Vec::new(), Vec::new(), false);
        for (Playbook { name, .. }, refusal) in listed(cluster, playbooks) {
            wrong |= matches!(refusal, Some(Refusal::StepsBack(_) | Refusal::Unproven));
            match refusal {
                Some(Refusal::StepsBack(_)) => {}
                None | Some(Refusal::NoToken) if cluster.allowed_playbooks.contains(name) => arm.push(name.as_str()),
                _ => unproven.push(name.as_str()),
            }
        }
        let (name, arm, unproven) = (&cluster.name, arm.join(", "), unproven.join(", "));
        wrong.then(|| format!("in the cluster {name}, write `arm: [{arm}]` and `arm-unproven: [{unproven}]`"))
    };
    config.clusters.iter().filter_map(correction).collect()
}

/// The description of a configured cluster, without its playbooks. `beside`: there are several clusters.
#[must_use]
pub(crate) fn watched(cluster: &ClusterConfig, beside: bool) -> WatchedCluster {
    WatchedCluster {
        name: cluster.name.clone(),
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
        addresses: cluster.nodes.iter().map(|node| node.address.to_string()).collect(),
        servers: cluster
            .nodes
            .iter()
            .map(|node| SocketAddr::new(node.address, cluster.ports.apiserver).to_string())
            .collect(),
        vip: cluster.vip.as_ref().map(ToString::to_string),
        talos: cluster.satisfies(ProbeRequirement::Talos),
        allowed_playbooks: Vec::new(),
        has_other_clusters: beside,
        owner: cluster.owner.clone(),
        runbook: cluster.runbook.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "clusters:\n  - name: lab\n    nodes: [{ name: cp1, address: 192.0.2.1 }]\n";

    /// The test cluster, with these lines added.
    fn with(lines: &str) -> String {
        format!("{CLUSTER}{lines}\n")
    }

    /// The allowed playbooks and the warnings for these lines and these own playbooks.
    fn arms(lines: &str, own: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        let mine = folder.path().join("mine");
        std::fs::create_dir(&mine).unwrap();
        for (name, text) in own {
            std::fs::write(mine.join(format!("{name}.yaml")), text).unwrap();
        }
        let file = folder.path().join("defib.yaml");
        std::fs::write(&file, format!("playbooks: mine\n{CLUSTER}{lines}\n")).unwrap();
        let load = |folder: Option<&Path>| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, folder);
        let (config, playbooks) = read(&file, load).unwrap();
        let names = armed(&config.clusters[0], &playbooks).map(|one| one.name.clone()).collect();
        (names, not_armed(&config, &playbooks))
    }

    #[test]
    fn the_example_is_read_without_a_complaint() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("defib.yaml");
        std::fs::write(&file, include_str!("../deploy/defib.example.yaml")).unwrap();
        // The example names a folder of playbooks that the reader must create.
        std::fs::create_dir(folder.path().join("playbooks")).unwrap();
        let (config, playbooks) =
            read(&file, |own| crate::playbook::load_playbooks(crate::playbook::BUILTIN_PLAYBOOKS, own)).unwrap();
        assert_eq!(warnings(&config, &playbooks), [""; 0]);
    }

    #[test]
    fn only_what_was_drilled_on_real_parts_is_armed_by_arm() {
        let (armed, told) = arms("    arm: [restart-kubelet, start-kubelet, revive-vip]", &[]);
        assert_eq!(armed, ["restart-kubelet"]);
        let unproven = "lab: defib will not run start-kubelet by itself: tested only in simulation, never on a real etcd, kubelet and \
                        API server; to allow it, move it from `arm` to `arm-unproven`";
        assert_eq!(told[0], unproven);
        assert!(told[1].starts_with("lab: defib will not run revive-vip by itself: "), "{told:?}");
        assert_eq!(told.len(), 2);
    }

    #[test]
    fn the_others_have_a_key_of_their_own() {
        let (armed, told) = arms("    arm: []\n    arm-unproven: [start-kubelet, revive-vip]", &[]);
        assert_eq!((armed, told), (["start-kubelet", "revive-vip"].map(str::to_owned).to_vec(), Vec::new()));
    }

    #[test]
    fn what_acts_on_virtual_machines_is_armed_only_with_a_token_for_that() {
        let (armed, told) = arms("    arm: [restart-kubelet, resume-vm]", &[]);
        assert_eq!(armed, ["restart-kubelet"]);
        assert!(told[0].contains("resume-vm by itself: it has no token that may act on VMs"), "{told:?}");
    }

    #[test]
    fn a_proof_belongs_to_what_a_playbook_says_and_not_to_its_name() {
        let shipped = playbook::builtin_text("restart-kubelet").unwrap();
        let arm = "    arm: [restart-kubelet]";
        let commented = format!("# Ours.\n{shipped}\n");
        assert_eq!(arms(arm, &[("restart-kubelet", &commented)]).0, ["restart-kubelet"]);
        let changed = shipped.replace("for: 20s", "for: 5s");
        assert_eq!(arms(arm, &[("restart-kubelet", &changed)]).0, [""; 0]);
    }

    #[test]
    fn a_shipped_playbook_steps_back_for_an_own_one_that_answers_its_finding() {
        let own = "{ name: keep, when: { finding: apiserver-hung, for: 2m }, steps: [collect-evidence] }";
        let (armed, told) = arms("    arm: [restart-kubelet, restart-apiserver, keep]", &[("keep", own)]);
        assert_eq!(armed, ["restart-kubelet", "keep"]);
        assert_eq!(told, ["lab: defib will not run restart-apiserver by itself: it steps back for your playbook keep"]);
        // A level that has lost the one before it must not become the first.
        let alone = playbook::builtin_text("restart-kubelet").unwrap().replace("on-failure: reboot-unrevived", "");
        let (armed, _) = arms("    arm-unproven: [restart-kubelet, reboot-unrevived]", &[("restart-kubelet", &alone)]);
        assert_eq!(armed, ["restart-kubelet"]);
    }

    #[test]
    fn a_playbook_that_erases_cannot_be_armed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("defib.yaml");
        std::fs::write(&file, with("    arm: [restart-kubelet, replace-removed-member]")).unwrap();
        let shown = read(&file, |given| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, given)).unwrap_err();
        assert_eq!(shown.0.len(), 1);
        let text = &shown.0[0].message;
        assert!(text.starts_with("replace-removed-member erases") && text.contains("cannot be armed"), "{shown}");
    }

    #[test]
    fn an_armed_playbook_must_exist() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("defib.yaml");
        std::fs::create_dir(folder.path().join("mine")).unwrap();
        std::fs::write(&file, with("    arm: [restart-kubelett]\nplaybooks: mine")).unwrap();
        let load = |given: Option<&Path>| {
            assert_eq!(given, Some(folder.path().join("mine").as_path()));
            playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None)
        };
        let shown = read(&file, load).unwrap_err();
        assert_eq!(shown.0.len(), 1);
        assert!(shown.0[0].message.ends_with("; did you mean \"restart-kubelet\""), "{shown}");
        // All mistakes are reported at once, each with its line: the folder, the mode, and the unknown playbook.
        std::fs::write(&file, with("    arm: [restart-kubelett]\nplaybooks: gone\nmode: atc")).unwrap();
        let shown = read(&file, |given| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, given)).unwrap_err();
        let lines: Vec<usize> = shown.0.iter().map(|problem| problem.line).collect();
        assert_eq!(lines, [4, 5, 6], "{shown}");
        assert!(shown.0[1].message.contains("gone cannot be read"), "{shown}");
        std::fs::write(&file, with("    arm: [restart-kubelet]")).unwrap();
        let (config, playbooks) =
            read(&file, |given| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, given)).unwrap();
        assert_eq!(
            (config.clusters[0].allowed_playbooks[0].as_str(), playbooks.len()),
            ("restart-kubelet", playbook::BUILTIN_PLAYBOOKS.len())
        );
    }

    #[test]
    fn a_wait_that_no_armed_playbook_could_be_verified_in_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("defib.yaml");
        let load = |given: Option<&Path>| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, given);
        std::fs::write(
            &file,
            with("    arm: [restart-kubelet]\n    thresholds: { apiserver-down: { closes-after: 30m } }"),
        )
        .unwrap();
        let shown = read(&file, load).unwrap_err();
        assert_eq!(shown.0.len(), 1, "{shown}");
        assert!(
            shown.0[0].message.starts_with("restart-kubelet could never be verified: within 3m is shorter"),
            "{shown}"
        );
        std::fs::write(
            &file,
            with("    arm: [restart-kubelet]\n    thresholds: { apiserver-down: { closes-after: 10s } }"),
        )
        .unwrap();
        assert!(read(&file, load).is_ok());
    }
}
