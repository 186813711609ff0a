//! Request validation against CSRF and DNS rebinding. It protects against pages of other origins, not against users
//! with a shell on this host.
//!
//! - A request under an unknown host name is refused, so that a foreign name that resolves to this address (DNS
//!   rebinding) reads nothing. Known names are `localhost`, the addresses of the loopback and of the listener, and the
//!   names in the configuration.
//! - Changes need a POST from one of our pages with this process's token, which only such a page contains. The browser
//!   must send exactly one `Origin`, and it must be ours. `null`, a list, several headers or no header are
//!   refused. `Sec-Fetch-Site` must agree if the browser sends it.
//! - A page runs only this program's own scripts and styles, cannot be framed, and is never cached. Those files may be
//!   cached: they contain no data of a cluster.
//!
//! Authentication is in `login`. Only pages served to a logged-in browser contain the token.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use defib_system::secret::constant_time_eq;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use ring::rand::{SecureRandom, SystemRandom};

/// Added to every response for a browser.
const SECURITY_HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action \
         'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    // `no-referrer` would make browsers hide the origin of our own forms.
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

const MAX_FORM_BYTES: usize = 4096;
/// How long a form may take to arrive.
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a request is refused. The text is for the person who sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RequestRejection {
    #[error("the dashboard does not serve this hostname; use the address in `listen` or add the hostname to `names`")]
    UnknownHost,
    #[error("cross-origin request rejected; open the dashboard and use its buttons")]
    ForeignOrigin,
    #[error("defib restarted after this page was loaded; go back, reload the page and try again")]
    InvalidToken,
    #[error("this session is read-only; run `defib dashboard`, open the login link and try again")]
    NotLoggedIn,
}

/// Adds the security headers. A response may set its own `Cache-Control`.
pub(super) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        if name != header::CACHE_CONTROL || !headers.contains_key(&name) {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
}

/// Validates the host, origin and CSRF token of requests.
#[derive(Debug)]
pub struct RequestGuard {
    /// The accepted host names: lower-case names and addresses without ports.
    allowed_hosts: Vec<String>,
    csrf_token: String,
}

impl RequestGuard {
    /// Creates the guard for a listener at `address`, with the configured extra host names. `None` if the system RNG
    /// fails.
    pub(super) fn new(address: IpAddr, extra_hosts: &[String]) -> Option<RequestGuard> {
        let mut allowed_hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "[::1]".to_owned()];
        allowed_hosts.push(match address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        });
        allowed_hosts.extend(extra_hosts.iter().map(|name| name.to_ascii_lowercase()));
        Some(RequestGuard { allowed_hosts, csrf_token: random_token()? })
    }

    /// The token for the forms of our own pages.
    pub(super) fn csrf_token(&self) -> &str {
        &self.csrf_token
    }

    /// Checks that the request uses one of our host names.
    pub(super) fn check_host(&self, headers: &HeaderMap) -> Result<(), RequestRejection> {
        let host = unique_header_value(headers, &header::HOST).ok_or(RequestRejection::UnknownHost)?;
        let name = without_port(host).to_ascii_lowercase();
        if self.allowed_hosts.contains(&name) { Ok(()) } else { Err(RequestRejection::UnknownHost) }
    }

    /// Checks that the request may change something: it must come from one of our pages, and carry our token.
    pub(super) fn check_csrf(&self, headers: &HeaderMap, form: &FormData) -> Result<(), RequestRejection> {
        self.check_host(headers)?;
        let host = unique_header_value(headers, &header::HOST).ok_or(RequestRejection::UnknownHost)?;
        let origin = unique_header_value(headers, &header::ORIGIN).ok_or(RequestRejection::ForeignOrigin)?;
        let origin_host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        let site = HeaderName::from_static("sec-fetch-site");
        let same_origin = !headers.contains_key(&site) || unique_header_value(headers, &site) == Some("same-origin");
        if !same_origin || !origin_host.is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host)) {
            return Err(RequestRejection::ForeignOrigin);
        }
        if constant_time_eq(form.get_or_empty("token"), &self.csrf_token) {
            Ok(())
        } else {
            Err(RequestRejection::InvalidToken)
        }
    }
}

/// Returns 32 random bytes in hex. `None` if the system RNG fails.
pub(super) fn random_token() -> Option<String> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(HEXLOWER.encode(&bytes))
}

/// The header's value, if the header appears exactly once and is text.
pub(super) fn unique_header_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?;
    if values.next().is_some() { None } else { value.to_str().ok() }
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// A decoded `application/x-www-form-urlencoded` form.
#[derive(Debug, Default)]
pub(super) struct FormData(BTreeMap<String, String>);

impl FormData {
    /// Reads a request's body. Returns `None` if it is too large, too slow or cut off.
    pub(super) async fn read_from_body(body: Incoming) -> Option<FormData> {
        let read = tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, MAX_FORM_BYTES).collect()).await;
        let Ok(Ok(bytes)) = read else { return None };
        Some(FormData::parse(&String::from_utf8_lossy(&bytes.to_bytes())))
    }

    /// Reads `a=b&c=d`, from a body or after a `?`. If a name appears twice, the first value counts.
    pub(super) fn parse(text: &str) -> FormData {
        let mut fields = BTreeMap::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            fields.entry(url_decode(name)).or_insert_with(|| url_decode(value));
        }
        FormData(fields)
    }

    /// The field; empty if there is none.
    pub(super) fn get_or_empty(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }
}

/// Decodes percent escapes and `+`. Invalid escapes are kept.
pub(super) fn url_decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, remaining)) = rest.split_first() {
        let (byte, tail) = match (first, remaining) {
            (b'+', _) => (b' ', remaining),
            (b'%', [high, low, tail @ ..]) => match (hex_digit(*high), hex_digit(*low)) {
                (Some(high), Some(low)) => (high << 4 | low, tail),
                _ => (first, remaining),
            },
            _ => (first, remaining),
        };
        bytes.push(byte);
        rest = tail;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn hex_digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

/// Percent-encodes a path segment or query value, except letters, digits, `.`, `-` and `_`.
pub(super) fn url_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    percent_encoding::utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard() -> RequestGuard {
        RequestGuard::new("127.0.0.1".parse().unwrap(), &["Ops.example".to_owned()]).unwrap()
    }

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn only_our_own_names_are_served() {
        let guard = guard();
        for host in ["localhost", "LOCALHOST:9870", "127.0.0.1:1", "[::1]:9870", "[::1]", "ops.example:80"] {
            assert_eq!(guard.check_host(&headers(&[("host", host)])), Ok(()), "{host}");
        }
        for host in ["evil.example", "127.0.0.1.evil.example", "localhost.", "", "192.0.2.1:9870", "[::2]", "a:b:1"] {
            assert_eq!(guard.check_host(&headers(&[("host", host)])), Err(RequestRejection::UnknownHost), "{host}");
        }
        assert_eq!(guard.check_host(&headers(&[])), Err(RequestRejection::UnknownHost));
        assert_eq!(
            guard.check_host(&headers(&[("host", "localhost"), ("host", "localhost")])),
            Err(RequestRejection::UnknownHost)
        );
    }

    #[test]
    fn a_change_needs_our_origin_and_our_token() {
        let guard = guard();
        let form = FormData::parse(&format!("token={}", guard.csrf_token()));
        let check = |pairs: &[(&'static str, &'static str)]| guard.check_csrf(&headers(pairs), &form);
        let host = ("host", "127.0.0.1:9870");
        let ours = ("origin", "http://127.0.0.1:9870");
        let same_origin = ("sec-fetch-site", "same-origin");
        assert_eq!(check(&[host, ours, same_origin]), Ok(()));
        assert_eq!(check(&[host, ours]), Ok(()));
        for foreign in [
            &[host][..],
            &[host, ("origin", "http://evil.example")],
            &[host, ("origin", "http://127.0.0.1:9999")],
            &[host, same_origin],
            &[host, ("origin", "null"), same_origin],
            &[host, ours, ours, same_origin],
            &[host, ours, ("origin", "http://evil.example"), same_origin],
            &[host, ("origin", "http://127.0.0.1:9870 http://evil.example"), same_origin],
            &[host, ("origin", "http://127.0.0.1:9870, http://127.0.0.1:9870"), same_origin],
            &[host, ("origin", "http://127.0.0.1:9870/"), same_origin],
            &[host, ("origin", "127.0.0.1:9870"), same_origin],
            &[host, ("origin", ""), same_origin],
            &[host, ours, same_origin, same_origin],
            &[host, ours, ("sec-fetch-site", "cross-site")],
            &[host, ours, ("sec-fetch-site", "same-site")],
            &[host, ("sec-fetch-site", "none")],
        ] {
            assert_eq!(check(foreign), Err(RequestRejection::ForeignOrigin), "{foreign:?}");
        }
        for wrong in ["", "token=", "token=00", &format!("token={}", random_token().unwrap())] {
            let form = FormData::parse(wrong);
            assert_eq!(
                guard.check_csrf(&headers(&[host, ours]), &form),
                Err(RequestRejection::InvalidToken),
                "{wrong}"
            );
        }
    }

    #[test]
    fn every_process_has_a_token_of_its_own() {
        assert_ne!(guard().csrf_token(), guard().csrf_token());
        assert_eq!(guard().csrf_token().len(), 64);
    }

    #[test]
    fn parses_urlencoded_form() {
        let form = FormData::parse("reason=host%20is+full%21&for=30m&broken=%zz%&for=9h&&alone");
        assert_eq!((form.get_or_empty("reason"), form.get_or_empty("for")), ("host is full!", "30m"));
        assert_eq!(
            (form.get_or_empty("broken"), form.get_or_empty("alone"), form.get_or_empty("none")),
            ("%zz%", "", "")
        );
    }

    #[test]
    fn url_encoding_keeps_name_in_one_segment() {
        assert_eq!(url_encode("a b/../<é"), "a%20b%2F..%2F%3C%C3%A9");
        assert_eq!(url_decode(&url_encode("a b/../<é")), "a b/../<é");
    }
}
