//! Dashboard login: a browser may submit commands after opening a one-time link that the daemon issued to its own user.
//!
//! Every local user can reach a loopback listener, so a browser is read-only until it has opened a link. `defib
//! dashboard` requests the link over the control socket, which only the daemon's user may open. A link works once,
//! within [`LINK_TTL`]. The session cookie then lasts at most [`SESSION_TTL`], or until the daemon exits. Actions are
//! recorded under that user's name. Beyond [`MAX_LINKS`] or [`MAX_SESSIONS`], the oldest entry is dropped.
//!
//! Does not protect the path between the browser and defib (a tunnel sees everything). Cookies are also not scoped to a
//! port: the browser sends this one to every server on the same address.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use defib_system::secret::constant_time_eq;
use hyper::header::{COOKIE, HeaderMap};

use super::request_guard::random_token;

const LINK_TTL: Duration = Duration::from_secs(5 * 60);
/// Long enough for one on-call shift.
const SESSION_TTL: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum number of unused links.
const MAX_LINKS: usize = 8;
const MAX_SESSIONS: usize = 16;

/// One-time login links and the session cookies that they are exchanged for.
#[derive(Debug)]
pub struct LoginTokens {
    address: SocketAddr,
    state: Mutex<LoginState>,
}

#[derive(Debug, Default)]
struct LoginState {
    links: VecDeque<LoginToken>,
    sessions: VecDeque<LoginToken>,
}

#[derive(Debug)]
struct LoginToken {
    secret: String,
    /// The user who requested the link.
    user: String,
    expires_at: Instant,
}

impl LoginTokens {
    /// For the listener at this address.
    pub fn new(address: SocketAddr) -> LoginTokens {
        LoginTokens { address, state: Mutex::default() }
    }

    /// Issues a login link for a user. `None` if the system RNG fails.
    pub fn issue_login_link(&self, user: &str) -> Option<String> {
        let secret = random_token()?;
        let link = format!("http://{}/open?key={secret}", self.address);
        let expires_at = Instant::now() + LINK_TTL;
        push_bounded(&mut self.lock().links, LoginToken { secret, user: user.to_owned(), expires_at }, MAX_LINKS);
        Some(link)
    }

    /// Redeems a link and returns the session cookie. `None` if the link was already used, has expired or never
    /// existed.
    pub(super) fn redeem_login_link(&self, key: &str) -> Option<String> {
        let secret = random_token()?;
        let mut state = self.lock();
        let now = Instant::now();
        state.links.retain(|link| link.expires_at > now);
        let index = state.links.iter().position(|link| constant_time_eq(&link.secret, key))?;
        let user = state.links.remove(index)?.user;
        let name = self.cookie_name();
        let cookie = format!("{name}={secret}; Path=/; Max-Age={}; HttpOnly; SameSite=Lax", SESSION_TTL.as_secs());
        push_bounded(&mut state.sessions, LoginToken { secret, user, expires_at: now + SESSION_TTL }, MAX_SESSIONS);
        Some(cookie)
    }

    /// Returns the session's user. `None` without a valid cookie.
    pub(super) fn session_user(&self, headers: &HeaderMap) -> Option<String> {
        let name = self.cookie_name();
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let (_, secret) = pairs.find(|(key, _)| *key == name)?;
        let now = Instant::now();
        let state = self.lock();
        let session = state
            .sessions
            .iter()
            .filter(|session| session.expires_at > now)
            .find(|session| constant_time_eq(&session.secret, secret))?;
        Some(session.user.clone())
    }

    /// A browser sends a cookie to every port of an address, so the name contains the port.
    fn cookie_name(&self) -> String {
        format!("defib-{}", self.address.port())
    }

    fn lock(&self) -> MutexGuard<'_, LoginState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn push_bounded(tokens: &mut VecDeque<LoginToken>, token: LoginToken, max: usize) {
    if tokens.len() >= max {
        tokens.pop_front();
    }
    tokens.push_back(token);
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn with_cookie(cookie: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, HeaderValue::from_str(cookie).unwrap());
        headers
    }

    #[test]
    fn link_is_single_use_and_cookie_identifies_user() {
        let logins = LoginTokens::new(([127, 0, 0, 1], 9870).into());
        let link = logins.issue_login_link("ann@ops").unwrap();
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
        let other_process = LoginTokens::new(([127, 0, 0, 1], 9870).into());
        assert_eq!(
            other_process.session_user(&with_cookie(pair)),
            None,
            "sessions are valid only in the process that issued them"
        );
    }

    #[test]
    fn links_and_sessions_are_bounded() {
        let logins = LoginTokens::new(([127, 0, 0, 1], 9870).into());
        let links: Vec<_> = (0..=MAX_LINKS).map(|_| logins.issue_login_link("ann").unwrap()).collect();
        let key = |link: &str| link.rsplit('=').next().unwrap().to_owned();
        assert_eq!(logins.redeem_login_link(&key(&links[0])), None);
        assert!(logins.redeem_login_link(&key(&links[1])).is_some());
        for _ in 0..2 * MAX_SESSIONS {
            logins.redeem_login_link(&key(&logins.issue_login_link("ann").unwrap())).unwrap();
        }
        assert_eq!(logins.lock().sessions.len(), MAX_SESSIONS);
    }
}
