//! Detaches a running clone from the base image that it shares with its parent.

use crate::admin::status::Status;
use crate::backup::cloning::{CloneState, CloneStateStore, POLL_INTERVAL};
use crate::cluster::KeepAwakeGuard;
use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use std::path::Path;
use std::thread;

/// Makes the clone in `dir` independent of its parent's data. Returns once the clone's volume has its own copy of every
/// page.
pub(crate) fn detach(dir: &Path) -> Result<()> {
    let directory = DataDirectory::read(dir)?;
    if Status::query(&directory)?.standby.is_some() {
        return Err("a standby is detached by redoubt ctl promote".into());
    }
    let _awake = KeepAwakeGuard::acquire(dir, None)?;
    let store = CloneStateStore::open(dir, directory.machine())?;
    if store.get()? != CloneState::Detached {
        store.request_detach()?;
    }
    loop {
        match store.get()? {
            CloneState::Detached => return Ok(()),
            CloneState::Detaching { error: Some(error) } => return Err(Error::Rejected(error)),
            _ if Status::query(&directory)?.writer.is_none() => {
                return Err(Error::Unavailable(
                    "the writer is not running; detaching continues when the next writer starts".into(),
                ));
            }
            _ => thread::park_timeout(POLL_INTERVAL),
        }
    }
}
