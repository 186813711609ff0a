//! The S3 requests that backups need. Each has its own connection, a time limit and a size limit.
//!
//! No error contains a URL, because a signed URL is a credential.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use defib_config::{BucketConfig, ProxyFallback};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::secret::{SecretError, SecretKind, read_secret};
use defib_transport::ProbeError;
use defib_transport::http_request::send_single_request;
use defib_transport::remote_service::{ConnectError, RemoteService};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_LENGTH, ETAG, HOST, RANGE, USER_AGENT};
use hyper::{Request, Response, Uri};
use md5::{Digest, Md5};
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};

use crate::names::MAX_ENTRIES;

/// The size of an uploaded part and of a downloaded range. S3 allows 10,000 parts.
pub(crate) const PART_BYTES: u64 = 8 * 1024 * 1024;
/// One part takes this long at 0.5 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(135);
/// Allows for a slow clock on this host.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
/// A page of a listing has up to 1,000 entries.
const MAX_LIST_PAGES: usize = MAX_ENTRIES / 1_000;

#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    #[error("`endpoint` and `bucket` do not make a valid URL")]
    InvalidAddress,
    #[error("cannot use the secret key in {}", .0.display())]
    SecretKey(PathBuf, #[source] SecretError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("connection failed ({0})")]
    Connection(#[from] ProbeError),
    #[error("no complete response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// `code` is S3's name for the error, such as `AccessDenied`.
    #[error("the service returned HTTP status {status} ({code})")]
    Status { status: u16, code: String },
    #[error("the response is incomplete, or not one of S3")]
    InvalidResponse,
    #[error("the bucket has more than {MAX_ENTRIES} objects for this cluster")]
    TooManyObjects,
    #[error("the bucket has no backup with this name")]
    NoSuchBackup,
    #[error("cannot use a file on this host")]
    LocalFile(#[from] io::Error),
}

type Result<T> = std::result::Result<T, BucketError>;

/// Data to upload, with the checksum by which the service verifies it.
#[derive(Clone, Default)]
pub(crate) struct Payload {
    bytes: Bytes,
    md5: Option<String>,
}

impl Payload {
    pub(crate) fn new(bytes: Vec<u8>) -> Payload {
        Payload { md5: Some(BASE64_STANDARD.encode(Md5::digest(&bytes))), bytes: bytes.into() }
    }
}

/// Object names are relative to the configured prefix.
pub(crate) struct S3Client {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    prefix: String,
    service: RemoteService,
    /// For each request.
    pub(crate) timeout: Duration,
}

impl S3Client {
    /// Reads the secret key and the CAs.
    pub(crate) fn new(config: &BucketConfig) -> Result<S3Client> {
        let endpoint = format!("{}/", config.endpoint.trim_end_matches('/')).parse();
        let style = if config.is_name_in_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = endpoint
            .ok()
            .and_then(|url| rusty_s3::Bucket::new(url, style, config.name.clone(), config.region.clone()).ok())
            .ok_or(BucketError::InvalidAddress)?;
        let url = bucket.base_url();
        let address = url.as_str().parse().ok().zip(url.port_or_known_default()).ok_or(BucketError::InvalidAddress)?;
        let secret = read_secret(&config.secret_key_file, SecretKind::UnicodeText)
            .map_err(|error| BucketError::SecretKey(config.secret_key_file.clone(), error))?;
        Ok(S3Client {
            service: RemoteService::new(
                config.name.clone(),
                address,
                config.ca_file.as_deref(),
                ProxyFallback::Direct,
            )?,
            credentials: Credentials::new(config.access_key_id.clone(), secret),
            prefix: config.prefix.clone(),
            timeout: REQUEST_TIMEOUT,
            bucket,
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Visits the name and size of each object whose name begins with `start`.
    pub(crate) async fn list(&self, start: &str, mut visit: impl FnMut(&str, u64)) -> Result<()> {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(self.key(start));
        for _ in 0..MAX_LIST_PAGES {
            let page = self.send_for_xml(action.clone(), Payload::default(), ListObjectsV2::parse_response).await?;
            for object in &page.contents {
                visit(object.key.strip_prefix(&self.prefix).unwrap_or_default(), object.size.unwrap_or_default());
            }
            let Some(token) = page.next_continuation_token else { return Ok(()) };
            action.with_continuation_token(token);
        }
        Err(BucketError::TooManyObjects)
    }

    /// The range must not be empty, or longer than [`PART_BYTES`].
    pub(crate) async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let key = self.key(name);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        let body = self.send(action, Payload::default(), Some(&range)).await?.into_body();
        if body.len() as u64 == range.end - range.start { Ok(body) } else { Err(BucketError::InvalidResponse) }
    }

    pub(crate) async fn put(&self, name: &str, payload: Payload) -> Result<()> {
        self.send(self.bucket.put_object(Some(&self.credentials), &self.key(name)), payload, None).await.map(drop)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        self.send(self.bucket.delete_object(Some(&self.credentials), &key), Payload::default(), None).await.map(drop)
    }

    /// Returns the ID of a multipart upload. The object appears only when the upload is completed.
    pub(crate) async fn create_upload(&self, name: &str) -> Result<String> {
        let key = self.key(name);
        let action = self.bucket.create_multipart_upload(Some(&self.credentials), &key);
        let response = self.send_for_xml(action, Payload::default(), CreateMultipartUpload::parse_response).await?;
        Ok(response.upload_id().to_owned())
    }

    /// Returns the part's ETag.
    pub(crate) async fn upload_part(&self, name: &str, id: &str, number: u16, payload: Payload) -> Result<String> {
        let key = self.key(name);
        let action = self.bucket.upload_part(Some(&self.credentials), &key, number, id);
        let response = self.send(action, payload, None).await?;
        let etag = response.headers().get(ETAG).and_then(|value| value.to_str().ok());
        etag.map(str::to_owned).ok_or(BucketError::InvalidResponse)
    }

    pub(crate) async fn complete_upload(&self, name: &str, id: &str, etags: &[String]) -> Result<()> {
        let key = self.key(name);
        let etags = Vec::from_iter(etags.iter().map(String::as_str));
        let action = self.bucket.complete_multipart_upload(Some(&self.credentials), &key, id, etags.into_iter());
        let body = action.clone().body().map_err(io::Error::other)?;
        // This request can fail after its status was sent, so the body decides.
        self.send_for_xml(action, Payload::new(body.into()), CompleteMultipartUploadResponse::parse).await.map(drop)
    }

    pub(crate) async fn abort_upload(&self, name: &str, id: &str) -> Result<()> {
        let key = self.key(name);
        let action = self.bucket.abort_multipart_upload(Some(&self.credentials), &key, id);
        self.send(action, Payload::default(), None).await.map(drop)
    }

    async fn send_for_xml<'a, T, E>(
        &self,
        action: impl S3Action<'a>,
        payload: Payload,
        parse: fn(&str) -> std::result::Result<T, E>,
    ) -> Result<T> {
        let response = self.send(action, payload, None).await?;
        parse(&with_amazon_namespace(response.body())).map_err(|_| error_from(&response))
    }

    async fn send<'a, A: S3Action<'a>>(
        &self,
        mut action: A,
        payload: Payload,
        range: Option<&Range<u64>>,
    ) -> Result<Response<Bytes>> {
        let mut request = Request::builder().method(A::METHOD.to_str());
        if let Some(md5) = payload.md5 {
            action.headers_mut().insert("content-md5", md5.clone());
            request = request.header("content-md5", md5);
        }
        if let Some(range) = range {
            request = request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1));
        }
        let url: Uri = action.sign(SIGNATURE_LIFETIME).as_str().parse().map_err(|_| BucketError::InvalidAddress)?;
        let request = request
            .uri(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, defib_transport::DEFIB_USER_AGENT)
            .header(CONTENT_LENGTH, payload.bytes.len())
            .body(Full::new(payload.bytes))
            .map_err(|_| BucketError::InvalidAddress)?;
        let exchange = async { send_single_request(self.service.connect().await?, request, read_response).await };
        tokio::time::timeout(self.timeout, exchange).await.unwrap_or(Err(BucketError::Timeout(self.timeout)))
    }
}

async fn read_response(response: Response<Incoming>) -> Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, PART_BYTES as usize).collect().await.map_err(|_| BucketError::InvalidResponse)?;
    let response = Response::from_parts(head, body.to_bytes());
    if response.status().is_success() { Ok(response) } else { Err(error_from(&response)) }
}

/// Google Cloud Storage writes listings in S3's first XML namespace, which the parser rejects.
fn with_amazon_namespace(body: &[u8]) -> String {
    String::from_utf8_lossy(body)
        .replace("http://doc.s3.amazonaws.com/2006-03-01", "http://s3.amazonaws.com/doc/2006-03-01/")
}

/// Quotes only the error's code. The rest of the body may repeat the signed request.
fn error_from(response: &Response<Bytes>) -> BucketError {
    let status = response.status();
    let body = String::from_utf8_lossy(response.body());
    let code = match body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')) {
        Some((code, _)) => sanitize_server_text(code),
        None if status.is_success() => return BucketError::InvalidResponse,
        None => status.canonical_reason().unwrap_or("unknown").to_owned(),
    };
    BucketError::Status { status: status.as_u16(), code }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_listing_in_either_namespace() {
        for namespace in ["http://doc.s3.amazonaws.com/2006-03-01", "http://s3.amazonaws.com/doc/2006-03-01/"] {
            let body = format!(
                "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult xmlns='{namespace}'><Name>b</Name><Contents>\
                 <Key>a.db</Key><Generation>1</Generation><LastModified>2026-01-01T00:00:00.000Z</LastModified>\
                 <ETag>e</ETag><Size>7</Size></Contents></ListBucketResult>"
            );
            let page = ListObjectsV2::parse_response(&with_amazon_namespace(body.as_bytes())).unwrap();
            assert_eq!((page.contents[0].key.as_str(), page.contents[0].size), ("a.db", Some(7)));
        }
    }
}
