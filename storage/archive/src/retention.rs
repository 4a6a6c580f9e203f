//! When a base backup is due, and what may go.

use std::time::Duration;

use crate::catalog::Catalog;
use crate::moment::Time;
use crate::name::{Kind, Name};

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
}

impl Limits {
    /// Whether the log since the last base backup is long or old enough for the next. Log as large as that backup is
    /// always waited for: however small the limit, pages are not copied faster than they are changed.
    pub fn is_base_due(&self, catalog: &Catalog, now: Time) -> bool {
        let Some(base) = catalog.of(Kind::Base).next_back() else { return true };
        let since = catalog.of(Kind::Log).filter(|log| log.upto > base.upto);
        let log_bytes: u64 = since.map(|log| catalog.bytes_of(log)).sum();
        let is_old = now.since(base.time) >= self.retention / 2;
        log_bytes >= catalog.base_bytes(base).max(self.size_bytes / 6) || (is_old && log_bytes > 0)
    }

    /// The oldest base backup and what only it needs, if it may go; the manifest first. For the sake of size the last two
    /// never do: the window would shrink to nothing each time that one is made.
    pub fn expired(&self, catalog: &Catalog, now: Time) -> Vec<Name> {
        let bases: Vec<_> = catalog.of(Kind::Base).collect();
        let [oldest, next, newer @ ..] = bases.as_slice() else { return Vec::new() };
        let is_too_large = catalog.bytes() > self.size_bytes && !newer.is_empty();
        if !is_too_large && now.since(next.time) < self.retention {
            return Vec::new();
        }
        let files =
            catalog.of(Kind::Files).rfind(|files| files.upto <= next.after && files.time <= next.time);
        let goes = |name: &&Name| match name.kind {
            Kind::Base => name == oldest,
            Kind::Images => **name == oldest.images(name.part),
            Kind::Point => name.upto < next.upto,
            Kind::Log | Kind::Gap => name.upto < next.after,
            Kind::Files => files.is_some_and(|files| *name < files),
            Kind::Changes | Kind::Index => false,
        };
        catalog.names().filter(goes).copied().collect()
    }
}

/// Pages of base backups that were never finished, or not deleted to the end.
pub(crate) fn orphans(catalog: &Catalog) -> Vec<Name> {
    let is_owned = |images: &Name| catalog.of(Kind::Base).any(|base| base.images(images.part) == *images);
    catalog.of(Kind::Images).filter(|images| !is_owned(images)).copied().collect()
}
