//! `defib init`: generates a working configuration, with comments on optional settings.
//!
//! Without a talosconfig, [`from_kubeconfig`] does the work. With one, the command never changes the cluster. The
//! setup is *guided* if it asks the questions in [`choices`], or if a flag answers one. Scripts rely on an unattended
//! setup without such flags doing no more than to write the configuration and the Kubernetes credential.
//!
//! See [`template`] for rendering the file and [`vip`] for VIP detection.

mod choices;
mod finish;
mod from_kubeconfig;
mod guided_talos;
mod kube_context;
mod setup_files;
mod talos_discovery;
mod template;
mod vip;

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use choices::{ChoiceArgs, SetupChoices};
use defib_clusters::client::config_file_credential::ConfigFileCredential;
use defib_clusters::client::talos::read_talosconfig_summary;
use defib_config::{KubeconfigUser, TalosCredential};
use defib_formats::yaml::YamlErrors;
use defib_system::private_files::random_name_suffix;
use kube_context::SelectedKubeContext;
use talos_discovery::discover_control_plane;
use template::{ConfigDraft, KubeApiAccess};

use super::confirmation::can_prompt;
use super::credentials::certificate_request::CertificateArgs;
use super::kubeconfig_args::{KubeconfigArgs, NodeArgument};
use super::{CliExit, build_tokio_runtime, format_error_chain, print_error, print_line, report_usage_error};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Use the default talosconfig, falling back to your kubeconfig\n  \
                  defib init\n\n  \
                  # Answer the questions in advance\n  \
                  defib init --yes --repairs ask --alert-url https://ntfy.example/ops\n\n  \
                  # Preview the setup for a cluster without Talos\n  \
                  defib init --no-talos --kubeconfig admin.conf --dry-run\n\n  \
                  # Use a different talosconfig, and also monitor the API servers\n  \
                  defib init --talosconfig FILE --kubeconfig FILE\n\n  \
                  # Query a specific Talos control plane node\n  \
                  defib init --endpoint 192.0.2.1\n\n  \
                  # Print the configuration instead of writing a file\n  \
                  defib init --context prod --output -\n\n\
                  On a terminal, defib asks for an alert URL, whether to repair, whether to set up node access, and \
                  whether to test the control plane's jobs. \
                  With --yes, or without a terminal, it only does what the flags ask for.\n\n\
                  Without a talosconfig, defib discovers the control plane with your kubeconfig (--kubeconfig, \
                  KUBECONFIG or ~/.kube/config), which needs cluster-admin access. It shows a plan and asks for \
                  confirmation. Then it creates read-only RBAC objects, and obtains its own certificate through a \
                  CertificateSigningRequest. Without a terminal, --yes or --dry-run is required.\n\n\
                  With a talosconfig, defib creates nothing in the cluster. If it asks the questions or a flag answers \
                  one, it makes its own credentials from an os:admin talosconfig. Otherwise it uses the talosconfig as \
                  it is, and --pki-dir, --dry-run, --yes and --days do not apply. defib reads the VIP from the \
                  kubeconfig's `server` field (--kubeconfig, or your default kubeconfig). Proxy and tunnel \
                  addresses are ignored. If no VIP is found there and the nodes have exactly one secondary IP address, \
                  defib uses that address. To also \
                  monitor the API servers of a Talos cluster, pass --kubeconfig; defib does not take credentials \
                  from your default kubeconfig.\n\nExit codes:\n  \
                  0  configuration written, or plan shown\n  \
                  2  usage error, or insufficient RBAC permissions\n  \
                  3  canceled, or the certificate request was denied\n  \
                  4  the cluster did not provide a working certificate, or the setup is incomplete")]
pub(super) struct InitArgs {
    /// Path to the talosconfig (default: TALOSCONFIG, then ~/.talos/config)
    #[arg(long, value_name = "FILE")]
    talosconfig: Option<PathBuf>,
    /// Ignore the default talosconfig, and generate defib.yaml from a kubeconfig
    #[arg(long, conflicts_with_all = ["talosconfig", "endpoints", "offline"])]
    no_talos: bool,
    /// talosconfig context to use, or kubeconfig context if there is no talosconfig (default: the current context)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Talos control plane node to query instead of the talosconfig endpoints (can be repeated)
    #[arg(short, long = "endpoint", value_name = "ADDRESS")]
    endpoints: Vec<String>,
    /// Path to a kubeconfig. On Talos, it must contain a client certificate, and defib uses the context named after the
    /// Talos cluster, or else the current context
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Output file, or `-` for stdout
    #[arg(short, long, value_name = "FILE", default_value = super::DEFAULT_CONFIG_FILE)]
    output: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    /// Use only the talosconfig and other local files; do not query nodes or DNS
    #[arg(long)]
    offline: bool,
    /// Address of a control plane node, if defib does not discover it (can be repeated)
    #[arg(long = "node", value_name = "ADDRESS", value_parser = NodeArgument::parse)]
    nodes: Vec<NodeArgument>,
    /// Directory for the key and the certificates (default: pki next to the output file)
    #[arg(long, value_name = "DIR")]
    pki_dir: Option<PathBuf>,
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    certificate: CertificateArgs,
    #[command(flatten)]
    choices: ChoiceArgs,
}

impl InitArgs {
    /// Whether the configuration goes to a file, and the nodes are queried.
    fn can_be_guided(&self) -> bool {
        self.output != Path::new("-") && !self.offline
    }

    fn may_prompt(&self) -> bool {
        self.can_be_guided() && !self.yes && !self.dry_run && can_prompt()
    }

    fn is_guided(&self) -> bool {
        self.may_prompt() || self.choices.has_any_answer()
    }
}

/// The JSON Schema written next to the configuration, for editor completion and validation.
const SCHEMA_FILE: &str = "defib.schema.json";

pub(super) fn main(args: &InitArgs) -> CliExit {
    if args.choices.has_any_answer() && !args.can_be_guided() {
        return report_usage_error(
            "--alert-url, --repairs, --node-access and --job-checks cannot be used with --offline or --output -",
        );
    }
    if args.is_guided() && !args.yes && !args.dry_run && !can_prompt() {
        return report_usage_error("cannot ask for confirmation without a terminal; use --dry-run or --yes");
    }
    let talosconfig = if args.no_talos { None } else { args.talosconfig.clone().or_else(default_talosconfig) };
    let Some(talosconfig) = talosconfig else { return init_without_talosconfig(args) };
    let has_setup_flag = args.yes || args.dry_run || args.pki_dir.is_some() || args.certificate.has_any_flag();
    if has_setup_flag && !args.is_guided() || !args.nodes.is_empty() {
        return report_usage_error(&format!(
            "--yes, --dry-run, --node, --pki-dir, --days and --timeout do not apply to the talosconfig {}. To make \
             credentials from it, add --repairs. To set up a cluster from a kubeconfig alone, use --no-talos",
            talosconfig.display()
        ));
    }
    if args.talosconfig.is_none() {
        let file = talosconfig.display();
        print_error(&format!("defib: using talosconfig {file} (for a cluster without Talos, add --no-talos)"));
    }
    match build_draft(args, talosconfig) {
        Ok(draft) if args.is_guided() => guided_talos::run(args, draft).unwrap_or_else(|exit| exit),
        Ok(draft) => write_config(args, &draft),
        Err(reason) => report_usage_error(&reason),
    }
}

fn init_without_talosconfig(args: &InitArgs) -> CliExit {
    let searched = "TALOSCONFIG is not set and ~/.talos/config does not exist";
    if args.offline || !args.endpoints.is_empty() {
        return report_usage_error(&format!(
            "no talosconfig found ({searched}). Specify one with --talosconfig FILE. If you do not use Talos, omit \
             --offline and --endpoint"
        ));
    }
    let kubeconfig = KubeconfigArgs {
        kubeconfig: args.kubeconfig.clone(),
        context: args.context.clone(),
        nodes: args.nodes.clone(),
    };
    if !args.no_talos
        && args.kubeconfig.is_none()
        && let Some(error) = kubeconfig.missing_kubeconfig_error()
    {
        return report_usage_error(&format!(
            "{error}, and no talosconfig either ({searched}). Pass --kubeconfig FILE or --talosconfig FILE"
        ));
    }
    from_kubeconfig::run(args, &kubeconfig).unwrap_or_else(|exit| exit)
}

/// Resolves a path relative to the user's home directory.
fn path_in_home_dir(file: &str) -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|home| !home.is_empty()).map(|home| Path::new(&home).join(file))
}

/// Returns the command that sets up a kubeconfig's cluster. Plain `init` prefers a talosconfig.
pub(super) fn init_subcommand_for_kubeconfig() -> &'static str {
    if default_talosconfig().is_some() { "init --no-talos" } else { "init" }
}

/// The talosconfig that `talosctl` would read.
pub(super) fn default_talosconfig() -> Option<PathBuf> {
    let from_env = std::env::var_os("TALOSCONFIG").filter(|file| !file.is_empty()).map(PathBuf::from);
    from_env.or_else(|| path_in_home_dir(".talos/config").filter(|file| !matches!(file.try_exists(), Ok(false))))
}

/// Returns a configuration with nothing but the nodes and this talosconfig.
pub(super) async fn render_minimal_config(talosconfig: PathBuf) -> Result<String, String> {
    let summary = read_talosconfig_summary(&talosconfig, None).map_err(|error| format_error_chain(&error))?;
    if summary.endpoints.is_empty() {
        return Err(format!("context {} has no endpoints; add a control plane node to it", summary.context));
    }
    let talos = TalosCredential { talosconfig_file: talosconfig, context: None };
    let offline = false;
    let control_plane = discover_control_plane(&summary.endpoints, &summary.default_nodes, &talos, offline).await?;
    let draft = ConfigDraft {
        cluster_name: summary.context,
        talos_credential: talos,
        control_plane: control_plane.truncate_to_limit(),
        vip: None,
        apiserver_access: None,
        issued_credential_lines: None,
        choices: SetupChoices::default(),
        config_dir: PathBuf::new(),
    };
    Ok(draft.render_yaml())
}

fn build_draft(args: &InitArgs, talosconfig: PathBuf) -> Result<ConfigDraft, String> {
    let summary =
        read_talosconfig_summary(&talosconfig, args.context.as_deref()).map_err(|error| format_error_chain(&error))?;
    let endpoints = if args.endpoints.is_empty() { &summary.endpoints } else { &args.endpoints };
    let nodes = if args.endpoints.is_empty() { summary.default_nodes.as_slice() } else { &[] };
    if endpoints.is_empty() {
        return Err(format!(
            "context {} has no endpoints; specify a control plane node with --endpoint ADDRESS",
            summary.context
        ));
    }
    let runtime = build_tokio_runtime().map_err(|_| "failed to start the async runtime".to_owned())?;
    let talos = TalosCredential { talosconfig_file: talosconfig, context: Some(summary.context.clone()) };
    let kubeconfig =
        args.kubeconfig.as_deref().map(|file| (file, kube_context::read_cluster_context(file, &summary.context)));
    let server = match &kubeconfig {
        Some((_, context)) => context.as_ref().ok().and_then(SelectedKubeContext::server_address_unless_proxied),
        None => kube_context::context_from_default_kubeconfigs(&summary.context)
            .and_then(|context| context.server_address_unless_proxied()),
    };
    let discovered = runtime.block_on(async {
        let control_plane = discover_control_plane(endpoints, nodes, &talos, args.offline).await?.truncate_to_limit();
        Ok::<_, String>((vip::detect_vip(server.as_ref(), &control_plane, &talos, args.offline).await, control_plane))
    });
    // A thread may still be blocked in a DNS lookup.
    runtime.shutdown_background();
    let (vip, control_plane) = discovered?;
    if let Some(vip) = &vip {
        print_error(&format!("defib: detected VIP {} ({})", vip.address, vip.detection_reason));
    }
    if !control_plane.talosconfig_hosts_that_may_be_nodes.is_empty() {
        let names = control_plane
            .talosconfig_hosts_that_may_be_nodes
            .iter()
            .map(|name| name.escape_debug().to_string())
            .collect::<Vec<_>>()
            .join(", ");
        print_error(&format!("defib: skipped {names}. Add each control plane node and its address under `nodes`"));
    }
    let apiserver_access = kubeconfig.map(|(file, context)| api_access(file, context)).transpose();
    let apiserver_access = apiserver_access.unwrap_or_else(|reason| {
        print_error(&format!("defib: API server monitoring was not configured ({reason})"));
        None
    });
    // Do not pin a sole context: its name contains the role, and a talosconfig for another role may replace the file.
    // Pin one of several, because talosctl may change the current context.
    let context_name = match &args.context {
        Some(name) => Some(name.clone()),
        None if summary.is_only_context => None,
        None => Some(summary.context.clone()),
    };
    let talos = TalosCredential { context: context_name, ..talos };
    Ok(ConfigDraft {
        cluster_name: summary.context,
        talos_credential: talos,
        control_plane,
        vip,
        apiserver_access,
        issued_credential_lines: None,
        choices: SetupChoices::default(),
        config_dir: output_dir(&args.output),
    })
}

/// Returns the absolute directory of the output file, or an empty path for stdout.
fn output_dir(output: &Path) -> PathBuf {
    if output == Path::new("-") {
        return PathBuf::new();
    }
    let Ok(absolute) = std::path::absolute(output) else { return PathBuf::new() };
    absolute.parent().map(Path::to_owned).unwrap_or_default()
}

/// Returns the user and server of a kubeconfig context, or the reason why defib cannot use it.
fn api_access(file: &Path, context: Result<SelectedKubeContext, YamlErrors>) -> Result<KubeApiAccess, String> {
    let SelectedKubeContext { name, server, .. } = context.map_err(|problems| {
        format_error_chain(&defib_clusters::client::config_file_credential::CredentialError::from(problems))
    })?;
    let user = KubeconfigUser { kubeconfig_file: file.to_owned(), context: Some(name) };
    match ConfigFileCredential::from_kubeconfig(&user).errors().first() {
        Some(error) => Err(format_error_chain(error)),
        None => Ok(KubeApiAccess { user, server: server.ok().flatten() }),
    }
}

fn write_config(args: &InitArgs, draft: &ConfigDraft) -> CliExit {
    let text = draft.render_yaml();
    if args.output == Path::new("-") {
        print_line(text.trim_end());
        return CliExit::Success;
    }
    let output = args.output.display();
    match write_atomically(&args.output, &with_schema_comment(&text), args.force) {
        Ok(()) => {
            let hint = if draft.control_plane.endpoint_that_listed_nodes.is_some() {
                "To check the cluster, run"
            } else {
                "Correct the node names, then run"
            };
            print_line(&format!("Wrote {output}. {hint}:\n  defib check --config {output}"));
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return report_usage_error(&format!(
                "{output} already exists; choose another file with --output, or use --force"
            ));
        }
        Err(error) => return report_usage_error(&format!("cannot write {output}: {error}")),
    }
    write_schema(&args.output);
    CliExit::Success
}

/// Prepends the comment with which editors find the schema.
fn with_schema_comment(config: &str) -> String {
    format!("# yaml-language-server: $schema={SCHEMA_FILE}\n{config}")
}

/// Writes the schema next to the configuration. An existing one is always replaced: it is generated and never edited.
fn write_schema(config_file: &Path) {
    let schema = config_file.with_file_name(SCHEMA_FILE);
    let overwrite = true;
    if let Err(error) = write_atomically(&schema, &format!("{:#}\n", defib_config::config_schema()), overwrite) {
        print_error(&format!("defib: cannot write the editor schema {} ({error})", schema.display()));
    }
}

/// Writes the whole file or nothing. On a full disk no partial file remains, and an existing file is preserved.
fn write_atomically(file: &Path, text: &str, overwrite: bool) -> std::io::Result<()> {
    // Mode 0644: the file contains no secret, and the daemon may run as another user.
    let write = |path: &Path| {
        let mut handle = OpenOptions::new().write(true).create_new(true).mode(0o644).open(path)?;
        let result = handle.write_all(text.as_bytes()).and_then(|()| handle.sync_all());
        result.inspect_err(|_| drop(std::fs::remove_file(path)))
    };
    match file.symlink_metadata() {
        Ok(metadata) if overwrite && metadata.is_file() => {
            let temp_path = file.with_file_name(format!(".defib-init-{}", random_name_suffix()));
            write(&temp_path)?;
            std::fs::rename(&temp_path, file).inspect_err(|_| drop(std::fs::remove_file(&temp_path)))
        }
        // A symlink or a terminal is written to, not replaced.
        Ok(_) if overwrite => OpenOptions::new().write(true).truncate(true).open(file)?.write_all(text.as_bytes()),
        _ => write(file),
    }
}
