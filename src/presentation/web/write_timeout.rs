//! A TCP stream whose writes time out when the client stops reading. Otherwise such a client would hold its connection
//! slot forever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// The client must read at least part of the written data within this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct WriteTimeoutStream {
    stream: TcpStream,
    /// The deadline of the pending write.
    deadline: Option<Pin<Box<Sleep>>>,
    timeout: Duration,
}

impl WriteTimeoutStream {
    pub(super) fn new(stream: TcpStream) -> WriteTimeoutStream {
        WriteTimeoutStream { stream, deadline: None, timeout: WRITE_TIMEOUT }
    }

    fn apply_timeout<T>(&mut self, context: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.deadline = None;
            return polled;
        }
        let until = Instant::now() + self.timeout;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        match deadline.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncRead for WriteTimeoutStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for WriteTimeoutStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.apply_timeout(context, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.apply_timeout(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn times_out_only_when_client_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let block = vec![7; 64 * 1024];
        for reads in [false, true] {
            let mut reader = TcpStream::connect(address).await.unwrap();
            let stream = listener.accept().await.unwrap().0;
            let mut writer =
                WriteTimeoutStream { timeout: Duration::from_millis(300), ..WriteTimeoutStream::new(stream) };
            let reading = tokio::spawn(async move {
                let mut buffer = vec![0; 64 * 1024];
                while reads && reader.read(&mut buffer).await.is_ok_and(|bytes| bytes > 0) {}
                std::future::pending::<()>().await;
                drop(reader);
            });
            let mut written = Ok(());
            for _ in 0..1_000 {
                written = writer.write_all(&block).await;
                if written.is_err() {
                    break;
                }
            }
            assert_eq!(written.map_err(|error| error.kind()).err(), (!reads).then_some(io::ErrorKind::TimedOut));
            reading.abort();
        }
    }
}
