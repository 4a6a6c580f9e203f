//! Uploads. After a failure, the checksum and timeout settings are adapted to suit the bucket and the network link.

use std::time::Instant;

use object_store::client::HttpErrorKind;
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, PutPayload, PutResult, Result};

use crate::client::{Client, RequestOptions};
use crate::error_response::{S3ErrorResponse, http_status};
use crate::retry::transport_error;

/// The size up to which an upload always uses the normal timeout rather than a raised one. The normal timeout is enough
/// for such an upload on any link, so a small upload never waits long for a hung store.
const SMALL_UPLOAD_BYTES: usize = 16 << 10;
const MAX_TIMEOUT_DOUBLINGS: u32 = 6;

#[derive(Clone, Copy, Default)]
pub(crate) struct AdaptiveUploadOptions {
    options: RequestOptions,
    /// The size of the upload that last caused the timeout to be raised.
    last_timed_out_upload_bytes: usize,
}

impl Client {
    /// Writes a whole object. Retrying is left to the caller, because whether [`Client::with_retries`] is safe depends
    /// on the put mode (conditional or not).
    ///
    /// # Errors
    /// Any error from the store.
    pub async fn put(&self, path: &Path, payload: &PutPayload, mode: &PutMode) -> Result<PutResult> {
        let put = |options| async move {
            self.store_with_options(options)?.put_opts(path, payload.clone(), mode.clone().into()).await
        };
        self.upload(payload.content_length(), put).await
    }

    /// Performs an upload, and adapts the settings of later uploads. S3 Object Lock requires a checksum, but some
    /// stores reject checksums. A rejected upload is therefore tried again with the opposite checksum setting. After a
    /// timeout, later uploads get twice the time, until an upload as large as the failed one is fast again.
    pub(crate) async fn upload<T, F: Future<Output = Result<T>>>(
        &self,
        bytes: usize,
        put: impl Fn(RequestOptions) -> F,
    ) -> Result<T> {
        let (limit, begun) = (self.shared.request_timeout, Instant::now());
        let most_doublings =
            MAX_TIMEOUT_DOUBLINGS.min(bytes.div_ceil(SMALL_UPLOAD_BYTES).next_power_of_two().ilog2());
        let mut options = self.shared.upload_tuning.lock().options;
        options.timeout_doublings = options.timeout_doublings.min(most_doublings);
        let mut answer = put(options).await;
        if answer.as_ref().is_err_and(|error| http_status(error) == Some(400)) {
            options.has_checksum = !options.has_checksum;
            match put(options).await {
                // This 501 is about the checksum, and must not be mistaken for missing support for conditional writes.
                Err(error)
                    if http_status(&error) == Some(501) && !answer.as_ref().is_err_and(mentions_checksum) => {
                }
                second => answer = second,
            }
        }
        let learned = &mut *self.shared.upload_tuning.lock();
        match &answer {
            Ok(_) => {
                learned.options.has_checksum = options.has_checksum;
                if bytes >= learned.last_timed_out_upload_bytes && begun.elapsed() < limit / 2 {
                    learned.options.timeout_doublings = 0;
                }
            }
            Err(error) => {
                let is_late =
                    transport_error(error) == Some(HttpErrorKind::Timeout) && begun.elapsed() >= limit;
                if is_late
                    && (learned.options.timeout_doublings..most_doublings)
                        .contains(&options.timeout_doublings)
                {
                    (learned.options.timeout_doublings, learned.last_timed_out_upload_bytes) =
                        (options.timeout_doublings + 1, bytes);
                }
            }
        }
        answer
    }
}

fn mentions_checksum(error: &Error) -> bool {
    let Some(S3ErrorResponse { code, message, .. }) = S3ErrorResponse::from_error(error) else {
        return false;
    };
    let text = format!("{code} {message}").to_lowercase();
    text.contains("checksum") || text.contains("md5")
}
