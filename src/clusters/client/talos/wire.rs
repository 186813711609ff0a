//! Talos's messages and its services, generated from `machine.proto` and `state.proto`.

#![expect(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

mod machine {
    tonic::include_proto!("machine");
}

pub mod state {
    tonic::include_proto!("cosi.resource");
}

pub use machine::*;
