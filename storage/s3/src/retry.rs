//! Retries requests while a bucket is throttling or unreachable.

use std::error::Error as _;
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use object_store::client::{HttpError, HttpErrorKind};
use object_store::{Error, Result};

use crate::Client;
use crate::error_response::S3ErrorResponse;

const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

pub(crate) struct RetryPolicy {
    timeout: Duration,
    on_failure: Box<dyn Fn(&Error) + Send + Sync>,
    /// Whether some request has already been retried for the whole timeout without success. If so, the job's requests
    /// for other objects are not retried for that long.
    is_exhausted: AtomicBool,
}

/// The exponential backoff between attempts at one request.
pub(crate) struct Backoff {
    next_pause: Duration,
    failing_since: Option<Instant>,
}

impl Client {
    /// Returns a copy of the client for one job. The copy retries requests until one of them has been failing for
    /// `timeout`. `on_failure` is called when a request first has to wait for a retry.
    pub fn with_retry_timeout(
        &self,
        timeout: Duration,
        on_failure: impl Fn(&Error) + Send + Sync + 'static,
    ) -> Self {
        let patience =
            RetryPolicy { timeout, on_failure: Box::new(on_failure), is_exhausted: AtomicBool::new(false) };
        Self { shared: self.shared.clone(), retry_policy: Some(Arc::new(patience)) }
    }

    /// Performs an idempotent request, retrying transient failures.
    ///
    /// # Errors
    /// The last error, when it is permanent or the client's retry timeout is exhausted.
    pub async fn with_retries<T, F: Future<Output = Result<T>>>(
        &self,
        mut request: impl FnMut() -> F,
    ) -> Result<T> {
        let mut backoff = Backoff::new();
        loop {
            let error = match request().await {
                Err(error) => error,
                answer => return answer.inspect(|_| self.shared.has_succeeded.store(true, Relaxed)),
            };
            backoff.wait(self, error).await?;
        }
    }
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { next_pause: INITIAL_BACKOFF, failing_since: None }
    }

    /// Sleeps until the next attempt is due, or returns the error if the request should not be retried.
    pub(crate) async fn wait(&mut self, client: &Client, error: Error) -> Result<()> {
        let may_pass = is_retryable(&error, client.shared.has_succeeded.load(Relaxed));
        let patience =
            client.retry_policy.as_ref().filter(|patience| may_pass && !patience.is_exhausted.load(Relaxed));
        let Some(patience) = patience else { return Err(error) };
        if self.failing_since.is_none() {
            (patience.on_failure)(&error);
        }
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= patience.timeout {
            patience.is_exhausted.store(true, Relaxed);
            return Err(error);
        }
        tokio::time::sleep(self.next_pause).await;
        self.next_pause = MAX_BACKOFF.min(self.next_pause * 2);
        Ok(())
    }
}

/// Returns the kind of transport error, if the request got no response.
pub(crate) fn transport_error(error: &Error) -> Option<HttpErrorKind> {
    iter::successors(error.source(), |cause| (*cause).source())
        .find_map(|cause| cause.downcast_ref().map(HttpError::kind))
}

fn is_retryable(error: &Error, has_succeeded: bool) -> bool {
    match (S3ErrorResponse::from_error(error), transport_error(error)) {
        (Some(answer), _) => {
            answer.is_transient() || has_succeeded && answer.code.starts_with("ExpiredToken")
        }
        (None, Some(cause)) => has_succeeded || cause != HttpErrorKind::Connect,
        (None, None) => has_succeeded && matches!(error, Error::Generic { .. }),
    }
}
