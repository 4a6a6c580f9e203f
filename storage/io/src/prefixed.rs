//! Presents a subdirectory of a storage as a separate storage.

use std::io;

use crate::device::Storage;

/// A view of the files in a storage whose names start with a given prefix.
#[derive(Clone, Debug)]
pub struct PrefixedStorage<S> {
    storage: S,
    prefix: String,
}

impl<S> PrefixedStorage<S> {
    /// Creates a view of the files whose names start with `prefix`: a directory with a trailing slash, or an empty
    /// string for all files.
    pub fn new(storage: S, prefix: String) -> Self {
        Self { storage, prefix }
    }

    fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl<S: Storage> Storage for PrefixedStorage<S> {
    type Log = S::Log;
    type Pages = S::Pages;

    fn disk_reserve(&self) -> Option<crate::DiskReserve> {
        self.storage.disk_reserve()
    }

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<S::Log> {
        self.storage.open_log(&self.full_name(name), len_bytes).await
    }

    async fn allocate_log(&self, name: &str, len_bytes: u64) -> io::Result<()> {
        self.storage.allocate_log(&self.full_name(name), len_bytes).await
    }

    async fn open_pages(&self, name: &str) -> io::Result<S::Pages> {
        self.storage.open_pages(&self.full_name(name)).await
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.storage.write_control(&self.full_name(name), bytes).await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.storage.read_control(&self.full_name(name)).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.storage.remove(&self.full_name(name)).await
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        let all = self.storage.list_names().await?;
        Ok(all.iter().filter_map(|name| name.strip_prefix(&self.prefix)).map(str::to_owned).collect())
    }

    #[expect(unsafe_code, reason = "the future may change threads")]
    unsafe fn drive<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        // SAFETY: the caller has the same obligations.
        unsafe { self.storage.drive(future) }
    }
}
