//! Log and page files for the glommio backend.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use glommio::io::{BufferedFile, DmaFile, OpenOptions};
use glommio::sync::Semaphore;

use crate::buffer::{IO_ALIGNMENT, IoBuf};
use crate::portable::{FileCore, IoThreadPool};
use crate::short_writes::write_all;

/// An open file of the glommio backend. Clones share it. It can be used only on the thread that opened it.
#[derive(Clone, Debug)]
pub(crate) struct GlommioFile(Rc<GlommioFileInner>);

#[derive(Debug)]
struct GlommioFileInner {
    /// The state shared with the portable backend: length, failure state and page cache access.
    core: Arc<FileCore>,
    /// The glommio handle for I/O through the page cache. All flushes use it, because the kernel reports a failed
    /// write-back once per descriptor.
    buffered_file: BufferedFile,
    /// The handle for direct I/O. Only logs have one.
    direct_file: Option<DmaFile>,
    /// Serialises flushes. Of two concurrent flushes, the kernel would fail one and let the other succeed even though
    /// its writes were lost.
    flush_lock: Semaphore,
    /// The thread pool for growing the file, which can be slow.
    threads: Arc<IoThreadPool>,
}

impl GlommioFile {
    /// Opens an existing log. Aligned transfers use direct I/O if the file system supports it.
    pub(crate) async fn open_log(
        path: &Path,
        core: FileCore,
        threads: Arc<IoThreadPool>,
    ) -> io::Result<Self> {
        // The portable backend has already probed whether this file system supports direct I/O.
        let (core, is_direct) = core.close_direct_file();
        let direct = match is_direct {
            true => Some(OpenOptions::new().read(true).write(true).dma_open(path).await?),
            false => None,
        };
        Self::open_with_direct_file(path, core, direct, threads).await
    }

    /// Opens an existing page file.
    pub(crate) async fn open_pages(
        path: &Path,
        core: FileCore,
        threads: Arc<IoThreadPool>,
    ) -> io::Result<Self> {
        Self::open_with_direct_file(path, core, None, threads).await
    }

    async fn open_with_direct_file(
        path: &Path,
        core: FileCore,
        direct_file: Option<DmaFile>,
        threads: Arc<IoThreadPool>,
    ) -> io::Result<Self> {
        let buffered_file = OpenOptions::new().read(true).write(true).buffered_open(path).await?;
        let flush_lock = Semaphore::new(1);
        Ok(Self(Rc::new(GlommioFileInner {
            core: Arc::new(core),
            buffered_file,
            direct_file,
            flush_lock,
            threads,
        })))
    }

    pub(crate) fn core(&self) -> &FileCore {
        &self.0.core
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.0.core.len_bytes()
    }

    pub(crate) async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.0.core.check_writable(offset, bytes.len())?;
        if bytes.is_empty() {
            return Ok(());
        }
        write_all(self.0.core.name(), offset, bytes, |offset, bytes| self.write_some(offset, bytes)).await
    }

    async fn write_some(&self, offset: u64, bytes: IoBuf) -> io::Result<(usize, IoBuf)> {
        let len = bytes.len();
        let written = match self.direct_handle(offset, len) {
            Some(file) => {
                // Use the ring's registered memory, which costs one copy but avoids pinning pages for each write.
                let mut buffer = file.alloc_dma_buffer(len);
                buffer.as_bytes_mut().copy_from_slice(&bytes);
                file.write_at(buffer, offset).await?
            }
            None => self.0.buffered_file.write_at(bytes.to_vec(), offset).await?,
        };
        Ok((written, bytes))
    }

    pub(crate) async fn flush(&self) -> io::Result<()> {
        let _one_at_a_time = self.0.flush_lock.acquire_permit(1).await?;
        self.0.core.check_not_failed()?;
        let flushed = self.0.buffered_file.fdatasync().await.map_err(io::Error::from);
        // Mark the file as failed before another flush can start, and before any caller sees the error.
        flushed.inspect_err(|error| self.0.core.mark_failed(error))
    }

    pub(crate) async fn write_at_and_flush(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.write_at(offset, bytes).await?;
        self.flush().await
    }

    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        let direct = self.direct_handle(offset, len);
        if direct.is_none()
            && let Some(bytes) = self.0.core.read_if_cached(offset, len)?
        {
            return Ok(bytes);
        }
        self.0.core.check_readable(offset, len)?;
        let mut bytes = IoBuf::with_capacity(len);
        // A read may be cut short, for example by a signal. The next one continues from there.
        while bytes.len() < len {
            let (at, missing) = (offset + bytes.len() as u64, len - bytes.len());
            let part = match direct {
                Some(file) => file.read_at(at, missing).await?,
                None => self.0.buffered_file.read_at(at, missing).await?,
            };
            if part.is_empty() {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, self.0.core.name().to_owned()));
            }
            bytes.extend_from_slice(&part);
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

    /// Returns the direct I/O handle, if the transfer is aligned and can use it.
    fn direct_handle(&self, offset: u64, len: usize) -> Option<&DmaFile> {
        let is_aligned = offset.is_multiple_of(IO_ALIGNMENT as u64) && len.is_multiple_of(IO_ALIGNMENT);
        self.0.direct_file.as_ref().filter(|_| is_aligned && len > 0)
    }
}
