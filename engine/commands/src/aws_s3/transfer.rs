//! Reading and writing an object piece by piece. Requests run on a thread of their own; the session waits, and heeds its interrupts.

use super::object::Object;
use bytes::{Buf, Bytes};
use futures_util::stream::{BoxStream, StreamExt};
use object_store::multipart::{MultipartStore, PartId};
use object_store::{Error, MultipartId, ObjectStoreExt};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{interrupts, memory};
use std::io::{self, Read};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

const PART_BYTES: usize = 16 << 20;
/// S3's limit.
const MAX_PARTS: usize = 10_000;
/// How long one request, or the wait for one piece, may take.
const STEP_LIMIT: Duration = Duration::from_secs(300);
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

/// An object's bytes. The errors of reading wrap a [`PgError`].
pub(super) struct Download {
    pub size_bytes: u64,
    stream: Option<BoxStream<'static, Result<Bytes, Error>>>,
    piece: Bytes,
}

impl Download {
    pub(super) fn start(Object { store, path }: Object) -> PgResult<Download> {
        wait(async move {
            let found = store.get(&path).await?;
            Ok(Download {
                size_bytes: found.meta.size,
                stream: Some(found.into_stream()),
                piece: Bytes::new(),
            })
        })
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(mut stream) = self.stream.take_if(|_| self.piece.is_empty()) {
            let next =
                wait(async move { Ok(stream.next().await.transpose()?.map(|piece| (piece, Some(stream)))) });
            (self.piece, self.stream) = next.map_err(io::Error::other)?.unwrap_or_default();
        }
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
                self.send_part()?;
            }
            let (now, later) = data.split_at(data.len().min(PART_BYTES - self.buffer.len()));
            memory::keep(now.len())?;
            self.buffer.extend_from_slice(now);
            data = later;
        }
        Ok(())
    }

    /// Gives the object's size.
    pub(super) fn finish(&mut self) -> PgResult<usize> {
        let (Object { store, path }, bytes) =
            (self.object.clone(), self.parts.len() * PART_BYTES + self.buffer.len());
        if let Some(id) = self.multipart.clone() {
            self.send_part()?;
            let parts = std::mem::take(&mut self.parts);
            wait(async move { store.complete_multipart(&path, &id, parts).await })?;
            self.multipart = None;
        } else {
            let data = std::mem::take(&mut self.buffer);
            wait(async move { store.put(&path, data.into()).await })?;
        }
        Ok(bytes)
    }

    fn send_part(&mut self) -> PgResult<()> {
        if self.parts.len() == MAX_PARTS {
            let message = format!("an export to S3 can have at most {} bytes", MAX_PARTS * PART_BYTES);
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let id = match (self.multipart.clone(), self.object.clone()) {
            (Some(id), _) => id,
            (None, Object { store, path }) => wait(async move { store.create_multipart(&path).await })?,
        };
        self.multipart = Some(id.clone());
        let (Object { store, path }, number, data) =
            (self.object.clone(), self.parts.len(), std::mem::take(&mut self.buffer));
        self.parts.push(wait(async move { store.put_part(&path, &id, number, data.into()).await })?);
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = self.multipart.take()
            && let Ok(runtime) = runtime()
        {
            let Object { store, path } = self.object.clone();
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

fn wait<T: Send + 'static>(request: impl Future<Output = Result<T, Error>> + Send + 'static) -> PgResult<T> {
    let (sender, receiver) = mpsc::channel();
    let task = runtime()?
        .spawn(async move { timeout(STEP_LIMIT, request).await.map(|answer| sender.send(answer).is_ok()) });
    loop {
        match redoubt_buffer::blocking(|| receiver.recv_timeout(INTERRUPT_INTERVAL)) {
            Ok(answer) => return answer.map_err(failure),
            Err(RecvTimeoutError::Timeout) => interrupts::check().inspect_err(|_| task.abort())?,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(failed("The server has not answered in time."));
            }
        }
    }
}
