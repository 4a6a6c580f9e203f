//! The number of copies that a new volume gets. On a single machine it is stored in a file in the data directory, which
//! a standby keeps until it is promoted. In a multi-machine cluster it is in the registry. For an existing volume, its
//! segments determine the number.

use crate::datadir::directory;
use crate::datadir::joining::Machine;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Result};
use redoubt_protocol::Copies;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "copies";

pub(crate) fn parse(text: &str) -> Result<Copies> {
    Ok(text.parse().ok().and_then(Copies::new).ok_or("expected 1, 3 or 6")?)
}

/// Records the number of volume copies for a directory that is being created. In a multi-machine cluster the number is
/// already in the registry, so this only checks that it matches.
pub(crate) fn configure(dir: &DataDirectory, copies: Option<Copies>) -> Result<()> {
    match dir.machine() {
        Some(_) => check(dir, copies),
        None => Ok(directory::write_durably(
            &dir.path().join(FILE),
            &format!("{}\n", copies.unwrap_or_default().count()),
        )?),
    }
}

/// Returns the configured number of copies, or the default for a directory of an earlier release, which had no such
/// option.
pub(crate) fn configured(dir: &Path, machine: Option<&Machine>) -> Result<Copies> {
    if let Some(machine) = machine {
        return Ok(machine.registry(&machine.store()?)?.copies());
    }
    match fs::read_to_string(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Copies::default()),
        text => parse(text?.trim()).context(format!("\"{}\"", dir.join(FILE).display())),
    }
}

/// Fails if `wanted` differs from the configured number of volume copies.
pub(crate) fn check(dir: &DataDirectory, wanted: Option<Copies>) -> Result<()> {
    match wanted.map(|_| configured(dir.path(), dir.machine())).transpose()? {
        Some(made) if wanted != Some(made) => Err(format!(
            "the cluster was made with --copies {}; restore or clone it to change that",
            made.count()
        )
        .into()),
        _ => Ok(()),
    }
}
