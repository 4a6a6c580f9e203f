//! The last step of every command that makes a volume or takes one back: it opens the result as a start would, and tells
//! slots and subscriptions that the history has branched (`docs/decisions/0066-branches.md`).

use crate::error::{Context, Result};
use crate::instance::rehearsal;
use crate::instance::server::open_engine;
use redoubt_archive::{Archive, Kind};
use redoubt_client::Volume;
use redoubt_page::Lsn;
use redoubt_session::Instance;
use redoubt_session::settings::Settings;
use redoubt_version::PostgresVersion;
use std::path::Path;

/// What became of the history that a volume was taken from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// It was stopped cleanly just there, so the volume continues it.
    Ended,
    MayHaveGoneOn,
}

impl Source {
    pub(crate) fn at(archive: &Archive, lsn: Lsn) -> Self {
        let last = archive.catalog.of(Kind::Log).next_back();
        let has_ended =
            archive.departure().is_none() && last.is_some_and(|last| last.is_final() && last.upto == lsn);
        if has_ended { Self::Ended } else { Self::MayHaveGoneOn }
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
        if source == Source::MayHaveGoneOn {
            engine.txns().branch_slots()?;
            for slot in engine.txns().slots() {
                tracing::warn!(
                    "replication slot \"{}\" refuses a client that may have later commits",
                    slot.definition.name
                );
            }
            for name in instance.branch_subscriptions()? {
                tracing::warn!("subscription \"{name}\" is held; the server's log will say how to go on");
            }
        }
        Ok(())
    };
    open().context("the resulting volume does not open")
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
