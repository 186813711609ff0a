//! Turns the operator's configuration and playbooks into the engine's settings.
//!
//! The configuration key `arm` lists the playbooks that may run automatically. `arm-unproven` does the same for
//! playbooks that were tested only in simulation.

use std::net::SocketAddr;
use std::path::Path;

use defib_advice::CustomAdvice;
use defib_config::{AllowedPlaybook, ClusterConfig, Config, KubernetesCredential, NodeConfig, playbook};
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::settings::ClusterSettings;
use defib_engine::playbook::Playbook;
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::safety_check::EnabledSafetyChecks;
use defib_formats::yaml::{YamlErrors, YamlReader};
use defib_journal::state_transfer_on_rename::KnownNode;
use defib_presentation::api::{MonitoredClusterInfo, PlaybookCatalog};

/// Reads the configuration, loads its playbook directory with `load`, and validates the allowed playbooks.
///
/// # Errors
/// Every problem in the configuration and in the playbooks, or else in the advice files.
pub fn load_config_and_playbooks(
    file: &Path,
    load: impl FnOnce(Option<&Path>) -> Result<Vec<Playbook>, YamlErrors>,
) -> Result<(Config, Vec<Playbook>), YamlErrors> {
    let text = defib_config::read_config_text(file)?;
    let unvalidated = defib_config::UnvalidatedConfig::new(file, &text);
    let playbooks = load(playbook_dir(&unvalidated));
    if let Ok(playbooks) = &playbooks {
        unvalidated
            .allowed_playbooks
            .iter()
            .for_each(|allowed| validate_allowed_playbook(&unvalidated.reader, allowed, playbooks));
    }
    match (unvalidated.into_validated(), playbooks) {
        (Ok(config), Ok(playbooks)) => {
            let custom_advice = config.advice_dir.as_deref().map(CustomAdvice::load).transpose()?.unwrap_or_default();
            Ok((Config { custom_advice, ..config }, playbooks))
        }
        (Ok(_), Err(problems)) | (Err(problems), Ok(_)) => Err(problems),
        (Err(mut problems), Err(playbook_problems)) => {
            problems.0.extend(playbook_problems.0);
            Err(problems)
        }
    }
}

/// Returns the directory of custom playbooks. An unreadable directory is reported at its position in the configuration
/// and treated as empty, so that the allowed playbooks are still validated.
fn playbook_dir<'a>(unvalidated: &'a defib_config::UnvalidatedConfig<'_>) -> Option<&'a Path> {
    let dir = unvalidated.config.as_ref()?.playbooks_dir.as_deref()?;
    let Err(error) = std::fs::read_dir(dir) else { return Some(dir) };
    let text = format!("cannot read directory {}: {error}", dir.display());
    unvalidated.reader.report_error(unvalidated.playbooks_key_position?, text);
    None
}

/// Checks that an allowed playbook exists, may run automatically, and can be verified under the cluster's thresholds.
fn validate_allowed_playbook(reader: &YamlReader<'_>, allowed: &AllowedPlaybook, playbooks: &[Playbook]) {
    let AllowedPlaybook { name, position, thresholds } = allowed;
    let find = |name: &str| playbooks.iter().find(|playbook| playbook.name == name);
    let names = playbooks.iter().map(|playbook| playbook.name.as_str());
    let Some(playbook) = reader.look_up_keyword(*position, name, "playbook", find, names) else { return };
    if playbook.is_manual_only() {
        let effect = if playbook.removes_voter() { "removes an etcd member" } else { "erases a node's data" };
        let text = format!(
            "{name} {effect}, so it cannot be allowed to run automatically; run it manually with `defib recover`"
        );
        reader.report_error(*position, text);
    }
    if let Some(reason) =
        playbook::verification_timeout_too_short_error(&playbook.steps, &playbook.verification, thresholds)
    {
        reader.report_error(*position, format!("{name} can never pass verification: {reason}"));
    }
}

/// The engine's settings from a configuration and its playbooks.
pub fn engine_settings(config: &Config, playbooks: Vec<Playbook>) -> FleetSettings {
    let cluster_settings = |cluster: &ClusterConfig| ClusterSettings {
        platform: cluster.platform(),
        topology: cluster.topology(),
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
        enabled_probes: cluster.enabled_probes().map(|spec| spec.kind).collect(),
        ssh_access: cluster.ssh.as_ref().map(defib_config::SshConfig::access_level),
        allowed_playbooks: allowed_playbooks(cluster, &playbooks).map(|playbook| playbook.name.clone()).collect(),
        disallowed_playbook_reasons: disallowed_playbook_reasons(cluster, &playbooks).collect(),
        maintenance_windows: cluster.maintenance_windows.clone(),
        defragment_window: cluster.defragment_window.clone(),
        threshold_overrides: cluster.threshold_overrides.clone(),
        vip_provider: cluster.vip.as_ref().and_then(|vip| vip.provider),
    };
    FleetSettings {
        mode: config.mode,
        clusters: config.clusters.iter().map(|cluster| (cluster.name.clone(), cluster_settings(cluster))).collect(),
        network_check_addresses: config.network_check_addresses.iter().map(ToString::to_string).collect(),
        playbooks,
        disruption_limits: config.disruption_limits,
        enabled_safety_checks: EnabledSafetyChecks::default(),
    }
}

/// Why a playbook that a cluster lists does not run automatically.
#[derive(Clone, Copy)]
enum NotAllowedReason<'a> {
    /// It acts on VMs, and no token may do that.
    NoVmWriteToken,
    /// This custom playbook supersedes the built-in one.
    Superseded(&'a Playbook),
    /// `arm` lists only playbooks that were tested on real components. `arm-unproven` may list any playbook.
    TestedOnlyInSimulation,
    /// It is listed in `arm`, and was tested on real components of another platform only.
    UntestedOnPlatform,
    /// It changes a node over SSH, and no key may do that.
    NoSshOperatorKey,
}

/// Returns the playbooks that a cluster lists, each with the reason if it does not run automatically.
fn listed_playbooks<'a>(
    cluster: &'a ClusterConfig,
    playbooks: &'a [Playbook],
) -> impl Iterator<Item = (&'a Playbook, Option<NotAllowedReason<'a>>)> {
    let is_listed = |candidate: &&Playbook| {
        cluster.allowed_playbooks.contains(&candidate.name)
            || cluster.allowed_simulation_only_playbooks.contains(&candidate.name)
    };
    playbooks
        .iter()
        .filter(is_listed)
        .map(move |candidate| (candidate, not_allowed_reason(candidate, cluster, playbooks)))
}

/// Returns why a playbook that `cluster` lists does not run automatically, or `None` if it does.
fn not_allowed_reason<'a>(
    candidate: &'a Playbook,
    cluster: &ClusterConfig,
    playbooks: &'a [Playbook],
) -> Option<NotAllowedReason<'a>> {
    if candidate.uses_hypervisor() && !has_vm_write_token(cluster) {
        return Some(NotAllowedReason::NoVmWriteToken);
    }
    if let Some(custom) = playbook::find_overriding_custom_playbook(playbooks, candidate) {
        return Some(NotAllowedReason::Superseded(custom));
    }
    if candidate.test_evidence == PlaybookTestEvidence::SimulatedOnly
        && cluster.allowed_playbooks.contains(&candidate.name)
    {
        return Some(NotAllowedReason::TestedOnlyInSimulation);
    }
    let Some(ssh) = &cluster.ssh else { return candidate.requires_ssh().then_some(NotAllowedReason::NoSshOperatorKey) };
    if !candidate.test_evidence.for_ssh_platform(cluster.platform()).is_lab_tested_or_read_only()
        && cluster.allowed_playbooks.contains(&candidate.name)
    {
        return Some(NotAllowedReason::UntestedOnPlatform);
    }
    if candidate.steps.iter().any(|step| step.required_node_access() > Some(ssh.access_level())) {
        return Some(NotAllowedReason::NoSshOperatorKey);
    }
    None
}

/// Returns the playbooks that may run automatically, out of all loaded `playbooks`.
pub fn allowed_playbooks<'a>(
    cluster: &'a ClusterConfig,
    playbooks: &'a [Playbook],
) -> impl Iterator<Item = &'a Playbook> {
    listed_playbooks(cluster, playbooks).filter(|(_, not_allowed)| not_allowed.is_none()).map(|(playbook, _)| playbook)
}

/// Returns whether the cluster has a hypervisor token that may act on VMs.
fn has_vm_write_token(cluster: &ClusterConfig) -> bool {
    cluster.hypervisor.as_ref().is_some_and(|hypervisor| hypervisor.proxmox.write_token.is_some())
}

/// Returns warnings about a valid configuration and its playbooks. Reads their directories.
pub fn config_warnings(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    let mut warnings = disallowed_playbook_warnings(config, playbooks);
    warnings.extend(superseded_playbook_warnings(playbooks));
    warnings.extend(config.playbooks_dir.as_deref().and_then(playbook::skipped_playbook_files_warning));
    warnings.extend(config.warnings());
    warnings.extend(defib_journal::duplicate_journal_warning(&config.journal_dir));
    warnings
}

/// Returns a warning, with reason and remedy, for each listed playbook that defib will not run automatically. These are
/// not errors, because an older version may have accepted them.
pub fn disallowed_playbook_warnings(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    let for_cluster =
        |cluster| disallowed_playbook_reasons(cluster, playbooks).map(move |text| format!("{}: {text}", cluster.name));
    config.clusters.iter().flat_map(for_cluster).collect()
}

/// Like [`disallowed_playbook_warnings`], for one cluster.
fn disallowed_playbook_reasons<'a>(
    cluster: &'a ClusterConfig,
    playbooks: &'a [Playbook],
) -> impl Iterator<Item = String> {
    listed_playbooks(cluster, playbooks).filter_map(|(Playbook { name, test_evidence, .. }, not_allowed)| {
        let reason = match not_allowed? {
            NotAllowedReason::NoVmWriteToken => {
                "no API token with write access to VMs is configured. Set `act` under `hypervisors`, and set \
                 `hypervisor` for this cluster"
                    .to_owned()
            }
            NotAllowedReason::Superseded(custom) => format!("it is superseded by your playbook {}", custom.name),
            NotAllowedReason::NoSshOperatorKey => {
                "it requires an SSH key for repairs (see `defib node install --operator`)".to_owned()
            }
            NotAllowedReason::UntestedOnPlatform => format!(
                "it has not been tested on {}. To allow it, move it from `arm` to `arm-unproven`",
                cluster.platform().display_name()
            ),
            NotAllowedReason::TestedOnlyInSimulation => {
                format!("it has been {test_evidence}. To allow it, move it from `arm` to `arm-unproven`")
            }
        };
        Some(format!("defib will not run {name} automatically: {reason}"))
    })
}

/// Returns a warning for each built-in playbook that a custom one supersedes.
pub fn superseded_playbook_warnings(playbooks: &[Playbook]) -> impl Iterator<Item = String> {
    playbooks.iter().filter_map(|builtin| {
        let name = &builtin.name;
        let custom = &playbook::find_overriding_custom_playbook(playbooks, builtin)?.name;
        Some(format!(
            "{custom} and {name} are both triggered by {}, so defib will not run the built-in {name} automatically. \
             To use both, set one as the other's `on-failure`",
            builtin.trigger.rule.name
        ))
    })
}

/// Suggests corrected `arm` and `arm-unproven` lists for each cluster with a playbook that will not run. Ignores a
/// missing token, because the lists are correct in that case.
pub fn playbook_allowlist_corrections(config: &Config, playbooks: &[Playbook]) -> Vec<String> {
    config.clusters.iter().filter_map(|cluster| allowlist_correction(cluster, playbooks)).collect()
}

/// Like [`playbook_allowlist_corrections`], for one cluster. `None` if its lists are correct.
fn allowlist_correction(cluster: &ClusterConfig, playbooks: &[Playbook]) -> Option<String> {
    let mut arm = Vec::new();
    let mut arm_unproven = Vec::new();
    let mut needs_correction = false;
    for (Playbook { name, .. }, not_allowed) in listed_playbooks(cluster, playbooks) {
        needs_correction |= matches!(
            not_allowed,
            Some(
                NotAllowedReason::Superseded(_)
                    | NotAllowedReason::TestedOnlyInSimulation
                    | NotAllowedReason::UntestedOnPlatform
            )
        );
        match not_allowed {
            Some(NotAllowedReason::Superseded(_)) => {}
            None | Some(NotAllowedReason::NoVmWriteToken | NotAllowedReason::NoSshOperatorKey)
                if cluster.allowed_playbooks.contains(name) =>
            {
                arm.push(name.as_str())
            }
            _ => arm_unproven.push(name.as_str()),
        }
    }
    if !needs_correction {
        return None;
    }
    let name = &cluster.name;
    let arm = arm.join(", ");
    let arm_unproven = arm_unproven.join(", ");
    Some(format!("in cluster \"{name}\", set `arm: [{arm}]` and `arm-unproven: [{arm_unproven}]`"))
}

/// Describes a configured cluster, without its playbooks.
pub(crate) fn to_monitored_cluster_info(cluster: &ClusterConfig, has_other_clusters: bool) -> MonitoredClusterInfo {
    MonitoredClusterInfo {
        name: cluster.name.clone(),
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
        node_addresses: cluster.nodes.iter().map(|node| node.address.to_string()).collect(),
        apiserver_addresses: cluster
            .nodes
            .iter()
            .map(|node| SocketAddr::new(node.address, cluster.ports.apiserver).to_string())
            .collect(),
        vip: cluster.vip.as_ref().map(ToString::to_string),
        environment: ClusterEnvironment {
            has_talos_credential: cluster.talos_credential.is_some(),
            uses_ssh: cluster.ssh.is_some(),
            uses_kubectl_credential: matches!(
                cluster.kubernetes_credential,
                Some(KubernetesCredential::KubectlContext(_))
            ),
            has_proxmox: cluster.hypervisor.is_some(),
            ..ClusterEnvironment::new(cluster.platform(), &cluster.topology())
        },
        topology: cluster.topology(),
        allowed_playbooks: Vec::new(),
        playbooks: PlaybookCatalog::default(),
        has_other_clusters,
        discovered_from: match &cluster.kubernetes_credential {
            Some(KubernetesCredential::KubectlContext(selection)) => Some(selection.clone()),
            _ => None,
        },
        owner_contact: cluster.owner_contact.clone(),
        runbook: cluster.runbook.clone(),
        custom_advice: CustomAdvice::default(),
    }
}

/// Returns the nodes as the journal recognizes them after a rename.
pub(crate) fn configured_nodes_of(cluster: &ClusterConfig) -> impl Iterator<Item = KnownNode> {
    let machine = |node: &NodeConfig| KnownNode {
        cluster: cluster.name.clone(),
        node_name: node.name.clone(),
        apiserver_address: Some(SocketAddr::new(node.address, cluster.ports.apiserver).to_string()),
        is_in_current_config: true,
        ..KnownNode::default()
    };
    cluster.nodes.iter().map(machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER_YAML: &str = "clusters:\n  - name: lab\n    nodes: [{ name: cp1, address: 192.0.2.1 }]\n";

    fn load_with_builtin_playbooks(file: &Path) -> Result<(Config, Vec<Playbook>), YamlErrors> {
        load_config_and_playbooks(file, |dir| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, dir))
    }

    /// The test cluster, with these lines added.
    fn config_with(lines: &str) -> String {
        format!("{CLUSTER_YAML}{lines}\n")
    }

    /// Returns the allowed playbooks and the warnings for these configuration lines and custom playbooks.
    fn allowed_and_warnings(lines: &str, custom: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let playbook_path = dir.path().join("mine");
        std::fs::create_dir(&playbook_path).unwrap();
        for (name, text) in custom {
            std::fs::write(playbook_path.join(format!("{name}.yaml")), text).unwrap();
        }
        let file = dir.path().join("defib.yaml");
        std::fs::write(&file, format!("playbooks: mine\n{CLUSTER_YAML}{lines}\n")).unwrap();
        let (config, playbooks) = load_with_builtin_playbooks(&file).unwrap();
        let names = allowed_playbooks(&config.clusters[0], &playbooks).map(|entry| entry.name.clone()).collect();
        (names, disallowed_playbook_warnings(&config, &playbooks))
    }

    #[test]
    fn example_config_needs_only_own_age_key() {
        const PUBLIC_KEY: &str = "age14c5ld09cxw2pmcvvj3xeyu7t8qpl7us8cjkyl3hcr3hqze8mhucqy80rrg";
        let example = include_str!("../../deploy/defib.example.yaml");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("defib.yaml");
        // The example names directories that the user must create.
        for name in ["playbooks", "advice"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        // With a valid key in the example, a copy would write backups that nobody can decrypt.
        std::fs::write(&file, example).unwrap();
        assert!(load_with_builtin_playbooks(&file).is_err());
        std::fs::write(&file, example.replace("age1...", PUBLIC_KEY)).unwrap();
        let (config, playbooks) = load_with_builtin_playbooks(&file).unwrap();
        assert_eq!(config_warnings(&config, &playbooks), [""; 0]);
    }

    #[test]
    fn allowlist_accepts_only_proven_playbooks() {
        let (allowed, messages) =
            allowed_and_warnings("    arm: [restart-kubelet, reboot-runtime, reconnect-apiserver]", &[]);
        assert_eq!(allowed, ["restart-kubelet"]);
        let unproven = "lab: defib will not run reboot-runtime automatically: it has been tested only in simulation \
            or with mock components. To allow it, move it from `arm` to `arm-unproven`";
        assert_eq!(messages[1], unproven);
        assert!(messages[0].starts_with("lab: defib will not run reconnect-apiserver automatically: "), "{messages:?}");
        assert_eq!(messages.len(), 2);
    }

    #[test]
    fn arm_unproven_allows_unproven_playbooks() {
        let (allowed, messages) =
            allowed_and_warnings("    arm: []\n    arm-unproven: [reboot-runtime, reconnect-apiserver]", &[]);
        assert_eq!(
            (allowed, messages),
            (["reconnect-apiserver", "reboot-runtime"].map(str::to_owned).to_vec(), Vec::new())
        );
    }

    #[test]
    fn vm_playbooks_need_write_token() {
        let (allowed, messages) = allowed_and_warnings("    arm: [restart-kubelet, resume-vm]", &[]);
        assert_eq!(allowed, ["restart-kubelet"]);
        assert!(messages[0].contains("resume-vm automatically: no API token with write access to VMs"), "{messages:?}");
    }

    #[test]
    fn test_evidence_depends_on_playbook_content_not_name() {
        let builtin = playbook::builtin_playbook_yaml("restart-kubelet").unwrap();
        let arm = "    arm: [restart-kubelet]";
        let commented = format!("# Ours.\n{builtin}\n");
        assert_eq!(allowed_and_warnings(arm, &[("restart-kubelet", &commented)]).0, ["restart-kubelet"]);
        let changed = builtin.replace("for: 20s", "for: 5s");
        assert_eq!(allowed_and_warnings(arm, &[("restart-kubelet", &changed)]).0, [""; 0]);
    }

    #[test]
    fn custom_playbook_supersedes_builtin_for_the_same_finding() {
        let custom = "{ name: keep, when: { finding: apiserver-hung, for: 2m }, steps: [collect-evidence] }";
        let (allowed, messages) =
            allowed_and_warnings("    arm: [restart-kubelet, restart-apiserver, keep]", &[("keep", custom)]);
        assert_eq!(allowed, ["restart-kubelet", "keep"]);
        assert_eq!(
            messages,
            ["lab: defib will not run restart-apiserver automatically: it is superseded by your playbook keep"]
        );
        // An escalation step whose predecessor no longer refers to it must not become a first step.
        let no_escalation =
            playbook::builtin_playbook_yaml("restart-kubelet").unwrap().replace("on-failure: reboot-unrevived", "");
        let (allowed, _) = allowed_and_warnings(
            "    arm-unproven: [restart-kubelet, reboot-unrevived]",
            &[("restart-kubelet", &no_escalation)],
        );
        assert_eq!(allowed, ["restart-kubelet"]);
    }

    #[test]
    fn erasing_playbook_cannot_be_allowed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("defib.yaml");
        std::fs::write(&file, config_with("    arm: [restart-kubelet, replace-removed-member]")).unwrap();
        let problems = load_with_builtin_playbooks(&file).unwrap_err();
        assert_eq!(problems.0.len(), 1);
        let text = &problems.0[0].message;
        assert!(
            text.starts_with("replace-removed-member erases")
                && text.contains("cannot be allowed to run automatically"),
            "{problems}"
        );
    }

    #[test]
    fn allowed_playbook_must_exist() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("defib.yaml");
        std::fs::create_dir(dir.path().join("mine")).unwrap();
        std::fs::write(&file, config_with("    arm: [restart-kubelett]\nplaybooks: mine")).unwrap();
        let load = |path: Option<&Path>| {
            assert_eq!(path, Some(dir.path().join("mine").as_path()));
            playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None)
        };
        let problems = load_config_and_playbooks(&file, load).unwrap_err();
        assert_eq!(problems.0.len(), 1);
        assert!(problems.0[0].message.ends_with("; did you mean `restart-kubelet`?"), "{problems}");
        // All mistakes are reported at once, each with its line: the directory, the mode, and the unknown playbook.
        std::fs::write(&file, config_with("    arm: [restart-kubelett]\nplaybooks: gone\nmode: atc")).unwrap();
        let problems = load_with_builtin_playbooks(&file).unwrap_err();
        let lines: Vec<usize> = problems.0.iter().map(|problem| problem.line).collect();
        assert_eq!(lines, [4, 5, 6], "{problems}");
        let unreadable = format!("cannot read directory {}", dir.path().join("gone").display());
        assert!(problems.0[1].message.contains(&unreadable), "{problems}");
        std::fs::write(&file, config_with("    arm: [restart-kubelet]")).unwrap();
        let (config, playbooks) = load_with_builtin_playbooks(&file).unwrap();
        assert_eq!(
            (config.clusters[0].allowed_playbooks[0].as_str(), playbooks.len()),
            ("restart-kubelet", playbook::BUILTIN_PLAYBOOKS.len())
        );
    }

    #[test]
    fn rejects_threshold_longer_than_the_verify_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("defib.yaml");
        std::fs::write(
            &file,
            config_with("    arm: [restart-kubelet]\n    thresholds: { apiserver-down: { closes-after: 30m } }"),
        )
        .unwrap();
        let problems = load_with_builtin_playbooks(&file).unwrap_err();
        assert_eq!(problems.0.len(), 1, "{problems}");
        assert!(
            problems.0[0]
                .message
                .starts_with("restart-kubelet can never pass verification: `within` (3m) must be at least"),
            "{problems}"
        );
        std::fs::write(
            &file,
            config_with("    arm: [restart-kubelet]\n    thresholds: { apiserver-down: { closes-after: 10s } }"),
        )
        .unwrap();
        assert!(load_with_builtin_playbooks(&file).is_ok());
    }
}
