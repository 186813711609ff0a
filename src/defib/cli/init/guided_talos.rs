//! `defib init` with questions on Talos. An `os:admin` talosconfig is used once, to make defib's own credentials.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::talos::{ConfigFileCredential, TalosClient, read_talos_access_level};
use defib_config::TalosCredential;
use defib_engine::observation::{NodeAccessLevel, NodeProgram};
use defib_engine::platform::talos::role_name;
use defib_transport::credential_cache::CredentialCache;

use super::super::confirmation::ask_to_continue;
use super::super::credentials::issue::issue_from_talos_secrets;
use super::super::invocation::program_name;
use super::super::{CliExit, build_tokio_runtime, print_error, print_line, report_usage_error, shell_quote};
use super::choices::Repairs;
use super::setup_files::{CREDENTIAL_FILE_NAMES, ETCD_FILE_NAMES, SetupFiles};
use super::template::ConfigDraft;
use super::{InitArgs, write_schema};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const TALOSCONFIG_NAME: &str = "talosconfig";

pub(super) fn run(args: &InitArgs, mut draft: ConfigDraft) -> Result<CliExit, CliExit> {
    if args.choices.has_asked_for_job_checks() {
        return Err(report_usage_error(
            "with a talosconfig, this command changes nothing in the cluster. Omit --job-checks, and run `defib \
             credentials job-checks` afterwards",
        ));
    }
    let admin = draft.talos_credential.clone();
    let is_admin = read_talos_access_level(&admin) == Some(NodeAccessLevel::Admin);
    let endpoint = draft.control_plane.endpoint_that_listed_nodes.filter(|_| is_admin);
    if is_admin && endpoint.is_none() {
        print_error("defib: no node responded, so defib cannot make its credentials; nothing was changed");
        return Err(CliExit::StateUnknown);
    }
    let mut files = SetupFiles::new(args);
    files.credential_names.clear();
    if is_admin {
        files.credential_names = [&CREDENTIAL_FILE_NAMES[..], &ETCD_FILE_NAMES, &[TALOSCONFIG_NAME]].concat();
        let talosconfig_file = files.pki_dir.join(TALOSCONFIG_NAME);
        draft.talos_credential = TalosCredential { talosconfig_file, context: None };
        draft.issued_credential_lines = Some(files.credential_lines());
    }
    files.check_writable().map_err(|reason| report_usage_error(&reason))?;
    let supports_ssh = false;
    draft.choices = args.choices.ask(args.may_prompt(), supports_ssh)?;
    if draft.choices.repairs != Repairs::Off && uses_kube_vip(&draft, &admin)? {
        draft.choices.kube_vip_playbooks = &["revive-vip"];
    }
    files.alert_file = draft.choices.alert_file(&args.output);
    files.check_writable().map_err(|reason| report_usage_error(&reason))?;
    let access =
        if draft.choices.repairs == Repairs::Off { NodeAccessLevel::Read } else { NodeAccessLevel::RestartAndReboot };
    print_plan(args, &draft, &files, endpoint.map(|_| access));
    if args.dry_run {
        print_line("Dry run; nothing was changed.");
        return Ok(CliExit::Success);
    }
    if !args.yes && !ask_to_continue() {
        print_error("defib: canceled; nothing was changed");
        return Err(CliExit::Blocked);
    }
    let credentials = endpoint.map(|endpoint| make_credentials(args, &admin, endpoint, access)).transpose()?;
    let credentials = Vec::from_iter(credentials.iter().flatten().map(String::as_str));
    files.write_all(&draft.render_yaml(), &credentials).map_err(|reason| report_usage_error(&reason))?;
    write_schema(&args.output);
    print_line(&format!("Wrote {}.", args.output.display()));
    if is_admin {
        print_line("To let defib read nodes and leases, and test tokens and scheduling, run with an admin kubeconfig:");
        print_line(&format!("  {} credentials rbac | kubectl apply -f -", program_name()));
        print_line(&format!("  {} --config {} credentials job-checks", program_name(), shell_quote(&args.output)));
    }
    Ok(super::finish::finish_setup(args, &draft.choices))
}

fn uses_kube_vip(draft: &ConfigDraft, talos: &TalosCredential) -> Result<bool, CliExit> {
    let Some(endpoint) = draft.vip.as_ref().and(draft.control_plane.endpoint_that_listed_nodes) else {
        return Ok(false);
    };
    let containers = build_tokio_runtime()?.block_on(async {
        let credential = Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(talos)));
        TalosClient::new(credential, endpoint).kube_system_containers(CALL_TIMEOUT).await
    });
    Ok(containers.iter().flatten().any(|container| container.name == NodeProgram::KubeVip.name()))
}

/// `access` is that of the new talosconfig, if one is made.
fn print_plan(args: &InitArgs, draft: &ConfigDraft, files: &SetupFiles, access: Option<NodeAccessLevel>) {
    print_line(&draft.render_yaml());
    if let Some(access) = access {
        print_line(&format!(
            "With your talosconfig, defib will make these, valid for {}:",
            args.certificate.describe_validity()
        ));
        print_line(&format!("  a talosconfig with the role {}", role_name(access)));
        print_line("  a Kubernetes certificate that can only read health and metrics");
        print_line("  a certificate with FULL access to etcd");
        print_line("It reads the CA keys for that, and saves neither them nor your own credential.");
    }
    print_line("Nothing changes in the cluster. On this host, defib will:");
    files.describe_writes().iter().chain(&draft.choices.describe()).for_each(|line| print_line(line));
}

/// Returns the files' contents, in the order of their names.
fn make_credentials(
    args: &InitArgs,
    admin: &TalosCredential,
    endpoint: SocketAddr,
    access: NodeAccessLevel,
) -> Result<Vec<String>, CliExit> {
    let group = None;
    let validity = args.certificate.options(group).validity;
    let responses = build_tokio_runtime()?.block_on(async {
        let credential = Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(admin)));
        let client = TalosClient::new(credential, endpoint);
        let secrets = client.root_secrets(CALL_TIMEOUT).await?;
        client.generate_talosconfig(access, validity, CALL_TIMEOUT).await.map(|talosconfig| (secrets, talosconfig))
    });
    let origin = PathBuf::from(format!("the secrets of {endpoint}"));
    let issue = |(secrets, talosconfig): (String, String)| {
        let contents = issue_from_talos_secrets(Path::new(&origin), &secrets, args.certificate.days())?;
        Ok([contents, vec![talosconfig]].concat())
    };
    responses.map_err(|error| error.to_string()).and_then(issue).map_err(|reason| {
        print_error(&format!("defib: cannot make the credentials with {endpoint} ({reason}); nothing was changed"));
        CliExit::StateUnknown
    })
}
