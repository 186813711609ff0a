//! One receiver: its address and secrets, and the requests that it gets. The files are read each time, so that defib
//! picks up changes.
//!
//! Left out: when a message is sent or sent again (`outbox`).

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_base::secret::{self, Use};
use defib_clusters::client::{Trouble, detail};
use defib_config::{CREDENTIALS, Kind, Receiver};
use defib_engine::time::UnixMs;
use defib_journal::Notice;
use thiserror::Error;

use super::answer::{Doubt, doubt};
use super::http::{Address, Post};
use super::{alertmanager, command, discord, heartbeat, http, ntfy, pagerduty, seen, slack, teams, telegram, webhook};

/// Shorter values are ordinary words, not secrets.
const SECRET_BYTES_MIN: usize = 6;
/// The longest wait that a receiver can ask for.
const REST_MAX: Duration = Duration::from_secs(60 * 60);

/// Why a receiver has not accepted a message. No text here contains an address, a token, or the path of a file: a
/// person may have written the secret where the path belongs.
#[derive(Clone, Debug, Error)]
pub enum SendError {
    /// A file with an address or a secret cannot be read.
    #[error("the file that `{key}` names cannot be read: {why}")]
    File {
        /// The key in the configuration.
        key: &'static str,
        /// The system's error.
        why: String,
    },
    /// The file has no valid address.
    #[error("the first line of its file is no address such as https://ntfy.example/topic")]
    NoAddress,
    /// The port of the address is no port.
    #[error("the port of the address in its file is not a number from 1 to 65535")]
    NoPort,
    /// The secret cannot be a header's value.
    #[error("the first line of the file that `token-file` names is no token")]
    NoRequest,
    /// The CAs are missing.
    #[error("no authorities for https are found: install ca-certificates, or name a PEM file with `ca`")]
    NoAuthority,
    /// DNS does not find the name.
    #[error("the name in its address is not found: does this host's DNS work?")]
    NoName,
    /// The connection failed, or the server does not speak HTTP.
    #[error("the connection failed: {0}")]
    Trouble(#[from] Trouble),
    /// The answer came too late.
    #[error("no answer within {} s", http::WITHIN.as_secs())]
    Late,
    /// The server answered, but did not accept the message.
    #[error("it answers with status {status}{}", hint(*.status))]
    Answered {
        /// The HTTP status.
        status: u16,
        /// The beginning of its answer. It is for the person who tests the receiver, not for the log, because it may
        /// repeat a secret.
        said: String,
        /// How long it asks us to wait.
        rest: Option<Duration>,
    },
    /// The status is good, but the answer does not say that the message was accepted.
    #[error("{doubt}")]
    Unconfirmed {
        /// What is wrong with the answer.
        doubt: Doubt,
        /// Its beginning, as in [`SendError::Answered`].
        said: String,
    },
    /// A command's program did not start.
    #[error("its program cannot be started: {0}")]
    NoProgram(String),
    /// A command's program did not end in time.
    #[error("its program did not end within {} s, and was killed", command::WITHIN.as_secs())]
    Killed,
    /// A command's program failed.
    #[error("its program ended with {how}")]
    Exited {
        /// The exit code, or the signal.
        how: String,
        /// The beginning of what it printed, as in [`SendError::Answered`].
        said: String,
    },
}

fn hint(status: u16) -> &'static str {
    match status {
        300..=399 => ": defib follows no redirect. Write the final address into the file that `url-file` names",
        401 | 403 => ": is the token right, in the file that `token-file` names or in the address?",
        404 => ": is the address right?",
        _ => "",
    }
}

impl SendError {
    /// The same message would get the same answer.
    pub(super) fn is_final(&self) -> bool {
        matches!(self, SendError::Answered { status: 400 | 413 | 422, .. })
    }

    /// How long the receiver asks us to wait.
    pub(super) fn rest(&self) -> Duration {
        match self {
            SendError::Answered { rest: Some(rest), .. } => REST_MAX.min(*rest),
            _ => Duration::ZERO,
        }
    }

    /// The beginning of the receiver's answer. It is for the person who tests the receiver, not for the log.
    #[must_use]
    pub fn said(&self) -> &str {
        match self {
            SendError::Answered { said, .. } | SendError::Unconfirmed { said, .. } | SendError::Exited { said, .. } => {
                said
            }
            _ => "",
        }
    }
}

/// Sends a message in this receiver's form.
///
/// # Errors
/// [`SendError`]. The receiver may have accepted the message all the same.
pub async fn tell(to: &Receiver, notice: &Notice, now: UnixMs) -> Result<String, SendError> {
    let (quiet, link) = (is_quiet(to, notice), seen::link(to, notice));
    let link = link.as_deref();
    let files = Files::of(to).await?;
    let posts = match to.kind {
        Kind::Command => return command::tell(to, notice, quiet, link).await,
        Kind::Webhook => vec![webhook::post(notice, quiet, link, files.secret.as_deref())],
        Kind::Ntfy => {
            // The message matters more than its button. `seen::listen` reports a file that cannot be used.
            let topic = files.seen_url.as_deref().ok();
            vec![ntfy::post(notice, quiet, &ntfy::buttons(notice, link, topic, &to.people))]
        }
        Kind::Alertmanager => vec![alertmanager::post(notice, now)],
        Kind::Heartbeat => vec![heartbeat::post("/log", notice.text.clone())],
        Kind::Slack => vec![slack::post(notice, link)],
        Kind::Discord => vec![discord::post(notice, quiet, link)],
        Kind::Teams => vec![teams::post(notice, link)],
        Kind::Telegram => vec![telegram::post(notice, quiet, link, &to.chat)],
        Kind::PagerDuty => pagerduty::posts(notice, link, files.token.as_deref().unwrap_or_default()),
    };
    files.send(to, posts).await
}

/// The message makes no sound there: it comes in quiet hours, and is not urgent.
fn is_quiet(to: &Receiver, notice: &Notice) -> bool {
    let quiet = to.quiet.as_ref().is_some_and(|hours| hours.left(UnixMs(notice.at_ms)).is_some());
    quiet && !notice.is_urgent()
}

/// Sends one request.
pub(super) async fn send(to: &Receiver, post: Post) -> Result<String, SendError> {
    Files::of(to).await?.send(to, vec![post]).await
}

/// The address of a receiver's second topic, and the request that reads it.
pub(super) async fn seen_topic(to: &Receiver) -> Result<(Address, Post), SendError> {
    let files = Files::of(to).await?;
    let mut topic = files.seen_url?;
    let server = |url: &str| http::parts(url).map(|(uri, _)| (uri.scheme().cloned(), uri.authority().cloned()));
    let mut request = Post { path: "/json", ..Post::default() };
    // The token goes only to its own server. A token in the query is the button's, and may only be allowed to write.
    if let Some(token) = files.token.filter(|_| server(&topic).ok() == server(&files.url).ok()) {
        topic.truncate(topic.find('?').unwrap_or(topic.len()));
        request.headers.push(("authorization", format!("Bearer {token}")));
    }
    Ok((address(topic, to.ca.clone()).await?, request))
}

/// The first lines of a receiver's files.
struct Files {
    /// Empty for a command.
    url: String,
    secret: Option<String>,
    token: Option<String>,
    seen_url: Result<String, SendError>,
}

impl Files {
    async fn of(to: &Receiver) -> Result<Files, SendError> {
        let to = to.clone();
        from_disk(move || {
            let read = |file: Option<PathBuf>, key, used| file.map(|file| line(&file, key, used)).transpose();
            let seen_url = read(to.seen_url, "seen-url-file", Use::Text).map(Option::unwrap_or_default);
            Ok(Files {
                url: read(to.url, "url-file", Use::Text)?.unwrap_or_default(),
                secret: read(to.secret, "secret-file", Use::Text)?,
                token: read(to.token, "token-file", Use::Token)?,
                seen_url: seen_url.and_then(|url| http::parts(&url).map(|_| url)),
            })
        })
        .await
    }

    /// Sends the requests in order, up to the first one that is not accepted. Returns the last answer.
    async fn send(&self, to: &Receiver, posts: Vec<Post>) -> Result<String, SendError> {
        let base = match to.kind {
            Kind::Alertmanager => alertmanager::base(&self.url),
            Kind::Discord => discord::base(&self.url),
            Kind::Telegram => telegram::base(&self.url),
            _ => self.url.clone(),
        };
        let address = address(base, to.ca.clone()).await?;
        // PagerDuty's token is in the body.
        let bearer = self.token.as_ref().filter(|_| to.kind != Kind::PagerDuty);
        let mut said = String::new();
        for mut post in posts {
            post.headers.extend(bearer.map(|token| ("authorization", format!("Bearer {token}"))));
            let answer = address.post(post).await.map_err(|error| match error {
                SendError::Answered { status, said, rest } => {
                    SendError::Answered { status, said: self.shown(&said), rest }
                }
                error => error,
            })?;
            said = self.shown(&answer);
            if let Some(doubt) = doubt(to.kind, &answer) {
                return Err(SendError::Unconfirmed { doubt, said });
            }
        }
        Ok(said)
    }

    /// The beginning of an answer, without the secrets that it repeats.
    fn shown(&self, said: &str) -> String {
        let parts = self.url.split(['/', '?', '&', '=']).skip(3);
        let secrets = parts.chain(self.secret.as_deref()).chain(self.token.as_deref());
        let secrets = secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        detail(&secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "…")))
    }
}

async fn address(url: String, ca: Option<PathBuf>) -> Result<Address, SendError> {
    from_disk(move || Address::read(&url, ca.as_deref())).await
}

/// A disk that hangs blocks only its own thread.
async fn from_disk<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, SendError> + Send + 'static,
) -> Result<T, SendError> {
    let read = tokio::time::timeout(http::WITHIN, tokio::task::spawn_blocking(read)).await;
    read.map_err(|_| SendError::Late)?.map_err(|_| SendError::Late)?
}

/// What is wrong with the program of a command. Nothing is run.
#[must_use]
pub fn program_fault(program: &Path) -> Option<SendError> {
    let runs = |file: &Path| file.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = match program.components().count() {
        1 => std::env::split_paths(&folders).any(|folder| runs(&folder.join(program))),
        _ => runs(program),
    };
    (!found).then(|| SendError::NoProgram(format!("{} is not found, or is not executable", program.display())))
}

/// What is wrong with an address. Nothing is sent.
#[must_use]
pub fn address_fault(address: &str) -> Option<SendError> {
    http::parts(address).err()
}

/// What is wrong with the file of a CA.
#[must_use]
pub fn authority_fault(ca: &Path) -> Option<SendError> {
    http::trust(Some(ca)).err()
}

/// The first line of a file.
fn line(file: &Path, key: &'static str, used: Use) -> Result<String, SendError> {
    if file.starts_with(CREDENTIALS) {
        let why = "systemd hands it to the service alone. `defib notify test --help` shows the way".to_owned();
        return Err(SendError::File { key, why });
    }
    secret::read(file, used).map_err(|error| SendError::File { key, why: error.to_string() })
}

#[cfg(test)]
mod tests;
