//! The record of damage that was found and is not resolved. It outlasts restarts and failovers: on several machines it is in the
//! metadata store, and otherwise in `DIR/damage.json`.

use crate::datadir::directory::write_durably;
use crate::datadir::metadata::ClusterStore;
use crate::datadir::topology::Topology;
use crate::error::{Context, Error, Result};
use redoubt_client::{MetadataError, MetadataStore};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FILE: &str = "damage.json";
const LOCK_FILE: &str = "damage.lock";
const KEY: &str = "instances/damage";
/// One further entry then stands for the rest.
const MAX_ENTRIES: usize = 100;
/// How long another instance's change of the file is waited for.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// An entry of `damage` in the status. It has no values of rows, since members of `pg_monitor` see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Damage {
    pub(crate) problem: String,
    /// A page of the volume that cannot be read.
    pub(crate) page: Option<u64>,
    pub(crate) database: Option<String>,
    /// Known only for what `ctl check` has found.
    pub(crate) table: Option<String>,
}

pub(crate) enum DamageRecord {
    Directory(PathBuf),
    Metadata(ClusterStore),
}

impl Damage {
    fn unlocated(problem: &str) -> Self {
        Self { problem: problem.into(), ..Self::default() }
    }

    /// Returns whether the list has changed.
    pub(crate) fn add_to(self, list: &mut Vec<Self>) -> bool {
        // The message for a page names the LSN of the read.
        let is_known =
            |new: &Self| list.iter().any(|old| old == new || new.page.is_some() && old.page == new.page);
        if is_known(&self) {
            return false;
        }
        let entry = if list.len() < MAX_ENTRIES {
            self
        } else {
            Self::unlocated("more damage was found than is listed")
        };
        let is_new = !is_known(&entry);
        list.extend(is_new.then_some(entry));
        is_new
    }
}

impl DamageRecord {
    pub(crate) fn of(dir: &Path, topology: &Topology) -> Result<Self> {
        Ok(match topology {
            Topology::Machine(machine) => Self::Metadata(machine.connect()?),
            _ => Self::Directory(dir.into()),
        })
    }

    pub(crate) fn read(&self) -> Result<Vec<Damage>> {
        self.read_with_revision().map(|(list, _)| list)
    }

    /// Returns the new list. Writes nothing unless that differs. `change` may be called more than once.
    pub(crate) fn change(&self, change: impl Fn(&mut Vec<Damage>)) -> Result<Vec<Damage>> {
        let mut lock = None;
        loop {
            let (old, revision) = self.read_with_revision()?;
            let mut new = old.clone();
            change(&mut new);
            if new == old {
                return Ok(new);
            }
            let text = serde_json::to_string_pretty(&new)? + "\n";
            match self {
                // The list is read again under the lock.
                Self::Directory(dir) if lock.is_none() => lock = Some(lock_file(&dir.join(LOCK_FILE))?),
                Self::Directory(dir) => {
                    return write_durably(&dir.join(FILE), &text).map(|()| new).context(FILE);
                }
                Self::Metadata(store) => match store.compare_and_set(KEY, revision, text.as_bytes()) {
                    Ok(_) => return Ok(new),
                    Err(MetadataError::Conflict) => {}
                    Err(error) => return Err(error.into()),
                },
            }
        }
    }

    fn read_with_revision(&self) -> Result<(Vec<Damage>, Option<u64>)> {
        let (bytes, revision) = match self {
            Self::Directory(dir) => match fs::read(dir.join(FILE)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
                read => (Some(read.context(FILE)?), None),
            },
            Self::Metadata(store) => store.read(KEY)?.map(|stored| (stored.value, stored.revision)).unzip(),
        };
        let decode = |bytes: Vec<u8>| {
            serde_json::from_slice(&bytes)
                .unwrap_or_else(|_| vec![Damage::unlocated("the record of earlier damage cannot be decoded")])
        };
        Ok((bytes.map(decode).unwrap_or_default(), revision))
    }
}

fn lock_file(path: &Path) -> Result<File> {
    let (file, begun) = (File::create(path).context(LOCK_FILE)?, Instant::now());
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error).context(LOCK_FILE),
            Err(TryLockError::WouldBlock) if begun.elapsed() > LOCK_TIMEOUT => {
                return Err(Error::Unavailable(format!("another instance holds {LOCK_FILE}")));
            }
            Err(TryLockError::WouldBlock) => std::thread::park_timeout(LOCK_TIMEOUT / 500),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_bounded_and_hides_nothing() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let record = DamageRecord::of(dir.path(), &Topology::Embedded)?;
        assert_eq!(record.change(|_| ())?, []);
        assert_eq!(fs::read_dir(dir.path())?.count(), 0);
        record.change(|list| {
            for number in 0..1000 {
                Damage { page: Some(number / 2), ..Damage::unlocated(&number.to_string()) }.add_to(list);
            }
        })?;
        let list = record.read()?;
        assert_eq!(list.len(), MAX_ENTRIES + 1);
        assert_eq!((list[1].page, list[MAX_ENTRIES].page), (Some(1), None));
        fs::write(dir.path().join(FILE), "[{")?;
        assert_eq!(record.read()?.len(), 1);
        Ok(())
    }
}
