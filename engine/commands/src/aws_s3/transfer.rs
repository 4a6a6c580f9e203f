//! Reading and writing an object piece by piece. Requests run on a thread of their own; the session waits, and heeds its interrupts.

use super::object::Object;
use bytes::{Buf, Bytes};
use futures_util::stream::{BoxStream, StreamExt};
use object_store::multipart::{MultipartStore, PartId};
use object_store::{Error, GetOptions, GetRange, MultipartId, ObjectStore, ObjectStoreExt};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{interrupts, memory};
use std::io::{self, Read};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

const PART_BYTES: usize = 16 << 20;
/// S3's limit.
const MAX_PARTS: usize = 10_000;
/// How long one request, or the wait for one piece, may take.
const STEP_LIMIT: Duration = Duration::from_secs(300);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

/// What the store said, unless the wait for it was interrupted or ran out.
type Answer<T> = PgResult<Result<T, Error>>;

/// An object's bytes. The errors of reading wrap a [`PgError`].
pub(super) struct Download {
    pub size_bytes: u64,
    stream: Option<BoxStream<'static, Result<Bytes, Error>>>,
    piece: Bytes,
    object: Object,
    e_tag: Option<String>,
    received_bytes: u64,
    /// Where the present stream began.
    resumed_at_bytes: u64,
}

impl Download {
    pub(super) fn start(object: Object) -> PgResult<Download> {
        let found = request(&object, |Object { store, path, .. }| async move { store.get(&path).await })?
            .map_err(failure)?;
        Ok(Download {
            size_bytes: found.meta.size,
            e_tag: found.meta.e_tag.clone(),
            stream: Some(found.into_stream()),
            piece: Bytes::new(),
            object,
            received_bytes: 0,
            resumed_at_bytes: 0,
        })
    }

    fn fill(&mut self) -> PgResult<()> {
        while let Some(mut stream) = self.stream.take_if(|_| self.piece.is_empty()) {
            match wait(async move { (stream.next().await, stream) })? {
                (Some(Ok(piece)), stream) => {
                    self.received_bytes += piece.len() as u64;
                    (self.piece, self.stream) = (piece, Some(stream));
                }
                // The client's own retries are counted for a whole stream.
                (Some(Err(_)), _) if self.received_bytes > self.resumed_at_bytes && self.e_tag.is_some() => {
                    self.resume()?
                }
                (Some(Err(error)), _) => return Err(failure(error)),
                (None, _) => {}
            }
        }
        Ok(())
    }

    fn resume(&mut self) -> PgResult<()> {
        let rest = request(&self.object, |Object { store, path, .. }| {
            let range = Some(GetRange::Offset(self.received_bytes));
            let options = GetOptions { range, if_match: self.e_tag.clone(), ..GetOptions::default() };
            async move { store.get_opts(&path, options).await }
        })?
        .map_err(failure)?;
        // Not every store heeds the condition.
        if rest.meta.e_tag != self.e_tag {
            return Err(failed("The object was replaced while it was being read."));
        }
        (self.stream, self.resumed_at_bytes) = (Some(rest.into_stream()), self.received_bytes);
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.fill().map_err(io::Error::other)?;
        (&mut self.piece).reader().read(into)
    }
}

/// An object that appears when it is finished. Dropping it before that aborts the upload.
pub(super) struct Upload {
    object: Object,
    buffer: Vec<u8>,
    multipart: Option<MultipartId>,
    parts: Vec<PartId>,
}

impl Upload {
    pub(super) fn new(object: Object) -> Upload {
        Upload { object, buffer: Vec::new(), multipart: None, parts: Vec::new() }
    }

    pub(super) fn write(&mut self, mut data: &[u8]) -> PgResult<()> {
        while !data.is_empty() {
            if self.buffer.len() == PART_BYTES {
                self.send_buffer(Self::put_part)?;
            }
            let (now, later) = data.split_at(data.len().min(PART_BYTES - self.buffer.len()));
            memory::check()?;
            self.buffer.extend_from_slice(now);
            data = later;
        }
        Ok(())
    }

    /// Gives the object's size.
    pub(super) fn finish(&mut self) -> PgResult<usize> {
        let bytes = self.parts.len() * PART_BYTES + self.buffer.len();
        if let Some(id) = self.multipart.clone() {
            self.send_buffer(Self::put_part)?;
            request(&self.object, |Object { store, path, .. }| {
                let (id, parts) = (id.clone(), self.parts.clone());
                async move { store.complete_multipart(&path, &id, parts).await }
            })?
            .map_err(failure)?;
            self.multipart = None;
        } else {
            self.send_buffer(Self::put_whole)?;
        }
        Ok(bytes)
    }

    /// Object Lock takes no upload without a checksum, and some stores take none with one. The first bytes find that out.
    fn send_buffer(&mut self, put: fn(&mut Self, &Bytes) -> Answer<()>) -> PgResult<()> {
        let data = Bytes::from(std::mem::take(&mut self.buffer));
        match put(self, &data)? {
            Err(error) if self.parts.is_empty() && has_status(&error, 400) => {
                *self = Self::new(self.object.with_checksums()?);
                put(self, &data)?.map_err(failure)
            }
            answer => answer.map_err(failure),
        }
    }

    fn put_whole(&mut self, data: &Bytes) -> Answer<()> {
        request(&self.object, |Object { store, path, .. }| {
            let data = data.clone();
            async move { store.put(&path, data.into()).await.map(drop) }
        })
    }

    fn put_part(&mut self, data: &Bytes) -> Answer<()> {
        if self.parts.len() == MAX_PARTS {
            let message = format!("an export to S3 can have at most {} bytes", MAX_PARTS * PART_BYTES);
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let id = match self.multipart.clone() {
            Some(id) => id,
            None => request(&self.object, |Object { store, path, .. }| async move {
                store.create_multipart(&path).await
            })?
            .map_err(failure)?,
        };
        self.multipart = Some(id.clone());
        let part = request(&self.object, |Object { store, path, .. }| {
            let (id, number, data) = (id.clone(), self.parts.len(), data.clone());
            async move { store.put_part(&path, &id, number, data.into()).await }
        })?;
        Ok(part.map(|part| self.parts.push(part)))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = self.multipart.take()
            && let Ok(runtime) = runtime()
        {
            let Object { store, path, .. } = self.object.clone();
            runtime.spawn(async move { timeout(STEP_LIMIT, store.abort_multipart(&path, &id)).await });
        }
    }
}

/// The server's own words are left out of a refusal: they may quote the keys of a user mapping.
pub(super) fn failure(error: Error) -> PgError {
    match error {
        Error::NotFound { path, .. } => {
            PgError::new(code::UNDEFINED_FILE, format!("S3 object \"{path}\" or its bucket does not exist"))
        }
        Error::PermissionDenied { path, .. } | Error::Unauthenticated { path, .. } => {
            PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("S3 has denied access to \"{path}\""))
        }
        other => failed(other.to_string().split_inclusive("</Code>").next().unwrap_or_default()),
    }
}

fn failed(why: &str) -> PgError {
    PgError::new(code::IO_ERROR, "request to S3 failed").detail(why.replace('\0', ""))
}

fn runtime() -> PgResult<&'static Runtime> {
    static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_multi_thread().worker_threads(1).thread_name("aws_s3").enable_all().build()
    });
    RUNTIME.as_ref().map_err(|error| failed(&error.to_string()))
}

/// The client gives the status of an answer only as text.
fn has_status(error: &Error, status: u16) -> bool {
    error.to_string().contains(&format!("status code: {status}"))
}

/// Repeats a request while the store throttles.
fn request<T: Send + 'static, F>(object: &Object, make: impl Fn(Object) -> F) -> Answer<T>
where
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let (begun, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        match wait(make(object.clone()))? {
            Err(error)
                if (has_status(&error, 429) || has_status(&error, 503)) && begun.elapsed() < STEP_LIMIT => {}
            answer => return Ok(answer),
        }
        wait(async move { sleep(pause).await })?;
        pause = LONGEST_PAUSE.min(2 * pause);
    }
}

fn wait<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> PgResult<T> {
    let (sender, receiver) = mpsc::channel();
    let task = runtime()?
        .spawn(async move { timeout(STEP_LIMIT, request).await.map(|answer| sender.send(answer).is_ok()) });
    loop {
        match redoubt_buffer::blocking(|| receiver.recv_timeout(INTERRUPT_INTERVAL)) {
            Ok(answer) => return Ok(answer),
            Err(RecvTimeoutError::Timeout) => interrupts::check().inspect_err(|_| task.abort())?,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(failed("The server has not answered in time."));
            }
        }
    }
}
