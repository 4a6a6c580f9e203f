//! When a base backup is due, and what may go.

use std::time::Duration;

use redoubt_protocol::Stamp;

use crate::catalog::Catalog;
use crate::moment::Time;
use crate::name::{FullBase, Kind, Name};

/// A full base backup is made when the changes since the last one take this part of its size,
const CHANGES_PER_FULL: u64 = 4;
/// or after so many retention times, so that deleted rows leave the archive.
const RETENTIONS_PER_FULL: u32 = 7;

/// The settings that may change while a server runs.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long a durable record may wait to be archived.
    pub interval: Duration,
    /// How far back the window should reach,
    pub retention: Duration,
    /// unless that takes more than this.
    pub size_bytes: u64,
    /// After so much log the head is moved on; 0 is never.
    pub head_lag_bytes: u64,
    /// How fast objects are read back; 0 is never.
    pub scrub_bytes_per_s: u64,
}

impl Limits {
    /// Whether the log since the last base backup is long or old enough for the next. Log as large as that backup is
    /// always waited for: however small the limit, pages are not copied faster than they are changed.
    pub(crate) fn is_base_due(&self, catalog: &Catalog, now: Stamp) -> bool {
        let Some(base) = catalog.of(Kind::Base).next_back() else { return true };
        let log_bytes = log_bytes_since(catalog, base);
        // One too many does no harm, so either clock may call for it.
        let is_old = catalog.age_of(base, now, self.retention).max(Time(now.time_us).since(base.time))
            >= self.retention / 2;
        log_bytes >= catalog.base_bytes(&base.full()).max(self.size_bytes / 6) || (is_old && log_bytes > 0)
    }

    /// What a base backup of so many parts builds on, unless it should be a full one.
    pub(crate) fn parent(&self, catalog: &Catalog, parts: u64, now: Time) -> Option<FullBase> {
        let base = catalog.of(Kind::Base).next_back()?;
        let changed_bytes =
            base.parent.map_or(0, |_| catalog.base_bytes(base)) + log_bytes_since(catalog, base);
        let is_near = changed_bytes < catalog.base_bytes(&base.full()) / CHANGES_PER_FULL
            && parts <= base.full().part + base.full().part / CHANGES_PER_FULL;
        let apart = Duration::from_micros(now.0.abs_diff(base.full().time.0));
        (is_near && apart < self.retention * RETENTIONS_PER_FULL).then(|| base.as_parent())
    }

    /// The oldest base backup and the log that only it needs, if it may go; the manifest first. For the sake of size the last two
    /// never do: the window would shrink to nothing each time that one is made.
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
            // The files are archived anew after a rotation, and on an idle volume only they tell what has the old key.
            Kind::Log | Kind::Times | Kind::Gap => {
                name.upto < next.after || files.is_some_and(|files| name.sequence() < files.sequence())
            }
            Kind::Files => files.is_some_and(|files| *name < files),
            Kind::Images | Kind::Changes | Kind::Index | Kind::Hold | Kind::Clone | Kind::Listing => false,
        };
        catalog.names().filter(goes).copied().collect()
    }
}

/// Images that no base backup needs, nor any of `others`: the one under way, and holds.
pub(crate) fn orphans(catalog: &Catalog, others: &[Name]) -> Vec<Name> {
    let bases = catalog.of(Kind::Base).chain(others);
    let needed: Vec<_> = bases.flat_map(|base| [base.images(0), base.full().images(0)]).collect();
    catalog.of(Kind::Images).filter(|images| !needed.contains(&images.images(0))).copied().collect()
}

fn log_bytes_since(catalog: &Catalog, base: &Name) -> u64 {
    catalog.of(Kind::Log).filter(|log| log.upto > base.upto).map(|log| catalog.bytes_of(log)).sum()
}
