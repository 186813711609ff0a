//! One module per protocol. Each has a function that takes a client and a timeout, and returns the outcome.
//!
//! A probe converts the client's response into an outcome. It never returns an error: remote failures and local
//! failures are both observations. Scheduling is in `scheduler`, and diagnosis is in the engine.

pub mod apiserver;
pub mod client_credentials;
pub mod etcd;
pub mod etcd_metrics;
pub mod local_etcd_snapshots;
pub mod own_connectivity;
pub mod received_node_logs;
pub mod serving_certificates;
pub mod tcp_port;
pub mod vip;
