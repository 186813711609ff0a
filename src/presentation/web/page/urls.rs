//! The URLs of the pages.

use super::super::request_guard::url_encode;

pub(super) fn cluster_url(name: &str) -> String {
    format!("/clusters/{}", url_encode(name))
}

pub(super) fn recovery_url(name: &str) -> String {
    cluster_url(name) + "/recover"
}

pub(super) fn incident_list_url(name: &str) -> String {
    cluster_url(name) + "/incidents"
}

pub(super) fn incident_url(name: &str, id: &str) -> String {
    format!("{}/{}", incident_list_url(name), url_encode(id))
}
