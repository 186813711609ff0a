//! Reports the privileges that defib's tokens lack.

use std::time::Duration;

use defib_engine::observation::UnknownStateCause;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::api::{ProxmoxClient, READ_TOKEN_ROLE, WRITE_TOKEN_ROLE};

/// Proxmox answers a wrong token only after 3 s, and both tokens are checked one after the other.
const PERMISSIONS_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a message for each missing privilege. An unresponsive Proxmox or a rejected token is reported by a finding
/// instead.
pub(super) async fn find_missing_privileges(
    client: &ProxmoxClient,
    settings: &defib_config::HypervisorConfig,
    vm_ids: &[u64],
) -> Vec<String> {
    let Ok(permissions) = client.token_permissions(StallExcludingInstant::now() + PERMISSIONS_TIMEOUT).await else {
        return Vec::new();
    };
    let defib_config::HypervisorConfig { name, proxmox } = settings;
    let describe = |token: &str, missing: Vec<&str>, path: &str| {
        let missing = missing.join(" and ");
        if missing.is_empty() {
            return None;
        }
        Some(format!(
            "token {token} for {name} is missing {missing} on {path}. Run `defib credentials proxmox` for the \
             commands that fix this"
        ))
    };
    let mut messages = Vec::from_iter(describe(
        &proxmox.read_token.id,
        permissions.read_token.missing_privileges(READ_TOKEN_ROLE, "/"),
        "/",
    ));
    if let Some(token) = &proxmox.write_token
        && let Some(write_token_permissions) = &permissions.write_token
    {
        match write_token_permissions {
            Ok(write_token_permissions) => {
                let paths = vm_ids.iter().map(|id| format!("/vms/{id}"));
                messages.extend(paths.filter_map(|path| {
                    describe(&token.id, write_token_permissions.missing_privileges(WRITE_TOKEN_ROLE, &path), &path)
                }));
            }
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))) => {}
            Err(error) => messages.push(format!("cannot use token {} for {name}: {error}", token.id)),
        }
    }
    messages
}
