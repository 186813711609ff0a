//! Dashboard login: a browser may submit commands after opening a one-time link that the daemon issued to its own user.
//!
//! Every local user can reach a loopback listener, so a browser is read-only until it has opened a link. `defib
//! dashboard` requests the link over the control socket, which only the daemon's user may open. A link works once,
//! within [`LINK_TTL`]. The session then lasts [`DEFAULT_SESSION_TTL`], or until the daemon exits. A session with a
//! requested duration is saved, so it outlasts a restart. Actions are recorded under that user's name. Beyond
//! [`MAX_SESSIONS`] of either kind, the oldest is dropped.
//!
//! Does not protect the path between the browser and defib (a tunnel sees everything). Cookies are also not scoped to a
//! port: the browser sends this one to every server on the same address.

mod session_file;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use defib_engine::time::UnixMs;
use defib_system::secret::constant_time_eq;
use defib_system::wall_clock::{format_utc_date_time, to_unix_ms};
use hyper::StatusCode;
use hyper::header::{COOKIE, HeaderMap};
use thiserror::Error;

use self::session_file::{Session, hash_secret};
use super::request_guard::random_token;

const LINK_TTL: Duration = Duration::from_secs(5 * 60);
/// Long enough for one on-call shift.
const DEFAULT_SESSION_TTL: Duration = Duration::from_secs(12 * 60 * 60);
const MAX_SESSION_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Maximum number of unused links.
const MAX_LINKS: usize = 8;
const MAX_SESSIONS: usize = 16;

#[derive(Debug, Error)]
pub(super) enum LoginError {
    #[error("this daemon does not serve the dashboard")]
    NoDashboard,
    #[error("a session can last from 1 minute to 30 days")]
    InvalidDuration,
    #[error("there is no such session; `defib dashboard --list` shows them")]
    UnknownSession,
    #[error("the system's random number generator failed")]
    NoRandomness,
    #[error("cannot save the sessions in the journal directory ({0})")]
    NotSaved(#[from] std::io::Error),
}

/// The real time, which a rehearsal's clock is not. If it is out of range, every session has expired.
pub(super) fn now() -> UnixMs {
    UnixMs(to_unix_ms(SystemTime::now()).unwrap_or(i64::MAX))
}

impl LoginError {
    pub(super) fn http_status(&self) -> StatusCode {
        match self {
            LoginError::NoDashboard | LoginError::UnknownSession => StatusCode::NOT_FOUND,
            LoginError::InvalidDuration => StatusCode::BAD_REQUEST,
            LoginError::NoRandomness | LoginError::NotSaved(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// One-time login links and the session cookies that they are exchanged for.
#[derive(Debug)]
pub struct LoginTokens {
    address: SocketAddr,
    /// The name of the dashboard's reverse proxy, which a phone can reach.
    proxy_host: Option<String>,
    state: Mutex<LoginState>,
    /// Locked during a change, so that a slow disk blocks no page.
    file: OnceLock<Mutex<PathBuf>>,
}

#[derive(Debug, Default)]
struct LoginState {
    links: Vec<LoginLink>,
    /// The oldest first. A session exists before its link is opened, but until then nobody has its secret.
    sessions: Vec<Session>,
}

#[derive(Debug)]
struct LoginLink {
    key: String,
    cookie: String,
    expires_at: Instant,
}

impl LoginTokens {
    /// For the listener at this address.
    pub fn new(address: SocketAddr, proxy_host: Option<String>) -> LoginTokens {
        LoginTokens { address, proxy_host, state: Mutex::default(), file: OnceLock::new() }
    }

    /// Reads the saved sessions, and saves later ones in the same place.
    pub fn load_sessions(&self, journal_dir: &Path) {
        let file = journal_dir.join(session_file::FILE_NAME);
        self.lock().sessions = session_file::read(&file);
        let _ = self.file.set(Mutex::new(file));
    }

    /// Issues a login link for a user. Writes to the disk if there is a `duration`.
    pub(super) fn issue_link(&self, user: &str, duration: Option<Duration>, now: UnixMs) -> Result<String, LoginError> {
        let ttl = duration.unwrap_or(DEFAULT_SESSION_TTL);
        if !(Duration::from_secs(60)..=MAX_SESSION_TTL).contains(&ttl) {
            return Err(LoginError::InvalidDuration);
        }
        let (key, secret) = random_token().zip(random_token()).ok_or(LoginError::NoRandomness)?;
        let session = Session {
            secret_sha256: hash_secret(&secret),
            user: user.to_owned(),
            expires_at_ms: now.later_by(ttl).0,
            ends_with_process: duration.is_none(),
        };
        self.change_sessions(duration.is_some(), |sessions| {
            sessions.retain(|known| known.expires_at_ms > now.0);
            let is_same_kind = |known: &Session| known.ends_with_process == session.ends_with_process;
            if sessions.iter().filter(|known| is_same_kind(known)).count() >= MAX_SESSIONS {
                sessions.iter().position(is_same_kind).map(|oldest| sessions.remove(oldest));
            }
            sessions.push(session);
        })?;
        let (origin, secure) = match self.proxy_host.as_ref().filter(|_| duration.is_some()) {
            Some(host) => (format!("https://{host}"), "; Secure"),
            None => (format!("http://{}", self.address), ""),
        };
        let name = self.cookie_name();
        let cookie = format!("{name}={secret}; Path=/; Max-Age={}; HttpOnly; SameSite=Lax{secure}", ttl.as_secs());
        let link = format!("{origin}/open?key={key}");
        let links = &mut self.lock().links;
        links.drain(..links.len().saturating_sub(MAX_LINKS - 1));
        links.push(LoginLink { key, cookie, expires_at: Instant::now() + LINK_TTL });
        Ok(link)
    }

    /// Ends the session with this ID, or all sessions for `all`. Writes to the disk.
    pub(super) fn revoke(&self, id: &str) -> Result<String, LoginError> {
        let is_selected = |session: &Session| id == "all" || session.id() == id;
        let count = self.lock().sessions.iter().filter(|session| is_selected(session)).count();
        if count == 0 && id != "all" {
            return Err(LoginError::UnknownSession);
        }
        self.change_sessions(true, |sessions| sessions.retain(|session| !is_selected(session)))?;
        Ok(format!("ended {}", crate::plural::pluralize(count, "session")))
    }

    pub(super) fn describe_sessions(&self, now: UnixMs) -> String {
        let describe = |session: &Session| {
            format!("{}  until {}  {}", session.id(), format_utc_date_time(session.expires_at_ms), session.user)
        };
        let state = self.lock();
        let lines = Vec::from_iter(state.sessions.iter().filter(|session| session.expires_at_ms > now.0).map(describe));
        if lines.is_empty() { "nobody is logged in".to_owned() } else { lines.join("\n") }
    }

    /// The change takes effect even if it cannot be saved.
    fn change_sessions(&self, saves: bool, change: impl FnOnce(&mut Vec<Session>)) -> Result<(), LoginError> {
        let file = self.file.get().filter(|_| saves).map(|file| file.lock().unwrap_or_else(PoisonError::into_inner));
        change(&mut self.lock().sessions);
        let sessions = self.lock().sessions.clone();
        Ok(file.map_or(Ok(()), |file| session_file::write(&file, &sessions))?)
    }

    /// Redeems a link and returns the session cookie. `None` if the link was already used, has expired or never
    /// existed.
    pub(super) fn redeem_login_link(&self, key: &str) -> Option<String> {
        let links = &mut self.lock().links;
        links.retain(|link| link.expires_at > Instant::now());
        let index = links.iter().position(|link| constant_time_eq(&link.key, key))?;
        Some(links.remove(index).cookie)
    }

    /// Returns the session's user. `None` without a valid cookie.
    pub(super) fn session_user(&self, headers: &HeaderMap) -> Option<String> {
        self.session_user_at(headers, now())
    }

    fn session_user_at(&self, headers: &HeaderMap, now: UnixMs) -> Option<String> {
        let name = self.cookie_name();
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let hash = hash_secret(pairs.find(|(key, _)| *key == name)?.1);
        let state = self.lock();
        let mut current = state.sessions.iter().filter(|session| session.expires_at_ms > now.0);
        Some(current.find(|session| constant_time_eq(&session.secret_sha256, &hash))?.user.clone())
    }

    /// A browser sends a cookie to every port of an address, so the name contains the port.
    fn cookie_name(&self) -> String {
        format!("defib-{}", self.address.port())
    }

    fn lock(&self) -> MutexGuard<'_, LoginState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn new_logins() -> LoginTokens {
        LoginTokens::new(([127, 0, 0, 1], 9870).into(), Some("defib.example".to_owned()))
    }

    #[test]
    fn long_session_outlasts_a_restart_until_it_expires_or_is_revoked() {
        let dir = tempfile::tempdir().unwrap();
        let start_daemon = || {
            let logins = new_logins();
            logins.load_sessions(dir.path());
            logins
        };
        let logins = start_daemon();
        assert!(logins.issue_link("ann", Some(MAX_SESSION_TTL + LINK_TTL), now()).is_err());
        let link = logins.issue_link("ann", Some(MAX_SESSION_TTL), now()).unwrap();
        let cookie = logins.redeem_login_link(link.strip_prefix("https://defib.example/open?key=").unwrap()).unwrap();
        assert!(cookie.ends_with("; Max-Age=2592000; HttpOnly; SameSite=Lax; Secure"), "{cookie}");
        let pair = cookie.split(';').next().unwrap();
        let saved = std::fs::read_to_string(dir.path().join(session_file::FILE_NAME)).unwrap();
        assert!(!saved.contains(pair.split('=').nth(1).unwrap()), "{saved}");
        for _ in 0..MAX_SESSIONS {
            logins.issue_link("kim", None, now()).unwrap();
        }
        assert_eq!(logins.session_user(&with_cookie(pair)).as_deref(), Some("ann"));

        let logins = start_daemon();
        let user_after = |time| logins.session_user_at(&with_cookie(pair), now().later_by(time));
        assert_eq!(
            [user_after(MAX_SESSION_TTL - LINK_TTL), user_after(MAX_SESSION_TTL)],
            [Some("ann".to_owned()), None]
        );
        assert!(logins.revoke("").is_err());
        let listed = logins.describe_sessions(now());
        assert_eq!(logins.revoke(listed.split(' ').next().unwrap()).unwrap(), "ended 1 session");
        for logins in [logins, start_daemon()] {
            assert_eq!(logins.session_user(&with_cookie(pair)), None);
        }
    }

    fn with_cookie(cookie: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, HeaderValue::from_str(cookie).unwrap());
        headers
    }

    #[test]
    fn link_is_single_use_and_cookie_identifies_user() {
        let logins = new_logins();
        let link = logins.issue_link("ann@ops", None, now()).unwrap();
        let key = link.strip_prefix("http://127.0.0.1:9870/open?key=").unwrap();
        assert_eq!(logins.redeem_login_link("0"), None);
        let cookie = logins.redeem_login_link(key).unwrap();
        assert!(cookie.ends_with("; HttpOnly; SameSite=Lax"), "{cookie}");
        assert_eq!(logins.redeem_login_link(key), None, "a link can be used only once");
        let pair = cookie.split(';').next().unwrap();
        assert!(pair.starts_with("defib-9870="));
        assert_eq!(logins.session_user(&with_cookie(&format!("a=b; {pair}"))).as_deref(), Some("ann@ops"));
        for foreign in ["defib-9870=", "defib-9870=00", &pair.replace("9870", "9871"), "a=b"] {
            assert_eq!(logins.session_user(&with_cookie(foreign)), None, "{foreign}");
        }
        assert_eq!(logins.session_user(&HeaderMap::new()), None);
        let other_process = new_logins();
        assert_eq!(
            other_process.session_user(&with_cookie(pair)),
            None,
            "sessions are valid only in the process that issued them"
        );
    }

    #[test]
    fn links_and_sessions_are_bounded() {
        let logins = new_logins();
        let links: Vec<_> = (0..=MAX_LINKS).map(|_| logins.issue_link("ann", None, now()).unwrap()).collect();
        let key = |link: &str| link.rsplit('=').next().unwrap().to_owned();
        assert_eq!(logins.redeem_login_link(&key(&links[0])), None);
        assert!(logins.redeem_login_link(&key(&links[1])).is_some());
        for _ in 0..2 * MAX_SESSIONS {
            logins.redeem_login_link(&key(&logins.issue_link("ann", None, now()).unwrap())).unwrap();
        }
        assert_eq!(logins.lock().sessions.len(), MAX_SESSIONS);
    }
}
