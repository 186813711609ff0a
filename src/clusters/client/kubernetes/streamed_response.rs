//! Reads a response that is too large to keep.

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use defib_transport::http_request::classify_hyper_error;
use http_body_util::BodyExt;

use super::{ApiRequest, ApiServerConnection};

/// The metrics of an API server with many custom resources have about 20 MiB.
pub(crate) const STREAMED_BYTES_MAX: usize = 64 * 1024 * 1024;

impl ApiServerConnection {
    /// Requests `path` and returns the status. If that is 200, passes the body to `on_chunk` as it arrives.
    ///
    /// # Errors
    /// [`ProbeError`], possibly in the middle of the body.
    pub(crate) async fn stream(
        mut self,
        path: &str,
        deadline: StallExcludingInstant,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<u16, ProbeError> {
        let request = self.build_request(ApiRequest::get(path))?;
        let exchange = async {
            self.sender.ready().await.map_err(|error| classify_hyper_error(&error))?;
            let response = self.sender.send_request(request).await.map_err(|error| classify_hyper_error(&error))?;
            let status = response.status().as_u16();
            let mut body = response.into_body();
            let mut total_bytes = 0;
            while status == 200
                && let Some(frame) = body.frame().await
            {
                let frame = frame.map_err(|error| classify_hyper_error(&error))?;
                let Some(chunk) = frame.data_ref() else { continue };
                total_bytes += chunk.len();
                if total_bytes > STREAMED_BYTES_MAX {
                    return Err(ProbeFailure::ResponseTooLarge.into());
                }
                on_chunk(chunk);
            }
            Ok(status)
        };
        timeout_at(deadline, exchange).await.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
    }
}
