//! The last step of every command that makes a volume or takes one back: it opens the result as a start would, and tells
//! slots and subscriptions that the history has branched (`docs/decisions/0066-branches.md`).

use crate::error::{Context, Result};
use crate::instance::server::open_engine;
use crate::instance::{history, rehearsal};
use redoubt_access::Engine;
use redoubt_archive::{Archive, Kind};
use redoubt_buffer::Register;
use redoubt_client::Volume;
use redoubt_page::Lsn;
use redoubt_session::Instance;
use redoubt_session::settings::Settings;
use redoubt_version::PostgresVersion;
use std::path::Path;
use std::sync::Arc;

/// What became of the history that a volume was taken from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The volume is the same one. If it has gone back, its control page says so already.
    Same,
    /// It was stopped cleanly here, and the volume takes its place.
    Replaced(Lsn),
    /// It was stopped cleanly here, and may well be started again.
    Stopped(Lsn),
    MayHaveGoneOn,
}

impl Source {
    pub(crate) fn at(archive: &Archive, lsn: Lsn) -> Self {
        let last = archive.catalog.of(Kind::Log).next_back();
        let stop = last.filter(|last| last.is_final() && last.upto == lsn);
        let has_ended = archive.departure().is_none()
            && archive.lost_end().is_none()
            && stop.zip(archive.owner_epoch()).is_some_and(|(stop, owner)| owner <= stop.epoch);
        if has_ended { Self::Stopped(lsn) } else { Self::MayHaveGoneOn }
    }
}

/// For a volume that has all its pages, or has inherited them. The process takes on its version of PostgreSQL.
pub(crate) fn open(volume: &Volume, source: Source) -> Result<()> {
    let open = || -> Result<()> {
        // An engine reads pages as of the durable end. Its records would not fit a page that has later ones.
        wait_for_all_records(volume)?;
        let engine = open_engine(volume, &Settings::default())?;
        redoubt_catalog::bootstrap(&engine)?;
        wait_for_all_records(volume)?;
        let instance = Instance::offline(&engine);
        instance.check_logins()?;
        match source {
            Source::Same => {}
            Source::Replaced(lsn) => engine.txns().continue_slots(lsn)?,
            Source::Stopped(lsn) => {
                engine.txns().continue_slots(lsn)?;
                instance.branch_subscriptions()?;
            }
            Source::MayHaveGoneOn => engine.space().set_register(Register::NewBranch, 1)?,
        }
        if matches!(source, Source::Stopped(_)) || engine.space().register(Register::NewBranch) != 0 {
            for slot in engine.txns().slots() {
                tracing::warn!(
                    "replication slot \"{}\" refuses a client that may have later commits",
                    slot.definition.name
                );
            }
            for name in instance.subscription_names()? {
                tracing::warn!("subscription \"{name}\" is held; the server's log will say how to go on");
            }
        }
        wait_for_all_records(volume)
    };
    open().context("the resulting volume does not open")
}

/// For a writer, before anything is replicated: marks slots and subscriptions if it is the first on a branch.
pub(crate) fn mark_if_new(engine: &Arc<Engine>, instance: &Instance) -> Result<()> {
    if engine.space().register(Register::NewBranch) != 0 {
        engine.txns().branch_slots()?;
        instance.branch_subscriptions()?;
        history::note_new_branch(engine);
        engine.space().set_register(Register::NewBranch, 0)?;
    }
    Ok(())
}

/// After [`open`], for the finished directory. It is kept, since an editor can mend it.
pub(crate) fn check_files(dir: &Path) -> Result<()> {
    let checked = rehearsal::check_files(dir, &[], PostgresVersion::current())
        .context("the data are in place, but no server starts until this is corrected");
    // No archive has the files that rules refer to. Copying them in is a step of every such restore.
    let refers_to_files = |name: &&str| {
        let text = std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        let mut rules = text.lines().filter_map(|line| line.split('#').next());
        rules.any(|rule| rule.contains('@') || rule.trim_start().starts_with("include"))
    };
    match checked {
        Err(error) if ["pg_hba.conf", "pg_ident.conf"].iter().any(refers_to_files) => {
            tracing::warn!("{error}");
            Ok(())
        }
        checked => checked,
    }
}

fn wait_for_all_records(volume: &Volume) -> Result<()> {
    let status = volume.status();
    if status.unacked_bytes > 0 {
        volume.wait_durable_blocking(Lsn::new(status.next_lsn.get() - 1))?;
    }
    Ok(())
}
