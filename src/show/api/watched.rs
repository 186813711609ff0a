//! The facts about a watched cluster that come from its configuration.

use defib_engine::diagnosis::TemplateVars;
use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;

/// The facts about a watched cluster that its configuration fixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watched {
    /// Its name.
    pub name: String,
    /// Its nodes, in the configuration's order.
    pub nodes: Vec<String>,
    /// Their addresses, in the same order.
    pub addresses: Vec<String>,
    /// Where their API servers listen, in the same order.
    pub servers: Vec<String>,
    /// Its VIP; none: it has no VIP.
    pub vip: Option<String>,
    /// Its machines run Talos, judging by its credentials.
    pub talos: bool,
    /// The playbooks that may run in mode act.
    pub armed: Vec<String>,
    /// Other clusters are watched, too, so some commands must name this one.
    pub beside: bool,
    /// Whom to call.
    pub owner: Option<String>,
    /// Where its own instructions are.
    pub runbook: Option<String>,
}

impl Watched {
    pub(super) fn address(&self, node: &str) -> Option<&str> {
        self.addresses.get(self.nodes.iter().position(|name| name == node)?).map(String::as_str)
    }

    /// What the configuration says of a rule's placeholders. `addresses`: all of them, with commas.
    pub(crate) fn place<'a>(&'a self, node: Option<&'a str>, addresses: &'a str) -> TemplateVars<'a> {
        TemplateVars {
            node,
            address: node.and_then(|node| self.address(node)),
            addresses: Some(addresses).filter(|all| !all.is_empty()),
            port: self.servers.first().and_then(|server| split_port(server).1),
            vip: self.vip.as_deref().map(|vip| split_port(vip).0),
            vip_port: self.vip.as_deref().and_then(|vip| split_port(vip).1),
            ..TemplateVars::default()
        }
    }

    /// The control plane endpoint with the port that defib probes.
    pub(super) fn endpoint(&self, status: &ClusterStatus) -> Option<String> {
        let vip = self.vip.as_deref()?;
        Some(status.load_balancer_port.map_or_else(|| vip.to_owned(), |port| format!("{}:{port}", split_port(vip).0)))
    }

    /// The cluster with the program's mode: texts depend on both.
    pub fn about(&self, mode: OperatingMode) -> About<'_> {
        About { watched: self, mode }
    }
}

fn split_port(address: &str) -> (&str, Option<u16>) {
    address.rsplit_once(':').map_or((address, None), |(host, port)| (host, port.parse().ok()))
}

/// A cluster that a text is about, and the mode of the whole program.
#[derive(Clone, Copy, Debug)]
pub struct About<'a> {
    pub(crate) watched: &'a Watched,
    pub mode: OperatingMode,
}

/// The commands that are about one cluster. With several clusters they need its name.
const OF_ONE: [&str; 4] = ["ack", "approve", "recover", "snapshot"];

impl About<'_> {
    /// Completes a command so that it works as typed: adds the cluster's name if the command needs it.
    pub(crate) fn command(&self, command: &str) -> String {
        let mut words = command.split(' ');
        let of_one = words.next() == Some("defib") && words.next().is_some_and(|word| OF_ONE.contains(&word));
        let lacks = self.watched.beside && of_one && !words.any(|word| word == "--cluster");
        if lacks { format!("{command} --cluster {}", self.watched.name) } else { command.to_owned() }
    }

    /// Completes the commands in a text. They are in backticks.
    pub(crate) fn typed(&self, text: &str) -> String {
        let parts = text.split('`').enumerate();
        let parts = parts.map(|(at, part)| if at % 2 == 1 { self.command(part) } else { part.to_owned() });
        parts.collect::<Vec<_>>().join("`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_work_as_typed_where_several_clusters_are_watched() {
        let one = Watched { name: "prod".to_owned(), ..Watched::default() };
        let several = Watched { beside: true, ..one.clone() };
        let typed = |watched: &Watched, text: &str| watched.about(OperatingMode::Ask).typed(text);
        assert_eq!(
            typed(&several, "Run `defib snapshot`, or `defib check`."),
            "Run `defib snapshot --cluster prod`, or `defib check`."
        );
        assert_eq!(typed(&several, "`defib ack --cluster prod --node a`"), "`defib ack --cluster prod --node a`");
        assert_eq!(typed(&one, "`defib snapshot`"), "`defib snapshot`");
    }
}
