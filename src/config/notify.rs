//! `notify:`: the notification receivers, and the service that notices when defib is down.
//!
//! ```yaml
//! notify:
//!   - name: phone
//!     to: ntfy                      # see `RECEIVER_KINDS`
//!     url-file: ntfy-url            # a file whose first line is the address; never the address itself
//!                                   # $CREDENTIALS_DIRECTORY/NAME: a credential from systemd
//!     token-file: ntfy-token        # sent as `Authorization: Bearer`; optional
//!     secret-file: webhook-secret   # signs the messages to a webhook; without it they are not signed
//!     ca: pki/ntfy-ca.crt           # the default is the public CAs of the web
//!     quiet: { from: 22:00, to: 07:00, offset: "+01:00" }
//!     seen-url-file: ntfy-seen-url  # the topic to which the acknowledge button publishes
//!     people: [Kim, Ann]            # a button for each
//!   - { name: chat, to: telegram, url-file: telegram-url, chat: "-1001234567890" }
//!   - { name: mail, to: command, command: [/usr/sbin/sendmail, -i, ops@example.org], input: mail }
//! ```

use std::path::{Path, PathBuf};

use defib_engine::reason::join_with_and;
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_formats::yaml::{YamlMap, YamlNode, YamlReader};

use super::field_parsers::parse_keyword;
use super::key_definitions::{self, key_names};
use super::maintenance_windows;

pub(super) const MAX_RECEIVERS: usize = 16;
/// The directory in which systemd stores a service's credentials. Only the service knows its path.
pub const SYSTEMD_CREDENTIALS_PATH_PREFIX: &str = "$CREDENTIALS_DIRECTORY";
pub(super) const RECEIVER_KINDS: [(&str, NotificationReceiverKind); 10] = [
    ("webhook", NotificationReceiverKind::Webhook),
    ("ntfy", NotificationReceiverKind::Ntfy),
    ("alertmanager", NotificationReceiverKind::Alertmanager),
    ("heartbeat", NotificationReceiverKind::Heartbeat),
    ("slack", NotificationReceiverKind::Slack),
    ("discord", NotificationReceiverKind::Discord),
    ("teams", NotificationReceiverKind::Teams),
    ("telegram", NotificationReceiverKind::Telegram),
    ("pagerduty", NotificationReceiverKind::PagerDuty),
    ("command", NotificationReceiverKind::Command),
];
pub(super) const COMMAND_INPUT_FORMATS: [(&str, CommandInputFormat); 3] =
    [("text", CommandInputFormat::Text), ("json", CommandInputFormat::Json), ("mail", CommandInputFormat::Mail)];
pub(super) const PROXY_FALLBACKS: [(&str, ProxyFallback); 2] =
    [("direct", ProxyFallback::Direct), ("none", ProxyFallback::Forbidden)];
pub(super) const WARNINGS_KEYWORDS: [(&str, bool); 2] = [("on", true), ("off", false)];
/// ntfy shows three buttons at most.
pub(super) const MAX_NTFY_BUTTONS: usize = 3;
pub(super) const MAX_COMMAND_ARGS: usize = 64;
/// The keys that only some receiver kinds accept. A key without effect is reported as an error.
const KIND_SPECIFIC_KEYS: [(&str, &[NotificationReceiverKind]); 8] = [
    ("secret-file", &[NotificationReceiverKind::Webhook]),
    (
        "quiet",
        &[
            NotificationReceiverKind::Webhook,
            NotificationReceiverKind::Ntfy,
            NotificationReceiverKind::Discord,
            NotificationReceiverKind::Telegram,
            NotificationReceiverKind::Command,
        ],
    ),
    (
        "token-file",
        &[
            NotificationReceiverKind::Webhook,
            NotificationReceiverKind::Ntfy,
            NotificationReceiverKind::Alertmanager,
            NotificationReceiverKind::Heartbeat,
            NotificationReceiverKind::PagerDuty,
        ],
    ),
    ("seen-url-file", &[NotificationReceiverKind::Ntfy]),
    ("people", &[NotificationReceiverKind::Ntfy]),
    ("chat", &[NotificationReceiverKind::Telegram]),
    ("command", &[NotificationReceiverKind::Command]),
    ("input", &[NotificationReceiverKind::Command]),
];

/// A notification receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationReceiverConfig {
    /// Unique within the file.
    pub name: String,
    /// The receiver's protocol.
    pub kind: NotificationReceiverKind,
    /// The file whose first line is the URL; `None` for a command.
    pub url_file: Option<PathBuf>,
    /// The file whose first line is the token that the receiver expects.
    pub token_file: Option<PathBuf>,
    /// The file whose first line is the secret that signs messages to a webhook.
    pub signing_secret_file: Option<PathBuf>,
    /// The CA of the receiver's certificate; `None` for the public web CAs.
    pub ca_file: Option<PathBuf>,
    pub proxy_fallback: ProxyFallback,
    /// The hours in which only urgent messages make a sound.
    pub quiet_hours: Option<MaintenanceWindow>,
    /// Whether the receiver gets warnings about risks with a deadline.
    pub gets_warnings: bool,
    /// For ntfy: the file whose first line is the URL of the topic to which the acknowledge button publishes.
    pub ack_topic_url_file: Option<PathBuf>,
    /// For ntfy: the people who each get their own button.
    pub ack_button_user_names: Vec<String>,
    /// For Telegram: the chat's id, or `@` and a channel's name.
    pub telegram_chat: String,
    /// For a command: the executable and its arguments.
    pub command_argv: Vec<String>,
    /// For a command: the input format.
    pub command_input_format: CommandInputFormat,
    /// The host name in the acknowledge link: the dashboard's first host name (`names`).
    pub ack_link_host: Option<String>,
}

impl NotificationReceiverConfig {
    /// Returns the receiver for a simulated outage (`defib rehearse`), or `None` if it is only for real clusters. It
    /// gets no acknowledge link, because the dashboard's reverse proxy does not lead to the simulation.
    pub fn for_rehearsal(&self) -> Option<NotificationReceiverConfig> {
        if matches!(self.kind, NotificationReceiverKind::Alertmanager | NotificationReceiverKind::Heartbeat) {
            return None;
        }
        Some(NotificationReceiverConfig { ack_link_host: None, ..self.clone() })
    }
}

/// What defib does if `HTTPS_PROXY` applies to a receiver, but the proxy does not connect to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyFallback {
    /// Connects directly, with a warning.
    #[default]
    Direct,
    /// The delivery fails.
    Forbidden,
}

/// The format in which a command receives a notification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandInputFormat {
    /// The title on the first line, then the text.
    #[default]
    Text,
    /// The same JSON as for a webhook.
    Json,
    /// An e-mail without addresses.
    Mail,
}

/// The protocol of a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NotificationReceiverKind {
    /// Signed JSON.
    #[default]
    Webhook,
    /// The ntfy publish API.
    Ntfy,
    /// Alertmanager's API, version 2.
    Alertmanager,
    /// Heartbeats, in the format of healthchecks.io.
    Heartbeat,
    /// A Slack incoming webhook.
    Slack,
    /// A Discord webhook.
    Discord,
    /// A Microsoft Teams workflow.
    Teams,
    /// Telegram's Bot API.
    Telegram,
    /// PagerDuty's Events API, version 2.
    PagerDuty,
    /// An executable on this host.
    Command,
}

impl NotificationReceiverKind {
    /// Returns the name used in the configuration file.
    pub fn name(self) -> &'static str {
        RECEIVER_KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }
}

/// Parses the list. Invalid receivers are omitted and reported to `reader`.
pub(super) fn parse_notification_receivers(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    dashboard_proxy_host: Option<&String>,
) -> Vec<NotificationReceiverConfig> {
    let items = reader.read_bounded_list(node, "notify", MAX_RECEIVERS).unwrap_or_default();
    let receivers = items.iter().filter_map(|item| Some((parse_receiver(reader, item, base_dir)?, item.position)));
    let receivers: Vec<_> = receivers.collect();
    reader.check_unique("receiver", receivers.iter().map(|(receiver, position)| (&receiver.name, *position)));
    receivers
        .into_iter()
        .map(|(receiver, _)| NotificationReceiverConfig { ack_link_host: dashboard_proxy_host.cloned(), ..receiver })
        .collect()
}

fn parse_receiver(reader: &YamlReader<'_>, node: &YamlNode, base_dir: &Path) -> Option<NotificationReceiverConfig> {
    let map = reader.read_map(node, "a receiver", &key_names(key_definitions::NOTIFICATION_RECEIVER_KEYS))?;
    let name = reader.required_value(&map, "name").and_then(|node| reader.read_name(node, "name"));
    let kind = reader.required_value(&map, "to").and_then(|node| parse_keyword(reader, node, "to", &RECEIVER_KINDS));
    let required_keys: &[&str] = match kind {
        Some(NotificationReceiverKind::Command) => &["command"],
        Some(NotificationReceiverKind::Telegram) => &["url-file", "chat"],
        Some(NotificationReceiverKind::PagerDuty) => &["url-file", "token-file"],
        _ => &["url-file"],
    };
    for key in required_keys {
        reader.required_value(&map, key);
    }
    let url_file = parse_credential_path(reader, &map, "url-file", base_dir);
    let receiver = NotificationReceiverConfig {
        name: name?,
        kind: kind?,
        url_file,
        token_file: parse_credential_path(reader, &map, "token-file", base_dir),
        signing_secret_file: parse_credential_path(reader, &map, "secret-file", base_dir),
        ca_file: parse_credential_path(reader, &map, "ca", base_dir),
        proxy_fallback: map
            .get("proxy-fallback")
            .and_then(|node| parse_keyword(reader, node, "proxy-fallback", &PROXY_FALLBACKS))
            .unwrap_or_default(),
        quiet_hours: map.get("quiet").and_then(|node| maintenance_windows::parse_quiet_hours(reader, node)),
        gets_warnings: map.get("warnings").and_then(|node| parse_keyword(reader, node, "warnings", &WARNINGS_KEYWORDS))
            == Some(true),
        ack_topic_url_file: parse_credential_path(reader, &map, "seen-url-file", base_dir),
        ack_button_user_names: map
            .get("people")
            .map_or_else(Vec::new, |node| parse_string_list(reader, node, "people", MAX_NTFY_BUTTONS)),
        telegram_chat: map.get("chat").and_then(|node| parse_chat_id(reader, node)).unwrap_or_default(),
        command_argv: map.get("command").map_or_else(Vec::new, |node| parse_command(reader, node, base_dir)),
        command_input_format: map
            .get("input")
            .and_then(|node| parse_keyword(reader, node, "input", &COMMAND_INPUT_FORMATS))
            .unwrap_or_default(),
        ack_link_host: None,
    };
    reject_unused_keys(reader, &map, &receiver);
    Some(receiver)
}

fn reject_unused_keys(reader: &YamlReader<'_>, map: &YamlMap<'_>, receiver: &NotificationReceiverConfig) {
    for (key, kinds) in KIND_SPECIFIC_KEYS {
        if let Some(node) = map.get(key)
            && !kinds.contains(&receiver.kind)
        {
            let names = join_with_and(&Vec::from_iter(kinds.iter().map(|kind| kind.name())));
            reader.report_error(node.position, format!("`{key}` is only supported for {names} receivers"));
        }
    }
    for key in ["url-file", "ca", "proxy-fallback"] {
        if let Some(node) = map.get(key)
            && receiver.kind == NotificationReceiverKind::Command
        {
            reader.report_error(
                node.position,
                format!("`{key}` is not supported for command receivers; configure this in the command itself"),
            );
        }
    }
    if let Some(node) = map.get("warnings")
        && receiver.kind == NotificationReceiverKind::Heartbeat
    {
        reader.report_error(node.position, "`warnings` is not supported for heartbeat receivers".to_owned());
    }
    if let Some(node) = map.get("people")
        && receiver.kind == NotificationReceiverKind::Ntfy
        && map.get("seen-url-file").is_none()
    {
        reader.report_error(
            node.position,
            "`people` requires `seen-url-file`, the topic that the buttons publish to".to_owned(),
        );
    }
    if let Some(node) = map.get("seen-url-file")
        && receiver.url_file.is_some()
        && receiver.ack_topic_url_file == receiver.url_file
    {
        reader
            .report_error(node.position, "`seen-url-file` must point to a different topic than `url-file`".to_owned());
    }
}

fn parse_string_list(reader: &YamlReader<'_>, node: &YamlNode, key: &str, max: usize) -> Vec<String> {
    let items = reader.read_bounded_list(node, key, max).unwrap_or_default();
    items
        .iter()
        .filter_map(|item| reader.read_text(item, &format!("each entry of `{key}`")))
        .map(str::to_owned)
        .collect()
}

fn parse_chat_id(reader: &YamlReader<'_>, node: &YamlNode) -> Option<String> {
    let text = reader.read_text(node, "chat")?;
    let is_channel = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if text.parse::<i64>().is_err() && !text.strip_prefix('@').is_some_and(is_channel) {
        reader.report_error(
            node.position,
            "invalid value for `chat`; expected a chat ID such as \"-1001234567890\", or \"@CHANNEL\"".to_owned(),
        );
    }
    Some(text.to_owned())
}

/// An executable with a slash in its name is relative to the configuration's directory. Any other is looked up in
/// `PATH`.
fn parse_command(reader: &YamlReader<'_>, node: &YamlNode, base_dir: &Path) -> Vec<String> {
    let Some(items) = reader.read_list(node, "command") else { return Vec::new() };
    if items.is_empty() {
        reader.report_error(
            node.position,
            "`command` is empty; expected an executable and its arguments, such as [apprise, -v]".to_owned(),
        );
    }
    let mut argv = parse_string_list(reader, node, "command", MAX_COMMAND_ARGS);
    if let Some(program) = argv.first_mut()
        && program.contains('/')
    {
        *program = base_dir.join(&*program).display().to_string();
    }
    argv
}

/// Parses a path relative to the configuration's directory or to systemd's credentials directory. If systemd's variable
/// is not set, the path keeps the variable's name, so that a later error shows it.
pub(super) fn parse_credential_path(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    key: &str,
    base_dir: &Path,
) -> Option<PathBuf> {
    let node = map.get(key)?;
    let text = reader.read_text(node, key)?;
    if text.contains("://") {
        // The error omits the source line, because that line contains the secret.
        let line = node.position.line;
        reader.report_file_error(format!(
            "line {line}: `{key}` must be the path of a file that contains the URL, not the URL itself"
        ));
        return None;
    }
    let credential = text.strip_prefix(SYSTEMD_CREDENTIALS_PATH_PREFIX).and_then(|text| text.strip_prefix('/'));
    let credentials_dir = std::env::var_os(SYSTEMD_CREDENTIALS_PATH_PREFIX.trim_start_matches('$'));
    Some(match (credential, credentials_dir) {
        (None, _) => base_dir.join(text),
        (Some(name), Some(credentials_dir)) => Path::new(&credentials_dir).join(name),
        (Some(_), None) => text.into(),
    })
}
