//! Snapshots: the objects that one moment needs, linked into a folder of their own, which is an archive like any other.
//! The file system counts the references, so that archive and snapshots can be deleted in any order.

use std::fs::{self, File};
use std::io::ErrorKind;

use redoubt_page::Lsn;

use crate::error::{ArchiveError, Result};
use crate::name::{Kind, Name};
use crate::restore::{Archive, Target};
use crate::store::{Location, Store};

const FOLDER: &str = "snapshots";
const MAX_NAME_BYTES: usize = 63;

impl Archive {
    /// Keeps a position that the archiver has answered a request with, until the snapshot is dropped.
    ///
    /// # Errors
    /// When the name is taken or no name, or the store fails.
    pub fn create_snapshot(&self, name: &str, lsn: Lsn) -> Result<()> {
        let place = self.place_of(name)?;
        if place.path().exists() {
            return Err(ArchiveError::Refused(format!("snapshot \"{name}\" already exists")));
        }
        let plan = self.plan(&Target::Lsn(lsn))?;
        let base = plan.bases[plan.bases.len() - 1];
        let mut names: Vec<_> = (0..base.part).map(|part| base.images(part)).chain([base]).collect();
        names.extend(self.files_name(&plan));
        names.extend(self.catalog.log_from(base.after).filter(|log| log.upto <= lsn));
        // It marks the end, so that the loss of the last records is noticed.
        let end = Name { kind: Kind::Point, after: lsn, upto: lsn, ..names[names.len() - 1] };
        let staged = Store::create(self.hidden(name))?;
        let made = self.store.link(&names, &staged).and_then(|()| staged.put(&end, name.as_bytes()));
        made.and_then(|_| self.rename(&staged.location, &place)).inspect_err(|_| {
            let _in_vain = fs::remove_dir_all(staged.location.path());
        })
    }

    /// The names of all snapshots.
    ///
    /// # Errors
    /// When the store fails.
    pub fn snapshots(&self) -> Result<Vec<String>> {
        match self.location().join(FOLDER).folders() {
            Ok(names) => Ok(names.into_iter().filter(|name| self.place_of(name).is_ok()).collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(self.location().failed(error)),
        }
    }

    /// A snapshot, whose end is its moment.
    ///
    /// # Errors
    /// When there is none of this name, or the store fails.
    pub fn snapshot(&self, name: &str) -> Result<Archive> {
        let place = self.place_of(name)?;
        if !place.path().exists() {
            return Err(ArchiveError::Refused(format!("snapshot \"{name}\" does not exist")));
        }
        Archive::open(&place)
    }

    /// Deletes a snapshot.
    ///
    /// # Errors
    /// As [`Archive::snapshot`].
    pub fn drop_snapshot(&self, name: &str) -> Result<()> {
        let hidden = self.hidden(name);
        self.rename(self.snapshot(name)?.location(), &hidden)?;
        fs::remove_dir_all(hidden.path()).map_err(|error| hidden.failed(error))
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

    /// Where a snapshot is while it is not whole.
    fn hidden(&self, name: &str) -> Location {
        self.location().join(FOLDER).join(&format!(".{name}-{}", crate::Time::now().0))
    }

    fn rename(&self, from: &Location, to: &Location) -> Result<()> {
        let flush = |()| File::open(self.location().join(FOLDER).path())?.sync_all();
        fs::rename(from.path(), to.path()).and_then(flush).map_err(|error| to.failed(error))
    }
}
