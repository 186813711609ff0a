//! Sends requests to one receiver. Its URL and secret files are reread for each request, so that changes take effect.
//!
//! Scheduling and retries are in `outbox`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_config::{NotificationReceiverConfig, NotificationReceiverKind, SYSTEMD_CREDENTIALS_PATH_PREFIX};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_journal::NotificationBody;
use defib_system::secret;
use defib_system::secret::SecretKind;
use defib_transport::ProbeError;
use defib_transport::remote_service::{ConnectError, ProxySettings, tls_config};
use thiserror::Error;

use super::delivery_confirmation::{DeliveryConfirmationError, find_delivery_confirmation_error};
use super::http::{BasicAuth, NotificationHttpRequest, ReceiverEndpoint};
use super::{
    acknowledge, alertmanager, discord, external_command, heartbeat, http, length_limit, ntfy, pagerduty, slack, teams,
    telegram, webhook,
};

/// Shorter values are ordinary words, not secrets.
const MIN_SECRET_BYTES: usize = 6;
/// Upper limit for the retry delay that a receiver requests.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60 * 60);

/// The reason why a receiver did not accept a notification. No message contains a URL, a token or a file path, because
/// a user may have put the secret where the path belongs.
#[derive(Clone, Debug, Error)]
pub enum NotificationSendError {
    /// A URL or secret file cannot be read.
    #[error("cannot read `{key}` ({reason})")]
    UnreadableFile {
        /// The configuration key.
        key: &'static str,
        /// The OS error.
        reason: String,
    },
    /// The file does not contain a valid URL.
    #[error("the first line of the URL file is not a URL such as https://ntfy.example/topic")]
    InvalidUrl,
    #[error("the port in the URL must be a number from 1 to 65535")]
    InvalidPort,
    /// The password in the URL contains a character that ends the URL's authority.
    #[error("the URL has an invalid port, or its password contains `/`, `?` or `#` (encode these as %2F, %3F and %23)")]
    UnescapedPassword,
    /// A request has only one `Authorization` header.
    #[error("the URL contains a password and `token-file` is also set; use only one of them")]
    PasswordAndToken,
    /// The URL of ntfy's acknowledgement topic is sent in every notification.
    #[error("the URL contains a password, which the button would expose to every subscriber; remove the password")]
    PasswordInButton,
    /// The token is not a valid header value.
    #[error("the first line of `token-file` is not a valid token")]
    InvalidToken,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection broke, or the server does not speak HTTP.
    #[error("connection failed ({0})")]
    Connection(#[from] ProbeError),
    #[error("no response within {} s", http::REQUEST_TIMEOUT.as_secs())]
    Timeout,
    /// The server returned a non-2xx status.
    #[error("the receiver returned HTTP status {status}{}", status_hint(*.status))]
    HttpStatus {
        status: u16,
        /// The start of the response body. It is shown when testing the receiver but never logged, because it may echo
        /// a secret.
        body: String,
        /// The retry delay that the server requested.
        retry_after: Option<Duration>,
    },
    /// The status is 2xx, but the body does not confirm delivery.
    #[error("{cause}")]
    DeliveryUnconfirmed {
        cause: DeliveryConfirmationError,
        /// The start of the body, as in [`NotificationSendError::HttpStatus`].
        body: String,
    },
    #[error("cannot start the command ({0})")]
    SpawnFailed(String),
    /// The command did not exit in time and was killed.
    #[error("the command timed out after {} s and was killed", external_command::COMMAND_TIMEOUT.as_secs())]
    CommandTimeout,
    #[error("the command failed ({exit_status})")]
    CommandFailed {
        /// The exit code, or the signal.
        exit_status: String,
        /// The start of the output, as in [`NotificationSendError::HttpStatus`].
        output: String,
    },
}

fn status_hint(status: u16) -> &'static str {
    match status {
        300..=399 => ". defib does not follow redirects, so put the final URL in `url-file`",
        401 | 403 => ". Check the token in `token-file` or the password in the URL",
        404 => ". Check the URL",
        _ => "",
    }
}

impl NotificationSendError {
    /// Whether a retry would get the same response. Discord also restricts clients that keep using a deleted webhook.
    pub(super) fn is_permanent(&self, kind: NotificationReceiverKind) -> bool {
        matches!(
            (self, kind),
            (NotificationSendError::HttpStatus { status: 400 | 413 | 422, .. }, _)
                | (NotificationSendError::HttpStatus { status: 404, .. }, NotificationReceiverKind::Discord)
        )
    }

    /// Returns the retry delay that the receiver requested, or zero.
    pub(super) fn retry_after(&self) -> Duration {
        match self {
            NotificationSendError::HttpStatus { retry_after: Some(delay), .. } => MAX_RETRY_AFTER.min(*delay),
            _ => Duration::ZERO,
        }
    }

    /// Returns the start of the receiver's response. Show it when testing the receiver, but never log it.
    pub fn response_body(&self) -> &str {
        match self {
            NotificationSendError::HttpStatus { body, .. }
            | NotificationSendError::DeliveryUnconfirmed { body, .. }
            | NotificationSendError::CommandFailed { output: body, .. } => body,
            _ => "",
        }
    }
}

/// Sends a notification in this receiver's format.
///
/// # Errors
/// [`NotificationSendError`]. The receiver may have accepted the message all the same.
pub async fn send_notification(
    receiver: &NotificationReceiverConfig,
    notification: &NotificationBody,
    now: UnixMs,
) -> Result<String, NotificationSendError> {
    let is_silent = should_send_silently(receiver, notification);
    let ack_link = acknowledge::ack_link(receiver, notification);
    let ack_link = ack_link.as_deref();
    // A command gets the link as a line of the text. Elsewhere only its label is visible.
    let link_chars = ack_link.map_or(0, |ack_link| match receiver.kind {
        NotificationReceiverKind::Command => external_command::ack_line(ack_link).chars().count(),
        _ => acknowledge::ACK_BUTTON_LABEL.len(),
    });
    let unshortened = notification;
    let notification = &length_limit::fit_to_message_limit(notification, link_chars);
    let secrets = ReceiverSecrets::load(receiver).await?;
    let requests = match receiver.kind {
        NotificationReceiverKind::Command => {
            return external_command::run_notify_command(receiver, notification, is_silent, ack_link).await;
        }
        NotificationReceiverKind::Webhook => {
            vec![webhook::build_request(notification, is_silent, ack_link, secrets.signing_secret.as_deref())]
        }
        NotificationReceiverKind::Ntfy => {
            // Send the notification even without its button. `acknowledge::listen_for_acks` reports an unusable file.
            let topic = secrets.ack_topic_url.as_deref().ok();
            vec![ntfy::build_request(
                notification,
                is_silent,
                &ntfy::ack_buttons(notification, ack_link, topic, &receiver.ack_button_user_names),
            )]
        }
        NotificationReceiverKind::Alertmanager => vec![alertmanager::build_request(notification, now)],
        NotificationReceiverKind::Heartbeat => vec![heartbeat::build_request("/log", notification.text.clone())],
        NotificationReceiverKind::Slack => vec![slack::build_request(notification, ack_link)],
        NotificationReceiverKind::Discord => vec![discord::build_request(notification, is_silent, ack_link)],
        NotificationReceiverKind::Teams => vec![teams::build_request(notification, ack_link)],
        NotificationReceiverKind::Telegram => {
            vec![telegram::build_request(notification, is_silent, ack_link, &receiver.telegram_chat)]
        }
        NotificationReceiverKind::PagerDuty => {
            pagerduty::build_requests(notification, unshortened, ack_link, secrets.token.as_deref().unwrap_or_default())
        }
    };
    secrets.send(receiver, requests).await
}

/// Whether to deliver silently: the notification is a warning, or falls in quiet hours and is not urgent.
fn should_send_silently(receiver: &NotificationReceiverConfig, notification: &NotificationBody) -> bool {
    let is_quiet_hours = receiver
        .quiet_hours
        .as_ref()
        .is_some_and(|hours| hours.time_left_if_active(UnixMs(notification.at_ms)).is_some());
    notification.is_warning() || is_quiet_hours && !notification.is_urgent()
}

pub(super) async fn send_request(
    receiver: &NotificationReceiverConfig,
    request: NotificationHttpRequest,
) -> Result<String, NotificationSendError> {
    ReceiverSecrets::load(receiver).await?.send(receiver, vec![request]).await
}

/// Returns the endpoint of a receiver's acknowledgement topic, and the request that reads it.
pub(super) async fn ack_topic_request(
    receiver: &NotificationReceiverConfig,
) -> Result<(ReceiverEndpoint, NotificationHttpRequest), NotificationSendError> {
    let secrets = ReceiverSecrets::load(receiver).await?;
    let authorization = secrets.authorization(receiver.kind)?;
    let mut topic = secrets.ack_topic_url?;
    let origin = |url: &str| http::parse_url(url).map(|(uri, _)| (uri.scheme().cloned(), uri.authority().cloned()));
    let mut request = NotificationHttpRequest { path: "/json", ..NotificationHttpRequest::default() };
    // Send credentials only to their own server. A token in the query belongs to the button, and may be write-only.
    if let Some(authorization) = authorization
        && origin(&topic).ok() == origin(&secrets.url).ok()
    {
        topic.truncate(topic.find('?').unwrap_or(topic.len()));
        request.headers.push(("authorization", authorization));
    }
    Ok((load_endpoint(topic, receiver.clone()).await?, request))
}

/// The first line of each of a receiver's URL and secret files.
struct ReceiverSecrets {
    /// Empty for a command.
    url: String,
    signing_secret: Option<String>,
    token: Option<String>,
    ack_topic_url: Result<String, NotificationSendError>,
}

impl ReceiverSecrets {
    async fn load(receiver: &NotificationReceiverConfig) -> Result<ReceiverSecrets, NotificationSendError> {
        let receiver = receiver.clone();
        read_blocking(move || {
            let read = |file: Option<PathBuf>, key, secret_kind| {
                file.map(|file| read_first_line(&file, key, secret_kind)).transpose()
            };
            let ack_topic_url = read(receiver.ack_topic_url_file, "seen-url-file", SecretKind::UnicodeText)
                .map(Option::unwrap_or_default);
            Ok(ReceiverSecrets {
                url: read(receiver.url_file, "url-file", SecretKind::UnicodeText)?.unwrap_or_default(),
                signing_secret: receiver.signing_secret_file.as_deref().map(read_signing_secret).transpose()?,
                token: read(receiver.token_file, "token-file", SecretKind::HttpHeaderToken)?,
                ack_topic_url: ack_topic_url.and_then(|url| find_ntfy_ack_topic_error(&url).map_or(Ok(url), Err)),
            })
        })
        .await
    }

    /// Returns the `Authorization` header value.
    fn authorization(&self, kind: NotificationReceiverKind) -> Result<Option<String>, NotificationSendError> {
        let token = if has_bearer_token(kind) { self.token.as_ref() } else { None };
        match (BasicAuth::from_url(&self.url), token) {
            (Some(_), Some(_)) => Err(NotificationSendError::PasswordAndToken),
            (Some(login), None) => Ok(Some(format!("Basic {}", login.base64_credentials))),
            (None, token) => Ok(token.map(|token| format!("Bearer {token}"))),
        }
    }

    /// Sends the requests in order, stopping at the first failure. Returns the last response body.
    async fn send(
        &self,
        receiver: &NotificationReceiverConfig,
        requests: Vec<NotificationHttpRequest>,
    ) -> Result<String, NotificationSendError> {
        let base = match receiver.kind {
            NotificationReceiverKind::Alertmanager => alertmanager::base_url(&self.url),
            NotificationReceiverKind::Discord => discord::base_url(&self.url),
            NotificationReceiverKind::Telegram => telegram::base_url(&self.url),
            _ => self.url.clone(),
        };
        let endpoint = load_endpoint(base, receiver.clone()).await?;
        let authorization = self.authorization(receiver.kind)?;
        let mut last_body = String::new();
        for mut request in requests {
            request.headers.extend(authorization.clone().map(|value| ("authorization", value)));
            let response = endpoint.post(request).await.map_err(|error| match error {
                NotificationSendError::HttpStatus { status, body, retry_after } => {
                    NotificationSendError::HttpStatus { status, body: self.redact(&body), retry_after }
                }
                error => error,
            })?;
            last_body = self.redact(&response);
            if let Some(cause) = find_delivery_confirmation_error(receiver.kind, &response)
                && DeliveryConfirmationError::find_warning_if_delivered(receiver.kind, &response).is_none()
            {
                return Err(NotificationSendError::DeliveryUnconfirmed { cause, body: last_body });
            }
        }
        Ok(last_body)
    }

    /// Returns the start of a response, with any echoed secrets removed.
    fn redact(&self, body: &str) -> String {
        // Any part of the URL after `SCHEME://HOST` may be a secret.
        let parts = self.url.split(['/', '?', '&', '=']).skip(3);
        let login = BasicAuth::from_url(&self.url);
        let parts = login.iter().flat_map(|login| [login.base64_credentials.as_str(), &login.password]).chain(parts);
        let secrets = parts.chain(self.signing_secret.as_deref()).chain(self.token.as_deref());
        let secrets = secrets.filter(|secret| secret.len() >= MIN_SECRET_BYTES);
        sanitize_server_text(&secrets.fold(body.to_owned(), |text, secret| text.replace(secret, "…")))
    }
}

/// PagerDuty's token is in the body.
fn has_bearer_token(kind: NotificationReceiverKind) -> bool {
    kind != NotificationReceiverKind::PagerDuty
}

async fn load_endpoint(
    url: String,
    receiver: NotificationReceiverConfig,
) -> Result<ReceiverEndpoint, NotificationSendError> {
    read_blocking(move || ReceiverEndpoint::parse(&url, receiver)).await
}

/// Runs `read` on a blocking thread with a timeout, so that a hung disk blocks only that thread.
async fn read_blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, NotificationSendError> + Send + 'static,
) -> Result<T, NotificationSendError> {
    let result = tokio::time::timeout(http::REQUEST_TIMEOUT, tokio::task::spawn_blocking(read)).await;
    result.map_err(|_| NotificationSendError::Timeout)?.map_err(|_| NotificationSendError::Timeout)?
}

/// Returns an error if `program` is missing or not executable. Does not run it.
pub fn find_program_error(program: &Path) -> Option<NotificationSendError> {
    let is_executable =
        |file: &Path| file.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let path_var = std::env::var_os("PATH").unwrap_or_default();
    let found = match program.components().count() {
        1 => std::env::split_paths(&path_var).any(|dir| is_executable(&dir.join(program))),
        _ => is_executable(program),
    };
    if found {
        return None;
    }
    Some(NotificationSendError::SpawnFailed(format!("{} was not found or is not executable", program.display())))
}

/// Returns the error in a receiver's URL, if any. Sends nothing.
pub fn find_url_error(receiver: &NotificationReceiverConfig, address: &str) -> Option<NotificationSendError> {
    let has_password_and_token =
        BasicAuth::from_url(address).is_some() && receiver.token_file.is_some() && has_bearer_token(receiver.kind);
    match http::parse_url(address) {
        Err(error) => Some(error),
        Ok(_) if has_password_and_token => Some(NotificationSendError::PasswordAndToken),
        Ok(_) => None,
    }
}

/// Returns the error in the URL of ntfy's acknowledgement topic, if any. Sends nothing.
pub fn find_ntfy_ack_topic_error(address: &str) -> Option<NotificationSendError> {
    http::parse_url(address)
        .err()
        .or_else(|| BasicAuth::from_url(address).map(|_| NotificationSendError::PasswordInButton))
}

/// Returns an error if the proxy applies to `address` but is unsupported.
pub fn find_proxy_error(receiver: &NotificationReceiverConfig, address: &str) -> Option<NotificationSendError> {
    let (uri, _) = http::parse_url(address).ok()?;
    if ProxySettings::from_env().is_unsupported_for(&uri) {
        Some(ConnectError::UnsupportedProxy(receiver.proxy_fallback).into())
    } else {
        None
    }
}

/// Returns the error in a CA file, if any.
pub fn find_ca_file_error(ca: &Path) -> Option<NotificationSendError> {
    tls_config(Some(ca)).err().map(NotificationSendError::from)
}

/// Reads the signing secret verbatim. Any text can be a key, so surrounding quotes only cause a warning.
fn read_signing_secret(file: &Path) -> Result<String, NotificationSendError> {
    let key = "secret-file";
    check_systemd_credential_available(file, key)?;
    defib_system::input_file::read_first_line(file)
        .map_err(|error| NotificationSendError::UnreadableFile { key, reason: error.to_string() })
}

fn read_first_line(file: &Path, key: &'static str, secret_kind: SecretKind) -> Result<String, NotificationSendError> {
    check_systemd_credential_available(file, key)?;
    secret::read_secret(file, secret_kind)
        .map_err(|error| NotificationSendError::UnreadableFile { key, reason: error.to_string() })
}

fn check_systemd_credential_available(file: &Path, key: &'static str) -> Result<(), NotificationSendError> {
    if file.starts_with(SYSTEMD_CREDENTIALS_PATH_PREFIX) {
        let reason = "systemd provides this credential only to the service; see `defib notify test --help`".to_owned();
        return Err(NotificationSendError::UnreadableFile { key, reason });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
