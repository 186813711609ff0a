//! The limit on this process's open files.

use rustix::process::{Resource, getrlimit};

/// Returns how many files this process may open, or `None` if there is no limit.
pub fn current() -> Option<usize> {
    usize::try_from(getrlimit(Resource::Nofile).current?).ok()
}
