//! Rewrites the troubleshooting steps whose commands need a port that defib has just seen fail.
//!
//! Works on the templates of all rules, because a command's binary and address placeholder show which port it needs.

use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::NodeName;

const TALOS_REBOOT_COMMAND: &str = ": `talosctl -n {address} reboot`";
const REBOOT_WITHOUT_TALOS: &str = " (use its console or hypervisor)";
/// The beginnings of the sentences that only explain the result of the preceding command.
const RESULT_EXPLANATIONS: [&str; 3] = ["If that works", "Look for large numbers", "If a process"];
/// The beginning of a step that already says that etcd must be running.
const AFTER_ETCD_STARTS: &str = "When etcd is running";
/// These run in a shell on the node, unless the step names its hypervisor host.
const SHELL_COMMANDS: [&str; 8] =
    ["`journalctl ", "`systemctl ", "crictl ", "`kubeadm ", "`tail ", "`df ", "`ps ", "`ss "];

/// Returns the commands of a step, which are in backticks.
pub(super) fn commands_in(step: &str) -> impl Iterator<Item = &str> {
    step.split('`').skip(1).step_by(2)
}

/// Whether a command of the step runs `program`, with arguments that start with `arguments`.
pub(super) fn has_command(step: &str, program: &str, arguments: &str) -> bool {
    let mut commands = commands_in(step).filter_map(|command| command.split_once(' '));
    commands.any(|(name, rest)| name == program && rest.starts_with(arguments))
}

/// Which ports of a cluster are down, for the steps of one finding.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeReachability<'a> {
    pub(super) status: &'a ClusterStatus,
    /// The finding's node.
    pub(super) node: Option<&'a NodeName>,
}

impl NodeReachability<'_> {
    /// Whether the node's Talos API or SSH port is down.
    pub(super) fn is_talos_or_ssh_down(self, node: &NodeName) -> bool {
        self.has_condition(Some(node), ObservedNodeCondition::NodeAccessDown)
    }

    /// Counts the node's ports for node access, etcd and the API server that are down.
    pub(super) fn unreachable_service_count(self, node: &NodeName) -> usize {
        let conditions = [
            ObservedNodeCondition::NodeAccessDown,
            ObservedNodeCondition::EtcdPortDown,
            ObservedNodeCondition::ApiserverPortDown,
        ];
        conditions.into_iter().filter(|condition| self.has_condition(Some(node), *condition)).count()
    }

    fn has_condition(self, node: Option<&NodeName>, condition: ObservedNodeCondition) -> bool {
        let metrics = node.and_then(|node| self.status.node_metrics.get(node));
        metrics.is_some_and(|metrics| metrics.observed_node_conditions.contains(&condition))
    }

    /// Whether the port is down on every node that has it.
    fn is_down_everywhere(self, condition: ObservedNodeCondition) -> bool {
        let nodes = self.status.node_metrics.keys().filter(|node| match condition {
            ObservedNodeCondition::ApiserverPortDown => self.status.topology.runs_apiserver(node),
            ObservedNodeCondition::EtcdPortDown => self.status.topology.runs_etcd(node),
            _ => true,
        });
        nodes.map(|node| self.has_condition(Some(node), condition)).min() == Some(true)
    }

    /// Returns the step templates with every command rerouted, replaced or postponed if its port is down.
    pub(super) fn avoid_unreachable_services(self, templates: &[&str]) -> Vec<String> {
        let mut steps: Vec<String> = Vec::new();
        for template in templates {
            let mut step = self.replace_unusable_commands(&self.reroute(template));
            // The rest of such a step refers to the command that was replaced.
            let first_sentence = template.split(". ").next().unwrap_or_default();
            if self
                .alternative_to(first_sentence)
                .is_some_and(|text| steps.iter().any(|earlier| earlier.contains(text)))
            {
                continue;
            }
            if let Some(note) = self.precondition(&step)
                && !steps.iter().any(|earlier| earlier.starts_with(note))
            {
                step = format!("{note} {step}");
            }
            if !steps.iter().any(|earlier| earlier.contains(&step)) {
                steps.push(step);
            }
        }
        steps
    }

    fn reroute(self, template: &str) -> String {
        let mut step = template.to_owned();
        if self.has_condition(self.node, ObservedNodeCondition::NodeAccessDown) {
            step = step.replace(TALOS_REBOOT_COMMAND, REBOOT_WITHOUT_TALOS);
        }
        // The operator's kubeconfig may point to the VIP or to the failed node.
        let may_miss_apiserver = self.is_down_everywhere(ObservedNodeCondition::VipPortDown)
            || self.has_condition(self.node, ObservedNodeCondition::ApiserverPortDown);
        if may_miss_apiserver
            && !self.status.api_route.ready_apiserver_nodes.is_empty()
            && !has_command(&step, "kubectl", "-s")
        {
            step = step.replace("`kubectl ", "`kubectl -s https://{ready}:{port} ");
        }
        step
    }

    /// Replaces the first sentence with an unusable command, and removes the later ones that have one or that
    /// explain its result.
    fn replace_unusable_commands(self, step: &str) -> String {
        let mut sentences = step.strip_suffix('.').unwrap_or(step).split(". ");
        let mut kept = Vec::new();
        for sentence in sentences.by_ref() {
            let alternative = self.alternative_to(sentence);
            kept.push(alternative.unwrap_or(sentence));
            if alternative.is_some() {
                break;
            }
        }
        let explains_result = |rest: &str| RESULT_EXPLANATIONS.iter().any(|start| rest.starts_with(start));
        kept.extend(sentences.filter(|rest| self.alternative_to(rest).is_none() && !explains_result(rest)));
        kept.join(". ") + "."
    }

    /// Returns what to do instead, or `None` if the sentence's commands can work.
    fn alternative_to(self, sentence: &str) -> Option<&'static str> {
        let uses = |program, arguments| has_command(sentence, program, arguments);
        let holder = self.status.vip_holder.as_ref();
        if uses("talosctl", "-n {address} ") && self.has_condition(self.node, ObservedNodeCondition::NodeAccessDown) {
            Some("The Talos API on {node} is not responding, so check the node's console for errors")
        } else if uses("talosctl", "-n {holder} ") && self.has_condition(holder, ObservedNodeCondition::NodeAccessDown)
        {
            Some("The Talos API on {holder} is not responding, so check that node's console for errors")
        } else if (uses("talosctl", "-n ") || uses("talosctl", "-e "))
            && self.is_down_everywhere(ObservedNodeCondition::NodeAccessDown)
        {
            Some("No Talos API is responding, so check the node consoles and any firewall between defib and the nodes")
        } else if uses("kubectl", "-s https://{address}:")
            && self.has_condition(self.node, ObservedNodeCondition::ApiserverPortDown)
        {
            Some("The API server on {node} is not responding, so check its logs on the node")
        } else if uses("kubectl", "")
            && !self.status.is_own_network_down
            && self.is_down_everywhere(ObservedNodeCondition::ApiserverPortDown)
        {
            Some("No API server is responding, so check the control plane logs directly on the nodes")
        } else {
            None
        }
    }

    /// Returns where or when the step's commands can work, if not as usual.
    fn precondition(self, step: &str) -> Option<&'static str> {
        let needs_etcd = ["`etcdctl", "} etcd status`", "} etcd members`", "} etcd defrag`", "`defib snapshot"]
            .iter()
            .any(|command| step.contains(command));
        let needs_shell = SHELL_COMMANDS.iter().any(|command| step.contains(command)) && !step.contains("-host}");
        if needs_etcd && self.is_down_everywhere(ObservedNodeCondition::EtcdPortDown) {
            (!step.starts_with(AFTER_ETCD_STARTS)).then_some("No etcd member is responding, so get one running first.")
        } else if needs_etcd
            && !has_command(step, "defib", "")
            && !step.contains("{other}")
            && self.has_condition(self.node, ObservedNodeCondition::EtcdPortDown)
        {
            Some("etcd on {node} is not responding, so use another member or get this member running first.")
        } else if needs_shell && self.has_condition(self.node, ObservedNodeCondition::NodeAccessDown) {
            Some("defib cannot reach {node} over SSH, so use the node's console.")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use defib_engine::diagnosis::{ALL_RULES, ClusterEnvironment, TemplateVars};
    use defib_engine::interface::status::NodeMetrics;

    /// Returns each step of each rule for cp1, before and after the adaptation. `down_nodes` have all ports down.
    fn adapt_all_steps(down_nodes: &[&str]) -> Vec<(&'static str, String)> {
        use ObservedNodeCondition::{ApiserverPortDown, EtcdPortDown, NodeAccessDown};
        let mut status = ClusterStatus::default();
        for node in ["cp1", "cp2"] {
            let mut metrics = NodeMetrics::default();
            if down_nodes.contains(&node) {
                metrics.observed_node_conditions = vec![NodeAccessDown, ApiserverPortDown, EtcdPortDown];
            } else {
                status.api_route.ready_apiserver_nodes.push(node.to_owned());
            }
            status.node_metrics.insert(node.to_owned(), metrics);
        }
        let reachability = NodeReachability { status: &status, node: status.node_metrics.keys().next() };
        let mut templates = std::collections::BTreeSet::new();
        for environment in ClusterEnvironment::all() {
            for rule in ALL_RULES {
                for observed_node_conditions in rule.condition_sets_for_step_variants() {
                    templates.extend(
                        rule.next_steps(environment, &TemplateVars { observed_node_conditions, ..Default::default() }),
                    );
                }
            }
        }
        templates
            .into_iter()
            .map(|template| (template, reachability.avoid_unreachable_services(&[template]).concat()))
            .collect()
    }

    #[test]
    fn steps_are_unchanged_while_all_ports_work() {
        for (template, step) in adapt_all_steps(&[]) {
            assert_eq!(template, step);
        }
    }

    #[test]
    fn no_command_connects_to_a_failed_node() {
        for (_, step) in adapt_all_steps(&["cp1"]) {
            for command in ["`talosctl -n {address}", "-s https://{address}", "`kubectl get", "`kubectl -n"] {
                assert!(!step.contains(command), "{step}");
            }
            assert!(!step.contains("`etcdctl") || step.contains("use another member"), "{step}");
        }
    }

    #[test]
    fn result_explanations_are_removed_with_their_command() {
        let steps = adapt_all_steps(&["cp1", "cp2"]);
        for start in RESULT_EXPLANATIONS {
            assert!(steps.iter().any(|(template, step)| template.contains(start) && !step.contains(start)), "{start}");
        }
    }

    #[test]
    fn no_command_connects_to_a_cluster_whose_ports_are_all_down() {
        for (_, step) in adapt_all_steps(&["cp1", "cp2"]) {
            assert!(!step.contains("`talosctl -"), "{step}");
            assert!(!step.contains("`kubectl ") || step.contains("another host"), "{step}");
        }
    }
}
