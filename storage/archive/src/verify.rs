//! Verifies a whole archive by reading it back.

use std::collections::BTreeSet;
use std::path::Path;

use redoubt_page::Lsn;

use crate::base_backup::page_images;
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::origin::{head, published};
use crate::parallel::parallel_map;
use crate::point_in_time::PgLsn;
use crate::replay::records_above_lsn;
use crate::restore::{Archive, MISSING_CONFIG_FILES_MESSAGE, ProgressCallback, RestorePlan, RestoreTarget};
use crate::store::Store;

/// The problems found by verification. The archive is valid if both sets are empty.
#[derive(Debug, Default)]
pub struct VerificationReport {
    /// Descriptions of the damage found.
    pub damaged: BTreeSet<String>,
    /// Descriptions of objects that could not be read, because a key was missing or the store did not respond.
    pub unreadable_objects: BTreeSet<String>,
}

impl VerificationReport {
    fn add_error(&mut self, place: &str, error: &ArchiveError) {
        let is_damage = matches!(error, ArchiveError::Damaged { .. });
        if is_damage { &mut self.damaged } else { &mut self.unreadable_objects }
            .insert(format!("{place}{error}"));
    }
}

impl Store {
    /// Reads an object, and checks its pages or its chain of records.
    pub(crate) fn verify_object(&self, name: &ArchiveObjectName) -> Result<()> {
        let content = self.get(name)?;
        match name.kind {
            ObjectKind::PageImages => page_images(name, &content).try_for_each(|page| page.map(drop)),
            ObjectKind::Log => records_above_lsn(name, &content, name.after_lsn).map(drop),
            _ => Ok(()),
        }
    }
}

pub(crate) fn describe_log_gap((after, upto): (Lsn, Lsn)) -> String {
    format!("the log from LSN {} to {} is missing", PgLsn(after), PgLsn(upto))
}

impl Archive {
    /// Checks every object, and test-restores each base backup with the log up to the next one, discarding the result.
    ///
    /// # Errors
    /// When there is nothing to restore, or the store or the temporary file in `scratch` fails.
    pub fn verify(&self, scratch: &Path, progress: ProgressCallback<'_>) -> Result<VerificationReport> {
        let catalog = &self.catalog;
        let bases: Vec<_> = catalog.names_of_kind(ObjectKind::BaseBackup).copied().collect();
        if bases.is_empty() {
            return Err(self.out_of_range_error(&RestoreTarget::Latest));
        }
        // Each error, with the object that was being checked when it occurred.
        let mut found = Vec::new();
        let (mut done_bytes, total_bytes) = (0, 2 * catalog.total_bytes());
        let names: Vec<_> = catalog.names().copied().collect();
        for (name, read) in names.iter().zip(parallel_map(&names, |name| self.store.get(name).map(drop))) {
            found.extend(read.err().map(|error| (*name, error)));
            done_bytes += catalog.object_bytes(name);
            progress(done_bytes, total_bytes);
        }
        for (at, base) in bases.iter().enumerate() {
            let upto = bases.get(at + 1).map_or(catalog.end_lsn(), |next| next.upto_lsn);
            let (plan, before_bytes) = (RestorePlan::from_base_backup(*base, upto), done_bytes);
            let restored = self.restore(&plan, |_| None, scratch, &mut |bytes, _| {
                done_bytes = total_bytes.min(before_bytes + bytes);
                progress(done_bytes, total_bytes);
            });
            found.extend(restored.err().map(|error| (*base, error)));
        }
        // Objects that expired during verification are not reported as missing.
        let (now, mut findings) = (self.store.list()?, VerificationReport::default());
        let lost_end = self.lost_log_end().map(|once| (catalog.end_lsn(), once));
        findings
            .damaged
            .extend(catalog.missing_lsn_ranges().into_iter().chain(lost_end).map(describe_log_gap));
        findings.damaged.extend(self.owner.is_damaged.then(|| "archived object \"owner\" is damaged".into()));
        findings.damaged.extend(
            catalog
                .names_of_kind(ObjectKind::ConfigFiles)
                .next()
                .is_none()
                .then(|| MISSING_CONFIG_FILES_MESSAGE.into()),
        );
        for (_, error) in found.into_iter().filter(|(name, _)| now.contains(name)) {
            match error {
                ArchiveError::ScratchFile(_) => return Err(error),
                _ => findings.add_error("", &error),
            }
        }
        head::verify(&self.store)?.iter().for_each(|error| findings.add_error("in \"head\": ", error));
        for hold in self.store.list_objects_of_kinds(&[ObjectKind::Hold])?.names() {
            let errors =
                published::verify_clone_objects(&self.store, hold).unwrap_or_else(|error| vec![error]);
            if holds::is_hold_confirmed(&self.store, hold)? {
                errors
                    .iter()
                    .for_each(|error| findings.add_error(&format!("for hold {}: ", hold.time.0), error));
            }
        }
        Ok(findings)
    }
}
