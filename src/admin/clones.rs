//! Detaches a running clone from its origin, the base data that it shares with its parent.

use crate::admin::status::Status;
use crate::backup::cloning::{LOOK, State, StateStore};
use crate::cluster::Awake;
use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use std::path::Path;
use std::thread;

/// Detaches the clone in `dir`. Returns once its volume has its own copy of every page.
pub(crate) fn detach(dir: &Path) -> Result<()> {
    let directory = DataDirectory::read(dir)?;
    if Status::ask(&directory)?.standby.is_some() {
        return Err("a standby is detached by redoubt ctl promote".into());
    }
    let _awake = Awake::keep(dir, None)?;
    let store = StateStore::of(dir, directory.machine())?;
    if store.get()? != State::Detached {
        store.request_detach()?;
    }
    loop {
        match store.get()? {
            State::Detached => return Ok(()),
            State::Detaching { error: Some(error) } => return Err(Error::Refused(error)),
            _ if Status::ask(&directory)?.writer.is_none() => {
                return Err(Error::Unavailable(
                    "the writer is not running; the next one goes on detaching".into(),
                ));
            }
            _ => thread::park_timeout(LOOK),
        }
    }
}
