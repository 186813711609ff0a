//! Sends gRPC requests over one established HTTP/2 connection.
//!
//! tonic's own channel reconnects automatically, which hides that a connection ended. It also passes every request
//! through a queue and a task of its own, which costs memory for each connection.

use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::http::uri::{Authority, Scheme};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tower::{BoxError, Service};

/// A handle to a connection. The connection closes when all handles are dropped and all responses are finished.
#[derive(Clone, Debug)]
pub struct GrpcChannel {
    sender: SendRequest<Body>,
    authority: Authority,
}

impl GrpcChannel {
    /// Performs the HTTP/2 handshake on a TLS stream to `authority`, and starts the connection's task.
    pub(super) async fn establish(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        authority: Authority,
    ) -> Result<GrpcChannel, hyper::Error> {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        // The requests report the connection's errors.
        tokio::spawn(connection);
        Ok(GrpcChannel { sender, authority })
    }

    /// Adds the scheme, the authority and the user agent, which gRPC clients leave to their channel.
    fn complete_request(&self, mut request: Request<Body>) -> Result<Request<Body>, BoxError> {
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        uri.scheme = Some(Scheme::HTTPS);
        uri.authority = Some(self.authority.clone());
        *request.uri_mut() = Uri::from_parts(uri)?;
        let user_agent = HeaderValue::from_static(defib_transport::DEFIB_USER_AGENT);
        request.headers_mut().insert(USER_AGENT, user_agent);
        Ok(request)
    }
}

impl Service<Request<Body>> for GrpcChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, BoxError>> + Send>>;

    /// Always ready. A closed connection fails the call instead, because gRPC clients keep only the text of an error
    /// from here.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.complete_request(request).map(|request| self.sender.send_request(request));
        Box::pin(async move { Ok(response?.await?.map(Body::new)) })
    }
}
