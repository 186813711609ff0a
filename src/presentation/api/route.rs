//! The route to a working API server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ClusterWithOperatingMode;

/// The route to a working API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Route")]
pub struct ApiRouteJson {
    /// The route goes directly to a node, bypassing the VIP.
    #[serde(rename = "direct")]
    pub bypasses_vip: bool,
    /// When the route became direct, in Unix milliseconds, or null if it is not direct or the time is unknown.
    #[serde(default)]
    #[serde(rename = "direct_since_ms")]
    pub vip_bypassed_since_ms: Option<i64>,
    /// The nodes whose API servers are ready, best first.
    #[serde(rename = "ready")]
    pub ready_apiservers: Vec<String>,
    /// The address of the first of them, such as `https://192.0.2.1:6443`.
    #[serde(default)]
    pub server: Option<String>,
    /// The flags that select the cluster in `kubectl`, each after a space.
    #[serde(skip)]
    pub kubectl_flags: String,
}

impl ApiRouteJson {
    /// Converts the engine's route.
    pub(crate) fn from_route(
        context: ClusterWithOperatingMode<'_>,
        route: &defib_engine::state::apiserver_route::ApiRoute,
    ) -> ApiRouteJson {
        let server = |node: &String| {
            let index = context.cluster.nodes.iter().position(|name| name == node)?;
            context.cluster.apiserver_addresses.get(index).map(|server| format!("https://{server}"))
        };
        ApiRouteJson {
            bypasses_vip: route.bypasses_vip,
            vip_bypassed_since_ms: route.bypasses_vip_since.map(|since| since.0),
            ready_apiservers: route.ready_apiserver_nodes.clone(),
            server: route.ready_apiserver_nodes.first().and_then(server),
            kubectl_flags: context.cluster.discovered_from.iter().map(|from| from.kubectl_flags.as_str()).collect(),
        }
    }

    /// Describes the first ready API server and how to use it.
    pub fn describe_apiserver_access(&self) -> Option<String> {
        let node = self.ready_apiservers.first()?;
        let command = self.direct_kubectl().map(|command| format!(" (`{command}`)"));
        Some(format!("{node}{}", command.unwrap_or_default()))
    }

    /// Returns `kubectl` with the flags that reach a ready API server directly.
    pub(crate) fn direct_kubectl(&self) -> Option<String> {
        let server = self.server.as_ref()?;
        let quote = if server.contains('[') { "'" } else { "" };
        Some(format!("kubectl{} -s {quote}{server}{quote}", self.kubectl_flags))
    }
}
