//! The `defib` binary: installs the crypto provider and runs the command line.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The whole process uses one cryptography provider. It must be chosen before any code asks for it.
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        return defib::cli::CliExit::UsageError.into();
    }
    defib::cli::main().into()
}
