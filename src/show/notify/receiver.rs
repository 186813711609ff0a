//! One receiver: its address and secrets, and the requests that it gets. The files are read each time, so that defib
//! picks up changes.
//!
//! Left out: when a message is sent or sent again (`outbox`).

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_base::secret::{self, SecretKind};
use defib_clusters::client::{ProbeError, sanitize_detail};
use defib_config::{CREDENTIALS_DIR_VAR, ReceiverConfig, ReceiverKind};
use defib_engine::time::UnixMs;
use defib_journal::NoticeBody;
use thiserror::Error;

use super::answer::{Doubt, doubt};
use super::connect::ProxySettings;
use super::http::{Address, Login, Post};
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
    /// The password in the address has a character that ends the authority.
    #[error("its address has no valid port, or its password has `/`, `?` or `#`: write these as %2F, %3F and %23")]
    UnescapedPassword,
    /// A request has only one `Authorization` header.
    #[error("its address has a password, and it has a `token-file`: remove one of them")]
    PasswordAndToken,
    /// The address of ntfy's second topic is sent in every message.
    #[error("its address has a password, which the button would show to every reader: remove it")]
    PasswordInButton,
    /// The proxy cannot be reached, or refuses the connection.
    #[error("the proxy in HTTPS_PROXY made no connection ({0}). To connect directly, add the host to NO_PROXY")]
    Proxy(String),
    /// defib cannot use the proxy. This is only a warning.
    #[error("HTTPS_PROXY is no address such as http://proxy.example:3128, so defib connects directly")]
    UnsupportedProxy,
    /// The secret cannot be a header's value.
    #[error("the first line of the file that `token-file` names is no token")]
    NoRequest,
    /// The configured file has no CA.
    #[error("no authorities for https are found in the file that `ca` names: it must be a PEM file")]
    NoAuthority,
    /// The system has no CAs.
    #[error(
        "no authorities for https are found: install ca-certificates, check SSL_CERT_FILE and SSL_CERT_DIR if they are \
         set, or name a PEM file with `ca`"
    )]
    NoSystemAuthority,
    /// DNS does not find the name.
    #[error("the name in its address is not found: does this host's DNS work?")]
    NoName,
    /// The connection failed, or the server does not speak HTTP.
    #[error("the connection failed: {0}")]
    Trouble(#[from] ProbeError),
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
        401 | 403 => ": is the token or password right, in the file that `token-file` names or in the address?",
        404 => ": is the address right?",
        _ => "",
    }
}

impl SendError {
    /// The same message would get the same answer. Discord also restricts clients that keep using a deleted webhook.
    pub(super) fn is_final(&self, kind: ReceiverKind) -> bool {
        matches!(
            (self, kind),
            (SendError::Answered { status: 400 | 413 | 422, .. }, _)
                | (SendError::Answered { status: 404, .. }, ReceiverKind::Discord)
        )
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
pub async fn tell(to: &ReceiverConfig, notice: &NoticeBody, now: UnixMs) -> Result<String, SendError> {
    let (quiet, link) = (is_quiet(to, notice), seen::link(to, notice));
    let link = link.as_deref();
    let files = Files::of(to).await?;
    let posts = match to.kind {
        ReceiverKind::Command => return command::tell(to, notice, quiet, link).await,
        ReceiverKind::Webhook => vec![webhook::post(notice, quiet, link, files.secret.as_deref())],
        ReceiverKind::Ntfy => {
            // The message matters more than its button. `seen::listen` reports a file that cannot be used.
            let topic = files.seen_url.as_deref().ok();
            vec![ntfy::post(notice, quiet, &ntfy::buttons(notice, link, topic, &to.people))]
        }
        ReceiverKind::Alertmanager => vec![alertmanager::post(notice, now)],
        ReceiverKind::Heartbeat => vec![heartbeat::post("/log", notice.text.clone())],
        ReceiverKind::Slack => vec![slack::post(notice, link)],
        ReceiverKind::Discord => vec![discord::post(notice, quiet, link)],
        ReceiverKind::Teams => vec![teams::post(notice, link)],
        ReceiverKind::Telegram => vec![telegram::post(notice, quiet, link, &to.chat)],
        ReceiverKind::PagerDuty => pagerduty::posts(notice, link, files.token.as_deref().unwrap_or_default()),
    };
    files.send(to, posts).await
}

/// The message makes no sound there: it comes in quiet hours, and is not urgent.
fn is_quiet(to: &ReceiverConfig, notice: &NoticeBody) -> bool {
    let quiet = to.quiet_hours.as_ref().is_some_and(|hours| hours.remaining(UnixMs(notice.at_ms)).is_some());
    quiet && !notice.is_urgent()
}

/// Sends one request.
pub(super) async fn send(to: &ReceiverConfig, post: Post) -> Result<String, SendError> {
    Files::of(to).await?.send(to, vec![post]).await
}

/// The address of a receiver's second topic, and the request that reads it.
pub(super) async fn seen_topic(to: &ReceiverConfig) -> Result<(Address, Post), SendError> {
    let files = Files::of(to).await?;
    let authorization = files.authorization(to.kind)?;
    let mut topic = files.seen_url?;
    let server = |url: &str| http::parts(url).map(|(uri, _)| (uri.scheme().cloned(), uri.authority().cloned()));
    let mut request = Post { path: "/json", ..Post::default() };
    // Credentials go only to their own server. A token in the query is the button's, and may only be allowed to write.
    if let Some(authorization) = authorization.filter(|_| server(&topic).ok() == server(&files.url).ok()) {
        topic.truncate(topic.find('?').unwrap_or(topic.len()));
        request.headers.push(("authorization", authorization));
    }
    Ok((address(topic, to.ca_file.clone()).await?, request))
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
    async fn of(to: &ReceiverConfig) -> Result<Files, SendError> {
        let to = to.clone();
        from_disk(move || {
            let read = |file: Option<PathBuf>, key, used| file.map(|file| line(&file, key, used)).transpose();
            let seen_url = read(to.seen_url_file, "seen-url-file", SecretKind::Text).map(Option::unwrap_or_default);
            Ok(Files {
                url: read(to.url_file, "url-file", SecretKind::Text)?.unwrap_or_default(),
                secret: to.secret_file.as_deref().map(signing_secret).transpose()?,
                token: read(to.token_file, "token-file", SecretKind::Token)?,
                seen_url: seen_url.and_then(|url| topic_fault(&url).map_or(Ok(url), Err)),
            })
        })
        .await
    }

    /// The value of the header `Authorization`.
    fn authorization(&self, kind: ReceiverKind) -> Result<Option<String>, SendError> {
        match (Login::of(&self.url), self.token.as_ref().filter(|_| has_bearer_token(kind))) {
            (Some(_), Some(_)) => Err(SendError::PasswordAndToken),
            (Some(login), None) => Ok(Some(format!("Basic {}", login.encoded))),
            (None, token) => Ok(token.map(|token| format!("Bearer {token}"))),
        }
    }

    /// Sends the requests in order, up to the first one that is not accepted. Returns the last answer.
    async fn send(&self, to: &ReceiverConfig, posts: Vec<Post>) -> Result<String, SendError> {
        let base = match to.kind {
            ReceiverKind::Alertmanager => alertmanager::base(&self.url),
            ReceiverKind::Discord => discord::base(&self.url),
            ReceiverKind::Telegram => telegram::base(&self.url),
            _ => self.url.clone(),
        };
        let address = address(base, to.ca_file.clone()).await?;
        let authorization = self.authorization(to.kind)?;
        let mut said = String::new();
        for mut post in posts {
            post.headers.extend(authorization.clone().map(|value| ("authorization", value)));
            let answer = address.post(post).await.map_err(|error| match error {
                SendError::Answered { status, said, rest } => {
                    SendError::Answered { status, said: self.shown(&said), rest }
                }
                error => error,
            })?;
            said = self.shown(&answer);
            if let Some(doubt) = doubt(to.kind, &answer).filter(|_| Doubt::tolerated(to.kind, &answer).is_none()) {
                return Err(SendError::Unconfirmed { doubt, said });
            }
        }
        Ok(said)
    }

    /// The beginning of an answer, without the secrets that it repeats.
    fn shown(&self, said: &str) -> String {
        let parts = self.url.split(['/', '?', '&', '=']).skip(3);
        let login = Login::of(&self.url);
        let parts = login.iter().flat_map(|login| [login.encoded.as_str(), &login.password]).chain(parts);
        let secrets = parts.chain(self.secret.as_deref()).chain(self.token.as_deref());
        let secrets = secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        sanitize_detail(&secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "…")))
    }
}

/// PagerDuty's token is in the body.
fn has_bearer_token(kind: ReceiverKind) -> bool {
    kind != ReceiverKind::PagerDuty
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

/// What is wrong with the address of a receiver. Nothing is sent.
#[must_use]
pub fn address_fault(to: &ReceiverConfig, address: &str) -> Option<SendError> {
    let has_both = Login::of(address).is_some() && to.token_file.is_some() && has_bearer_token(to.kind);
    http::parts(address).err().or_else(|| has_both.then_some(SendError::PasswordAndToken))
}

/// What is wrong with the address of ntfy's second topic. Nothing is sent.
#[must_use]
pub fn topic_fault(address: &str) -> Option<SendError> {
    http::parts(address).err().or_else(|| Login::of(address).map(|_| SendError::PasswordInButton))
}

/// Why the proxy is not used for an address that it is meant for.
#[must_use]
pub fn proxy_fault(address: &str) -> Option<SendError> {
    let (uri, _) = http::parts(address).ok()?;
    ProxySettings::from_env().is_unsupported_for(&uri).then_some(SendError::UnsupportedProxy)
}

/// What is wrong with the file of a CA.
#[must_use]
pub fn authority_fault(ca: &Path) -> Option<SendError> {
    http::trust(Some(ca)).err()
}

/// The secret that signs, as it is written. Any text can be a key, so quotes around it are only worth a warning.
fn signing_secret(file: &Path) -> Result<String, SendError> {
    let key = "secret-file";
    check_available(file, key)?;
    defib_base::file::read_first_line(file).map_err(|error| SendError::File { key, why: error.to_string() })
}

/// The first line of a file.
fn line(file: &Path, key: &'static str, used: SecretKind) -> Result<String, SendError> {
    check_available(file, key)?;
    secret::read_secret(file, used).map_err(|error| SendError::File { key, why: error.to_string() })
}

fn check_available(file: &Path, key: &'static str) -> Result<(), SendError> {
    if file.starts_with(CREDENTIALS_DIR_VAR) {
        let why = "systemd hands it to the service alone. `defib notify test --help` shows the way".to_owned();
        return Err(SendError::File { key, why });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
