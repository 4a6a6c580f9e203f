//! A metadata store shared by several processes on one machine. It uses control files, with a lock around each change.

use std::io;
use std::path::{Path, PathBuf};

use redoubt_client::{MetadataError, MetadataStore, ValueWithRevision};
use redoubt_io::DirectoryLock;
use redoubt_io::portable::{PortableOptions, PortableStorage};

use crate::metadata::ControlFileMetadata;

const LOCK_FILE_NAME: &str = ".changing";

/// A metadata store of control files in a directory. Changes are made under an exclusive lock, which is released when
/// its process exits for any reason, so compare-and-set is atomic across processes. Reads take no lock, because files
/// are replaced atomically.
pub struct SharedFileMetadata {
    files: ControlFileMetadata<PortableStorage>,
    directory: PathBuf,
}

impl SharedFileMetadata {
    /// Opens the store in a directory, which is created if it is missing.
    ///
    /// # Errors
    /// Fails if the directory cannot be used.
    pub fn open(directory: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        // Opening removes unfinished files, so no other process may be writing one at the same time.
        let _lock = DirectoryLock::acquire_named_blocking(directory, LOCK_FILE_NAME)?;
        let options = PortableOptions { log_threads: 1, page_threads: 1, ..PortableOptions::default() };
        let storage = PortableStorage::open(directory, options)?;
        Ok(Self { files: ControlFileMetadata::new(storage), directory: directory.into() })
    }
}

impl MetadataStore for SharedFileMetadata {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        self.files.read(key)
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let failure = |error: io::Error| MetadataError::Failed(format!("{key}: {error}"));
        let _lock =
            DirectoryLock::acquire_named_blocking(&self.directory, LOCK_FILE_NAME).map_err(failure)?;
        self.files.compare_and_set(key, expected, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn exactly_one_concurrent_compare_and_set_succeeds() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let start = Barrier::new(4);
        let wins: usize = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4_u8)
                .map(|own| {
                    let (start, directory) = (&start, directory.path());
                    scope.spawn(move || {
                        // Each thread opens its own store, as separate processes would.
                        let store = SharedFileMetadata::open(directory).expect("opened");
                        let mut wins = 0;
                        start.wait();
                        for round in 0..20 {
                            let expected = (round > 0).then_some(round);
                            match store.compare_and_set("volume", expected, &[own]) {
                                Ok(revision) => {
                                    assert_eq!(revision, round + 1);
                                    wins += 1;
                                }
                                Err(MetadataError::Conflict) => {}
                                Err(error) => panic!("{error}"),
                            }
                            start.wait();
                        }
                        wins
                    })
                })
                .collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        assert_eq!(wins, 20, "one of four in each round");
        let store = SharedFileMetadata::open(directory.path()).expect("opened");
        assert_eq!(store.read("volume").expect("read").expect("there").revision, 20);
    }
}
