//! The troubleshooting steps that follow from the classes of the quoted errors.

mod advice;

use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::ErrorClass;
use defib_engine::platform::Platform;

/// More would push the finding's own steps off the screen.
const MAX_STEPS: usize = 2;

/// Returns a step for each class of fatal or repeating error that says more than a failed connection.
pub(super) fn steps_for_quotes(status: &ClusterStatus, platform: Platform) -> Vec<String> {
    let quotes = select_quotes(&status.component_evidence.log_quotes);
    quotes.into_iter().filter_map(|quote| step_for_quote(quote, platform)).collect()
}

fn step_for_quote(quote: &LogQuote, platform: Platform) -> Option<String> {
    let (problem, advice) = advice::problem_and_advice(quote, platform)?;
    Some(format!("The {} logs on {} show {problem}. {advice}.", quote.program.name(), quote.node))
}

/// Whether the best quote names a kind of problem, so that the steps need not list what the logs might say.
pub(super) fn top_log_quote_names_cause(status: &ClusterStatus) -> bool {
    let best = status.component_evidence.log_quotes.first();
    best.is_some_and(|quote| quote.needs_troubleshooting_step && quote.class.identifies_cause())
}

/// Returns the step for the best quote, if that quote reports damaged data.
pub(super) fn step_for_damaged_data(status: &ClusterStatus, platform: Platform) -> Option<String> {
    let best = status.component_evidence.log_quotes.first();
    step_for_quote(
        best.filter(|quote| quote.needs_troubleshooting_step && quote.class == ErrorClass::DamagedData)?,
        platform,
    )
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
