//! Retention holds, which prevent the objects that an on-demand clone reads from expiring.
//!
//! The command that creates a clone confirms its hold when it finishes. An unconfirmed hold expires. A confirmed hold
//! never does, because a stopped clone cannot be distinguished from a deleted one.

use std::time::Duration;

use crate::error::{ArchiveError, Result};
use crate::moment::Time;
use crate::name::{Kind, Name};
use crate::origin::published;
use crate::restore::Archive;
use crate::store::Store;

/// How long an unconfirmed hold lasts. It can be confirmed only during the first half of this time, which tolerates
/// hours of clock skew.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(86_400);

/// A retention hold that a clone has placed on an archive.
pub struct Hold {
    /// When the hold was created. This also identifies it.
    pub time: Time,
    /// Where the clone was created, or `None` if its creation has not finished.
    pub clone: Option<String>,
}

impl Archive {
    /// Returns the retention holds on this archive, excluding those on its snapshots.
    ///
    /// # Errors
    /// When the store fails.
    pub fn holds(&self) -> Result<Vec<Hold>> {
        let all = self.store.list_kinds(&[Kind::Hold, Kind::Clone])?;
        let read = |name: Name| self.store.get_json(&name).unwrap_or_else(|_| "(unreadable)".into());
        let describe = |hold: &Name| Hold {
            time: hold.time,
            clone: Some(confirmation(hold)).filter(|name| all.contains(name)).map(read),
        };
        Ok(all.of(Kind::Hold).map(describe).collect())
    }

    /// Deletes the retention hold that was created at `time`. Returns whether it existed.
    ///
    /// # Errors
    /// When the store fails.
    pub fn release_hold(&self, time: Time) -> Result<bool> {
        let found = self.store.list_kinds(&[Kind::Hold])?.names().copied().find(|hold| hold.time == time);
        found.map_or(Ok(false), |hold| release(&self.store, &hold).map(|()| true))
    }
}

/// Deletes the holds that have expired, and returns the others.
pub(crate) fn expire(store: &Store) -> Result<Vec<Name>> {
    let mut live = Vec::new();
    for hold in store.list_kinds(&[Kind::Hold])?.names() {
        if Time::now().since(hold.time) < UNCONFIRMED_FOR || is_confirmed(store, hold)? {
            live.push(*hold);
        } else {
            // Another OS user may have published the origin. Failing to remove it must not block all expiry.
            if let Err(error) = published::remove(store, hold) {
                tracing::warn!(%error, "the origin of a clone that was never finished was not removed");
            }
            store.delete(&[*hold])?;
            tracing::info!(since = %hold.time, "the hold of a clone that was never finished has expired");
        }
    }
    Ok(live)
}

pub(crate) fn is_confirmed(store: &Store, hold: &Name) -> Result<bool> {
    store.has(&confirmation(hold))
}

pub(crate) fn confirm(store: &Store, hold: &Name, clone: &str) -> Result<()> {
    store.put_json(&confirmation(hold), &clone)?;
    if Time::now().since(hold.time) < UNCONFIRMED_FOR / 2 && store.has(hold)? {
        return Ok(());
    }
    release(store, hold)?;
    Err(ArchiveError::Refused("the clone's hold on the archive has expired or was released".into()))
}

/// Deletes a retention hold. If this is interrupted, the remaining objects expire later.
pub(crate) fn release(store: &Store, hold: &Name) -> Result<()> {
    store.delete(&[confirmation(hold)])?;
    published::remove(store, hold)?;
    store.delete(&[*hold])
}

fn confirmation(hold: &Name) -> Name {
    Name { kind: Kind::Clone, ..*hold }
}
