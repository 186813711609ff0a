//! The newest versions against whose sources the repairs that erase data were reviewed. A later minor version may
//! change a step after the erasure, as Talos 1.15 did, so these repairs refuse it.

use std::fmt;

/// Major, minor and patch.
pub(crate) type Version = (u32, u32, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewedProgram {
    Talos,
    Etcd,
}

/// Displays as a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreviewedVersion {
    program: ReviewedProgram,
    major_and_minor: (u32, u32),
}

impl ReviewedProgram {
    fn name_and_newest(self) -> (&'static str, (u32, u32)) {
        match self {
            ReviewedProgram::Talos => ("Talos", (1, 15)),
            ReviewedProgram::Etcd => ("etcd", (3, 7)),
        }
    }

    /// Returns the version if it is newer than those reviewed. It may be a tag, such as `v1.15.0-beta.1`.
    pub fn unreviewed(self, version: &str) -> Option<UnreviewedVersion> {
        let major_and_minor = parse_version(version).map(|(major, minor, _)| (major, minor))?;
        (major_and_minor > self.name_and_newest().1).then_some(UnreviewedVersion { program: self, major_and_minor })
    }
}

/// Accepts a tag, such as `v1.15.0-beta.1`, and a version without a patch number.
pub(crate) fn parse_version(version: &str) -> Option<Version> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-', '+']).map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??, numbers.next().flatten().unwrap_or(0)))
}

impl fmt::Display for UnreviewedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, (newest_major, newest_minor)) = self.program.name_and_newest();
        let (major, minor) = self.major_and_minor;
        write!(f, "{name} {major}.{minor}, and defib erases data only up to {name} {newest_major}.{newest_minor}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_minor_version_is_unreviewed() {
        let is_unreviewed = |program: ReviewedProgram| move |version| program.unreviewed(version).is_some();
        let talos = ["v1.9.5", "v1.15.99", "v1.16.0-alpha.0", "v2.0.0"].map(is_unreviewed(ReviewedProgram::Talos));
        let etcd = ["3.5.10", "3.7.4-0", "3.8", "3.10.0"].map(is_unreviewed(ReviewedProgram::Etcd));
        assert_eq!([talos, etcd], [[false, false, true, true]; 2]);
    }
}
