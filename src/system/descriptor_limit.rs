//! The limit on this process's open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Returns how many files this process may open, or `None` if there is no limit.
pub fn current() -> Option<usize> {
    usize::try_from(getrlimit(Resource::Nofile).current?).ok()
}

/// Raises the limit as far as the system allows. Each cluster needs nine connections, and a shell's default is 1,024
/// files.
pub fn raise_to_maximum() -> std::io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}
