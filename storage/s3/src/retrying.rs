//! Retries requests while a bucket is throttling or unreachable.

use std::error::Error as _;
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use object_store::client::{HttpError, HttpErrorKind};
use object_store::{Error, Result};

use crate::Client;
use crate::answer::Answer;

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

pub(crate) struct Patience {
    limit: Duration,
    on_failure: Box<dyn Fn(&Error) + Send + Sync>,
    /// Whether a request has exhausted the timeout. If so, a job that continues with other objects does not wait that
    /// long again for each.
    is_used_up: AtomicBool,
}

/// The exponential backoff between attempts at one request.
pub(crate) struct Backoff {
    pause: Duration,
    failing_since: Option<Instant>,
}

impl Client {
    /// Returns a copy of the client for one job, which retries requests until one has been failing for `timeout`.
    /// `on_failure` is called when a request first has to wait.
    pub fn with_patience(
        &self,
        limit: Duration,
        on_failure: impl Fn(&Error) + Send + Sync + 'static,
    ) -> Self {
        let patience =
            Patience { limit, on_failure: Box::new(on_failure), is_used_up: AtomicBool::new(false) };
        Self { shared: self.shared.clone(), patience: Some(Arc::new(patience)) }
    }

    /// Performs an idempotent request, retrying transient failures.
    ///
    /// # Errors
    /// The last error, when it is permanent or the client's retry timeout is exhausted.
    pub async fn retrying<T, F: Future<Output = Result<T>>>(
        &self,
        mut request: impl FnMut() -> F,
    ) -> Result<T> {
        let mut backoff = Backoff::new();
        loop {
            let error = match request().await {
                Err(error) => error,
                answer => return answer.inspect(|_| self.shared.has_answered.store(true, Relaxed)),
            };
            backoff.wait(self, error).await?;
        }
    }
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { pause: FIRST_PAUSE, failing_since: None }
    }

    /// Sleeps until the next attempt is due, or returns the error if the request should not be retried.
    pub(crate) async fn wait(&mut self, client: &Client, error: Error) -> Result<()> {
        let may_pass = may_pass(&error, client.shared.has_answered.load(Relaxed));
        let patience =
            client.patience.as_ref().filter(|patience| may_pass && !patience.is_used_up.load(Relaxed));
        let Some(patience) = patience else { return Err(error) };
        if self.failing_since.is_none() {
            (patience.on_failure)(&error);
        }
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= patience.limit {
            patience.is_used_up.store(true, Relaxed);
            return Err(error);
        }
        tokio::time::sleep(self.pause).await;
        self.pause = LONGEST_PAUSE.min(self.pause * 2);
        Ok(())
    }
}

/// Returns the kind of transport error, if the request got no response.
pub(crate) fn transport_error(error: &Error) -> Option<HttpErrorKind> {
    iter::successors(error.source(), |cause| (*cause).source())
        .find_map(|cause| cause.downcast_ref().map(HttpError::kind))
}

fn may_pass(error: &Error, has_answered: bool) -> bool {
    match (Answer::of(error), transport_error(error)) {
        (Some(answer), _) => answer.is_busy() || has_answered && answer.code.starts_with("ExpiredToken"),
        (None, Some(cause)) => has_answered || cause != HttpErrorKind::Connect,
        (None, None) => has_answered && matches!(error, Error::Generic { .. }),
    }
}
