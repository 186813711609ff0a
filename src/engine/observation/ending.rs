//! Why a container of the API server ended, by its exit code and the last lines of its log.

use std::time::Duration;

/// Why one container of the API server ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The cause.
    pub cause: Cause,
    /// The line that names the cause, bounded by the probe; empty if no line does.
    pub said: String,
    /// How long before the observation's `sent` the last line was written, by the machine's clock.
    pub ago: Duration,
}

/// Why an API server ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It could not reach etcd, or etcd did not answer in time.
    Etcd,
    /// A certificate or a key: its own, or one of another server.
    Certificate,
    /// Its encryption provider, such as a KMS plugin.
    Encryption,
    /// A file that the API server cannot read.
    File,
    /// A flag or a value that the API server does not accept.
    Setting,
    /// Another process has its port.
    Port,
    /// Another error, which its log quotes.
    Other,
    /// Its log names no error: it was killed or stopped.
    Unsaid,
    /// Its exit code shows that it was killed, whatever its last lines say.
    Killed,
}

impl Cause {
    /// Whether the API server will end again after every restart. A lost etcd may return by itself, and without an
    /// error in the log nothing is known.
    #[must_use]
    pub fn lasts(self) -> bool {
        !matches!(self, Cause::Etcd | Cause::Unsaid | Cause::Killed)
    }

    /// The cause in words that follow `the API server of cp1`.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Cause::Etcd => "could not reach etcd",
            Cause::Certificate => "stops because of a certificate",
            Cause::Encryption => "cannot use its encryption provider",
            Cause::File => "cannot read a file",
            Cause::Setting => "does not accept its settings",
            Cause::Port => "finds its port in use",
            Cause::Other => "stops with an error",
            Cause::Killed => "was killed, perhaps after a failed liveness probe or for lack of memory",
            Cause::Unsaid => "ended without an error in its log",
        }
    }
}
