//! Streaming download and upload of S3 objects. Requests run on a separate thread while the session waits and checks
//! for interrupts.

use super::object::S3Object;
use bytes::{Buf, Bytes};
use object_store::{Error, PutMode, PutPayload};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{interrupts, memory};
use redoubt_s3::MultipartUploader;
use std::io::{self, Read};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const PART_BYTES: usize = 16 << 20;
/// The maximum number of parts that S3 allows in a multipart upload.
const MAX_PARTS: usize = 10_000;
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A reader of an object's contents. Its I/O errors wrap a [`PgError`].
pub(super) struct Download {
    pub size_bytes: u64,
    chunk: Bytes,
    remaining_stream: Option<redoubt_s3::Download>,
}

impl Download {
    pub(super) fn start(S3Object { client, path }: S3Object) -> PgResult<Download> {
        let all = run_request(async move { redoubt_s3::Download::start(&client, &path).await })?;
        Ok(Download { size_bytes: all.size_bytes(), chunk: Bytes::new(), remaining_stream: Some(all) })
    }

    fn fetch_chunk_if_empty(&mut self) -> PgResult<()> {
        while let Some(mut rest) = self.remaining_stream.take_if(|_| self.chunk.is_empty()) {
            if let (Some(piece), rest) = run_request(async move { Ok((rest.next_chunk().await?, rest)) })? {
                (self.chunk, self.remaining_stream) = (piece, Some(rest));
            }
        }
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.fetch_chunk_if_empty().map_err(io::Error::other)?;
        (&mut self.chunk).reader().read(into)
    }
}

/// An upload in progress. The object becomes visible on `finish`; dropping this earlier aborts the upload.
pub(super) struct Upload {
    object: S3Object,
    buffer: Vec<u8>,
    multipart: Option<MultipartUploader>,
    sent_parts: usize,
}

impl Upload {
    pub(super) fn new(object: S3Object) -> Upload {
        Upload { object, buffer: Vec::new(), multipart: None, sent_parts: 0 }
    }

    pub(super) fn write(&mut self, mut data: &[u8]) -> PgResult<()> {
        while !data.is_empty() {
            if self.buffer.len() == PART_BYTES {
                self.multipart = Some(self.send_part()?);
            }
            let (now, later) = data.split_at(data.len().min(PART_BYTES - self.buffer.len()));
            memory::check_memory_limit()?;
            self.buffer.extend_from_slice(now);
            data = later;
        }
        Ok(())
    }

    /// Completes the upload and returns the object's size in bytes.
    pub(super) fn finish(&mut self) -> PgResult<usize> {
        let bytes = self.sent_parts * PART_BYTES + self.buffer.len();
        if self.sent_parts > 0 {
            run_request(self.send_part()?.complete())?;
        } else {
            let (S3Object { client, path }, whole) = (self.object.clone(), self.take_buffer());
            let mode = PutMode::Overwrite;
            run_request(async move { client.with_retries(|| client.put(&path, &whole, &mode)).await })?;
        }
        Ok(bytes)
    }

    fn send_part(&mut self) -> PgResult<MultipartUploader> {
        if self.sent_parts == MAX_PARTS {
            let message = format!("an export to S3 can have at most {} bytes", MAX_PARTS * PART_BYTES);
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.sent_parts += 1;
        let (S3Object { client, path }, part) = (self.object.clone(), self.take_buffer());
        match self.multipart.take() {
            Some(mut begun) => run_request(async move { begun.append(&part).await.map(|()| begun) }),
            None => run_request(async move { MultipartUploader::start(&client, &path, &part).await }),
        }
    }

    fn take_buffer(&mut self) -> PutPayload {
        std::mem::take(&mut self.buffer).into()
    }
}

/// Converts an error of the S3 client to a `PgError`. If access was denied, the server's message is omitted, because it
/// may contain a user mapping's credentials.
fn to_pg_error(error: Error) -> PgError {
    match error {
        Error::NotFound { path, .. } => {
            PgError::new(code::UNDEFINED_FILE, format!("S3 object \"{path}\" or its bucket does not exist"))
        }
        Error::PermissionDenied { path, .. } | Error::Unauthenticated { path, .. } => {
            PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("S3 has denied access to \"{path}\""))
        }
        Error::Precondition { .. } => request_error("The object was replaced while it was being read."),
        other => request_error(other.to_string().split_inclusive("</Code>").next().unwrap_or_default()),
    }
}

pub(super) fn request_error(why: &str) -> PgError {
    PgError::new(code::IO_ERROR, "request to S3 failed").detail(why.replace('\0', ""))
}

fn runtime() -> PgResult<&'static Runtime> {
    static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_multi_thread().worker_threads(1).thread_name("aws_s3").enable_all().build()
    });
    RUNTIME.as_ref().map_err(|error| request_error(&error.to_string()))
}

fn run_request<T: Send + 'static>(
    request: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> PgResult<T> {
    let (sender, receiver) = mpsc::channel();
    let task = runtime()?.spawn(async move { sender.send(request.await).is_ok() });
    loop {
        match redoubt_buffer::run_blocking(|| receiver.recv_timeout(INTERRUPT_CHECK_INTERVAL)) {
            Ok(answer) => return answer.map_err(to_pg_error),
            Err(RecvTimeoutError::Timeout) => interrupts::check().inspect_err(|_| task.abort())?,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(request_error("The request has ended without an answer."));
            }
        }
    }
}
