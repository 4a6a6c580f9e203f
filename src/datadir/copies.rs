//! The number of copies of the data that a new volume gets. On a single machine the number is stored in a file in the
//! data directory, which a standby keeps until it is promoted. In a multi-machine cluster it is in the registry of
//! members. For an existing volume, its segments determine the number.

use crate::datadir::directory;
use crate::datadir::joining::Machine;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Result};
use redoubt_protocol::CopyCount;
use std::path::Path;
use std::{fs, io};

const COPIES_FILE: &str = "copies";

pub(crate) fn parse_copy_count(text: &str) -> Result<CopyCount> {
    Ok(text.parse().ok().and_then(CopyCount::new).ok_or("expected 1, 3 or 6")?)
}

/// Records the number of volume copies for a directory that is being created. In a multi-machine cluster the number is
/// already in the registry, so this only checks that it matches.
pub(crate) fn record_copy_count(dir: &DataDirectory, copies: Option<CopyCount>) -> Result<()> {
    match dir.machine() {
        Some(_) => check_matches_configured(dir, copies),
        None => Ok(directory::write_durably(
            &dir.path().join(COPIES_FILE),
            &format!("{}\n", copies.unwrap_or_default().count()),
        )?),
    }
}

/// Returns the configured number of copies, or the default for a directory of an earlier release, which had no such
/// option.
pub(crate) fn configured_copies(dir: &Path, machine: Option<&Machine>) -> Result<CopyCount> {
    if let Some(machine) = machine {
        return Ok(machine.read_registry(&machine.open_store()?)?.copies());
    }
    match fs::read_to_string(dir.join(COPIES_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(CopyCount::default()),
        text => parse_copy_count(text?.trim()).context(format!("\"{}\"", dir.join(COPIES_FILE).display())),
    }
}

/// Fails if `wanted` differs from the configured number of volume copies.
pub(crate) fn check_matches_configured(dir: &DataDirectory, wanted: Option<CopyCount>) -> Result<()> {
    match wanted.map(|_| configured_copies(dir.path(), dir.machine())).transpose()? {
        Some(made) if wanted != Some(made) => Err(format!(
            "the cluster was made with --copies {}; restore or clone it to change that",
            made.count()
        )
        .into()),
        _ => Ok(()),
    }
}
