//! The addresses of the pages.

use super::super::guard::in_address;

pub(super) fn cluster(name: &str) -> String {
    format!("/clusters/{}", in_address(name))
}

pub(super) fn recovery(name: &str) -> String {
    cluster(name) + "/recover"
}

pub(super) fn incident(name: &str, id: &str) -> String {
    format!("{}/incidents/{}", cluster(name), in_address(id))
}
