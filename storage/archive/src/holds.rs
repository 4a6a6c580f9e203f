//! Retention holds. A clone that reads objects from the archive on demand has a hold, which keeps those objects from
//! expiring.
//!
//! The command that creates a clone confirms the hold when it finishes. An unconfirmed hold expires. A confirmed hold
//! never does, because a stopped clone cannot be distinguished from a deleted one.

use std::time::Duration;

use crate::error::{ArchiveError, Result};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::origin::published;
use crate::point_in_time::Time;
use crate::restore::Archive;
use crate::store::Store;

/// How long an unconfirmed retention hold lasts. A hold keeps archived objects for a clone, and is confirmed when the
/// clone has been created. Confirmation is allowed only in the first half of this time, so hours of clock skew are
/// harmless.
const UNCONFIRMED_HOLD_TTL: Duration = Duration::from_secs(86_400);

/// A marker that a clone puts in an archive. While the marker exists, the objects that the clone reads do not expire.
pub struct RetentionHold {
    /// When the hold was created. This also identifies it.
    pub created_at: Time,
    /// Where the clone was created, or `None` if its creation has not finished.
    pub clone_location: Option<String>,
}

impl Archive {
    /// Returns the retention holds on this archive, excluding those on its snapshots.
    ///
    /// # Errors
    /// When the store fails.
    pub fn retention_holds(&self) -> Result<Vec<RetentionHold>> {
        let all = self.store.list_objects_of_kinds(&[ObjectKind::Hold, ObjectKind::CloneLocation])?;
        let read =
            |name: ArchiveObjectName| self.store.get_json(&name).unwrap_or_else(|_| "(unreadable)".into());
        let describe = |hold: &ArchiveObjectName| RetentionHold {
            created_at: hold.time,
            clone_location: Some(hold_confirmation_name(hold)).filter(|name| all.contains(name)).map(read),
        };
        Ok(all.names_of_kind(ObjectKind::Hold).map(describe).collect())
    }

    /// Deletes the retention hold that was created at `time`. Returns whether it existed.
    ///
    /// # Errors
    /// When the store fails.
    pub fn release_retention_hold(&self, time: Time) -> Result<bool> {
        let found = self
            .store
            .list_objects_of_kinds(&[ObjectKind::Hold])?
            .names()
            .copied()
            .find(|hold| hold.time == time);
        found.map_or(Ok(false), |hold| release(&self.store, &hold).map(|()| true))
    }
}

/// Deletes the retention holds that have expired, and returns the others.
pub(crate) fn delete_expired_holds(store: &Store) -> Result<Vec<ArchiveObjectName>> {
    let mut live = Vec::new();
    for hold in store.list_objects_of_kinds(&[ObjectKind::Hold])?.names() {
        if Time::now().duration_since(hold.time) < UNCONFIRMED_HOLD_TTL || is_hold_confirmed(store, hold)? {
            live.push(*hold);
        } else {
            // Another OS user may have published the origin. Failing to remove it must not block all expiry.
            if let Err(error) = published::remove_clone_objects(store, hold) {
                tracing::warn!(%error, "the origin of a clone that was never finished was not removed");
            }
            store.delete(&[*hold])?;
            tracing::info!(since = %hold.time, "the hold of a clone that was never finished has expired");
        }
    }
    Ok(live)
}

pub(crate) fn is_hold_confirmed(store: &Store, hold: &ArchiveObjectName) -> Result<bool> {
    store.has_object(&hold_confirmation_name(hold))
}

pub(crate) fn confirm_hold(store: &Store, hold: &ArchiveObjectName, clone: &str) -> Result<()> {
    store.put_json(&hold_confirmation_name(hold), &clone)?;
    if Time::now().duration_since(hold.time) < UNCONFIRMED_HOLD_TTL / 2 && store.has_object(hold)? {
        return Ok(());
    }
    release(store, hold)?;
    Err(ArchiveError::Unsatisfiable("the clone's hold on the archive has expired or was released".into()))
}

/// Deletes a retention hold, which keeps a clone's archived objects from expiring. If the deletion is interrupted, the
/// rest of the hold's objects expire later.
pub(crate) fn release(store: &Store, hold: &ArchiveObjectName) -> Result<()> {
    store.delete(&[hold_confirmation_name(hold)])?;
    published::remove_clone_objects(store, hold)?;
    store.delete(&[*hold])
}

fn hold_confirmation_name(hold: &ArchiveObjectName) -> ArchiveObjectName {
    ArchiveObjectName { kind: ObjectKind::CloneLocation, ..*hold }
}
