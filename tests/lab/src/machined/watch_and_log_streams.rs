//! Streams that the server never ends: watches and followed logs. Talos is notified of each change, but the lab polls.

use std::pin::Pin;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The response messages of one streaming call.
pub(super) type GrpcMessageStream<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

/// Sends `initial`, and then what each call of `poll` returns, until the client disconnects.
pub(super) fn polling_stream<T: Send + 'static>(
    initial: Vec<T>,
    mut poll: impl FnMut() -> Vec<T> + Send + 'static,
) -> GrpcMessageStream<T> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut batch = initial;
        while !sender.is_closed() {
            for message in batch {
                // The loop ends if the client has disconnected.
                let _ = sender.send(Ok(message)).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            batch = poll();
        }
    });
    Box::pin(ReceiverStream::new(receiver))
}
