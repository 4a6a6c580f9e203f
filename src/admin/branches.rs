//! The operations of `redoubt branch`. The running server creates and resets branches. Listing and dropping also work
//! without it.

use crate::backup::archiving::ENGINE_CLOCK_ZERO;
use crate::cluster::RequestRecipient;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use crate::managed_branches::requests::{Request, Response, to_command_error};
use crate::managed_branches::store::BranchStore;
use redoubt_archive::{PgLsn, Time};
use redoubt_session::branches::{BranchInfo, NewBranch, ResetTarget};
use serde::Serialize;
use std::path::Path;

/// A branch, as in `redoubt branch list --json`.
#[derive(Serialize)]
pub(crate) struct BranchReport {
    pub(crate) name: String,
    pub(crate) state: &'static str,
    pub(crate) lsn: String,
    pub(crate) created: String,
    pub(crate) expires: Option<String>,
    pub(crate) has_init_script: bool,
    pub(crate) has_outside_access: bool,
    pub(crate) own_bytes: u64,
    pub(crate) shared_bytes: u64,
}

impl From<BranchInfo> for BranchReport {
    fn from(branch: BranchInfo) -> Self {
        let time = |time_us: i64| Time(time_us.saturating_add(ENGINE_CLOCK_ZERO.0)).to_string();
        Self {
            name: branch.name,
            state: branch.state.name(),
            lsn: PgLsn(branch.start_lsn).to_string(),
            created: time(branch.created_at_us),
            expires: branch.expires_at_us.map(time),
            has_init_script: branch.has_init_script,
            has_outside_access: branch.access.has_outside_access,
            own_bytes: branch.own_bytes,
            shared_bytes: branch.shared_bytes,
        }
    }
}

pub(crate) fn create(dir: &Path, branch: NewBranch) -> Result<BranchReport> {
    change(dir, &branch.name.clone(), &Request::Create(branch))
}

pub(crate) fn reset(dir: &Path, name: &str, target: ResetTarget) -> Result<BranchReport> {
    change(dir, name, &Request::Reset { name: name.into(), target })
}

pub(crate) fn list(dir: &Path) -> Result<Vec<BranchReport>> {
    Ok(open_store(dir)?.list()?.into_iter().map(BranchReport::from).collect())
}

pub(crate) fn drop_branch(dir: &Path, name: &str) -> Result<()> {
    open_store(dir)?.drop_branch(name, &|| Ok(()))
}

fn change(dir: &Path, name: &str, request: &Request) -> Result<BranchReport> {
    let store = open_store(dir)?;
    let response: Response = RequestRecipient::BranchManager.request(dir, request, None)?;
    response.map_err(|failure| to_command_error(failure.into()))?;
    Ok(store.describe_branch(name)?.into())
}

fn open_store(dir: &Path) -> Result<BranchStore> {
    BranchStore::open(DataDirectory::read(dir)?.path())
}
