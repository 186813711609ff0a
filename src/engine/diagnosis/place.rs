//! The placeholders in the texts of a rule, and how each type of value is written into a command.

use std::collections::BTreeMap;

use crate::observation::DefibPlace;

/// What the placeholders in the texts of a rule stand for. If a value is unknown, a word in capitals says what to fill
/// in. A person always chooses `{any}` and `{other}` (the address of a node).
#[derive(Clone, Copy, Debug, Default)]
pub struct Place<'a> {
    /// `{node}`: the name of the node that it is about.
    pub node: Option<&'a str>,
    /// `{address}`: that node's address.
    pub address: Option<&'a str>,
    /// `{addresses}`: those of all control-plane nodes, with commas.
    pub addresses: Option<&'a str>,
    /// `{ready}`: the address of a node whose API server is ready.
    pub ready: Option<&'a str>,
    /// `{holder}`: the address of the node that holds the VIP.
    pub holder: Option<&'a str>,
    /// `{port}`: the port of the API servers.
    pub port: Option<u16>,
    /// `{vip}`: the VIP or its DNS name, without its port. `{vip-address}` is unknown for a DNS name.
    pub vip: Option<&'a str>,
    /// `{vip-port}`: the port of the VIP.
    pub vip_port: Option<u16>,
    /// `{vm}`: the number of that node's virtual machine.
    pub vm: Option<u64>,
    /// That machine has priority on its host: a step with `{prioritise}` is done.
    pub has_priority: bool,
    /// `{neighbour}`: the number of the guest that uses most of its host's CPUs.
    pub neighbour: Option<u64>,
    /// `{prioritise-defib}`: the command that gives defib a larger CPU share where it runs.
    pub defib: Option<&'a DefibPlace>,
    /// What the engine has worked out for that node, by the name of the placeholder without its braces. The journal
    /// keeps it with a finding, so a report has the same steps later.
    pub values: Option<&'a Values>,
}

/// Placeholders by name, each with its text.
pub(crate) type Values = BTreeMap<String, String>;

/// A placeholder whose text is among the [`Place::values`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Named {
    /// With its braces.
    written: &'static str,
    /// Its text if it is unknown.
    unknown: &'static str,
}

/// What a machine has and needs, and who used it, to follow `more memory`.
pub(crate) const MEMORY_FIGURES: Named = Named { written: "{memory-figures}", unknown: "" };
/// The words before the command that shows who uses the memory; empty: the kernel has named them.
pub(crate) const SEE_USERS: Named = Named { written: "{see-users}", unknown: "See who uses the memory" };
/// The memory that a machine needs, in MiB; empty: it has enough.
pub(crate) const MIB: Named = Named { written: "{mib}", unknown: "MIB" };
/// The API server's memory request; empty: it needs a higher limit first.
pub(crate) const REQUEST: Named = Named { written: "{request}", unknown: "SIZE" };
/// The API server's new memory limit; empty: it has reached none.
pub(crate) const LIMIT: Named = Named { written: "{limit}", unknown: "SIZE" };
/// The host of the node's virtual machine.
pub(crate) const OWN_HOST: Named = Named { written: "{own-host}", unknown: "the Proxmox host" };
/// The limit for `{neighbour}`: half of the CPUs that it uses; empty: the host has no such guest.
pub(crate) const CORES: Named = Named { written: "{cores}", unknown: "CORES" };
/// A virtual machine on that host that is no node: `{neighbour}`, if there is one.
pub(crate) const GUEST: Named = Named { written: "{guest}", unknown: "VMID" };
/// Where such a guest can go: the other host with most free memory, if possible one without a node.
pub(crate) const HOST: Named = Named { written: "{host}", unknown: "HOST" };
/// A further sentence without its full stop; empty: defib sees no scrub on that host.
pub(crate) const PAUSE_SCRUB: Named =
    Named { written: "{pause-scrub}", unknown: ". Pause a scrub on the host: `zpool scrub -p POOL`" };
/// One of the virtual machines of nodes that share a host, that host, and a host without a node.
pub(crate) const VOTER: Named = Named { written: "{voter}", unknown: "VMID" };
pub(crate) const VOTER_HOST: Named = Named { written: "{voter-host}", unknown: "the shared host" };
pub(crate) const FREE_HOST: Named = Named { written: "{free-host}", unknown: "HOST" };
/// The host on which defib runs.
pub(crate) const DEFIB_HOST: Named = Named { written: "{defib-host}", unknown: "the host" };
/// The worst worker of a finding about workers: its name, its address and its virtual machine.
pub(crate) const WORKER: Named = Named { written: "{worker}", unknown: "the worker" };
pub(crate) const WORKER_ADDRESS: Named = Named { written: "{worker-address}", unknown: "ADDRESS" };
pub(crate) const WORKER_VM: Named = Named { written: "{worker-vm}", unknown: "VMID" };

const NAMED: &[Named] = &[
    WORKER,
    WORKER_ADDRESS,
    WORKER_VM,
    MEMORY_FIGURES,
    SEE_USERS,
    MIB,
    REQUEST,
    LIMIT,
    OWN_HOST,
    CORES,
    GUEST,
    HOST,
    PAUSE_SCRUB,
    VOTER,
    VOTER_HOST,
    FREE_HOST,
    DEFIB_HOST,
];
/// A step with one of these is left out while its text is empty.
const DECISIVE: &[Named] = &[SEE_USERS, CORES, MIB, REQUEST, LIMIT];

impl Named {
    fn name(self) -> &'static str {
        self.written.trim_matches(['{', '}'])
    }
}

/// These placeholders as [`Place::values`].
pub(crate) fn values(known: impl IntoIterator<Item = (Named, String)>) -> Values {
    known.into_iter().map(|(named, text)| (named.name().to_owned(), text)).collect()
}

/// The placeholder for the command that gives a control plane priority.
pub(super) const PRIORITISE: &str = "{prioritise}";
/// More than the 1024 that a control plane should have, because defib must run before it can repair a starved machine.
const DEFIB_UNITS: u64 = 2_048;

/// The default port of an API server.
const DEFAULT_PORT: u16 = 6_443;

fn is_ip_address(host: &str) -> bool {
    host.contains(':') || host.chars().all(|character| character.is_ascii_digit() || character == '.')
}

/// The value of a placeholder; `None`: unknown.
enum Value<'a> {
    /// An IP address or a host name. In a URL, an IPv6 address has brackets.
    Address(Option<&'a str>),
    Name(Option<&'a str>),
    Number(Option<u64>),
}

impl Place<'_> {
    /// The step is still to be done there, as far as that is known.
    #[must_use]
    pub fn needs(&self, step: &str) -> bool {
        let needless = |named: &Named| step.contains(named.written) && self.value(*named) == Some("");
        !(self.has_priority && step.contains(PRIORITISE) || DECISIVE.iter().any(needless))
    }

    fn value(&self, named: Named) -> Option<&str> {
        self.values?.get(named.name()).map(String::as_str)
    }

    /// The text with every placeholder filled in.
    #[must_use]
    pub fn fill(&self, text: &str) -> String {
        // Talos cannot find a node by defib's name for it.
        let own = self.node.map_or_else(|| "ADDRESS".to_owned(), |node| format!("ADDRESS-OF-{node}"));
        let placeholders = [
            ("{node}", Value::Name(self.node), "NODE"),
            ("{address}", Value::Address(self.address), &own),
            ("{addresses}", Value::Name(self.addresses), "ADDRESS,ADDRESS,ADDRESS"),
            ("{any}", Value::Address(None), "ADDRESS"),
            ("{other}", Value::Address(None), "OTHER"),
            ("{ready}", Value::Address(self.ready), "ADDRESS"),
            ("{holder}", Value::Address(self.holder), "HOLDER"),
            ("{vip-address}", Value::Address(self.vip.filter(|vip| is_ip_address(vip))), "VIP"),
            ("{vip}", Value::Address(self.vip), "VIP"),
            ("{vm}", Value::Number(self.vm), "VMID"),
            ("{neighbour}", Value::Number(self.neighbour), "VMID"),
        ];
        let text = text
            .replace(PRIORITISE, "qm set {vm} --cpuunits 1024")
            .replace("{prioritise-defib}", &self.prioritise_defib());
        let named = NAMED.iter().map(|named| (named.written, Value::Name(self.value(*named)), named.unknown));
        let text = placeholders.into_iter().chain(named).fold(text, |text, (name, value, unknown)| match value {
            _ if !text.contains(name) => text,
            Value::Address(Some(address)) if address.contains(':') => {
                let bare = address.trim_matches(['[', ']']);
                // A shell takes brackets for a pattern.
                let quote = |text: String, port| {
                    text.replace(&format!(" https://{name}:{port}"), &format!(" 'https://[{bare}]:{port}'"))
                };
                let text = ["{port}", "{vip-port}"].into_iter().fold(text, quote);
                text.replace(&format!("//{name}"), &format!("//[{bare}]")).replace(name, bare)
            }
            Value::Address(known) | Value::Name(known) => text.replace(name, known.unwrap_or(unknown)),
            Value::Number(known) => text.replace(name, &known.map_or_else(|| unknown.to_owned(), |it| it.to_string())),
        });
        let port = |port: Option<u16>| port.unwrap_or(DEFAULT_PORT).to_string();
        text.replace("{port}", &port(self.port)).replace("{vip-port}", &port(self.vip_port))
    }

    fn prioritise_defib(&self) -> String {
        match self.defib {
            None => format!("qm set VMID --cpuunits {DEFIB_UNITS}"),
            Some(DefibPlace::Vm { id, .. }) => format!("qm set {id} --cpuunits {DEFIB_UNITS}"),
            Some(DefibPlace::Container { id, .. }) => format!("pct set {id} --cpuunits {DEFIB_UNITS}"),
            // On the host itself, defib competes with the host's other services, whose weight is 100.
            Some(DefibPlace::Host) => "systemctl set-property defib.service CPUWeight=1000".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_has_brackets_only_in_a_url() {
        let place = Place { address: Some("fd00::1"), vip: Some("[fd00::100]"), ..Place::default() };
        assert_eq!(place.fill("-n {address} -s https://{address}:{port}"), "-n fd00::1 -s 'https://[fd00::1]:6443'");
        assert_eq!(place.fill("=http://{address}:2381 ' {vip}/'"), "=http://[fd00::1]:2381 ' fd00::100/'");
    }

    #[test]
    fn commands_have_the_configured_ports_and_match_only_the_vip_and_kube_vip() {
        let place = Place { port: Some(7_443), vip: Some("192.0.2.1"), vip_port: Some(8_443), ..Place::default() };
        let steps = crate::diagnosis::ALL.iter().flat_map(|rule| rule.next.iter().chain(rule.without_talos));
        let steps = Vec::from_iter(steps.map(|step| place.fill(step))).join("\n");
        assert!(steps.contains("https://ADDRESS:7443 ") && steps.contains("https://192.0.2.1:8443 "));
        for wrong in ["6443", "2379", "50000", "grep 192.0.2.1", "--name kube-vip"] {
            assert!(!steps.contains(wrong), "{wrong}");
        }
        let named = Place { vip: Some("api.example.org"), ..Place::default() };
        assert_eq!(named.fill("{vip} {vip-address}"), "api.example.org VIP");
    }

    #[test]
    fn a_name_does_not_stand_for_an_address() {
        assert_eq!(Place { node: Some("cp1"), ..Place::default() }.fill("-n {address}"), "-n ADDRESS-OF-cp1");
    }
}
