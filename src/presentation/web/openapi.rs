//! `/api/v1/openapi.json`: the description of the API. `tests/tidy/openapi.rs` writes it from the types in `api`.

use hyper::StatusCode;

use super::{HttpResponse, text_response};

pub(super) fn openapi_response() -> HttpResponse {
    text_response(StatusCode::OK, "application/json", include_str!("../../../docs/openapi.json"))
}
