//! Log and page files for the io_uring backend.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::{fmt, io};

use futures_util::lock::Mutex;
use rustix::io::ReadWriteFlags;

use super::{Operation, Ring};
use crate::buffer::IoBuf;
use crate::portable::{FileCore, IoThreadPool};
use crate::short_writes::write_all;

/// An open file; clones share it.
#[derive(Clone)]
pub(crate) struct UringFile(Rc<UringFileInner>);

struct UringFileInner {
    ring: Ring,
    core: Arc<FileCore>,
    /// Serialises flushes. Of two concurrent flushes, the kernel would fail one and let the other succeed even though
    /// its writes were lost.
    flush_lock: Mutex<()>,
    /// Whether a write has completed since the last flush began.
    has_unflushed_writes: Cell<bool>,
    /// The thread pool for growing the file, which can be slow.
    threads: Arc<IoThreadPool>,
}

impl UringFile {
    pub(crate) fn new(ring: Ring, core: FileCore, threads: Arc<IoThreadPool>) -> Self {
        // An earlier process may have left unflushed writes.
        Self(Rc::new(UringFileInner {
            ring,
            core: Arc::new(core),
            flush_lock: Mutex::new(()),
            has_unflushed_writes: true.into(),
            threads,
        }))
    }

    pub(crate) fn core(&self) -> &FileCore {
        &self.0.core
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.0.core.len_bytes()
    }

    pub(crate) async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.0.core.check_writable(offset, bytes.len())?;
        let written = self.write(offset, bytes, ReadWriteFlags::empty()).await;
        self.0.has_unflushed_writes.set(true);
        written
    }

    pub(crate) async fn flush(&self) -> io::Result<()> {
        let UringFileInner { ring, core, flush_lock, has_unflushed_writes, .. } = &*self.0;
        let _one_at_a_time = flush_lock.lock().await;
        core.check_not_failed()?;
        has_unflushed_writes.set(false);
        ring.run(core, Operation::Flush, IoBuf::default())
            .await
            .map(drop)
            .inspect_err(|error| core.mark_failed(error))
    }

    /// Writes and flushes. Uses a single `RWF_DSYNC` write if there are no earlier unflushed writes; that flag makes
    /// only the write's own bytes durable.
    pub(crate) async fn write_at_and_flush(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        let one_at_a_time = self.0.flush_lock.lock().await;
        if self.0.has_unflushed_writes.get() {
            drop(one_at_a_time);
            self.write_at(offset, bytes).await?;
            return self.flush().await;
        }
        self.0.core.check_writable(offset, bytes.len())?;
        self.write(offset, bytes, ReadWriteFlags::DSYNC)
            .await
            .inspect_err(|error| self.0.core.mark_failed(error))
    }

    async fn write(&self, offset: u64, bytes: IoBuf, flags: ReadWriteFlags) -> io::Result<()> {
        let UringFileInner { ring, core, .. } = &*self.0;
        let write = |offset, bytes| ring.run(core, Operation::Write { offset, flags }, bytes);
        write_all(core.name(), offset, bytes, write).await
    }

    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        let UringFileInner { ring, core, .. } = &*self.0;
        if let Some(bytes) = core.read_if_cached(offset, len)? {
            return Ok(bytes);
        }
        let (mut bytes, mut filled_bytes) = (IoBuf::zeroed(len), 0);
        while filled_bytes < len {
            let (read, back) = ring.run(core, Operation::Read { offset, filled_bytes }, bytes).await?;
            if read == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, core.name().to_owned()));
            }
            (bytes, filled_bytes) = (back, filled_bytes + read);
        }
        Ok(bytes)
    }

    pub(crate) async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        let core = Arc::clone(&self.0.core);
        self.0.threads.run(move || core.grow(len_bytes)).await
    }

    pub(crate) async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        let core = Arc::clone(&self.0.core);
        self.0.threads.run(move || core.punch_hole(offset, len)).await
    }

    pub(crate) async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        let core = Arc::clone(&self.0.core);
        self.0.threads.run(move || core.fill_hole(offset, len)).await
    }
}

impl fmt::Debug for UringFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UringFile").field(&self.0.core.name()).finish()
    }
}
