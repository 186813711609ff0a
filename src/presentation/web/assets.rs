//! Static assets embedded in the binary: the style sheet, the script and the icons.
//!
//! Each file name contains a hash of the content, so that browsers can cache it forever.

use std::sync::LazyLock;

use data_encoding::HEXLOWER;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use ring::digest::{SHA256, digest};

use super::{HttpResponse, text_response};
use crate::api::HealthLevel;

const SVG: &str = "image/svg+xml";

/// The favicon while the page shows outdated data.
pub(super) const STALE_PAGE_ICON: &str = "stale.svg";

/// Name, type and content. The favicons are named after the health levels, of which `well` means healthy.
const FILES: [(&str, &str, &str); 8] = [
    ("page.css", "text/css; charset=utf-8", include_str!("assets/page.css")),
    ("page.js", "text/javascript; charset=utf-8", include_str!("assets/page.js")),
    (STALE_PAGE_ICON, SVG, include_str!("assets/stale.svg")),
    ("well.svg", SVG, include_str!("assets/well.svg")),
    ("unknown.svg", SVG, include_str!("assets/unknown.svg")),
    ("risk.svg", SVG, include_str!("assets/risk.svg")),
    ("degraded.svg", SVG, include_str!("assets/degraded.svg")),
    ("outage.svg", SVG, include_str!("assets/outage.svg")),
];

/// The URLs of the files, in the same order: `/assets/page.0123456789abcdef.css`.
static URLS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let hashed_url = |(name, _, content): &(&str, _, &str)| {
        let (name, extension) = name.split_once('.').unwrap_or((name, ""));
        let hash = HEXLOWER.encode(&digest(&SHA256, content.as_bytes()).as_ref()[..8]);
        format!("/assets/{name}.{hash}.{extension}")
    };
    FILES.iter().map(hashed_url).collect()
});

/// Returns the URL of the asset `name`, or an empty string if there is none.
pub(super) fn asset_url(name: &str) -> &'static str {
    let index = FILES.iter().position(|(known, ..)| *known == name);
    index.and_then(|index| URLS.get(index)).map_or("", String::as_str)
}

/// Returns the URL of a level's favicon.
pub(super) fn level_favicon_url(level: HealthLevel) -> &'static str {
    asset_url(&format!("{level}.svg"))
}

/// Returns the response for the asset at `path`, if there is one.
pub(super) fn serve_asset(path: &str) -> Option<HttpResponse> {
    let index = URLS.iter().position(|url| url == path)?;
    let (_, content_type, content) = FILES.get(index)?;
    let mut response = text_response(StatusCode::OK, content_type, *content);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=31536000, immutable"));
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assets_are_served_only_under_hashed_name_and_immutable() {
        for (name, ..) in FILES {
            let response = serve_asset(asset_url(name)).unwrap();
            assert!(response.headers()[CACHE_CONTROL].to_str().unwrap().ends_with("immutable"), "{name}");
            assert!(serve_asset(&format!("/assets/{name}")).is_none(), "{name}");
        }
        assert!(HealthLevel::ALL.iter().all(|level| level_favicon_url(*level).starts_with("/assets/")));
        assert!(serve_asset("").is_none());
    }
}
