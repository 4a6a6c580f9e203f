//! A storage wrapper that lets tests observe I/O.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures_channel::oneshot;
use parking_lot::Mutex;
use redoubt_crash_sim::{CrashSimLog, CrashSimPages, CrashSimStorage};
use redoubt_io::{IoBuf, LogDevice, PageDevice, Storage};

type FlushHook = Arc<OnceLock<Box<dyn Fn() + Send + Sync>>>;

/// A storage that counts the bytes read from logs and from page files.
#[derive(Clone, Default)]
pub struct CountingStorage {
    pub storage: CrashSimStorage,
    pub log_bytes: Arc<AtomicU64>,
    pub page_bytes: Arc<AtomicU64>,
    /// Called on the shard's thread before a page file is flushed.
    pub on_page_file_flush: FlushHook,
    /// Taken by the read that it delays.
    pub log_read_delay: Arc<Mutex<Option<ReadDelay>>>,
}

/// Delays the first read whose result contains `text`, until the sender of `release` is dropped.
pub struct ReadDelay {
    pub text: Vec<u8>,
    pub release: oneshot::Receiver<()>,
}

pub struct CountingDevice<D> {
    device: D,
    counters: CountingStorage,
}

impl Storage for CountingStorage {
    type Log = CountingDevice<CrashSimLog>;
    type Pages = CountingDevice<CrashSimPages>;

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<Self::Log> {
        let device = self.storage.open_log(name, len_bytes).await?;
        Ok(CountingDevice { device, counters: self.clone() })
    }

    async fn open_pages(&self, name: &str) -> io::Result<Self::Pages> {
        let device = self.storage.open_pages(name).await?;
        Ok(CountingDevice { device, counters: self.clone() })
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.storage.write_control(name, bytes).await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.storage.read_control(name).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.storage.remove(name).await
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        self.storage.list_names().await
    }
}

impl LogDevice for CountingDevice<CrashSimLog> {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.device.write_at(offset, bytes).await
    }

    async fn flush(&self) -> io::Result<()> {
        self.device.flush().await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.counters.log_bytes.fetch_add(len as u64, Ordering::Relaxed);
        let bytes = self.device.read_at(offset, len).await?;
        let is_match = |delay: &mut ReadDelay| bytes.windows(delay.text.len()).any(|text| text == delay.text);
        let delay = self.counters.log_read_delay.lock().take_if(is_match);
        if let Some(delay) = delay {
            delay.release.await.ok();
        }
        Ok(bytes)
    }

    fn len_bytes(&self) -> u64 {
        self.device.len_bytes()
    }
}

impl PageDevice for CountingDevice<CrashSimPages> {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.device.write_at(offset, bytes).await
    }

    async fn flush(&self) -> io::Result<()> {
        if let Some(hook) = self.counters.on_page_file_flush.get() {
            hook();
        }
        self.device.flush().await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.counters.page_bytes.fetch_add(len as u64, Ordering::Relaxed);
        self.device.read_at(offset, len).await
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        self.device.grow(len_bytes).await
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.device.punch_hole(offset, len).await
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.device.fill_hole(offset, len).await
    }

    fn len_bytes(&self) -> u64 {
        self.device.len_bytes()
    }
}
