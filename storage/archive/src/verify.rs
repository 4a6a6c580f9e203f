//! Reading a whole archive back.

use std::collections::BTreeSet;
use std::path::Path;

use crate::error::{ArchiveError, Result};
use crate::moment::Position;
use crate::name::Kind;
use crate::origin::head;
use crate::parallel::ahead;
use crate::restore::{Archive, Plan, Progress, Target};

impl Archive {
    /// Checks every object, and restores each base backup into nothing with the log up to the next one. Returns what is
    /// wrong with the archive.
    ///
    /// # Errors
    /// When there is nothing to restore, or the store or the temporary file in `scratch` fails.
    pub fn verify(&self, scratch: &Path, progress: Progress<'_>) -> Result<BTreeSet<String>> {
        let catalog = &self.catalog;
        let bases: Vec<_> = catalog.of(Kind::Base).copied().collect();
        if bases.is_empty() {
            return Err(self.out_of_reach(&Target::Latest));
        }
        // Each error with the object in whose name it was found.
        let mut found = Vec::new();
        let (mut done_bytes, total_bytes) = (0, 2 * catalog.bytes());
        let names: Vec<_> = catalog.names().copied().collect();
        for (name, read) in names.iter().zip(ahead(&names, |name| self.store.get(name).map(drop))) {
            found.extend(read.err().map(|error| (*name, error)));
            done_bytes += catalog.bytes_of(name);
            progress(done_bytes, total_bytes);
        }
        for (at, base) in bases.iter().enumerate() {
            let upto = bases.get(at + 1).map_or(catalog.end(), |next| next.upto);
            let (plan, before_bytes) = (
                Plan { bases: vec![*base], upto, until: None, files_until: None, is_on_demand: false },
                done_bytes,
            );
            let restored = self.restore(&plan, |_| None, scratch, &mut |bytes, _| {
                done_bytes = total_bytes.min(before_bytes + bytes);
                progress(done_bytes, total_bytes);
            });
            found.extend(restored.err().map(|error| (*base, error)));
        }
        let missing =
            |(after, upto)| format!("the log from LSN {} to {} is missing", Position(after), Position(upto));
        let mut problems: BTreeSet<_> = catalog.holes().into_iter().map(missing).collect();
        problems.extend(self.owner.is_damaged.then(|| "archived object \"owner\" is damaged".into()));
        // What has expired meanwhile is not missed.
        let now = self.store.list()?;
        for (_, error) in found.into_iter().filter(|(name, _)| now.contains(name)) {
            match error {
                ArchiveError::Scratch(_) => return Err(error),
                _ => problems.insert(error.to_string()),
            };
        }
        problems.extend(head::verify(&self.store)?.iter().map(|error| format!("in \"head\": {error}")));
        Ok(problems)
    }
}
