//! Which answers of Talos mean that it refused a request and changed nothing.
//!
//! All plain errors of Talos have the code *Unknown*, a refusal as well as a failure halfway. Only the text
//! distinguishes them. These are the texts of Talos 1.11 to 1.13 for the calls that change something (`system.go`,
//! `v1alpha1_server.go`). Any other text proves nothing: a restart is a stop and a start, and may have failed between
//! the two.

use defib_engine::observation::{ProbeFailure, UnknownCause};
use tonic::Code;

use crate::client::Trouble;

/// Codes about the request itself.
const CODES: [Code; 4] = [Code::InvalidArgument, Code::NotFound, Code::FailedPrecondition, Code::Unimplemented];

/// How the text of a refusal begins and ends. A name is in between.
const TEXTS: [(&str, &str); 9] = [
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

/// Talos refused the request, and nothing was done.
pub(super) fn is_refusal(trouble: &Trouble) -> bool {
    match trouble {
        Trouble::Failed(ProbeFailure::Status { code, detail }) => {
            let is = |one: &Code| i32::from(*one) == i32::from(*code);
            let says = |(begins, ends): &(&str, &str)| detail.starts_with(begins) && detail.ends_with(ends);
            CODES.iter().any(is) || (is(&Code::Unknown) && TEXTS.iter().any(says))
        }
        Trouble::Unknown(UnknownCause::Unauthorized(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::channel::said;

    #[test]
    fn only_what_talos_says_before_it_begins_is_a_refusal() {
        let refused = |text: &str| is_refusal(&said(Code::Unknown, text));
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
        assert!(is_refusal(&said(Code::PermissionDenied, "not authorized")));
        assert!(is_refusal(&said(Code::FailedPrecondition, "method is not supported in container mode")));
        assert!(!is_refusal(&said(Code::Unavailable, "service \"kubelet\" not defined")), "somebody on the way spoke");
    }
}
