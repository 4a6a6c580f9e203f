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

use crate::portable::Threads;

/// The maximum size of one bulk read, all of which is held in memory at once.
pub const SHIPMENT_BYTES: usize = 4 << 20;
/// The maximum number of concurrent reads for one request, and the size of the ring.
const IN_FLIGHT: usize = 64;

/// A byte range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The offset of the first byte.
    pub offset: u64,
    /// The length in bytes.
    pub len: usize,
}

/// Rejects a request for more than [`MAX_BULK_READ_BYTES`].
pub(crate) fn check_size(stretches: &[Stretch]) -> io::Result<()> {
    let bytes = stretches.iter().fold(0_usize, |sum, stretch| sum.saturating_add(stretch.len));
    if bytes <= SHIPMENT_BYTES {
        return Ok(());
    }
    let text = format!("{bytes} bytes are more than the {SHIPMENT_BYTES} that are read at a time");
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// Performs bulk reads. Clones share the same thread.
#[derive(Clone)]
pub(crate) struct Shipping(Arc<Reader>);

struct Reader {
    /// Why io_uring is unavailable, if the initial probe failed.
    refusal: Option<String>,
    /// The channel to the reader thread, set on the first request, or the reason why the thread could not be started.
    ring: OnceLock<Result<UnboundedSender<Request>, String>>,
    threads: Arc<Threads>,
}

struct Request {
    file: File,
    stretches: Vec<Stretch>,
    answer: oneshot::Sender<io::Result<Vec<Vec<u8>>>>,
}

impl Shipping {
    /// Creates a reader. `unavailable_reason` is the result of probing for io_uring. No thread is started yet.
    pub(crate) fn new(refusal: Option<String>, threads: Arc<Threads>) -> Self {
        Self(Arc::new(Reader { refusal, ring: OnceLock::new(), threads }))
    }

    /// Returns the thread pool for I/O that commits do not wait for.
    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    /// Reads the ranges of a file, in the order given. `file` is a descriptor owned by this request.
    pub(crate) async fn read(&self, file: File, stretches: &[Stretch]) -> io::Result<Vec<Vec<u8>>> {
        let stretches = stretches.to_vec();
        let Some(ring) = self.0.ring() else {
            return self.0.threads.run(move || read_blocking(&file, &stretches)).await;
        };
        let (answer, answered) = oneshot::channel();
        let ended = |_| io::Error::other("the thread that reads for peers has ended");
        // If the send fails, the reply channel is dropped with the request, which reports the same error.
        let _ = ring.send(Request { file, stretches, answer });
        answered.await.map_err(ended)?
    }
}

impl fmt::Display for Shipping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.0.ring.get().and_then(|ring| ring.as_ref().err());
        match self.0.refusal.as_ref().or(failed) {
            Some(reason) => write!(f, "portable, because {reason}"),
            None => f.write_str("tokio-uring"),
        }
    }
}

impl fmt::Debug for Shipping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shipping({self})")
    }
}

impl Reader {
    /// Returns the channel to the io_uring thread, starting the thread on first use. Returns `None` if io_uring is
    /// unavailable.
    fn ring(&self) -> Option<&UnboundedSender<Request>> {
        if self.refusal.is_some() {
            return None;
        }
        self.ring
            .get_or_init(|| start().map_err(|error| format!("tokio-uring cannot start: {error}")))
            .as_ref()
            .ok()
    }
}

/// Starts the reader thread. It exits when the last storage and file that use it are dropped.
fn start() -> io::Result<UnboundedSender<Request>> {
    let (ask, requests) = unbounded_channel();
    let (started, wait_started) = mpsc::channel();
    thread::Builder::new().name("redoubt-ship".into()).spawn(move || serve(requests, &started))?;
    wait_started.recv().unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))?;
    Ok(ask)
}

fn serve(mut requests: UnboundedReceiver<Request>, started: &mpsc::Sender<io::Result<()>>) {
    let runtime = match tokio_uring::Runtime::new(tokio_uring::builder().entries(IN_FLIGHT as u32)) {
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
                let read = read_by_ring(request.file, &request.stretches).await;
                // The caller may have dropped the future.
                let _ = request.answer.send(read);
            });
        }
    });
}

async fn read_by_ring(file: File, stretches: &[Stretch]) -> io::Result<Vec<Vec<u8>>> {
    let file = tokio_uring::fs::File::from_std(file);
    let mut all = Vec::with_capacity(stretches.len());
    for some in stretches.chunks(IN_FLIGHT) {
        let reads = some.iter().map(|stretch| read_stretch(&file, *stretch));
        all.extend(try_join_all(reads).await?);
    }
    file.close().await?;
    Ok(all)
}

async fn read_stretch(file: &tokio_uring::fs::File, stretch: Stretch) -> io::Result<Vec<u8>> {
    if stretch.len == 0 {
        return Ok(Vec::new());
    }
    let buffer = vec![0; stretch.len].slice(..stretch.len);
    let (read, buffer) = file.read_exact_at(buffer, stretch.offset).await;
    read.map(|()| buffer.into_inner())
}

fn read_blocking(file: &File, stretches: &[Stretch]) -> io::Result<Vec<Vec<u8>>> {
    let read = |stretch: &Stretch| {
        let mut bytes = vec![0; stretch.len];
        file.read_exact_at(&mut bytes, stretch.offset).map(|()| bytes)
    };
    stretches.iter().map(read).collect()
}
