//! Why an API server container exited, according to its exit code and the last lines of its log.

use std::time::Duration;

/// Why one API server container exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerExit {
    pub cause: ExitCause,
    /// The line that names the cause, possibly truncated; empty if no line does.
    pub log_line: String,
    /// The age of the last log line when the probe was sent, by the machine's clock.
    pub age: Duration,
}

/// Why an API server exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// It could not reach etcd, or etcd did not respond in time.
    EtcdUnreachable,
    /// A certificate or a key: its own, or one of another server.
    CertificateError,
    /// Its encryption provider, such as a KMS plugin.
    EncryptionProviderError,
    /// A file that the API server cannot read.
    UnreadableFile,
    /// A flag or a value that the API server does not accept.
    InvalidSetting,
    /// Another process has its port.
    PortInUse,
    /// Another error, which its log quotes.
    Other,
    /// The log has no fatal error, or only a timeout or cancellation that does not show the cause.
    Undetermined,
    /// Its exit code shows that it was killed, whatever its last lines say.
    Killed,
}

impl ExitCause {
    /// Whether the API server will exit again after every restart. A lost etcd may return by itself, and without an
    /// error in the log nothing is known.
    pub fn recurs_after_restart(self) -> bool {
        !matches!(self, ExitCause::EtcdUnreachable | ExitCause::Undetermined | ExitCause::Killed)
    }

    /// Returns a phrase that follows `the API server on cp1`.
    pub fn description(self) -> &'static str {
        match self {
            ExitCause::EtcdUnreachable => "could not connect to etcd",
            ExitCause::CertificateError => "exited with a certificate error",
            ExitCause::EncryptionProviderError => "cannot use its encryption provider",
            ExitCause::UnreadableFile => "cannot read a file",
            ExitCause::InvalidSetting => "has an invalid configuration",
            ExitCause::PortInUse => "cannot bind to its port because it is in use",
            ExitCause::Other => "exited with an error",
            ExitCause::Killed => "was killed, possibly after a failed liveness probe or by the OOM killer",
            ExitCause::Undetermined => "exited without logging an error",
        }
    }
}
