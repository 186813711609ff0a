//! Parses defib's advice as an operator sees it: `Give cp1 more memory, 768 MiB → 1280 MiB: API server 450, etcd 40`.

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
        let (node, values) = step.split_once("Give ")?.1.split_once(" more memory, ")?;
        let (current, rest) = values.split_once(" → ")?;
        let (advised, usage) = rest.split_once(": ").unwrap_or((rest, ""));
        // A number without a unit has the unit of the machine's memory.
        let unit = if current.ends_with("GiB") { 1024.0 } else { 1.0 };
        let user = |user: &str| {
            let (name, amount) = user.split_at(user.find(|c: char| c.is_ascii_digit())?);
            Some((name.trim().to_owned(), parse_mib(amount, unit)?))
        };
        let usage = usage.split(". ").next()?.split(", ").filter_map(user).collect();
        Some(Self {
            node: node.parse().ok()?,
            current_mib: parse_mib(current, unit)?,
            advised_mib: parse_mib(advised, unit)?,
            usage_mib_by_component: usage,
        })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a figure that is absurd is judged wrong")]
fn parse_mib(text: &str, default_unit: f64) -> Option<u64> {
    let mut tokens = text.split_whitespace().map(|token| token.trim_end_matches(['.', ',', ';']));
    let number: f64 = tokens.next()?.parse().ok()?;
    let unit = match tokens.next() {
        Some("GiB") => 1024.0,
        Some("MiB") => 1.0,
        _ => default_unit,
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
        let large = "Give cp1 more memory, 3 GiB → 5 GiB: API server 1.5, etcd 0.4.";
        assert_eq!(parse(large), Some((LabNode::Cp1, 3072, 5120, usage(1536, 410))));
        let small = "cp2: Give cp2 more memory, 768 MiB → 1.25 GiB: API server 450, etcd 40. On Proxmox, 2 steps.";
        assert_eq!(parse(small), Some((LabNode::Cp2, 768, 1280, usage(450, 40))));
        assert_eq!(parse("Give the machine more memory: a control-plane node needs 5 GiB or more."), None);
    }
}
