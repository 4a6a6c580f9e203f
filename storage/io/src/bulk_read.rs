//! Bulk reads for peers that are catching up: many ranges of a file per request, on a dedicated thread.
//!
//! Reading a segment's worth of pages on the shard's own ring would make commits wait behind those reads. They
//! therefore run on a separate thread with a tokio-uring runtime, which submits a request's reads to the kernel
//! concurrently. The first request starts the thread. If io_uring is unavailable, blocking calls on the storage's page
//! threads are used instead. This is independent of the backend that shards use.
//!
//! The network side, quinn, does not depend on this runtime: the bytes are returned to the caller in buffers that a
//! message can take ownership of.

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;

use futures_channel::oneshot;
use futures_util::future::try_join_all;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_uring::buf::BoundedBuf;

use crate::portable::IoThreadPool;

/// The maximum size of one bulk read, all of which is held in memory at once.
pub const MAX_BULK_READ_BYTES: usize = 4 << 20;
/// The maximum number of concurrent reads for one request. Also the size of the io_uring queue.
const MAX_READS_IN_FLIGHT: usize = 64;

/// A byte range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRange {
    /// The offset of the first byte.
    pub offset: u64,
    /// The length in bytes.
    pub len: usize,
}

/// Rejects a request for more than [`MAX_BULK_READ_BYTES`].
pub(crate) fn check_bulk_read_size(ranges: &[FileRange]) -> io::Result<()> {
    let bytes = ranges.iter().fold(0_usize, |sum, stretch| sum.saturating_add(stretch.len));
    if bytes <= MAX_BULK_READ_BYTES {
        return Ok(());
    }
    let text = format!("{bytes} bytes are more than the {MAX_BULK_READ_BYTES} that are read at a time");
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// Performs bulk reads. Clones share the same thread.
#[derive(Clone)]
pub(crate) struct BulkReader(Arc<BulkReaderInner>);

struct BulkReaderInner {
    /// Why io_uring is unavailable, if the initial probe failed.
    unavailable_reason: Option<String>,
    /// The channel to the reader thread, set on the first request, or the reason why the thread could not be started.
    uring_sender: OnceLock<Result<UnboundedSender<BulkReadRequest>, String>>,
    threads: Arc<IoThreadPool>,
}

struct BulkReadRequest {
    file: File,
    ranges: Vec<FileRange>,
    reply: oneshot::Sender<io::Result<Vec<Vec<u8>>>>,
}

impl BulkReader {
    /// Creates a reader. `unavailable_reason` is the result of probing for io_uring. No thread is started yet.
    pub(crate) fn new(unavailable_reason: Option<String>, threads: Arc<IoThreadPool>) -> Self {
        Self(Arc::new(BulkReaderInner { unavailable_reason, uring_sender: OnceLock::new(), threads }))
    }

    /// Returns the thread pool for I/O that commits do not wait for.
    pub(crate) fn threads(&self) -> &IoThreadPool {
        &self.0.threads
    }

    /// Reads the ranges of a file, in the order given. `file` is a descriptor owned by this request.
    pub(crate) async fn read(&self, file: File, stretches: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        let ranges = stretches.to_vec();
        let Some(ring) = self.0.uring_sender() else {
            return self.0.threads.run(move || read_blocking(&file, &ranges)).await;
        };
        let (reply, answered) = oneshot::channel();
        let ended = |_| io::Error::other("the thread that reads for peers has ended");
        // If the send fails, the reply channel is dropped with the request, which reports the same error.
        let _ = ring.send(BulkReadRequest { file, ranges, reply });
        answered.await.map_err(ended)?
    }
}

impl fmt::Display for BulkReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.0.uring_sender.get().and_then(|ring| ring.as_ref().err());
        match self.0.unavailable_reason.as_ref().or(failed) {
            Some(reason) => write!(f, "portable, because {reason}"),
            None => f.write_str("tokio-uring"),
        }
    }
}

impl fmt::Debug for BulkReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shipping({self})")
    }
}

impl BulkReaderInner {
    /// Returns the channel to the io_uring thread, starting the thread on first use. Returns `None` if io_uring is
    /// unavailable.
    fn uring_sender(&self) -> Option<&UnboundedSender<BulkReadRequest>> {
        if self.unavailable_reason.is_some() {
            return None;
        }
        self.uring_sender
            .get_or_init(|| {
                start_reader_thread().map_err(|error| format!("tokio-uring cannot start: {error}"))
            })
            .as_ref()
            .ok()
    }
}

/// Starts the reader thread. It exits when the last storage and file that use it are dropped.
fn start_reader_thread() -> io::Result<UnboundedSender<BulkReadRequest>> {
    let (ask, requests) = unbounded_channel();
    let (started, wait_started) = mpsc::channel();
    thread::Builder::new().name("redoubt-ship".into()).spawn(move || serve(requests, &started))?;
    wait_started.recv().unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))?;
    Ok(ask)
}

fn serve(mut requests: UnboundedReceiver<BulkReadRequest>, started: &mpsc::Sender<io::Result<()>>) {
    let runtime = match tokio_uring::Runtime::new(tokio_uring::builder().entries(MAX_READS_IN_FLIGHT as u32))
    {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = started.send(Err(error));
            return;
        }
    };
    let _ = started.send(Ok(()));
    runtime.block_on(async move {
        while let Some(request) = requests.recv().await {
            tokio_uring::spawn(async move {
                let read = read_with_uring(request.file, &request.ranges).await;
                // The caller may have dropped the future.
                let _ = request.reply.send(read);
            });
        }
    });
}

async fn read_with_uring(file: File, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
    let file = tokio_uring::fs::File::from_std(file);
    let mut all = Vec::with_capacity(ranges.len());
    for some in ranges.chunks(MAX_READS_IN_FLIGHT) {
        let reads = some.iter().map(|stretch| read_range(&file, *stretch));
        all.extend(try_join_all(reads).await?);
    }
    file.close().await?;
    Ok(all)
}

async fn read_range(file: &tokio_uring::fs::File, range: FileRange) -> io::Result<Vec<u8>> {
    if range.len == 0 {
        return Ok(Vec::new());
    }
    let buffer = vec![0; range.len].slice(..range.len);
    let (read, buffer) = file.read_exact_at(buffer, range.offset).await;
    read.map(|()| buffer.into_inner())
}

fn read_blocking(file: &File, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
    let read = |stretch: &FileRange| {
        let mut bytes = vec![0; stretch.len];
        file.read_exact_at(&mut bytes, stretch.offset).map(|()| bytes)
    };
    ranges.iter().map(read).collect()
}
