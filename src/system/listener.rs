//! Binds an address that may not exist yet, or that the previous process still uses. Neither stops defib from
//! monitoring.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpListener;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Retries until the bind succeeds. `on_error` receives the error of the first attempt.
pub async fn bind_with_retry(address: SocketAddr, on_error: impl FnOnce(io::Error)) -> TcpListener {
    let mut on_error = Some(on_error);
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => {
                if let Some(on_error) = on_error.take() {
                    on_error(error);
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
