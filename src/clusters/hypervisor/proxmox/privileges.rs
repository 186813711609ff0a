//! Which privileges defib's tokens lack.

use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_config as config;
use defib_engine::observation::UnknownCause;

use super::api::{ACT, Proxmox, WATCH};
use crate::client::Trouble;

/// Proxmox answers a wrong token only after 3 s, and both tokens are checked one after the other.
const WITHIN: Duration = Duration::from_secs(10);

/// A sentence for each. If Proxmox does not answer, or refuses a token, a finding reports it.
pub(super) async fn missing(client: &Proxmox, configured: &config::HypervisorConfig, vms: &[u64]) -> Vec<String> {
    let Ok((watch, act)) = client.rights(AwakeInstant::now() + WITHIN).await else { return Vec::new() };
    let config::HypervisorConfig { name, proxmox } = configured;
    let sentence = |token: &str, lacks: Vec<&str>, path: &str| {
        let lacks = lacks.join(" and ");
        (!lacks.is_empty()).then(|| {
            format!("the token {token} for {name} lacks {lacks} on {path}. `defib credentials proxmox` prints the commands that add it")
        })
    };
    let mut all = Vec::from_iter(sentence(&proxmox.read_token.id, watch.lacks(WATCH, "/"), "/"));
    for (token, act) in proxmox.write_token.iter().zip(&act) {
        match act {
            Ok(act) => {
                let paths = vms.iter().map(|id| format!("/vms/{id}"));
                all.extend(paths.filter_map(|path| sentence(&token.id, act.lacks(ACT, &path), &path)));
            }
            Err(Trouble::Unknown(UnknownCause::Unauthorized(_))) => {}
            Err(trouble) => all.push(format!("the token {} for {name} cannot be used: {trouble}", token.id)),
        }
    }
    all
}
