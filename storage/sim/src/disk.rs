//! The simulated disk of a shard. It wraps storage that loses unflushed writes in a crash, and can inject two classic
//! flush bugs that the tests must detect.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use redoubt_crash_sim::{CrashSimLog, CrashSimPages, CrashSimStorage};
use redoubt_io::{FileRange, IoBuf, LogDevice, PageDevice, Storage};

/// An injected bug in the handling of flushes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlushBug {
    /// No bug.
    #[default]
    None,
    /// Flushes report success but do nothing.
    NeverFlushed,
    /// A failed flush is reported as successful.
    ErrorIgnored,
}

/// Counts of the disk operations that actually failed.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailureCounts {
    /// The number of failed flushes.
    pub failed_flushes: u64,
    /// The number of failed writes.
    pub failed_writes: u64,
    /// The number of failed reads.
    pub failed_reads: u64,
    /// The number of times that a file could not be grown or created because the disk was full.
    pub disk_full_errors: u64,
}

/// A simulated disk that counts failures and can inject flush bugs. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    inner: CrashSimStorage,
    flush_bug: FlushBug,
    failures: Rc<Cell<FailureCounts>>,
    /// The number of page images read for peers that are catching up.
    pages_read_for_peers: Rc<Cell<u64>>,
}

/// An open file.
#[derive(Debug)]
pub struct SimFile<F> {
    inner: F,
    disk: Rc<SimDisk>,
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new(flush_bug: FlushBug) -> SimDisk {
        SimDisk {
            inner: CrashSimStorage::new(),
            flush_bug,
            failures: Rc::default(),
            pages_read_for_peers: Rc::default(),
        }
    }

    /// Returns the counts of failed operations so far.
    pub fn failures(&self) -> FailureCounts {
        self.failures.get()
    }

    /// Returns the number of page images read through the disk's bulk read path for peers that are catching up.
    pub fn pages_read_for_peers(&self) -> u64 {
        self.pages_read_for_peers.get()
    }

    fn count_failure<T>(
        &self,
        result: io::Result<T>,
        count: impl FnOnce(&mut FailureCounts),
    ) -> io::Result<T> {
        if let Err(error) = &result {
            let mut failures = self.failures.get();
            match error.kind() {
                io::ErrorKind::StorageFull => failures.disk_full_errors += 1,
                // Operations on a killed device fail too, but those failures are not counted.
                _ if error.raw_os_error().is_some() => count(&mut failures),
                _ => {}
            }
            self.failures.set(failures);
        }
        result
    }

    /// Returns the names and durable contents of the log and page files.
    pub fn files(&self) -> Vec<(String, Vec<u8>)> {
        let mut names = pin!(self.inner.list_names());
        let Poll::Ready(Ok(names)) = names.as_mut().poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("names in memory are known at once");
        };
        let durable = |name: String| self.inner.durable_contents(&name).map(|bytes| (name, bytes));
        names.into_iter().filter_map(durable).collect()
    }

    /// Returns a storage without faults that has this disk's durable contents.
    pub fn durable_copy(&self) -> CrashSimStorage {
        let copy = CrashSimStorage::new();
        let fill = async {
            for name in self.inner.list_names().await? {
                let Some(bytes) = self.inner.durable_contents(&name) else {
                    if let Ok(Some(bytes)) = self.inner.read_control(&name).await {
                        copy.write_control(&name, &bytes).await?;
                    }
                    continue;
                };
                if name.starts_with("pages/") {
                    let file = copy.open_pages(&name).await?;
                    file.grow(bytes.len() as u64).await?;
                    file.flush().await?;
                } else {
                    copy.open_log(&name, bytes.len() as u64).await?;
                }
                copy.damage(&name, 0, &bytes);
            }
            io::Result::Ok(())
        };
        redoubt_io::block_on(fill).expect("a new storage has no faults");
        copy
    }

    /// Returns the underlying storage.
    pub fn inner(&self) -> &CrashSimStorage {
        &self.inner
    }

    async fn flush(&self, flush: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        match self.flush_bug {
            FlushBug::None => self.count_failure(flush.await, |f| f.failed_flushes += 1),
            FlushBug::NeverFlushed => Ok(()),
            FlushBug::ErrorIgnored => {
                let _ = self.count_failure(flush.await, |f| f.failed_flushes += 1);
                Ok(())
            }
        }
    }
}

impl LogDevice for SimFile<CrashSimLog> {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.disk.count_failure(self.inner.write_at(offset, bytes).await, |f| f.failed_writes += 1)
    }

    async fn flush(&self) -> io::Result<()> {
        self.disk.flush(self.inner.flush()).await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.disk.count_failure(self.inner.read_at(offset, len).await, |f| f.failed_reads += 1)
    }

    fn len_bytes(&self) -> u64 {
        self.inner.len_bytes()
    }
}

impl PageDevice for SimFile<CrashSimPages> {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.disk.count_failure(self.inner.write_at(offset, bytes).await, |f| f.failed_writes += 1)
    }

    async fn flush(&self) -> io::Result<()> {
        self.disk.flush(self.inner.flush()).await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.disk.count_failure(self.inner.read_at(offset, len).await, |f| f.failed_reads += 1)
    }

    async fn read_ranges(&self, stretches: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        let shipped = &self.disk.pages_read_for_peers;
        shipped.set(shipped.get() + stretches.len() as u64);
        self.disk.count_failure(self.inner.read_ranges(stretches).await, |f| f.failed_reads += 1)
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        self.disk.count_failure(self.inner.grow(len_bytes).await, |f| f.failed_writes += 1)
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.disk.count_failure(self.inner.punch_hole(offset, len).await, |f| f.failed_writes += 1)
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.disk.count_failure(self.inner.fill_hole(offset, len).await, |f| f.failed_writes += 1)
    }

    fn len_bytes(&self) -> u64 {
        self.inner.len_bytes()
    }
}

impl Storage for SimDisk {
    type Log = SimFile<CrashSimLog>;
    type Pages = SimFile<CrashSimPages>;

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<Self::Log> {
        let inner =
            self.count_failure(self.inner.open_log(name, len_bytes).await, |f| f.failed_writes += 1)?;
        Ok(SimFile { inner, disk: Rc::new(self.clone()) })
    }

    async fn open_pages(&self, name: &str) -> io::Result<Self::Pages> {
        Ok(SimFile { inner: self.inner.open_pages(name).await?, disk: Rc::new(self.clone()) })
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.inner.write_control(name, bytes).await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.inner.read_control(name).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name).await
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        self.inner.list_names().await
    }
}
