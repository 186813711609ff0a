//! `/api/v1/openapi.json`: the description of the API. `tests/tidy/openapi.rs` writes it from the types in `api`.

use hyper::StatusCode;

use super::{Answer, text};

pub(super) fn document() -> Answer {
    text(StatusCode::OK, "application/json", include_str!("../../../docs/openapi.json"))
}
