//! Writes the files for users of the lab, other than the talosconfig: a kubeconfig, and configurations for defib.
//!
//! A drill is a scripted outage. In defib's configuration, `arm` lists the allowed playbooks, `canaries` the
//! connectivity test addresses, and `lifeline` is the API fallback, a local proxy to a working API server.

use crate::layout::{
    API_FALLBACK_ADDRESS, API_SERVER_PORT, GATEWAY_ADDRESS, LabHypervisorHost, LabLayout, LabNode, PROXMOX_PORT, VIP,
};
use crate::node_components::{NodeFileError, render_kubeconfig, write_file};

/// The built-in playbook that the drill needs.
const RESTART_KUBELET_PLAYBOOK: &str = include_str!("../../../playbooks/restart-kubelet.yaml");
/// The requirement that the drill's copy shortens: how long the API server's static pod manifest must have been
/// unchanged.
const BUILTIN_POD_SETTLED: &str = "pod-settled: 5m";
const DRILL_POD_SETTLED: &str = "pod-settled: 20s";
/// The built-in playbooks that a configuration can allow without a hypervisor.
const NON_HYPERVISOR_PLAYBOOKS: [&str; 13] = [
    "restart-kubelet",
    "restart-apiserver",
    "reclaim-space",
    "release-vip",
    "quorum-lost",
    "start-kubelet",
    "unwedge-kubelet",
    "revive-vip",
    "move-leader",
    "reboot-runtime",
    "reboot-wedged",
    "reboot-hung-etcd",
    "reboot-unrevived",
];

/// Why a file could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientConfigFilesError {
    /// The file could not be written.
    #[error(transparent)]
    Write(#[from] NodeFileError),
    /// The built-in playbook lacks the text that the drill shortens.
    #[error(
        "playbooks/restart-kubelet.yaml does not contain {:?} exactly once, so the drill cannot shorten it",
        BUILTIN_POD_SETTLED
    )]
    PodSettledTextNotUnique,
}

pub(crate) fn write_kubeconfig_and_defib_configs(layout: &LabLayout) -> Result<(), ClientConfigFilesError> {
    write_file(
        &layout.kubeconfig_file(),
        &render_kubeconfig(layout, &format!("https://{VIP}:{API_SERVER_PORT}"), "admin"),
    )?;
    write_file(&layout.observe_mode_config_file(), &render_config("observe", "journal", None, &[]))?;
    write_file(
        &layout.outage_drill_config_file(),
        &render_config("act", "drill-journal", Some("drill-playbooks"), &[]),
    )?;
    write_file(&layout.drill_playbooks_dir().join("restart-kubelet.yaml"), &drill_playbook(RESTART_KUBELET_PLAYBOOK)?)?;
    Ok(())
}

/// Configures the drill's defib to probe the Proxmox hypervisor too, and additionally allows these playbooks.
pub(crate) fn write_hypervisor_config(layout: &LabLayout, playbooks: &[&str]) -> Result<(), ClientConfigFilesError> {
    Ok(write_file(
        &layout.outage_drill_config_file(),
        &render_config("act", "drill-journal", Some("drill-playbooks"), playbooks),
    )?)
}

/// Allows the drill's defib every playbook that acts through Talos or etcd and may start automatically, including
/// reboots.
pub(crate) fn write_config_allowing_all_playbooks(layout: &LabLayout) -> Result<(), ClientConfigFilesError> {
    let text = render_config("act", "drill-journal", Some("drill-playbooks"), &[]);
    Ok(write_file(
        &layout.outage_drill_config_file(),
        &text.replace("[restart-kubelet]", &format!("[{}]", NON_HYPERVISOR_PLAYBOOKS.join(", "))),
    )?)
}

/// `vm_playbooks` lists the playbooks that may act through Proxmox. The hypervisor is configured only if there are any.
fn render_config(mode: &str, journal: &str, playbooks_dir: Option<&str>, vm_playbooks: &[&str]) -> String {
    let playbooks = playbooks_dir.map_or_else(String::new, |dir| {
        format!("# Overrides a built-in playbook with a copy that has a shorter delay.\nplaybooks: {dir}\n")
    });
    // defib treats an edited playbook as untested, and allows it only under `arm-unproven`.
    let allow_key = if playbooks_dir.is_none() { "arm" } else { "arm-unproven" };
    let allowed = [&["restart-kubelet"], vm_playbooks].concat().join(", ");
    let endpoints = LabHypervisorHost::ALL.map(|host| format!("https://{}:{PROXMOX_PORT}", host.address())).join(", ");
    let hypervisors = format!(
        "hypervisors:
  rack1:
    proxmox:
      endpoints: [{endpoints}]
      token-id: defib@pve!watch
      token-secret-file: pki/pve-watch.secret
      ca-file: pki/pve-root-ca.crt
      act: {{ token-id: defib@pve!act, token-secret-file: pki/pve-act.secret }}
"
    );
    let (hypervisors, hypervisor) =
        if vm_playbooks.is_empty() { ("", "") } else { (hypervisors.as_str(), "    hypervisor: rack1\n") };
    let nodes: String = LabNode::CONTROL_PLANES
        .iter()
        .map(|node| format!("      - {{ name: {node}, address: {} }}\n", node.address()))
        .collect();
    format!(
        "# defib's configuration for the lab, written by `defib-lab up`. Paths are relative to this file.
# In observe mode, defib only reports findings. In act mode, it also runs the allowed playbooks.
mode: {mode}
# The directory that contains journal.sqlite.
journal: {journal}
listen: 127.0.0.1:9870
{playbooks}# Addresses that test defib's own connectivity. A refused connection counts as a response.
canaries: [\"{GATEWAY_ADDRESS}:9\"]
{hypervisors}clusters:
  - name: lab
{hypervisor}    vip: {VIP}:{API_SERVER_PORT}
    # The playbooks that run automatically in act mode.
    {allow_key}: [{allowed}]
    nodes:
{nodes}    kubernetes: {{ ca: pki/kubernetes-ca.crt, \
    certificate: pki/defib-kubernetes.crt, key: pki/defib-kubernetes.key }}
    etcd: {{ ca: pki/etcd-ca.crt, certificate: pki/defib-etcd.crt, key: pki/defib-etcd.key }}
    talos: {{ talosconfig: talosconfig, context: lab }}
    # The API fallback on the ops host, which forwards to a ready API server even while the VIP is down.
    lifeline: {{ listen: \"{api_fallback}\", kubeconfig: {{ file: lifeline.kubeconfig, from: kubeconfig }} }}
",
        api_fallback = std::net::SocketAddr::from(API_FALLBACK_ADDRESS),
    )
}

/// Returns the built-in playbook with one duration shortened, and a comment that says so.
fn drill_playbook(builtin: &str) -> Result<String, ClientConfigFilesError> {
    if builtin.matches(BUILTIN_POD_SETTLED).count() != 1 {
        return Err(ClientConfigFilesError::PodSettledTextNotUnique);
    }
    Ok(format!(
        "# The drill's copy. It differs from the built-in playbook in one place:
# `{BUILTIN_POD_SETTLED}` becomes `{DRILL_POD_SETTLED}`.
# In production, a pod must be unchanged for minutes before its kubelet is restarted. The drill ends its fault at a
# known time, and measures how quickly service is restored afterwards.
{}",
        builtin.replace(BUILTIN_POD_SETTLED, DRILL_POD_SETTLED)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drill_shortens_one_duration_and_nothing_else() {
        let drill = drill_playbook(RESTART_KUBELET_PLAYBOOK).unwrap();
        assert!(drill.ends_with(&RESTART_KUBELET_PLAYBOOK.replace("pod-settled: 5m", "pod-settled: 20s")));
        assert!(drill_playbook("require: []").is_err());
    }
}
