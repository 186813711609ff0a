//! Formats the log quotes, and the differences between the failing node and the healthy nodes.

use std::time::Duration;

use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::FindingKey;
use defib_engine::interface::component_evidence::{ConfigDifference, DifferenceKind, LogQuote, NodeDifference};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::ErrorClass;
use defib_engine::time::HumanDuration;
use defib_system::wall_clock;

const MAX_DIFFERENCES: usize = 3;
const COMPARED_QUOTE_BYTES: usize = 100;

/// Omits a quote that the text of the `cause` already contains. Only the end is compared, because the two may have
/// different prefixes.
pub(super) fn describe_log_quotes(status: &ClusterStatus, cause: &str) -> Vec<String> {
    let is_in_cause = |quote: &LogQuote| {
        let prefixes = ["Error: ", "panic: ", "command failed: ", "containerd: "];
        let text = prefixes.iter().find_map(|prefix| quote.text.strip_prefix(prefix)).unwrap_or(&quote.text);
        cause.contains(&text[text.floor_char_boundary(text.len().saturating_sub(COMPARED_QUOTE_BYTES))..])
    };
    let quotes = status.component_evidence.log_quotes.iter().filter(|quote| !is_in_cause(quote));
    quotes.map(|LogQuote { node, program, text, .. }| format!("{} on {node}: {text}", program.name())).collect()
}

/// Whether the root cause is about a certificate, or the log of a failing program is.
pub(super) fn has_certificate_error(status: &ClusterStatus) -> bool {
    use ErrorClass::{CertificateName, CertificateTrust, CertificateValidity, KubeletCredential};
    let Some(root) = status.root_cause() else { return false };
    let is_logged = |quote: &LogQuote| {
        matches!(quote.class, CertificateName | CertificateTrust | CertificateValidity | KubeletCredential)
    };
    let lacks_vip =
        |node: &String| status.has_condition(node, diagnosis::ObservedNodeCondition::VipMissingFromCertificate);
    matches!(super::component_of(root), Some(Component::EtcdCerts | Component::ApiserverCerts))
        || status.component_evidence.log_quotes.iter().any(is_logged)
        || status.node_metrics.keys().any(lacks_vip)
}

/// Whether the failing node runs another version or image than all healthy nodes.
pub(super) fn failing_node_version_differs(status: &ClusterStatus) -> bool {
    status.component_evidence.differences.iter().any(|difference| {
        matches!(
            difference.kind,
            DifferenceKind::Version { .. } | DifferenceKind::Config(_, ConfigDifference::Image { .. })
        )
    })
}

/// Starts with `trigger`, a change shortly before the fault, and omits the differences that it or the
/// evidence for `root` already names.
pub(super) fn describe_differences(
    status: &ClusterStatus,
    root: Option<&FindingKey>,
    trigger: Option<String>,
) -> Vec<String> {
    let is_already_named = |difference: &NodeDifference| {
        let name = match &difference.kind {
            DifferenceKind::Config(program, _) => program.name(),
            DifferenceKind::Version { software, .. } => software,
            DifferenceKind::ClockOffset { .. } => {
                return root.is_some_and(|root| {
                    root.rule_name == diagnosis::CLOCK_SKEWED_FINDING && root.subject.node() == Some(&difference.node)
                });
            }
            DifferenceKind::RecentBoot { .. } => return false,
        };
        trigger.as_ref().is_some_and(|trigger| trigger.starts_with(name))
    };
    let differences = status.component_evidence.differences.iter().filter(|difference| !is_already_named(difference));
    let texts = Vec::from_iter(differences.map(describe_difference));
    trigger.into_iter().chain(texts).take(MAX_DIFFERENCES).collect()
}

fn describe_difference(NodeDifference { node, kind }: &NodeDifference) -> String {
    match kind {
        DifferenceKind::Config(program, difference) => {
            let phrase = match difference {
                ConfigDifference::Image { actual, expected } => {
                    format!("has the image {actual}, but the healthy nodes have {expected}")
                }
                ConfigDifference::ExtraOption(name) => format!("has the option {name}, unlike the healthy nodes"),
                ConfigDifference::MissingOption(name) => format!("lacks the option {name}, unlike the healthy nodes"),
                ConfigDifference::OtherContent => "differs from that on the healthy nodes".to_owned(),
            };
            // The running process may have started from an earlier configuration.
            format!("the configuration of {} on {node} {phrase}", program.name())
        }
        DifferenceKind::Version { software, actual, expected } => {
            format!("{node} last reported {software} {actual}, but the healthy nodes run {expected}")
        }
        DifferenceKind::ClockOffset { offset_ms } => {
            let offset = HumanDuration(Duration::from_secs(offset_ms.unsigned_abs() / 1_000));
            let direction = if *offset_ms > 0 { "ahead of" } else { "behind" };
            format!("the clock on {node} is {offset} {direction} the clocks on the healthy nodes")
        }
        DifferenceKind::RecentBoot { booted_at } => {
            format!("{node} booted at {}", wall_clock::format_utc_time_of_day(booted_at.0))
        }
    }
}
