//! Storage in a directory, using the best I/O backend available on this machine.

use std::fmt;
use std::io;
use std::path::Path;

use crate::buffer::IoBuf;
use crate::bulk_read::{BulkReader, FileRange, check_bulk_read_size};
use crate::device::{LogDevice, PageDevice, Storage};
use crate::event_loop::block_on_with_poll;
use crate::glommio_backend::{self, GlommioFile};
use crate::portable::{FileCore, LogFile, PageFile, PortableOptions, PortableStorage};
use crate::uring::{self, Ring, UringFile};

/// The requested I/O backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoMethod {
    /// Use io_uring if the kernel permits it, and blocking calls otherwise.
    #[default]
    Auto,
    /// Use io_uring, with no fallback.
    IoUring,
    /// Use io_uring through glommio, with no fallback.
    Glommio,
    /// Use blocking calls on a few threads.
    Portable,
}

impl IoMethod {
    /// Parses a method name: `auto`, `io_uring`, `glommio` or `portable`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "auto" => Some(Self::Auto),
            "io_uring" => Some(Self::IoUring),
            "glommio" => Some(Self::Glommio),
            "portable" => Some(Self::Portable),
            _ => None,
        }
    }

    /// Chooses an I/O backend, probing the kernel for io_uring support if needed. Has no side effects.
    ///
    /// # Errors
    /// `Unsupported`, with the reason, when io_uring is required but unavailable.
    pub fn choose(self) -> io::Result<BackendChoice> {
        let (backend, refusal) = match self {
            Self::Auto | Self::IoUring => (IoBackend::IoUring, uring::unavailable_reason()),
            Self::Glommio => (IoBackend::Glommio, glommio_backend::unavailable_reason()),
            Self::Portable => (IoBackend::Portable, None),
        };
        match refusal {
            None => Ok(BackendChoice { backend, fallback_reason: None }),
            Some(_) if self == Self::Auto => {
                Ok(BackendChoice { backend: IoBackend::Portable, fallback_reason: refusal })
            }
            Some(reason) => Err(io::Error::new(io::ErrorKind::Unsupported, reason)),
        }
    }
}

/// An I/O backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoBackend {
    /// io_uring, with a single ring for file I/O, socket events and timeouts.
    IoUring,
    /// io_uring through glommio.
    Glommio,
    /// Blocking calls on a few threads.
    Portable,
}

/// The result of choosing an I/O backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendChoice {
    /// The chosen backend.
    pub backend: IoBackend,
    /// Why the preferred backend could not be used, if this is a fallback.
    pub fallback_reason: Option<String>,
}

impl fmt::Display for BackendChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.backend {
            IoBackend::IoUring => "io_uring",
            IoBackend::Glommio => "glommio",
            IoBackend::Portable => "portable",
        })?;
        self.fallback_reason.iter().try_for_each(|reason| write!(f, ", because {reason}"))
    }
}

/// Storage in a directory. Clones share it and may be sent to other threads, but an open file stays on the thread that
/// opened it.
#[derive(Clone, Debug)]
pub struct DiskStorage {
    portable: PortableStorage,
    backend: IoBackend,
    bulk_reader: BulkReader,
}

/// An open log of a [`DiskStorage`]; clones share it.
#[derive(Clone, Debug)]
pub struct DiskLogFile(BackendFile<LogFile>, BulkReader);

/// An open page file of a [`DiskStorage`]; clones share it.
#[derive(Clone, Debug)]
pub struct DiskPageFile(BackendFile<PageFile>, BulkReader);

#[derive(Clone, Debug)]
enum BackendFile<P> {
    Portable(P),
    Glommio(GlommioFile),
    Uring(UringFile),
}

/// Dispatches a call to the file of whichever backend is in use.
macro_rules! any {
    ($any:expr, $file:ident => $call:expr) => {
        match &$any {
            BackendFile::Portable($file) => $call,
            BackendFile::Glommio($file) => $call,
            BackendFile::Uring($file) => $call,
        }
    };
}

impl DiskStorage {
    /// Opens a directory like [`PortableStorage::open`], with a backend that [`IoMethod::choose`] found to be
    /// available. Blocks.
    ///
    /// # Errors
    /// As [`PortableStorage::open`].
    pub fn open(root: &Path, backend: IoBackend, options: PortableOptions) -> io::Result<Self> {
        let portable = PortableStorage::open(root, options)?;
        let bulk_reader =
            BulkReader::new(glommio_backend::io_uring_unavailable_reason(), portable.page_threads());
        Ok(Self { portable, backend, bulk_reader })
    }

    /// Returns a description, for the server log, of the I/O backend that serves bulk reads for peers that are catching
    /// up. If that backend is not tokio-uring, the description gives the reason.
    pub fn describe_bulk_reader(&self) -> String {
        self.bulk_reader.to_string()
    }
}

fn wrong_executor_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "an io_uring file can be opened only inside `Storage::drive`")
}

impl Storage for DiskStorage {
    type Log = DiskLogFile;
    type Pages = DiskPageFile;

    fn disk_reserve(&self) -> Option<crate::DiskReserve> {
        self.portable.disk_reserve()
    }

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<DiskLogFile> {
        let file = match (self.backend, Ring::current()) {
            (IoBackend::Portable, _) => BackendFile::Portable(self.portable.open_log(name, len_bytes).await?),
            (IoBackend::IoUring, Some(ring)) => {
                let (_, core, threads) = self.portable.open_log_core(name, len_bytes).await?;
                BackendFile::Uring(UringFile::new(ring, core, threads))
            }
            (IoBackend::Glommio, _) if glommio_backend::is_in_executor() => {
                let (path, core, threads) = self.portable.open_log_core(name, len_bytes).await?;
                BackendFile::Glommio(GlommioFile::open_log(&path, core, threads).await?)
            }
            _ => return Err(wrong_executor_error()),
        };
        Ok(DiskLogFile(file, self.bulk_reader.clone()))
    }

    async fn allocate_log(&self, name: &str, len_bytes: u64) -> io::Result<()> {
        self.portable.allocate_log(name, len_bytes).await
    }

    async fn open_pages(&self, name: &str) -> io::Result<DiskPageFile> {
        let file = match (self.backend, Ring::current()) {
            (IoBackend::Portable, _) => BackendFile::Portable(self.portable.open_pages(name).await?),
            (IoBackend::IoUring, Some(ring)) => {
                let (_, core, threads) = self.portable.open_page_file_for_backend(name).await?;
                BackendFile::Uring(UringFile::new(ring, core, threads))
            }
            (IoBackend::Glommio, _) if glommio_backend::is_in_executor() => {
                let (path, core, threads) = self.portable.open_page_file_for_backend(name).await?;
                BackendFile::Glommio(GlommioFile::open_pages(&path, core, threads).await?)
            }
            _ => return Err(wrong_executor_error()),
        };
        Ok(DiskPageFile(file, self.bulk_reader.clone()))
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.portable.write_control(name, bytes).await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.portable.read_control(name).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.portable.remove(name).await
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        self.portable.list_names().await
    }

    #[expect(unsafe_code, reason = "the future may change threads")]
    unsafe fn drive<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        match self.backend {
            IoBackend::Glommio => glommio_backend::block_on(future),
            IoBackend::IoUring => uring::block_on_new_ring(future),
            IoBackend::Portable => block_on_with_poll(future),
        }
    }
}

impl LogDevice for DiskLogFile {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        any!(self.0, file => file.write_at(offset, bytes).await)
    }

    async fn flush(&self) -> io::Result<()> {
        any!(self.0, file => file.flush().await)
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        any!(self.0, file => file.read_at(offset, len).await)
    }

    async fn read_ranges(&self, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        bulk_read(&self.1, any!(self.0, file => file.core()), ranges).await
    }

    fn len_bytes(&self) -> u64 {
        any!(self.0, file => file.len_bytes())
    }

    async fn write_at_and_flush(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        any!(self.0, file => file.write_at_and_flush(offset, bytes).await)
    }

    fn discard_cached_data(&self) {
        any!(self.0, file => file.core()).drop_from_page_cache(self.1.threads());
    }
}

impl PageDevice for DiskPageFile {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        any!(self.0, file => file.write_at(offset, bytes).await)
    }

    async fn flush(&self) -> io::Result<()> {
        any!(self.0, file => file.flush().await)
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        any!(self.0, file => file.read_at(offset, len).await)
    }

    async fn read_ranges(&self, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        bulk_read(&self.1, any!(self.0, file => file.core()), ranges).await
    }

    fn len_bytes(&self) -> u64 {
        any!(self.0, file => file.len_bytes())
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        any!(self.0, file => file.grow(len_bytes).await)
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        any!(self.0, file => file.punch_hole(offset, len).await)
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        any!(self.0, file => file.fill_hole(offset, len).await)
    }
}

async fn bulk_read(reader: &BulkReader, file: &FileCore, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
    check_bulk_read_size(ranges)?;
    reader.read(file.clone_for_reading(ranges)?, ranges).await
}
