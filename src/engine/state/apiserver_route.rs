//! The route to the API servers: through the VIP, or direct while the VIP is down.
//!
//! The route is chosen in `cluster` and used by `api_fallback`.

use std::time::Duration;

use crate::observation::NodeName;
use crate::time::{HumanDuration, UnixMs};

/// The VIP must have worked for this long before the route returns to it. kube-vip's lease may move the VIP once more
/// within 17 s.
pub const VIP_FAILBACK_DELAY: Duration = Duration::from_secs(30);

/// How to reach the API servers at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiRoute {
    /// The VIP is down, so clients connect directly to the first of `ready_apiserver_nodes`. Stays set while no API
    /// server is ready, because there is no better route then.
    pub bypasses_vip: bool,
    /// `None` if the route uses the VIP, or an earlier process did not record the time.
    pub bypasses_vip_since: Option<UnixMs>,
    /// The API servers that are ready, the best first.
    pub ready_apiserver_nodes: Vec<NodeName>,
    /// API servers that were ready but failed the last probe and have no finding yet. Not written to the journal.
    pub nodes_failing_last_probe: Vec<NodeName>,
}

impl ApiRoute {
    /// Describes the route for `status`.
    pub fn describe(&self) -> String {
        match (self.bypasses_vip, self.ready_apiserver_nodes.split_first()) {
            (true, Some((first, _))) => {
                format!("direct to {first} until the VIP has been healthy for {}", HumanDuration(VIP_FAILBACK_DELAY))
            }
            (true, None) => "direct, but no API server is ready".to_owned(),
            (false, Some((first, []))) => format!("configured endpoint; fallback is {first}"),
            (false, Some((first, others))) => {
                format!("configured endpoint; fallback is {first}, then {}", others.join(", "))
            }
            (false, None) => "configured endpoint; no API server is known to be ready".to_owned(),
        }
    }
}
