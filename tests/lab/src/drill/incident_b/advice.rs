//! defib's advice, read as an operator reads it: `Give cp1 more memory, 768 MiB → 1280 MiB: API server 450, etcd 40`.

use crate::layout::Node;

/// One such step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Advice {
    pub(super) node: Node,
    /// What the machine has, in MiB.
    pub(super) has: u64,
    /// What it should get, in MiB.
    pub(super) needs: u64,
    /// Who uses how much, in MiB.
    pub(super) users: Vec<(String, u64)>,
}

impl Advice {
    /// None where the step is about something else.
    pub(super) fn read(step: &str) -> Option<Self> {
        let (node, figures) = step.split_once("Give ")?.1.split_once(" more memory, ")?;
        let (has, rest) = figures.split_once(" → ")?;
        let (needs, users) = rest.split_once(": ").unwrap_or((rest, ""));
        // A figure without a unit has that of the machine's memory.
        let unit = if has.ends_with("GiB") { 1024.0 } else { 1.0 };
        let user = |user: &str| {
            let (name, figure) = user.split_at(user.find(|letter: char| letter.is_ascii_digit())?);
            Some((name.trim().to_owned(), mib(figure, unit)?))
        };
        let users = users.split(". ").next()?.split(", ").filter_map(user).collect();
        Some(Self { node: node.parse().ok()?, has: mib(has, unit)?, needs: mib(needs, unit)?, users })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a figure that is absurd is judged wrong")]
fn mib(text: &str, usual_unit: f64) -> Option<u64> {
    let mut words = text.split_whitespace().map(|word| word.trim_end_matches(['.', ',', ';']));
    let number: f64 = words.next()?.parse().ok()?;
    let unit = match words.next() {
        Some("GiB") => 1024.0,
        Some("MiB") => 1.0,
        _ => usual_unit,
    };
    Some((number * unit).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_in_both_units() {
        let read = |step| Advice::read(step).map(|one| (one.node, one.has, one.needs, one.users));
        let users = |api, etcd| vec![("API server".to_owned(), api), ("etcd".to_owned(), etcd)];
        let large = "Give cp1 more memory, 3 GiB → 5 GiB: API server 1.5, etcd 0.4.";
        assert_eq!(read(large), Some((Node::Cp1, 3072, 5120, users(1536, 410))));
        let small = "cp2: Give cp2 more memory, 768 MiB → 1.25 GiB: API server 450, etcd 40. On Proxmox, 2 steps.";
        assert_eq!(read(small), Some((Node::Cp2, 768, 1280, users(450, 40))));
        assert_eq!(read("Give the machine more memory: a control-plane node needs 5 GiB or more."), None);
    }
}
