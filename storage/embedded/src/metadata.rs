//! The metadata store of an embedded cluster: control files in the data directory.

use parking_lot::Mutex;
use redoubt_client::{MetadataError, MetadataStore, ValueWithRevision};
use redoubt_io::{Storage, block_on};

/// A metadata store with one control file per key, holding the revision and the value. Control files are replaced
/// atomically, using reserved space if the disk is full. The directory lock excludes other processes, so an in-process
/// mutex is enough to implement compare-and-set.
pub struct ControlFileMetadata<S> {
    storage: Mutex<S>,
}

impl<S: Storage> ControlFileMetadata<S> {
    /// Creates a store that uses the control files under `metadata/` in this storage.
    pub fn new(storage: S) -> Self {
        Self { storage: Mutex::new(storage) }
    }

    fn read_value(storage: &S, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        let stored = block_on(storage.read_control(&file_name(key)));
        let Some(bytes) = stored.map_err(|error| metadata_error(key, &error))? else { return Ok(None) };
        let Some((revision, value)) = bytes.split_first_chunk::<8>() else {
            return Err(MetadataError::Damaged(format!("{key} is truncated")));
        };
        Ok(Some(ValueWithRevision { revision: u64::from_le_bytes(*revision), value: value.to_vec() }))
    }
}

impl<S: Storage + Send> MetadataStore for ControlFileMetadata<S> {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        Self::read_value(&self.storage.lock(), key)
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let storage = self.storage.lock();
        let current = Self::read_value(&storage, key)?.map(|revised| revised.revision);
        if current != expected {
            return Err(MetadataError::Conflict);
        }
        let revision = current.unwrap_or(0) + 1;
        let mut bytes = revision.to_le_bytes().to_vec();
        bytes.extend_from_slice(value);
        let written = block_on(storage.write_control(&file_name(key), &bytes));
        written.map_err(|error| metadata_error(key, &error))?;
        Ok(revision)
    }
}

fn file_name(key: &str) -> String {
    format!("metadata/{key}")
}

fn metadata_error(key: &str, error: &std::io::Error) -> MetadataError {
    match error.kind() {
        std::io::ErrorKind::InvalidData => MetadataError::Damaged(format!("{key}: {error}")),
        _ => MetadataError::Failed(format!("{key}: {error}")),
    }
}
