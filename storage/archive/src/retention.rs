//! The retention policy: when a base backup is due, and which objects may be deleted.

use std::time::Duration;

use redoubt_protocol::Stamp;

use crate::catalog::Catalog;
use crate::moment::Time;
use crate::name::{FullBase, Kind, Name};

/// A full base backup is taken when the changes since the last full backup reach its size divided by this.
const CHANGES_PER_FULL: u64 = 4;
/// A full base backup is taken at least once per this many retention periods, so that deleted rows eventually leave the
/// archive.
const RETENTIONS_PER_FULL: u32 = 7;

/// The archive settings that may change while a server runs.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long a durable record may wait to be archived.
    pub interval: Duration,
    /// How far back the restore window should reach, subject to `size_bytes`.
    pub retention: Duration,
    /// The size limit of the archive, which takes precedence over `retention`.
    pub size_bytes: u64,
    /// The amount of new log after which the head is advanced. 0 disables heads.
    pub head_lag_bytes: u64,
    /// The rate at which the scrub reads objects back. 0 disables the scrub.
    pub scrub_bytes_per_s: u64,
}

impl Limits {
    /// Whether the log since the last base backup is large or old enough for a new backup. The size threshold is at
    /// least the size of the last full backup, so that even with a small limit, pages are not copied faster than they
    /// change.
    pub(crate) fn is_base_due(&self, catalog: &Catalog, now: Stamp) -> bool {
        let Some(base) = catalog.of(Kind::Base).next_back() else { return true };
        let log_bytes = log_bytes_since(catalog, base);
        // An extra backup is harmless, so either measure of age may trigger one.
        let is_old = catalog.age_of(base, now, self.retention).max(Time(now.time_us).since(base.time))
            >= self.retention / 2;
        log_bytes >= catalog.base_bytes(&base.full()).max(self.size_bytes / 6) || (is_old && log_bytes > 0)
    }

    /// Returns the parent for a new base backup with `parts` parts, or `None` if the backup should be full.
    pub(crate) fn parent(&self, catalog: &Catalog, parts: u64, now: Time) -> Option<FullBase> {
        let base = catalog.of(Kind::Base).next_back()?;
        let changed_bytes =
            base.parent.map_or(0, |_| catalog.base_bytes(base)) + log_bytes_since(catalog, base);
        let is_near = changed_bytes < catalog.base_bytes(&base.full()) / CHANGES_PER_FULL
            && parts <= base.full().part + base.full().part / CHANGES_PER_FULL;
        let apart = Duration::from_micros(now.0.abs_diff(base.full().time.0));
        (is_near && apart < self.retention * RETENTIONS_PER_FULL).then(|| base.as_parent())
    }

    /// Returns the oldest base backup and the log that only it needs, manifest first, if they may be deleted. The last
    /// two backups are never deleted because of size, or the restore window would shrink to nothing after each backup.
    pub(crate) fn expired(&self, catalog: &Catalog, now: Stamp) -> Vec<Name> {
        let bases: Vec<_> = catalog.of(Kind::Base).collect();
        let [oldest, next, newer @ ..] = bases.as_slice() else { return Vec::new() };
        let is_too_large = catalog.bytes() > self.size_bytes && !newer.is_empty();
        if !is_too_large && catalog.age_of(next, now, self.retention) < self.retention {
            return Vec::new();
        }
        let files = catalog.of(Kind::Files).rfind(|files| files.sequence() < next.images(0).sequence());
        let goes = |name: &&Name| match name.kind {
            Kind::Base => name == oldest,
            Kind::Point => name.upto < next.upto,
            // The configuration files are archived again after a key rotation. On an idle volume, only they show which
            // objects still use the old key.
            Kind::Log | Kind::Times | Kind::Gap => {
                name.upto < next.after || files.is_some_and(|files| name.sequence() < files.sequence())
            }
            Kind::Files => files.is_some_and(|files| *name < files),
            Kind::Images | Kind::Changes | Kind::Index | Kind::Hold | Kind::Clone | Kind::Listing => false,
        };
        catalog.names().filter(goes).copied().collect()
    }
}

/// Returns the image objects needed neither by a finished base backup nor by any of `others`, which are the running
/// backup and the retention holds.
pub(crate) fn orphans(catalog: &Catalog, others: &[Name]) -> Vec<Name> {
    let bases = catalog.of(Kind::Base).chain(others);
    let needed: Vec<_> = bases.flat_map(|base| [base.images(0), base.full().images(0)]).collect();
    catalog.of(Kind::Images).filter(|images| !needed.contains(&images.images(0))).copied().collect()
}

fn log_bytes_since(catalog: &Catalog, base: &Name) -> u64 {
    catalog.of(Kind::Log).filter(|log| log.upto > base.upto).map(|log| catalog.bytes_of(log)).sum()
}
