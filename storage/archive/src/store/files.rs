//! File I/O for a store in a directory, with control over the kernel's page cache.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Advice, AtFlags, fadvise, statat};
use rustix::io::Errno;

use super::{Store, make_directory, verified_payload};
use crate::catalog::ArchiveCatalog;
use crate::error::Result;
use crate::name::{ArchiveObjectName, ObjectKind};

impl Store {
    /// Makes the store drop its files from the kernel's page cache after use. Meant for the writer's background work,
    /// whose objects would otherwise evict the pages of the file cache and of the storage nodes' delta files. Clones
    /// and standbys reread their objects, so they need the page cache.
    pub(crate) fn without_page_cache(self) -> Self {
        Self { evicts_from_page_cache: true, ..self }
    }

    /// Returns those of `names` that the store lacks. Only a bucket is asked for the `listing`, because listing a
    /// directory examines each of its files, and most may be of no interest.
    pub(crate) fn find_missing(
        &self,
        names: impl IntoIterator<Item = ArchiveObjectName>,
        listing: impl FnOnce(&Self) -> Result<ArchiveCatalog>,
    ) -> Result<Vec<ArchiveObjectName>> {
        let Some(root) = self.location.directory() else {
            let listed = listing(self)?;
            return Ok(names.into_iter().filter(|name| !listed.contains(name)).collect());
        };
        let root = match File::open(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::from_iter(names)),
            root => root.map_err(|error| self.location.store_error(error))?,
        };
        let if_missing = |name: ArchiveObjectName| match statat(&root, name.to_path(), AtFlags::empty()) {
            Ok(_) => None,
            Err(Errno::NOENT) => Some(Ok(name)),
            Err(error) => Some(Err(error.into())),
        };
        let missing: io::Result<_> = names.into_iter().filter_map(if_missing).collect();
        missing.map_err(|error| self.location.store_error(error))
    }

    /// Reads an object and verifies its checksum, without decoding it.
    pub(crate) fn verify_checksum(&self, name: &ArchiveObjectName) -> Result<()> {
        verified_payload(name, &self.read(name)?).map(drop)
    }

    /// Makes the names of the objects of one kind durable. The store must have such an object.
    pub(crate) fn flush_folder(&self, kind: ObjectKind) -> Result<()> {
        let flush = |root: &Path| File::open(root.join(kind.folder()))?.sync_all();
        self.location.directory().map_or(Ok(()), flush).map_err(|error| self.location.store_error(error))
    }

    pub(super) fn flush_file(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        file.sync_all()?;
        self.close(file);
        Ok(())
    }

    pub(super) fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        file.read_to_end(&mut bytes)?;
        self.close(file);
        Ok(bytes)
    }

    fn close(&self, file: File) {
        if self.evicts_from_page_cache {
            let _only_advice = fadvise(file, 0, None, Advice::DontNeed);
        }
    }
}

/// Hard-links objects, which must all be of one kind, into another directory.
pub(super) fn hard_link_objects(names: &[ArchiveObjectName], from: &Path, to: &Path) -> io::Result<()> {
    let folder = to.join(names[0].kind.folder());
    make_directory(&folder)?;
    for path in names.iter().map(ArchiveObjectName::to_string) {
        match fs::hard_link(from.join(&path), to.join(&path)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(io::Error::new(error.kind(), format!("{path}: {error}")));
            }
            _ => {}
        }
    }
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes that this thread reads from disk during `work`, as counted by the kernel.
    fn count_disk_read_bytes<T>(work: impl FnOnce() -> T) -> usize {
        let so_far = || {
            let counts = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0)
        };
        let before = so_far();
        work();
        so_far() - before
    }

    #[test]
    fn every_read_of_an_uncached_store_goes_to_the_disk() {
        let (dir, mut content) = (tempfile::tempdir().expect("a directory"), vec![0; 4 << 20]);
        getrandom::fill(&mut content).expect("random bytes");
        let path = dir.path().join("plain");
        fs::write(&path, &content).expect("written");
        let plain = File::open(&path).expect("opened");
        plain.sync_all().expect("flushed");
        fadvise(&plain, 0, None, Advice::DontNeed).expect("advised");
        if count_disk_read_bytes(|| fs::read(&path)) < content.len() / 2 {
            println!("SKIPPED: TMPDIR is on no disk whose reads the kernel counts");
            return;
        }
        let store = Store::open(dir.path().to_owned().into()).expect("opened").without_page_cache();
        store.put(&ArchiveObjectName::default(), &content).expect("stored");
        for turn in 0..2 {
            let bytes = count_disk_read_bytes(|| {
                assert!(store.get(&ArchiveObjectName::default()).expect("read") == content)
            });
            assert!(bytes >= content.len() / 2, "{bytes} bytes in turn {turn}");
        }
    }
}
