//! Detaching a running clone from its origin.

use crate::admin::status::Status;
use crate::backup::cloning::{DETACH_FILE, LOOK, ORIGIN, wish_detached};
use crate::error::{Error, Result};
use std::path::Path;
use std::{fs, thread};

/// Returns when the volume has all of its pages.
pub(crate) fn detach(dir: &Path) -> Result<()> {
    if Status::of(dir)?.standby.is_some() {
        return Err("a standby is detached by redoubt ctl promote".into());
    }
    if dir.join(ORIGIN).exists() {
        wish_detached(dir)?;
    }
    while dir.join(ORIGIN).exists() {
        thread::park_timeout(LOOK);
        if let Some(error) = fs::read_to_string(dir.join(DETACH_FILE)).ok().filter(|error| !error.is_empty())
        {
            return Err(Error::Refused(error));
        }
        if Status::of(dir)?.writer.is_none() {
            return Err("the writer is not running; the next one goes on detaching".into());
        }
    }
    Ok(())
}
