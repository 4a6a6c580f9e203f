//! Reading an origin back. Its objects may be hard links that nobody has read since they were written.

use std::path::Path;

use super::Origin;
use crate::error::{ArchiveError, Result};
use crate::name::Kind;
use crate::parallel::ahead;
use crate::restore::{Archive, CommitTime, Plan, Progress};

impl Origin {
    /// As [`Origin::create`], and reads every object. After damage it does without the head, then takes older base backups.
    ///
    /// # Errors
    /// When a store fails, or no sound objects lead to the target.
    pub fn create_verified(
        archive: &Archive,
        plan: &Plan,
        commit_time: CommitTime,
        directory: &Path,
        progress: Progress<'_>,
    ) -> Result<Self> {
        Self::create_checked(
            archive,
            plan.clone().on_demand(false),
            commit_time,
            directory,
            progress,
            Self::verify,
        )
    }

    /// Makes an origin that passes `check`. After damage it does without the head, then takes older base backups.
    pub(super) fn create_checked(
        archive: &Archive,
        mut plan: Plan,
        commit_time: CommitTime,
        directory: &Path,
        progress: Progress<'_>,
        check: impl Fn(&Self) -> Result<()>,
    ) -> Result<Self> {
        let mut uses_head = true;
        loop {
            let made = Self::create_from(archive, &plan, uses_head, commit_time, directory, progress);
            match made.and_then(|origin| check(&origin).map(|()| origin)) {
                Err(ref error @ ArchiveError::Damaged { ref name, .. })
                    if name.kind != Kind::Log && (uses_head || plan.bases.len() > 1) =>
                {
                    tracing::warn!("{error}; reading from further back");
                    Self::abandon(directory)?;
                    let _not_made_yet = std::fs::remove_dir_all(directory);
                    if !std::mem::take(&mut uses_head) {
                        plan.bases.pop();
                    }
                }
                made => return made,
            }
        }
    }

    /// Reads every object. The origin may move on meanwhile.
    ///
    /// # Errors
    /// When one is damaged or missing.
    pub fn verify(&self) -> Result<()> {
        let objects: Vec<_> = self.state.lock().index.objects().collect();
        ahead(&objects, |name| match self.get_all(&[*name]) {
            // A save has read what it replaces.
            Err(_) if !self.state.lock().index.parts[&name.part].contains(name) => Ok(()),
            read => read.map(drop),
        })
        .collect()
    }
}
