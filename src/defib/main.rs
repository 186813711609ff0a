//! The `defib` binary: installs the crypto provider and runs the command line.

use std::process::ExitCode;

/// musl's own allocator costs a fifth more CPU time with many clusters (`docs/development/probing.md`).
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The whole process uses one cryptography provider. It must be chosen before any code asks for it.
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        return defib::cli::CliExit::UsageError.into();
    }
    defib::cli::main().into()
}
