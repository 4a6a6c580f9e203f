//! The record of detected damage that is not yet resolved. It survives restarts and failovers: it is stored in the
//! metadata store of a multi-machine cluster, and in `DIR/damage.json` otherwise.

use crate::datadir::directory::write_durably;
use crate::datadir::metadata::ClusterStore;
use crate::datadir::topology::Topology;
use crate::error::{Context, Error, Result};
use redoubt_client::{MetadataError, MetadataStore};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DAMAGE_FILE: &str = "damage.json";
const LOCK_FILE: &str = "damage.lock";
const DAMAGE_KEY: &str = "instances/damage";
/// The maximum number of entries in the damage record. Damage beyond that limit is summarised in one additional entry.
const MAX_ENTRIES: usize = 100;
/// The maximum number of pages with differing copies that are listed individually.
const MAX_DIFFERING_PAGES: usize = 1000;
/// How long to wait for another instance to finish changing `damage.json`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// One item of detected data damage, as listed under `damage` in the status. It contains no row values, because members
/// of `pg_monitor` can see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Damage {
    pub(crate) problem: String,
    /// A page of the volume that cannot be read.
    pub(crate) page: Option<u64>,
    pub(crate) database: Option<String>,
    /// The damaged table. Known only for damage found by `ctl check`.
    pub(crate) table: Option<String>,
    /// The pages whose copies differ between storage nodes. Set only in the single entry that covers all such pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) copies: Option<DifferingPages>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DifferingPages {
    pub(crate) pages: BTreeSet<u64>,
    /// A page range that covers all the pages with differing copies that did not fit in the list.
    more_within: Option<Range<u64>>,
}

pub(crate) enum DamageRecordLocation {
    Directory(PathBuf),
    Metadata(ClusterStore),
}

impl Damage {
    fn without_location(problem: &str) -> Self {
        Self { problem: problem.into(), ..Self::default() }
    }

    /// Adds this entry to `list` unless it is already there. Returns whether the list changed.
    pub(crate) fn add_if_absent(self, list: &mut Vec<Self>) -> bool {
        // Compare pages by number, because the message for a page includes the LSN of the read.
        let is_known =
            |new: &Self| list.iter().any(|old| old == new || new.page.is_some() && old.page == new.page);
        if is_known(&self) {
            return false;
        }
        let entry = if list.len() < MAX_ENTRIES {
            self
        } else {
            Self::without_location("more damage was found than is listed")
        };
        let is_new = !is_known(&entry);
        list.extend(is_new.then_some(entry));
        is_new
    }
}

impl DifferingPages {
    /// Updates the entry in `list` that records the pages whose copies differ. The entry exists only while there are
    /// such pages, and comes first because it may explain the other damage.
    pub(crate) fn update_damage_entry(list: &mut Vec<Damage>, change: impl FnOnce(&mut Self)) {
        let entry = list.iter().position(|damage| damage.copies.is_some());
        let mut differing = entry.and_then(|index| list.remove(index).copies).unwrap_or_default();
        change(&mut differing);
        if !differing.is_empty() {
            let count = match differing.more_within {
                Some(_) => format!("at least {}", differing.min_count()),
                None => differing.min_count().to_string(),
            };
            let problem = format!("pages whose copies differ between storage nodes: {count}");
            list.insert(0, Damage { copies: Some(differing), ..Damage::without_location(&problem) });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.more_within.is_none()
    }

    /// Returns a lower bound on the number of differing pages.
    pub(crate) fn min_count(&self) -> usize {
        self.pages.len() + usize::from(self.more_within.is_some())
    }

    pub(crate) fn contains(&self, page: u64) -> bool {
        self.pages.contains(&page) || self.more_within.as_ref().is_some_and(|more| more.contains(&page))
    }

    pub(crate) fn insert(&mut self, page: u64) {
        if self.pages.len() < MAX_DIFFERING_PAGES || self.pages.contains(&page) {
            self.pages.insert(page);
            return;
        }
        let (more, end) = (self.more_within.take(), page + 1);
        self.more_within = Some(more.map_or(page..end, |more| more.start.min(page)..more.end.max(end)));
    }

    /// Removes the pages in the range `equal`, whose copies were found to be equal. Differing pages that did not fit in
    /// the list are covered by the range `more_within`. It shrinks only from its low end, because pages are compared in
    /// ascending order.
    pub(crate) fn remove_equal_pages(&mut self, equal: &Range<u64>) {
        self.pages.retain(|page| !equal.contains(page));
        if let Some(more) = self.more_within.take_if(|more| equal.contains(&more.start)) {
            self.more_within = (equal.end < more.end).then_some(equal.end..more.end);
        }
    }
}

impl DamageRecordLocation {
    pub(crate) fn open(dir: &Path, topology: &Topology) -> Result<Self> {
        Ok(match topology {
            Topology::MultiMachine(machine) => Self::Metadata(machine.connect()?),
            _ => Self::Directory(dir.into()),
        })
    }

    pub(crate) fn read(&self) -> Result<Vec<Damage>> {
        self.read_with_revision().map(|(list, _)| list)
    }

    /// Applies `change` to the stored list of damage and returns the new list. Writes nothing if the list is unchanged.
    /// `change` may be called more than once.
    pub(crate) fn update(&self, change: impl Fn(&mut Vec<Damage>)) -> Result<Vec<Damage>> {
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
                    return write_durably(&dir.join(DAMAGE_FILE), &text).map(|()| new).context(DAMAGE_FILE);
                }
                Self::Metadata(store) => match store.compare_and_set(DAMAGE_KEY, revision, text.as_bytes()) {
                    Ok(_) => return Ok(new),
                    Err(MetadataError::Conflict) => {}
                    Err(error) => return Err(error.into()),
                },
            }
        }
    }

    fn read_with_revision(&self) -> Result<(Vec<Damage>, Option<u64>)> {
        let (bytes, revision) = match self {
            Self::Directory(dir) => match fs::read(dir.join(DAMAGE_FILE)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
                read => (Some(read.context(DAMAGE_FILE)?), None),
            },
            Self::Metadata(store) => {
                store.read(DAMAGE_KEY)?.map(|stored| (stored.value, stored.revision)).unzip()
            }
        };
        let decode = |bytes: Vec<u8>| {
            serde_json::from_slice(&bytes).unwrap_or_else(|_| {
                vec![Damage::without_location("the record of earlier damage cannot be decoded")]
            })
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
    fn differing_pages_stay_in_the_damage_list_until_all_compare_equal() {
        let mut list = vec![Damage::without_location("other")];
        DifferingPages::update_damage_entry(&mut list, |pages| (0..3000).for_each(|page| pages.insert(page)));
        assert!(list[0].problem.ends_with(": at least 1001"));
        for (equal, entries) in [(0..1500, 2), (2000..3000, 2), (1500..2000, 2), (2000..4000, 1)] {
            DifferingPages::update_damage_entry(&mut list, |pages| pages.remove_equal_pages(&equal));
            assert_eq!(list.len(), entries, "{equal:?}");
        }
    }

    #[test]
    fn the_damage_list_is_capped_and_still_covers_all_damage() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let record = DamageRecordLocation::open(dir.path(), &Topology::Embedded)?;
        assert_eq!(record.update(|_| ())?, []);
        assert_eq!(fs::read_dir(dir.path())?.count(), 0);
        record.update(|list| {
            for number in 0..1000 {
                Damage { page: Some(number / 2), ..Damage::without_location(&number.to_string()) }
                    .add_if_absent(list);
            }
        })?;
        let list = record.read()?;
        assert_eq!(list.len(), MAX_ENTRIES + 1);
        assert_eq!((list[1].page, list[MAX_ENTRIES].page), (Some(1), None));
        fs::write(dir.path().join(DAMAGE_FILE), "[{")?;
        assert_eq!(record.read()?.len(), 1);
        Ok(())
    }
}
