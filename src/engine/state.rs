//! What the engine knows about a cluster: the latest observations, their recent history, and queries over both.

pub mod apiserver_exits;
pub(crate) mod apiserver_failures;
pub mod etcd_access;
pub(crate) mod member_liveness;
pub mod membership;
pub mod pod_start_failures;
pub(crate) mod probe_lookup;
pub mod quantile;
pub mod route;
pub mod store;
pub mod view;
pub mod window;
