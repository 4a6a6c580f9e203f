//! Compare-and-set on an object: by `If-Match` in a bucket, and under a lock in a directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use object_store::{Error, ObjectStoreExt, PutMode, UpdateVersion};
use parking_lot::Mutex;
use redoubt_io::{DirectoryLock, LockError};
use redoubt_s3::http_status;

use super::{Backend, Store};
use crate::error::{ArchiveError, Result};

/// The HTTP status with which a store rejects conditional writes that it does not support.
const HTTP_NOT_IMPLEMENTED: u16 = 501;

/// The archive folders whose object store does not support conditional writes. Their writes are not tried with a
/// condition again.
static FOLDERS_WITHOUT_CONDITIONAL_PUT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// An object's version: its ETag in a bucket, or its content in a directory.
#[derive(Clone, PartialEq)]
pub(crate) struct ObjectVersion(Vec<u8>);

impl Store {
    pub(crate) fn read_versioned(&self, name: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>> {
        if let Some(root) = self.location.directory() {
            let content = read_file(&root.join(name)).map_err(|error| self.location.store_error(error))?;
            return Ok(content.map(|content| (content.clone(), ObjectVersion(content))));
        }
        self.run_request(async || {
            let object = match self.objects.get(&self.path(name)).await {
                Err(Error::NotFound { .. }) => return Ok(None),
                object => object?,
            };
            let version = ObjectVersion(object.meta.e_tag.clone().unwrap_or_default().into());
            Ok(Some((object.bytes().await?.into(), version)))
        })
    }

    /// Writes an object if its current version is `expected`. With `None`, the object must not exist.
    pub(crate) fn compare_and_set(
        &self,
        name: &str,
        expected: Option<&ObjectVersion>,
        content: Vec<u8>,
    ) -> Result<ObjectVersion> {
        let conflict = || ArchiveError::Conflict(self.location.to_string());
        let client = match &self.backend {
            Backend::Bucket(client, _) => client,
            Backend::Directory(root) => {
                let is_done = replace_file(root, name, expected, &content)
                    .map_err(|error| self.location.store_error(error))?;
                return is_done.then_some(ObjectVersion(content)).ok_or_else(conflict);
            }
        };
        let is_conditional = !FOLDERS_WITHOUT_CONDITIONAL_PUT.lock().contains(&self.location.to_string());
        let mode = if is_conditional {
            expected.map_or(PutMode::Create, |ObjectVersion(tag)| {
                PutMode::Update(UpdateVersion {
                    e_tag: Some(String::from_utf8_lossy(tag).into()),
                    version: None,
                })
            })
        } else if self.read_versioned(name)?.as_ref().map(|(_, version)| version) == expected {
            PutMode::Overwrite
        } else {
            return Err(conflict());
        };
        match self.block_on(client.put(&self.path(name), &content.clone().into(), &mode)) {
            Ok(put) => Ok(ObjectVersion(put.e_tag.unwrap_or_default().into())),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => Err(conflict()),
            Err(error) if is_conditional && http_status(&error) == Some(HTTP_NOT_IMPLEMENTED) => {
                tracing::warn!(
                    archive = %self.location,
                    "the store does not support conditional writes; two writers could claim the archive at the same time"
                );
                FOLDERS_WITHOUT_CONDITIONAL_PUT.lock().insert(self.location.to_string());
                self.compare_and_set(name, expected, content)
            }
            Err(error) => Err(self.location.store_error(error)),
        }
    }
}

fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

fn replace_file(
    root: &Path,
    name: &str,
    expected: Option<&ObjectVersion>,
    content: &[u8],
) -> io::Result<bool> {
    let path = root.join(name);
    // The umask decides who may read it, as for the other objects.
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o666);
    // Flush before taking the lock, so that a writer that hangs in a flush cannot block its successor.
    let mut staged =
        tempfile::Builder::new().permissions(mode).tempfile_in(super::staging_directory(root)?)?;
    staged.write_all(content)?;
    super::chown_to_folder_owner(root, staged.path())?;
    staged.as_file().sync_all()?;
    let lock_name = format!("{name}.lock");
    let lock = match DirectoryLock::acquire_named(root, &lock_name) {
        Ok(lock) => Some(lock),
        Err(LockError::Held { .. }) => None,
        Err(LockError::Io { source, .. }) => return Err(source),
    };
    super::chown_to_folder_owner(root, &root.join(lock_name))?;
    let Some(lock) = lock else { return Ok(false) };
    if read_file(&path)?.as_ref() != expected.map(|version| &version.0) {
        return Ok(false);
    }
    staged.persist(&path)?;
    drop(lock);
    File::open(root)?.sync_all().map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_version_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path().to_owned().into()).expect("a store");
        let first = store.compare_and_set("key", None, b"1".into()).expect("it is absent");
        store.compare_and_set("key", Some(&first), b"2".into()).expect("it is unchanged");
        for stale in [None, Some(&first)] {
            assert!(matches!(
                store.compare_and_set("key", stale, b"3".into()),
                Err(ArchiveError::Conflict(_))
            ));
        }
        assert_eq!(store.read_versioned("key").expect("read").expect("an object").0, b"2");
    }
}
