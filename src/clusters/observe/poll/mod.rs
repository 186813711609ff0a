//! One file a protocol. All have the same signature: they take a client, a kind and a deadline, and return what was
//! seen.
//!
//! A poll gives the client's answer its meaning. It never fails: a remote failure is an observation, and so is a
//! missing answer for a reason on defib's side. Not here: when to ask (`schedule`), and what follows (the engine).

pub mod apiserver;
pub mod canary;
pub mod certificates;
pub mod credentials;
pub mod etcd;
pub mod etcd_metrics;
pub mod logs;
pub mod port;
pub mod snapshots;
pub mod talos;
pub mod vip;
