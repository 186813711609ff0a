//! Parses defib's advice as an operator sees it:
//! `Give cp1 more memory (768 MiB → 1280 MiB). At the last OOM kill, the API server used 450 MiB and etcd 40 MiB.`

use crate::layout::LabNode;

/// One step of memory advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedMemoryAdvice {
    pub(super) node: LabNode,
    pub(super) current_mib: u64,
    pub(super) advised_mib: u64,
    /// The memory usage of each component, in MiB.
    pub(super) usage_mib_by_component: Vec<(String, u64)>,
}

impl ParsedMemoryAdvice {
    /// Returns `None` if the step is about something else.
    pub(super) fn parse(step: &str) -> Option<Self> {
        let (node, values) = step.split_once("Give ")?.1.split_once(" more memory (")?;
        let (current, rest) = values.split_once(" → ")?;
        let (advised, usage) = rest.split_once(')')?;
        let usage = usage.strip_prefix(". At the last OOM kill, ").unwrap_or_default();
        let usage = usage.replace(" used ", " ").replace(" and ", ", ");
        let parse_component = |entry: &str| {
            let (name, amount) = entry.split_at(entry.rmatch_indices(' ').nth(1)?.0);
            Some((name.trim_start_matches("the ").to_owned(), parse_mib(amount)?))
        };
        Some(Self {
            node: node.parse().ok()?,
            current_mib: parse_mib(current)?,
            advised_mib: parse_mib(advised)?,
            usage_mib_by_component: usage.split(". ").next()?.split(", ").filter_map(parse_component).collect(),
        })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an out-of-range size fails the drill")]
fn parse_mib(text: &str) -> Option<u64> {
    let mut tokens = text.split_whitespace().map(|token| token.trim_end_matches(['.', ',', ';']));
    let number: f64 = tokens.next()?.parse().ok()?;
    let unit = match tokens.next() {
        Some("GiB") => 1024.0,
        Some("MiB") => 1.0,
        _ => return None,
    };
    Some((number * unit).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mib_and_gib() {
        let parse = |step| {
            ParsedMemoryAdvice::parse(step)
                .map(|advice| (advice.node, advice.current_mib, advice.advised_mib, advice.usage_mib_by_component))
        };
        let usage = |api, etcd| vec![("API server".to_owned(), api), ("etcd".to_owned(), etcd)];
        let large = "Give cp1 more memory (3 GiB → 5 GiB). At the last OOM kill, the API server used 1.5 GiB \
                     and etcd 0.4 GiB.";
        assert_eq!(parse(large), Some((LabNode::Cp1, 3072, 5120, usage(1536, 410))));
        let small = "cp2: Give cp2 more memory (768 MiB → 1.25 GiB). At the last OOM kill, the API server used \
                     450 MiB and etcd 40 MiB. On Proxmox, 2 steps.";
        assert_eq!(parse(small), Some((LabNode::Cp2, 768, 1280, usage(450, 40))));
        assert_eq!(parse("Give cp3 more memory (3 GiB → 5 GiB)."), Some((LabNode::Cp3, 3072, 5120, Vec::new())));
        assert_eq!(parse("Give the machine more memory: a control-plane node needs 5 GiB or more."), None);
    }
}
