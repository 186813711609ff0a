//! The placeholders in the templates of steps, and how each type of value is substituted into a command.

use std::time::Duration;

use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::diagnosis::placeholders::{self, Placeholder, PlaceholderValues};
use defib_engine::observation::DefibLocation;
use defib_engine::platform::Platform;
use defib_engine::time::HumanDuration;
use defib_engine::version_traits::VersionTrait::CriNamespace;

use crate::{CommandScope, talos_settings};

/// Values for the placeholders. An unknown value is rendered as an uppercase word to fill in.
#[derive(Clone, Copy, Debug, Default)]
pub struct TemplateVars<'a> {
    /// `{node}`: the name of the affected node.
    pub node: Option<&'a str>,
    /// `{address}`: that node's address.
    pub node_address: Option<&'a str>,
    /// `{addresses}`: the addresses of all control-plane nodes, comma-separated.
    pub control_plane_addresses: Option<&'a str>,
    /// `{any}`: the address of a node that responds.
    pub responding_node_address: Option<&'a str>,
    /// `{other}`: the address of a node without a fault, other than the affected one.
    pub healthy_peer_address: Option<&'a str>,
    /// `{ready}`: the address of a node whose API server is ready.
    pub ready_node_address: Option<&'a str>,
    /// `{holder}`: the address of the node that holds the VIP.
    pub vip_holder_address: Option<&'a str>,
    /// `{port}`: the port of the API servers.
    pub apiserver_port: Option<u16>,
    /// `{vip}`: the VIP or its DNS name, without its port. `{vip-address}` is unknown for a DNS name.
    pub vip: Option<&'a str>,
    /// `{vip-port}`: the port of the VIP.
    pub vip_port: Option<u16>,
    /// `{vm}`: the ID of that node's virtual machine. Also decides `{how-to-reset}`, the end of a sentence.
    pub vm_id: Option<u64>,
    /// The VM already has priority on its host.
    pub has_cpu_priority: bool,
    /// `{neighbour}`: the ID of the guest that uses the most CPU time on that host.
    pub busiest_guest_id: Option<u64>,
    /// `{prioritise-defib}`: the command that gives defib a larger CPU share where it runs.
    pub defib_location: Option<&'a DefibLocation>,
    /// Values that the engine computed for that node, keyed by placeholder name without braces. The journal stores them
    /// with the finding, so a later report shows the same steps.
    pub extra_placeholder_values: Option<&'a PlaceholderValues>,
    /// What defib currently observes on that node. Selects the steps.
    pub observed_node_conditions: &'a [ObservedNodeCondition],
    /// Decides `{distribution}`, `{binary}` and `{unit}`, for the steps that k3s and RKE2 share.
    pub platform: Platform,
    /// Leaves out the text between double brackets, which is about other nodes.
    pub is_only_node: bool,
    /// `{backup-age}`: the age of the last good backup, rounded up to minutes so that the step rarely changes.
    pub backup_age: Option<Duration>,
    pub command_scope: CommandScope<'a>,
}

/// The values that the engine computes, each with the text to use if it is unknown.
const FALLBACKS: &[(Placeholder, &str)] = &[
    (placeholders::MEMORY_SUMMARY, ""),
    (placeholders::NEEDED_MEMORY_MIB, "MIB"),
    (placeholders::APISERVER_MEMORY_REQUEST, "SIZE"),
    (placeholders::APISERVER_MEMORY_LIMIT, "SIZE"),
    (placeholders::NODE_HYPERVISOR_HOST, "the Proxmox host"),
    (placeholders::NOISY_NEIGHBOR_CPU_LIMIT, "CORES"),
    (placeholders::NON_NODE_GUEST_ID, "VMID"),
    (placeholders::MIGRATION_TARGET_HOST, "HOST"),
    (placeholders::COLOCATED_VOTER_VM_ID, "VMID"),
    (placeholders::COLOCATED_VOTER_HOST, "the shared host"),
    (placeholders::HOST_WITHOUT_NODE, "HOST"),
    (placeholders::DEFIB_HOST, "the host"),
    (placeholders::WORKER_NAME, "the worker"),
    (placeholders::WORKER_ADDRESS, "ADDRESS"),
    (placeholders::WORKER_VM_ID, "VMID"),
    (placeholders::SCRUBBING_POOL, "POOL"),
    (placeholders::STALE_VIP_HOLDER, "the other node"),
    (placeholders::VIP_INTERFACE, "INTERFACE"),
];

/// More than the 1024 that a control plane should have, because defib must run before it can repair a starved machine.
const DEFIB_CPU_UNITS: u64 = 2_048;

/// The default port of an API server.
const DEFAULT_PORT: u16 = 6_443;

/// The payloads of a ping that fill an MTU of 1500 bytes.
const IPV4_PING_BYTES: u64 = 1_472;
const IPV6_PING_BYTES: u64 = 1_452;

fn is_ip_address(host: &str) -> bool {
    host.contains(':') || host.chars().all(|character| character.is_ascii_digit() || character == '.')
}

/// The value of a placeholder, or `None` if it is unknown.
enum TemplateValue<'a> {
    /// An IP address or a host name. In a URL, an IPv6 address has brackets.
    Address(Option<&'a str>),
    Name(Option<&'a str>),
    Number(Option<u64>),
}

impl TemplateVars<'_> {
    pub(crate) fn value(&self, Placeholder(name): Placeholder) -> Option<&str> {
        self.extra_placeholder_values?.get(name).map(String::as_str)
    }

    /// Returns the text with every placeholder substituted.
    pub fn render(&self, text: &str) -> String {
        // Talos cannot find a node by defib's name for it.
        let address_fallback = match self.node {
            Some(node) => format!("ADDRESS-OF-{node}"),
            None => "ADDRESS".to_owned(),
        };
        let is_ipv6 = self.node_address.or(self.responding_node_address).is_some_and(|address| address.contains(':'));
        let in_minutes = |age: Duration| HumanDuration(Duration::from_secs(age.as_secs().div_ceil(60).max(1) * 60));
        let backup_age = self.backup_age.map(|age| in_minutes(age).to_string());
        // Every talosctl accepts `-k`, so that is the choice for an unknown version.
        let has_cri = self.observed_node_conditions.contains(&ObservedNodeCondition::Version(CriNamespace, true));
        let placeholders = [
            ("{cri}", TemplateValue::Name(Some(if has_cri { "--namespace cri" } else { "-k" })), ""),
            ("{backup-age}", TemplateValue::Name(backup_age.as_deref()), "AGE"),
            ("{ping-size}", TemplateValue::Number(Some(if is_ipv6 { IPV6_PING_BYTES } else { IPV4_PING_BYTES })), ""),
            ("{node}", TemplateValue::Name(self.node), "NODE"),
            ("{address}", TemplateValue::Address(self.node_address), &address_fallback),
            ("{addresses}", TemplateValue::Name(self.control_plane_addresses), "ADDRESS,ADDRESS,ADDRESS"),
            ("{any}", TemplateValue::Address(self.responding_node_address), "ADDRESS"),
            ("{other}", TemplateValue::Address(self.healthy_peer_address), "OTHER"),
            ("{ready}", TemplateValue::Address(self.ready_node_address), "ADDRESS"),
            ("{holder}", TemplateValue::Address(self.vip_holder_address), "HOLDER"),
            ("{vip-address}", TemplateValue::Address(self.vip.filter(|vip| is_ip_address(vip))), "VIP"),
            ("{vip-bits}", TemplateValue::Number(Some(if is_ipv6 { 128 } else { 32 })), ""),
            ("{vip}", TemplateValue::Address(self.vip), "VIP"),
            ("{vm}", TemplateValue::Number(self.vm_id), "VMID"),
            ("{neighbour}", TemplateValue::Number(self.busiest_guest_id), "VMID"),
            ("{distribution}", TemplateValue::Name(Some(self.platform.display_name())), ""),
            ("{binary}", TemplateValue::Name(Some(self.platform.keyword())), ""),
            (
                "{unit}",
                TemplateValue::Name(self.platform.kubelet_unit().and_then(|unit| unit.strip_suffix(".service"))),
                "UNIT",
            ),
        ];
        if !text.contains('{') {
            return text.to_owned();
        }
        let mut text = text.replace("{prioritise-defib}", &self.defib_priority_command());
        for (name, value, fallback) in placeholders {
            text = substitute(text, name, value, fallback);
        }
        for (placeholder @ Placeholder(name), fallback) in FALLBACKS {
            text = substitute(text, &format!("{{{name}}}"), TemplateValue::Name(self.value(*placeholder)), fallback);
        }
        let port = |port: Option<u16>| port.unwrap_or(DEFAULT_PORT).to_string();
        text.replace("{port}", &port(self.apiserver_port)).replace("{vip-port}", &port(self.vip_port))
    }

    /// Chooses the parts of a template that depend on the cluster. They may have commands and placeholders.
    pub(crate) fn expand_phrases(&self, template: &str) -> String {
        let how_to_reset = match self.vm_id {
            Some(_) if self.observed_node_conditions.contains(&ObservedNodeCondition::QemuUnresponsive) => {
                ": `$ qm stop {vm}`, then `$ qm start {vm}` on {own-host}"
            }
            Some(_) => ": `$ qm reset {vm}` on {own-host}",
            None => " (use its power switch, hypervisor or BMC)",
        };
        let text = self.resolve_peer_text(template).replace("{how-to-reset}", how_to_reset);
        talos_settings::name_settings(text, self.observed_node_conditions)
    }

    /// Keeps or removes the text between double brackets. If that began a sentence, the rest of the sentence does.
    fn resolve_peer_text(&self, mut template: &str) -> String {
        let mut text = String::new();
        while let Some((before, rest)) = template.split_once("[[")
            && let Some((about_peers, after)) = rest.split_once("]]")
        {
            text.push_str(before);
            template = after;
            if !self.is_only_node {
                text.push_str(about_peers);
            } else if about_peers.starts_with(char::is_uppercase)
                && let Some((first, rest)) = after.split_at_checked(1)
            {
                text.push_str(&first.to_uppercase());
                template = rest;
            }
        }
        text + template
    }

    fn defib_priority_command(&self) -> String {
        match self.defib_location {
            None => format!("qm set VMID --cpuunits {DEFIB_CPU_UNITS}"),
            Some(DefibLocation::Vm { id, .. }) => format!("qm set {id} --cpuunits {DEFIB_CPU_UNITS}"),
            Some(DefibLocation::Container { id, .. }) => format!("pct set {id} --cpuunits {DEFIB_CPU_UNITS}"),
            // On the host itself, defib competes with the host's other services, whose weight is 100.
            Some(DefibLocation::Host) => "systemctl set-property defib.service CPUWeight=1000".to_owned(),
        }
    }
}

/// Replaces the placeholder `name` with its value, or with `fallback` if the value is unknown.
fn substitute(text: String, name: &str, value: TemplateValue<'_>, fallback: &str) -> String {
    if !text.contains(name) {
        return text;
    }
    match value {
        TemplateValue::Address(Some(address)) if address.contains(':') => substitute_ipv6(text, name, address),
        TemplateValue::Address(known) | TemplateValue::Name(known) => text.replace(name, known.unwrap_or(fallback)),
        TemplateValue::Number(Some(number)) => text.replace(name, &number.to_string()),
        TemplateValue::Number(None) => text.replace(name, fallback),
    }
}

/// Replaces the placeholder `name` with an IPv6 address, which has brackets only in a URL.
fn substitute_ipv6(mut text: String, name: &str, address: &str) -> String {
    let bare = address.trim_matches(['[', ']']);
    // A shell treats brackets as a glob pattern.
    for port in ["{port}", "{vip-port}"] {
        text = text.replace(&format!(" https://{name}:{port}"), &format!(" 'https://[{bare}]:{port}'"));
    }
    text.replace(&format!("//{name}"), &format!("//[{bare}]")).replace(name, bare)
}

#[cfg(test)]
mod tests {
    use defib_engine::diagnosis::{ALL_RULES, ClusterEnvironment};

    use super::*;

    #[test]
    fn an_ipv6_address_has_brackets_only_in_a_url() {
        let vars = TemplateVars { node_address: Some("fd00::1"), vip: Some("[fd00::100]"), ..TemplateVars::default() };
        assert_eq!(vars.render("-n {address} -s https://{address}:{port}"), "-n fd00::1 -s 'https://[fd00::1]:6443'");
        assert_eq!(vars.render("=http://{address}:2381 ' {vip}/'"), "=http://[fd00::1]:2381 ' fd00::100/'");
    }

    #[test]
    fn partitions_and_packet_loss_begin_with_a_ping_that_fills_the_mtu() {
        for (address, size) in [("192.0.2.2", 1_472), ("fd00::2", 1_452)] {
            let vars = TemplateVars { node: Some("cp2"), node_address: Some(address), ..TemplateVars::default() };
            for name in ["etcd-member-cut-off", "packet-loss", "large-packets-lost"] {
                for environment in [ClusterEnvironment::default(), ClusterEnvironment::TALOS_ON_PROXMOX] {
                    let rule = defib_engine::diagnosis::find_rule(name).unwrap();
                    let step = &crate::steps_of_rule(rule, environment, &vars)[0];
                    assert!(
                        step.contains("MTU") && step.contains(&format!("ping -M do -s {size} {address}")),
                        "{step}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_vm_with_unresponsive_qemu_is_stopped_instead_of_reset() {
        let vars = TemplateVars { vm_id: Some(102), ..TemplateVars::default() };
        assert!(vars.expand_phrases("{how-to-reset}").starts_with(": `$ qm reset {vm}` on "));
        let hung = TemplateVars { observed_node_conditions: &[ObservedNodeCondition::QemuUnresponsive], ..vars };
        assert!(hung.expand_phrases("{how-to-reset}").starts_with(": `$ qm stop {vm}`, then `$ qm start {vm}` on "));
    }

    #[test]
    fn commands_have_the_configured_ports_and_match_only_the_vip_and_kube_vip() {
        let vars = TemplateVars {
            apiserver_port: Some(7_443),
            vip: Some("192.0.2.1"),
            vip_port: Some(8_443),
            ..TemplateVars::default()
        };
        let kubeadm = ClusterEnvironment::default();
        let steps = ALL_RULES.iter().flat_map(|rule| {
            [kubeadm, ClusterEnvironment::TALOS_ON_PROXMOX]
                .map(|environment| crate::steps_of_rule(rule, environment, &vars))
        });
        let steps = Vec::from_iter(steps.flatten()).join("\n");
        assert!(steps.contains("https://ADDRESS:7443 ") && steps.contains("https://192.0.2.1:8443 "));
        for wrong in ["6443", "2379", "50000", "grep 192.0.2.1", "--name kube-vip"] {
            assert!(!steps.contains(wrong), "{wrong}");
        }
        let with_dns_name = TemplateVars { vip: Some("api.example.org"), ..TemplateVars::default() };
        assert_eq!(with_dns_name.render("{vip} {vip-address}"), "api.example.org VIP");
    }

    #[test]
    fn node_name_is_not_used_as_address() {
        assert_eq!(
            TemplateVars { node: Some("cp1"), ..TemplateVars::default() }.render("-n {address}"),
            "-n ADDRESS-OF-cp1"
        );
    }
}
