//! A local copy of the metadata that cannot be rebuilt from the segments. A cluster member never trusts a value in the
//! metadata store that is older than its local copy.
//!
//! A metadata store reuses revisions after it is restored, so each value carries its own version in a trailer. A value
//! without a trailer comes from an earlier release and has version zero.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use crate::error::MetadataError;
use crate::metadata::{MetadataStore, ValueWithRevision};

/// The metadata keys of which each cluster member keeps a local copy. The other keys need no copy: the volume layout is
/// rebuilt from the segments, and roles and addresses are announced again.
pub const MIRRORED_KEYS: &[&str] = &[
    "registry",
    "credentials",
    "configuration",
    "origin",
    "archive",
    "archive-location",
    "reservation",
    "branches",
];

const VERSION_TRAILER_PREFIX: &str = "\n#version ";
const TRAILER_BYTES: usize = VERSION_TRAILER_PREFIX.len() + 16 + 1 + 16;

/// The version of a mirrored metadata value: its change count and the time of its last change. Of two values with the
/// same count, the one changed later counts as older, because it was derived from a stale value.
type ValueVersion = (u64, Reverse<u64>);

/// A metadata store together with this cluster member's local copy of it.
pub struct MirroredMetadata {
    store: Box<dyn MetadataStore>,
    local_copy: Box<dyn MetadataStore>,
    is_local_copy_stale: AtomicBool,
}

impl MirroredMetadata {
    /// Wraps `store` and `copy` without reading either.
    pub fn new(store: Box<dyn MetadataStore>, local_copy: Box<dyn MetadataStore>) -> Self {
        Self { store, local_copy, is_local_copy_stale: AtomicBool::new(false) }
    }

    /// Returns the value of a key from the local copy, without contacting the metadata store.
    ///
    /// # Errors
    /// Fails if the copy cannot be read or has missed a change.
    pub fn read_local_copy(&self, key: &str) -> Result<Option<Vec<u8>>, MetadataError> {
        if self.is_local_copy_stale.load(Ordering::Relaxed) {
            return Err(MetadataError::Failed("this member's copy is out of date".into()));
        }
        Ok(self.local_copy.read(key)?.map(|copied| strip_version_trailer(&copied.value).to_vec()))
    }

    /// Synchronizes the metadata store and the local copy. For every mirrored key, the newer value overwrites the older
    /// one.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn synchronize(&self) -> Result<(), MetadataError> {
        MIRRORED_KEYS.iter().try_for_each(|key| self.read_newest(key).map(drop))
    }

    /// Reads a key from both the metadata store and the local copy, and overwrites the older value with the newer.
    /// Returns the newer value, with the version number that is appended to it.
    fn read_newest(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        loop {
            // Read the copy first, so that a healthy store never appears to be the older one.
            let (copied, stored) = (self.local_copy.read(key).ok().flatten(), self.store.read(key)?);
            let [copy_version, store_version] =
                [&copied, &stored].map(|found| found.as_ref().map(parse_version));
            let Some(ValueWithRevision { value, .. }) =
                copied.clone().filter(|_| copy_version > store_version)
            else {
                if let Some(stored) = &stored
                    && copied.is_none_or(|copied| copied.value != stored.value)
                {
                    self.update_local_copy(key, stored);
                }
                return Ok(stored);
            };
            match self.store.compare_and_set(key, stored.map(|stored| stored.revision), &value) {
                Ok(revision) => {
                    tracing::warn!(
                        key,
                        "a stale or lost record of the metadata was restored from this member's copy"
                    );
                    return Ok(Some(ValueWithRevision { revision, value }));
                }
                Err(MetadataError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Saves a value in the local copy. A failure is only logged, because the store has the value and the next read
    /// retries.
    fn update_local_copy(&self, key: &str, stored: &ValueWithRevision) {
        let attempt = || match self.local_copy.read(key)? {
            Some(copied) if parse_version(&copied) > parse_version(stored) => Ok(copied.revision),
            copied => {
                self.local_copy.compare_and_set(key, copied.map(|copied| copied.revision), &stored.value)
            }
        };
        let kept = std::iter::repeat_with(attempt).find(|kept| *kept != Err(MetadataError::Conflict));
        let error = kept.and_then(Result::err);
        if let (false, Some(error)) =
            (self.is_local_copy_stale.swap(error.is_some(), Ordering::Relaxed), error)
        {
            tracing::warn!(%error, "this member could not save its copy of the metadata");
        }
    }
}

impl MetadataStore for MirroredMetadata {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        if !MIRRORED_KEYS.contains(&key) {
            return self.store.read(key);
        }
        Ok(self
            .read_newest(key)?
            .map(|found| ValueWithRevision { value: strip_version_trailer(&found.value).to_vec(), ..found }))
    }

    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        match keys.iter().any(|key| MIRRORED_KEYS.contains(&key.as_str())) {
            true => keys.iter().map(|key| self.read(key)).collect(),
            false => self.store.read_range(keys),
        }
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        if !MIRRORED_KEYS.contains(&key) {
            return self.store.compare_and_set(key, expected, value);
        }
        let before = self.read_newest(key)?;
        if before.as_ref().map(|before| before.revision) != expected {
            return Err(MetadataError::Conflict);
        }
        let changes = before.map_or(0, |before| parse_version(&before).0).saturating_add(1);
        let time_us = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        let value =
            [value, format!("{VERSION_TRAILER_PREFIX}{changes:016x} {time_us:016x}").as_bytes()].concat();
        let revision = self.store.compare_and_set(key, expected, &value)?;
        self.update_local_copy(key, &ValueWithRevision { revision, value });
        Ok(revision)
    }
}

/// Strips the version trailer from the stored bytes of a mirrored value.
pub fn strip_version_trailer(stored: &[u8]) -> &[u8] {
    split_version_trailer(stored).map_or(stored, |(value, _)| value)
}

fn parse_version(stored: &ValueWithRevision) -> ValueVersion {
    split_version_trailer(&stored.value).map_or((0, Reverse(0)), |(_, version)| version)
}

fn split_version_trailer(stored: &[u8]) -> Option<(&[u8], ValueVersion)> {
    let (value, trailer) = stored.split_last_chunk::<TRAILER_BYTES>()?;
    let (changes, time_us) =
        std::str::from_utf8(trailer).ok()?.strip_prefix(VERSION_TRAILER_PREFIX)?.split_once(' ')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    Some((value, (number(changes)?, Reverse(number(time_us)?))))
}
