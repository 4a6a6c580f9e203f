//! Snapshots: the objects that one moment needs, in a folder of their own, which is an archive like any other. They are
//! links or copies, so that archive and snapshots can be deleted in any order.

use redoubt_page::Lsn;

use crate::base::Contents;
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::location::Location;
use crate::moment::Time;
use crate::name::{Kind, Name};
use crate::parallel::ahead;
use crate::restore::{Archive, Target};
use crate::store::Store;

pub(crate) const FOLDER: &str = "snapshots";
const MAX_NAME_BYTES: usize = 63;

impl Archive {
    /// Keeps a position that the archiver has answered a request with, until the snapshot is dropped.
    ///
    /// # Errors
    /// When the name is taken or no name, the store fails, or an object cannot be read back.
    pub fn create_snapshot(&self, name: &str, lsn: Lsn) -> Result<()> {
        let place = self.place_of(name)?;
        if self.has_snapshot(name)? {
            return Err(ArchiveError::Refused(format!("snapshot \"{name}\" already exists")));
        }
        let plan = self.plan(&Target::Lsn(lsn))?;
        let base = plan.base();
        let mut names = self.store.get_json::<Contents>(&base)?.images(&base);
        names.extend(plan.files);
        let is_needed = |log: &&Name| log.upto <= lsn || log.level() > 0 && log.after < lsn;
        let log = self.catalog.log_from(base.after).filter(is_needed);
        // Of a merged object that goes further, only the first records are kept.
        let log: Vec<_> = log
            .map(
                |log| {
                    if log.upto > lsn { Name { upto: lsn, part: 0, time: base.time, ..*log } } else { *log }
                },
            )
            .collect();
        // It marks the end, so that the loss of the last records is noticed.
        let last = log.iter().rfind(|log| log.time != Time::MARK).unwrap_or(&base);
        let end = Name { kind: Kind::Point, after: lsn, upto: lsn, ..*last };
        let replayed: Vec<_> = log.iter().filter(|log| log.upto > base.after).copied().collect();
        let kept = Store::create(place)?;
        let made = self
            .share_log(&log, &kept)
            .and_then(|()| self.store.share(&names, &kept))
            .and_then(|()| ahead(&[&names[..], &replayed].concat(), |name| kept.check(name)).collect())
            .and_then(|()| kept.put(&end, name.as_bytes()));
        // Until it has the manifest, nothing can be restored from it.
        made.and_then(|_| self.store.share(&[base], &kept)).and_then(|()| kept.check(&base)).inspect_err(
            |_| {
                let _in_vain = kept.destroy();
            },
        )
    }

    /// The names of all snapshots, those that were not finished too.
    ///
    /// # Errors
    /// When the store fails.
    pub fn snapshots(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for name in self.store.folders(FOLDER)? {
            if self.place_of(&name).is_ok() && self.has_snapshot(&name)? {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// A snapshot, whose end is its moment.
    ///
    /// # Errors
    /// When there is none of this name, or it was not finished, or the store fails.
    pub fn snapshot(&self, name: &str) -> Result<Archive> {
        let snapshot = Archive::open(&self.existing(name)?, crate::CatalogSource::Store)?;
        if snapshot.catalog.of(Kind::Base).next().is_none() {
            return Err(ArchiveError::Refused(format!("snapshot \"{name}\" is unfinished")));
        }
        Ok(snapshot)
    }

    /// Deletes a snapshot.
    ///
    /// # Errors
    /// When there is none of this name, or the store fails.
    pub fn drop_snapshot(&self, name: &str) -> Result<()> {
        let store = Store::open(self.existing(name)?)?;
        if let Some(hold) = holds::expire(&store)?.first() {
            return Err(ArchiveError::Refused(format!(
                "a clone still reads from snapshot \"{name}\"; start and detach that, or delete it and run: redoubt ctl backup release {}",
                hold.time.0
            )));
        }
        store.destroy()
    }

    /// Objects that were merged meanwhile are made again.
    fn share_log(&self, log: &[Name], to: &Store) -> Result<()> {
        let copy =
            |name: &Name| if to.has(name)? { Ok(()) } else { to.put(name, &self.store.get(name)?).map(drop) };
        self.store.share(log, to).or_else(|_| ahead(log, copy).collect())
    }

    fn has_snapshot(&self, name: &str) -> Result<bool> {
        self.store.has_objects_in(&format!("{FOLDER}/{name}"))
    }

    fn existing(&self, name: &str) -> Result<Location> {
        let place = self.place_of(name)?;
        let absent = || ArchiveError::Refused(format!("snapshot \"{name}\" does not exist"));
        self.has_snapshot(name)?.then_some(place).ok_or_else(absent)
    }

    fn place_of(&self, name: &str) -> Result<Location> {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if !is_plain || name.starts_with('.') || !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(ArchiveError::Refused(format!(
                "a snapshot's name has 1 to {MAX_NAME_BYTES} ASCII letters, digits, \"-\", \"_\" and, not first, \".\""
            )));
        }
        Ok(self.location().join(FOLDER).join(name))
    }
}
