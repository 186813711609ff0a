//! Recognizes the Talos errors that mean a request was rejected and nothing changed.
//!
//! All plain Talos errors have the code *Unknown*, whether the request was rejected or failed halfway. Only the message
//! distinguishes them. These are the messages of Talos 1.11 to 1.13 for mutating calls (`system.go`,
//! `v1alpha1_server.go`). Any other message proves nothing: a restart is a stop and a start, and may have failed
//! between the two.

use defib_engine::observation::{ProbeFailure, UnknownStateCause};
use defib_transport::ProbeError;
use tonic::Code;

/// Status codes that reject the request itself.
const REFUSAL_CODES: [Code; 4] = [Code::InvalidArgument, Code::NotFound, Code::FailedPrecondition, Code::Unimplemented];

/// The prefix and suffix of each refusal message. A name comes between them.
const REFUSAL_MESSAGES: [(&str, &str); 9] = [
    ("service \"", "\" not defined"),
    ("service \"", "\" doesn't support start operation via API"),
    ("service \"", "\" doesn't support stop operation via API"),
    ("service \"", "\" doesn't support restart operation via API"),
    ("container \"", "\" not found"),
    ("CRI inspector is supported only for K8s namespace", ""),
    ("failed to get volume status with label \"", ""),
    ("failed to reset: volume \"", "\" is not located"),
    ("reset failed: invalid input", ""),
];

/// Returns whether Talos refused the request without doing anything.
pub(super) fn is_refusal(error: &ProbeError) -> bool {
    match error {
        ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code, detail }) => {
            let has_code = |expected: &Code| i32::from(*expected) == i32::from(*code);
            let has_message = |(prefix, suffix): &(&str, &str)| detail.starts_with(prefix) && detail.ends_with(suffix);
            REFUSAL_CODES.iter().any(has_code) || (has_code(&Code::Unknown) && REFUSAL_MESSAGES.iter().any(has_message))
        }
        ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::grpc_connection::classify_grpc_code;

    #[test]
    fn only_errors_raised_before_any_change_are_refusals() {
        let refused = |text: &str| is_refusal(&classify_grpc_code(Code::Unknown, text));
        for text in [
            "service \"kubelett\" not defined",
            "service \"etcd\" doesn't support restart operation via API",
            "service \"kubelet\" doesn't support stop operation via API",
            "container \"kube-system/kube-apiserver-cp1:kube-apiserver:0123456789ab\" not found",
            "failed to get volume status with label \"EPHEMERAL\": resource VolumeStatuses doesn't exist",
            "failed to reset: volume \"ETCD\" is not located",
        ] {
            assert!(refused(text), "{text}");
        }
        // Between stop and start: the service is down.
        for text in ["context canceled", "context deadline exceeded", "locked", "service \"kubelet\" not defined yet"] {
            assert!(!refused(text), "{text}");
        }
        assert!(is_refusal(&classify_grpc_code(Code::PermissionDenied, "not authorized")));
        assert!(is_refusal(&classify_grpc_code(Code::FailedPrecondition, "method is not supported in container mode")));
        assert!(
            !is_refusal(&classify_grpc_code(Code::Unavailable, "service \"kubelet\" not defined")),
            "Unavailable comes from a proxy and proves nothing"
        );
    }
}
