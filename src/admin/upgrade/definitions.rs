//! Finds, before an upgrade, the definitions that a dump made afterwards would not restore.

use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use crate::instance::catalog_copy::CatalogCopy;
use redoubt_quic::MemberName;
use redoubt_session::Instance;
use redoubt_session::check::{self, Finding};
use std::path::Path;

/// Migrates a copy of the running writer's catalogs, as its next start will, and lists what remains. Returns `None` if
/// no writer runs in this directory.
pub(crate) fn list_unrestorable(dir: &Path) -> Result<Option<Vec<Finding>>> {
    let directory = DataDirectory::read(dir)?;
    let Some(copy) = CatalogCopy::fetch(&directory.member_dir(MemberName::Writer))? else { return Ok(None) };
    let list = move || -> Result<Vec<Finding>> {
        let instance = Instance::new_offline(&copy.open_in_memory_engine()?);
        instance.migrate_catalog_copy()?;
        Ok(check::list_unrestorable(&instance)?)
    };
    let thread = std::thread::Builder::new().stack_size(redoubt_wire::STACK_BYTES);
    let listed = thread.spawn(list).map_err(Error::ThreadSpawn)?.join();
    listed.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(Some)
}
