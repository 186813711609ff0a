//! `notify:`: who gets messages, and which service notices when defib does not run.
//!
//! ```yaml
//! notify:
//!   - name: phone
//!     to: ntfy                      # see `KINDS`
//!     url-file: ntfy-url            # a file whose first line is the address; never the address itself
//!                                   # $CREDENTIALS_DIRECTORY/NAME: a credential from systemd
//!     token-file: ntfy-token        # sent as `Authorization: Bearer`; optional
//!     secret-file: webhook-secret   # signs the messages to a webhook; without it they are not signed
//!     ca: pki/ntfy-ca.crt           # the default is the public CAs of the web
//!     quiet: { from: 22:00, to: 07:00, offset: "+01:00" }
//!     seen-url-file: ntfy-seen-url  # the topic to which the button "I have seen it" writes
//!     people: [Kim, Ann]            # a button for each
//!   - { name: chat, to: telegram, url-file: telegram-url, chat: "-1001234567890" }
//!   - { name: mail, to: command, command: [/usr/sbin/sendmail, -i, ops@example.org], input: mail }
//! ```

use std::path::{Path, PathBuf};

use defib_base::yaml::{YamlMap, YamlNode, YamlReader};
use defib_engine::maintenance::MaintenanceWindow;

use super::keys::{self, names};
use super::maintenance;

pub(super) const RECEIVERS_MAX: usize = 16;
/// The folder in which systemd keeps a service's credentials. Only the service knows its path.
pub const CREDENTIALS: &str = "$CREDENTIALS_DIRECTORY";
pub(super) const KINDS: [(&str, Kind); 10] = [
    ("webhook", Kind::Webhook),
    ("ntfy", Kind::Ntfy),
    ("alertmanager", Kind::Alertmanager),
    ("heartbeat", Kind::Heartbeat),
    ("slack", Kind::Slack),
    ("discord", Kind::Discord),
    ("teams", Kind::Teams),
    ("telegram", Kind::Telegram),
    ("pagerduty", Kind::PagerDuty),
    ("command", Kind::Command),
];
pub(super) const INPUTS: [(&str, Input); 3] = [("text", Input::Text), ("json", Input::Json), ("mail", Input::Mail)];
/// ntfy shows three buttons at most.
pub(super) const PEOPLE_MAX: usize = 3;
pub(super) const WORDS_MAX: usize = 64;
/// The keys that only some receivers take. A key without effect is a mistake, and is reported.
const ONLY_FOR: [(&str, &[Kind]); 8] = [
    ("secret-file", &[Kind::Webhook]),
    ("quiet", &[Kind::Webhook, Kind::Ntfy, Kind::Discord, Kind::Telegram, Kind::Command]),
    ("token-file", &[Kind::Webhook, Kind::Ntfy, Kind::Alertmanager, Kind::Heartbeat, Kind::PagerDuty]),
    ("seen-url-file", &[Kind::Ntfy]),
    ("people", &[Kind::Ntfy]),
    ("chat", &[Kind::Telegram]),
    ("command", &[Kind::Command]),
    ("input", &[Kind::Command]),
];

/// A receiver of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receiver {
    /// Its name, unique in the file.
    pub name: String,
    /// The protocol that it uses.
    pub kind: Kind,
    /// The file whose first line is its URL; none for a command.
    pub url: Option<PathBuf>,
    /// The file whose first line is the token that it expects.
    pub token: Option<PathBuf>,
    /// The file whose first line is the secret that signs messages to a webhook.
    pub secret: Option<PathBuf>,
    /// The CA of its certificate; none: the public CAs of the web.
    pub ca: Option<PathBuf>,
    /// The hours in which only urgent messages make a sound.
    pub quiet: Option<MaintenanceWindow>,
    /// For ntfy: the file whose first line is the URL of the topic to which the button "I have seen it" writes.
    pub seen_url: Option<PathBuf>,
    /// For ntfy: who gets a button of their own.
    pub people: Vec<String>,
    /// For Telegram: the chat's id, or `@` and a channel's name.
    pub chat: String,
    /// For a command: the program and its arguments.
    pub command: Vec<String>,
    /// For a command: what it reads.
    pub input: Input,
    /// The host name in the link "I have seen it": the first of `names`.
    pub proxy: Option<String>,
}

impl Receiver {
    /// The receiver as a rehearsal uses it; none if it is only for real clusters. No proxy leads to a rehearsal.
    #[must_use]
    pub fn rehearsed(&self) -> Option<Receiver> {
        (!matches!(self.kind, Kind::Alertmanager | Kind::Heartbeat)).then(|| Receiver { proxy: None, ..self.clone() })
    }
}

/// What a command reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Input {
    /// The title on the first line, then the text.
    #[default]
    Text,
    /// What a webhook gets.
    Json,
    /// An e-mail without addresses.
    Mail,
}

/// The protocol of a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Signed JSON.
    #[default]
    Webhook,
    /// The API of ntfy.
    Ntfy,
    /// Alertmanager's API, version 2.
    Alertmanager,
    /// Signs of life, in the form of healthchecks.io.
    Heartbeat,
    /// An incoming webhook of Slack.
    Slack,
    /// A webhook of Discord.
    Discord,
    /// A workflow of Microsoft Teams.
    Teams,
    /// Telegram's Bot API.
    Telegram,
    /// PagerDuty's Events API, version 2.
    PagerDuty,
    /// A program on this host.
    Command,
}

impl Kind {
    /// The name in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }
}

/// Reads the list. Receivers that cannot be read are left out, and reported to `walk`.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path, proxy: Option<&String>) -> Vec<Receiver> {
    let items = walk.list_up_to(node, "notify", RECEIVERS_MAX).unwrap_or_default();
    let read = items.iter().filter_map(|item| Some((receiver(walk, item, folder)?, item.position)));
    let read: Vec<_> = read.collect();
    walk.check_unique("receiver", read.iter().map(|(one, place)| (&one.name, *place)));
    read.into_iter().map(|(one, _)| Receiver { proxy: proxy.cloned(), ..one }).collect()
}

fn receiver(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path) -> Option<Receiver> {
    let map = walk.map(node, "a receiver", &names(keys::RECEIVER))?;
    let name = walk.required(&map, "name").and_then(|node| walk.name(node, "name"));
    let kind = walk.required(&map, "to").and_then(|node| word(walk, node, "to", &KINDS));
    let needed: &[&str] = match kind {
        Some(Kind::Command) => &["command"],
        Some(Kind::Telegram) => &["url-file", "chat"],
        Some(Kind::PagerDuty) => &["url-file", "token-file"],
        _ => &["url-file"],
    };
    for key in needed {
        walk.required(&map, key);
    }
    let url = file(walk, &map, "url-file", folder);
    let receiver = Receiver {
        name: name?,
        kind: kind?,
        url,
        token: file(walk, &map, "token-file", folder),
        secret: file(walk, &map, "secret-file", folder),
        ca: file(walk, &map, "ca", folder),
        quiet: map.get("quiet").and_then(|node| maintenance::hours(walk, node)),
        seen_url: file(walk, &map, "seen-url-file", folder),
        people: map.get("people").map_or_else(Vec::new, |node| texts(walk, node, "people", PEOPLE_MAX)),
        chat: map.get("chat").and_then(|node| chat(walk, node)).unwrap_or_default(),
        command: map.get("command").map_or_else(Vec::new, |node| command(walk, node, folder)),
        input: map.get("input").and_then(|node| word(walk, node, "input", &INPUTS)).unwrap_or_default(),
        proxy: None,
    };
    without_effect(walk, &map, &receiver);
    Some(receiver)
}

fn without_effect(walk: &YamlReader<'_>, map: &YamlMap<'_>, receiver: &Receiver) {
    for (key, kinds) in ONLY_FOR {
        if let Some(node) = map.get(key).filter(|_| !kinds.contains(&receiver.kind)) {
            let mut names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
            let last = names.pop().unwrap_or_default();
            let others = if names.is_empty() { String::new() } else { names.join(", ") + " and " };
            walk.error(node.position, format!("{key} is only for {others}{last}"));
        }
    }
    for key in ["url-file", "ca"] {
        if let Some(node) = map.get(key).filter(|_| receiver.kind == Kind::Command) {
            walk.error(node.position, format!("a command takes no {key}: its program has its own configuration"));
        }
    }
    if let Some(node) = map.get("people").filter(|_| receiver.kind == Kind::Ntfy && map.get("seen-url-file").is_none())
    {
        walk.error(node.position, "people needs seen-url-file: their buttons write to that topic".to_owned());
    }
    if let Some(node) = map.get("seen-url-file").filter(|_| receiver.url.is_some() && receiver.seen_url == receiver.url)
    {
        walk.error(node.position, "seen-url-file names a second topic, not that of url-file".to_owned());
    }
}

fn word<T: Copy>(walk: &YamlReader<'_>, node: &YamlNode, key: &str, words: &[(&'static str, T)]) -> Option<T> {
    let find = |text: &str| words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
    walk.keyword(node.position, walk.text(node, key)?, key, find, words.iter().map(|(word, _)| *word))
}

fn texts(walk: &YamlReader<'_>, node: &YamlNode, key: &str, most: usize) -> Vec<String> {
    let items = walk.list_up_to(node, key, most).unwrap_or_default();
    items.iter().filter_map(|item| walk.text(item, &format!("each entry of {key}"))).map(str::to_owned).collect()
}

fn chat(walk: &YamlReader<'_>, node: &YamlNode) -> Option<String> {
    let text = walk.text(node, "chat")?;
    let channel = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if text.parse::<i64>().is_err() && !text.strip_prefix('@').is_some_and(channel) {
        walk.error(node.position, "chat is a chat's id, such as \"-1001234567890\", or \"@CHANNEL\"".to_owned());
    }
    Some(text.to_owned())
}

/// A program with a slash in its name is a file, from the configuration's folder. Any other is looked up in `PATH`.
fn command(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path) -> Vec<String> {
    let Some(listed) = walk.list(node, "command") else { return Vec::new() };
    if listed.is_empty() {
        walk.error(node.position, "command is a program and its arguments, such as [apprise, -v]".to_owned());
    }
    let mut words = texts(walk, node, "command", WORDS_MAX);
    if let Some(program) = words.first_mut().filter(|program| program.contains('/')) {
        *program = folder.join(&*program).display().to_string();
    }
    words
}

/// The path of a file, from the configuration's folder or from systemd's credentials. If systemd's variable is not set,
/// the path keeps the variable's name, so that a later error shows it.
pub(super) fn file(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str, folder: &Path) -> Option<PathBuf> {
    let node = map.get(key)?;
    let text = walk.text(node, key)?;
    if text.contains("://") {
        // The line itself is not quoted, because it contains the secret.
        let line = node.position.line;
        walk.file_error(format!(
            "line {line}: {key} is the path of a file that holds the address, not the address itself"
        ));
        return None;
    }
    let credential = text.strip_prefix(CREDENTIALS).and_then(|text| text.strip_prefix('/'));
    let place = std::env::var_os(CREDENTIALS.trim_start_matches('$'));
    Some(match (credential, place) {
        (None, _) => folder.join(text),
        (Some(name), Some(place)) => Path::new(&place).join(name),
        (Some(_), None) => text.into(),
    })
}
