//! The configuration of `check`, `audit`, `bundle` and `top` if there is only a kubeconfig, and that of `check`
//! if there is only a talosconfig.
//!
//! The discovered cluster is rendered as YAML and parsed, so it is validated like `defib.yaml`. It has no journal and
//! no playbooks.

use std::path::{Path, PathBuf};

use defib_clusters::discovery::{
    DiscoveredCluster, ENDPOINT_PSEUDO_NODE_NAME, EndpointOnlyReason, render_cluster_entry,
};
use defib_config::{Config, KubeconfigSelection, KubernetesCredential, UnvalidatedConfig};
use defib_presentation::api::{CheckReport, ClusterStateJson, HealthLevel};

use super::kubeconfig_args::KubeconfigArgs;
use super::{CliExit, build_tokio_runtime, init, print_error, report_usage_error};

/// No journal can exist below `/dev/null`, so none is read or created.
const NO_JOURNAL: &str = "/dev/null";

#[derive(Clone, Debug)]
pub(super) struct DiscoveredConfig {
    pub(super) config: Config,
    /// The command line that invokes defib for the same cluster.
    pub(super) command_prefix: String,
    /// What defib cannot see, and why.
    pub(super) notes: Vec<String>,
    /// Why defib can probe only the kubeconfig's server and no nodes.
    endpoint_only_reason: Option<EndpointOnlyReason>,
}

impl DiscoveredConfig {
    /// Discovers the cluster, and prints what was found to stderr. `cluster_flag` is the value of `--cluster`.
    pub(super) fn discover(args: &KubeconfigArgs, cluster_flag: Option<&str>) -> Result<DiscoveredConfig, CliExit> {
        if cluster_flag.is_some() {
            return Err(report_usage_error(
                "--cluster selects a cluster in defib.yaml; with a kubeconfig, use --context",
            ));
        }
        let runtime = build_tokio_runtime()?;
        let result = runtime.block_on(args.discover_cluster());
        // Does not wait for a DNS lookup that has timed out.
        runtime.shutdown_background();
        let (client, cluster) = result?;
        let notes = cluster.notes();
        print_error(&format!("defib: using context {} ({})", client.context_name(), cluster.summary()));
        notes.iter().for_each(|note| print_error(&format!("note: {note}")));
        Ok(DiscoveredConfig {
            config: build_config(&cluster, args.selection())?,
            command_prefix: args.command_prefix(),
            notes,
            endpoint_only_reason: cluster.endpoint_only_reason,
        })
    }

    pub(super) fn is_endpoint_only(&self) -> bool {
        self.endpoint_only_reason.is_some()
    }

    /// Makes the suggestions of a report work without `defib.yaml`.
    pub(super) fn adapt_suggestions_to_kubeconfig(&self, report: &mut CheckReport) {
        self.adapt_state_suggestions_to_kubeconfig(&mut report.state);
        let is_healthy = matches!(report.state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk);
        report.next_command_override = Some(if is_healthy && !self.is_endpoint_only() {
            (init::init_subcommand_for_kubeconfig(), "writes defib.yaml, for continuous monitoring and notifications")
        } else {
            ("top", "monitors the cluster live until you quit")
        });
        if self.is_endpoint_only() {
            report.missing_credentials.clear();
        }
    }

    /// Makes the suggestions of a state work without `defib.yaml`.
    pub(super) fn adapt_state_suggestions_to_kubeconfig(&self, state: &mut ClusterStateJson) {
        if let Some(reason) = self.endpoint_only_reason {
            replace_steps_for_endpoint(state, reason);
        }
        // A restore plan compares the members' data, which requires an etcd credential.
        state.etcd_restore_plan = None;
    }
}

/// Discovers the nodes as `defib init` does, and prints what was found to stderr.
pub(super) async fn from_talosconfig(talosconfig: PathBuf, cluster_flag: Option<&str>) -> Result<Config, CliExit> {
    if cluster_flag.is_some() {
        return Err(report_usage_error("--cluster selects a cluster in defib.yaml, and there is no defib.yaml"));
    }
    print_error(&format!("defib: using talosconfig {}", talosconfig.display()));
    parse_config(&init::render_minimal_config(talosconfig).await.map_err(|reason| report_usage_error(&reason))?)
}

pub(super) fn is_discovered(config: &Config) -> bool {
    config.journal_dir == Path::new(NO_JOURNAL)
}

fn parse_config(text: &str) -> Result<Config, CliExit> {
    let text = format!("journal: {NO_JOURNAL}\n{text}");
    UnvalidatedConfig::new(Path::new("discovered"), &text).into_validated().map_err(|problems| {
        print_error(&format!("defib: the discovered cluster is not a valid configuration\n{text}{problems}"));
        CliExit::StateUnknown
    })
}

fn build_config(cluster: &DiscoveredCluster, selection: KubeconfigSelection) -> Result<Config, CliExit> {
    let mut config = parse_config(&format!("mode: observe\nclusters:\n{}", render_cluster_entry(cluster)))?;
    let selection = KubeconfigSelection {
        is_endpoint_only: cluster.endpoint_only_reason.is_some(),
        has_managed_control_plane: cluster.is_managed(),
        ..selection
    };
    for entry in &mut config.clusters {
        entry.kubernetes_credential = Some(KubernetesCredential::KubectlContext(selection.clone()));
        // The YAML has short names, but leases, pods and printed commands need the Node's full name.
        for (node, discovered) in entry.nodes.iter_mut().zip(cluster.probed_nodes()) {
            node.name.clone_from(&discovered.name);
        }
    }
    Ok(config)
}

/// Replaces the cause and the steps that treat the kubeconfig's server as a node that an operator can log in to.
fn replace_steps_for_endpoint(state: &mut ClusterStateJson, reason: EndpointOnlyReason) {
    for finding in state.open_findings.iter_mut().filter(|finding| finding.key.scope == ENDPOINT_PSEUDO_NODE_NAME) {
        finding.next_steps.clear();
    }
    let Some(root) = state.root_cause.as_ref().filter(|root| root.scope == ENDPOINT_PSEUDO_NODE_NAME) else { return };
    if let Some(finding) = state.open_findings.iter().find(|finding| finding.key == *root) {
        state.headline.cause_description =
            Some(format!("not visible behind the API endpoint ({})", finding.evidence).into());
        state.headline.cause_text_parts = None;
        state.headline.cause_confidence = None;
    }
    let step = match reason {
        EndpointOnlyReason::ManagedCluster(_) | EndpointOnlyReason::HostedControlPlane => {
            "Check the cluster in your provider's console, and that this host is allowed to reach its endpoint."
        }
        EndpointOnlyReason::Proxy(_) => {
            "Check the proxy, or bypass it with a kubeconfig that points to the cluster directly."
        }
        EndpointOnlyReason::NodesUnreachable => {
            "Run defib on a host that can reach the control plane nodes, or pass a reachable address for each node: \
             `defib check --node ADDRESS`."
        }
        EndpointOnlyReason::UnverifiedTls
        | EndpointOnlyReason::NodeListForbidden
        | EndpointOnlyReason::ApiUnavailable => {
            "Probe the control plane nodes directly, with one --node for each: `defib check --node ADDRESS`."
        }
    };
    state.headline.next_steps = vec![step.into()];
}
