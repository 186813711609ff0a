//! The URLs of the pages.

use super::super::guard::url_encode;

pub(super) fn cluster(name: &str) -> String {
    format!("/clusters/{}", url_encode(name))
}

pub(super) fn recovery(name: &str) -> String {
    cluster(name) + "/recover"
}

pub(super) fn incident(name: &str, id: &str) -> String {
    format!("{}/incidents/{}", cluster(name), url_encode(id))
}
