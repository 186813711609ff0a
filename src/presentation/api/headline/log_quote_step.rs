//! Chooses the quoted log lines that get a troubleshooting step.

use defib_advice::CustomAdvice;
use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::ErrorClass;

/// More would push the finding's own steps off the screen.
const MAX_STEPS: usize = 2;

/// Returns the lines that the operator has a step for, and then, if the logs can explain the root cause, one line for
/// each class of fatal or repeating error that says more than a failed connection.
pub(super) fn quotes_with_steps<'a>(
    status: &'a ClusterStatus,
    custom: &CustomAdvice,
    can_explain_root: bool,
    is_root_open: bool,
) -> Vec<&'a LogQuote> {
    let quotes = &status.component_evidence.log_quotes;
    let mut selected: Vec<&LogQuote> = quotes.iter().filter(|quote| custom.has_step_for(quote)).collect();
    // Damaged data outlasts its cause, such as a full disk.
    let is_damage =
        |quote: &&LogQuote| !is_root_open && quote.needs_troubleshooting_step && quote.class == ErrorClass::DamagedData;
    let known = if can_explain_root { select_quotes(quotes) } else { Vec::from_iter(quotes.first().filter(is_damage)) };
    selected.extend(known.into_iter().filter(|quote| !custom.has_step_for(quote)));
    selected.truncate(MAX_STEPS);
    selected
}

/// Whether the best quote names a kind of problem, so that the steps need not list what the logs might say.
pub(super) fn top_log_quote_names_cause(status: &ClusterStatus) -> bool {
    let best = status.component_evidence.log_quotes.first();
    best.is_some_and(|quote| quote.needs_troubleshooting_step && quote.class.identifies_cause())
}

/// Returns the quotes that get a step, in the order of their steps.
fn select_quotes(quotes: &[LogQuote]) -> Vec<&LogQuote> {
    let mut selected: Vec<&LogQuote> = Vec::new();
    for (rank, quote) in quotes.iter().enumerate() {
        let is_vague = matches!(quote.class, ErrorClass::Other | ErrorClass::LeaseLost);
        let is_informative = quote.class.identifies_cause() || rank == 0 && is_vague;
        if quote.needs_troubleshooting_step
            && is_informative
            && selected.iter().all(|earlier| earlier.class != quote.class)
        {
            selected.push(quote);
        }
    }
    // A client only learns that it was rejected. The server's log says why.
    let is_certificate_error =
        |quote: &&LogQuote| matches!(quote.class, ErrorClass::CertificateValidity | ErrorClass::CertificateTrust);
    if selected.iter().any(is_certificate_error) {
        selected.retain(|quote| quote.class != ErrorClass::Authorization);
    }
    selected.truncate(MAX_STEPS);
    selected
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ErrorClass::{Authorization, CertificateValidity, Connection, Dns, Mount, Other};
    use defib_engine::observation::NodeProgram;

    use super::*;

    #[test]
    fn each_specific_class_gets_one_step() {
        for (classes, expected) in [
            (&[Dns, Dns, Mount][..], &[Dns, Mount][..]),
            (&[Other, Connection, Dns], &[Other, Dns]),
            (&[Connection, Other], &[]),
            (&[Authorization, CertificateValidity], &[CertificateValidity]),
            (&[Dns, Mount, Authorization], &[Dns, Mount]),
        ] {
            let quote = |class: &ErrorClass| LogQuote {
                node: "cp1".to_owned(),
                program: NodeProgram::Kubelet,
                text: String::new(),
                class: *class,
                needs_troubleshooting_step: true,
            };
            let quotes = Vec::from_iter(classes.iter().map(quote));
            assert_eq!(Vec::from_iter(select_quotes(&quotes).iter().map(|quote| quote.class)), expected);
        }
    }
}
