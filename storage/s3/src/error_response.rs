//! Extracts the HTTP status and error code from a store's response to a failed request.
//!
//! `object_store` provides both only as text, together with the object's name. A name can contain any words, so this
//! code never searches the whole text.

use std::error::Error as StdError;
use std::iter;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientOptions, Error};

/// The prefix of `object_store`'s description of an error response. The status and the body follow it.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";
/// The prefix of the text with which `object_store` describes a key that was not deleted although the DeleteObjects
/// request succeeded. The text ends with the error code.
const DELETE_ERROR_PREFIX: &str = "DeleteObjects request failed for key ";

pub(crate) struct S3ErrorResponse {
    status: u16,
    pub(crate) code: String,
    pub(crate) message: String,
}

impl S3ErrorResponse {
    /// Extracts the store's response from an error, or returns `None` if the error is not a response.
    pub(crate) fn from_error(error: &Error) -> Option<Self> {
        iter::successors(error.source(), |cause| (*cause).source()).find_map(|cause| {
            let text = cause.to_string();
            if let Some(rest) = text.strip_prefix(DELETE_ERROR_PREFIX) {
                let code = rest.strip_suffix(')')?.rsplit_once("(code: ")?.1;
                return Some(Self {
                    status: status_for_error_code(code),
                    code: code.into(),
                    message: String::new(),
                });
            }
            Self::parse(text.strip_prefix(STATUS_PREFIX)?)
        })
    }

    /// Whether the store is throttling, overloaded or failing.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.status, 408 | 429 | 500 | 502..=504)
            || matches!(&*self.code, "RequestTimeout" | "RequestTimeoutException")
    }

    /// Parses the text that follows [`STATUS_PREFIX`].
    fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| xml_element_text(text, name).unwrap_or_default().to_owned();
        Some(Self { status: text.get(..3)?.parse().ok()?, code: field("Code"), message: field("Message") })
    }
}

/// Returns the HTTP status of the store's response, if there was one.
pub fn http_status(error: &Error) -> Option<u16> {
    S3ErrorResponse::from_error(error).map(|answer| answer.status)
}

/// Whether an error message shows that the store rejected the request or its credentials, as opposed to being busy,
/// full or unreachable.
pub fn is_client_error_message(text: &str) -> bool {
    let answer = text.split_once(STATUS_PREFIX).and_then(|(_, rest)| S3ErrorResponse::parse(rest));
    answer.is_some_and(|answer| (400..500).contains(&answer.status) && !answer.is_transient())
}

/// Creates HTTP clients that convert an error inside a `200 OK` response to the error's proper status.
///
/// S3 sends `200 OK` before it has finished a CompleteMultipartUpload or a CopyObject, and reports a later failure in
/// the body. `object_store` retries only four error codes in such a body, and reports no status for any.
#[derive(Debug)]
pub(crate) struct ErrorCheckingConnector;

impl HttpConnector for ErrorCheckingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // Only the innermost error says what is wrong, for example that the machine has no certificates.
        let client = ReqwestConnector::default().connect(options).map_err(|error| {
            let cause = iter::successors(error.source(), |cause| (*cause).source()).last();
            crate::generic_error(cause.map_or_else(|| error.to_string(), ToString::to_string))
        })?;
        Ok(HttpClient::new(ErrorInSuccessBodyService(client)))
    }
}

#[derive(Debug)]
struct ErrorInSuccessBodyService(HttpClient);

#[async_trait]
impl HttpService for ErrorInSuccessBodyService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_upload_id = request.uri().query().is_some_and(|query| query.starts_with("uploadId="));
        let may_fail_late = request.method().as_str() == "POST" && has_upload_id
            || request.headers().contains_key("x-amz-copy-source");
        let response = self.0.execute(request).await?;
        if !may_fail_late || !response.status().is_success() {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let body = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        if let Some(code) = xml_element_text(&body, "Code") {
            head.status = status_for_error_code(code).try_into().expect("it is a valid status");
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Returns the HTTP status for an error code that came inside a `200 OK`. Stores have their own codes for transient
/// errors, so an unknown code is treated as transient.
fn status_for_error_code(code: &str) -> u16 {
    const BAD_REQUEST_CODES: [&str; 6] =
        ["BadDigest", "EntityToo", "ExpiredToken", "Invalid", "KMS.", "Malformed"];
    match code {
        "AccessDenied" | "AllAccessDisabled" | "QuotaExceeded" | "SignatureDoesNotMatch" => 403,
        "PreconditionFailed" => 412,
        "NotImplemented" => 501,
        _ if code.starts_with("NoSuch") => 404,
        _ if BAD_REQUEST_CODES.iter().any(|prefix| code.starts_with(prefix)) => 400,
        _ => 500,
    }
}

/// Returns the text of the first XML element with this name. An object's name cannot be mistaken for an element,
/// because `<` is escaped in text.
fn xml_element_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Client, Config, Credentials};
    use object_store::ObjectStoreExt;
    use object_store::aws::AwsCredential;
    use object_store::multipart::{MultipartStore, PartId};
    use object_store::path::Path;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    /// Starts a mock object store that sends the given responses in order, and returns a client for it. The client must
    /// never need to back off.
    pub(crate) fn client(responses: Vec<(u16, String)>) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        std::thread::spawn(move || {
            for (status, body) in responses {
                let mut stream = BufReader::new(listener.accept().expect("a request").0);
                let head = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let length: usize = head
                    .filter_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok())
                    .sum();
                stream.read_exact(&mut vec![0; length]).expect("its body");
                let head =
                    format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}", body.len());
                let tag: u32 = body.bytes().map(u32::from).sum();
                write!(stream.get_mut(), "{head}\r\nETag: {tag}\r\n\r\n{body}").expect("answered");
            }
        });
        let keys = AwsCredential { key_id: "test".into(), secret_key: "test".into(), token: None };
        let config = Config {
            bucket: "bucket",
            region: Some("region"),
            endpoint: Some(&endpoint),
            kms_key: None,
            credentials: Credentials::Keys(keys),
            request_timeout: Duration::from_secs(60),
        };
        Client::new(config)
            .expect("a client")
            .with_retry_timeout(Duration::ZERO, |error| panic!("it waits after: {error}"))
    }

    #[test]
    fn a_response_is_classified_by_its_code_not_the_object_name() {
        const KEY_RESEMBLING_ERROR: &str = "RequestTimeout ExpiredToken SlowDown status code: 503.csv";
        let error =
            |code: &str| format!("<Error><Code>{code}</Code><Key>{KEY_RESEMBLING_ERROR}</Key></Error>");
        let done = format!(
            "<CompleteMultipartUploadResult><Key>{KEY_RESEMBLING_ERROR}</Key><ETag>1</ETag></CompleteMultipartUploadResult>"
        );
        let client = client(vec![
            (200, error("InternalError")),
            (200, error("SlowDownWrite")),
            (200, done),
            (200, error("EntityTooSmall")),
            (200, error("AccessDenied")),
            (404, error("NoSuchKey")),
            (400, error("RequestTimeout")),
        ]);
        let (store, path, id) =
            (client.default_store().expect("a store"), Path::from(KEY_RESEMBLING_ERROR), String::from("1"));
        let complete = || store.complete_multipart(&path, &id, vec![PartId { content_id: "1".into() }]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            client.with_retries(complete).await.expect("the third attempt succeeds");
            let refused = client.with_retries(complete).await.expect_err("too small");
            assert_eq!(S3ErrorResponse::from_error(&refused).expect("an answer").code, "EntityTooSmall");
            let denied = client.with_retries(|| store.copy(&path, &path)).await.expect_err("denied");
            assert_eq!(http_status(&denied), Some(403));
            let missing = client.with_retries(|| store.get(&path)).await.expect_err("missing");
            assert!(
                http_status(&missing) == Some(404) && is_client_error_message(&missing.to_string()),
                "{missing}"
            );
            let late = store.get(&path).await.expect_err("timed out");
            assert!(
                S3ErrorResponse::from_error(&late).expect("an answer").is_transient()
                    && !is_client_error_message(&late.to_string())
            );
        });
    }
}
