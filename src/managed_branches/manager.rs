//! The operations on branches that start processes, and the limits on those.

use super::building::{BuildSpec, InitSpec, OriginSource};
use super::child::{ChildSpec, PORT, ProcessTerms};
use super::failure::to_sql_error;
use super::folder::{Folder, FolderKind, Folders, Lease};
use super::list::{self, BranchList, BranchRecord, FolderId, OriginSummary, sql_error};
use super::process::Children;
use super::requests::Request;
use super::store::{BranchStore, START_WAIT};
use super::{ConnectToSocketFn, never_interrupted, poll, settings};
use crate::datadir::topology::PRIMARY_ARCHIVE_FILE;
use crate::error::Result;
use crate::progress;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::timestamp::now_us;
use redoubt_page::Lsn;
use redoubt_session::Instance;
use redoubt_session::branches::{
    BranchAccess, BranchEndpoint, BranchInfo, BranchManager, BranchPoint, InitScript, InterruptCheck,
    NewBranch, ResetTarget,
};
use redoubt_session::settings::{Parameter, Settings};
use std::cmp::Reverse;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest init script.
pub(crate) const MAX_INIT_SCRIPT_BYTES: usize = 256 << 10;
/// The most roles that can be allowed on one branch.
const MAX_ALLOWED_ROLES: usize = 64;
/// How long a login waits for another branch to become idle. That covers a client that has just disconnected.
const LOGIN_SLOT_WAIT: Duration = Duration::from_secs(2);
/// How long a build waits for another branch or moment to become idle.
const BUILD_SLOT_WAIT: Duration = Duration::from_secs(10);

/// A server's branch manager. It keeps no state of its own apart from its processes, so the instances of a machine can
/// each have one.
pub(super) struct Manager {
    pub(super) store: BranchStore,
    pub(super) children: Arc<Children>,
    pub(super) connect_to_socket: ConnectToSocketFn,
    pub(super) serves_requests: std::sync::Once,
    instance: Weak<Instance>,
    /// In a branch's process, the branch's folder. Such a manager is asked only for moments.
    branch: Option<Folder>,
}

impl Manager {
    pub(super) fn new(
        dir: &Path,
        instance: &Arc<Instance>,
        connect_to_socket: ConnectToSocketFn,
    ) -> Result<Self> {
        Ok(Self {
            store: BranchStore::open(dir)?,
            children: Arc::default(),
            connect_to_socket,
            serves_requests: std::sync::Once::new(),
            instance: Arc::downgrade(instance),
            branch: None,
        })
    }

    /// Returns the manager of a branch's moments. Their folders are among the parent's, so they take its slots, and its
    /// maintenance drops them.
    pub(super) fn for_branch(
        folder: &Folder,
        instance: &Arc<Instance>,
        connect: ConnectToSocketFn,
    ) -> Result<Self> {
        let mut manager = Self::new(&folder.data_dir(), instance, connect)?;
        (manager.store.folders, manager.branch) = (Folders::around(folder), Some(folder.clone()));
        Ok(manager)
    }

    pub(super) fn create_branch(&self, new: &NewBranch, check: InterruptCheck<'_>) -> Result<()> {
        list::check_name(&new.name)?;
        if new.init.as_ref().is_some_and(|init| init.sql.len() > MAX_INIT_SCRIPT_BYTES) {
            return Err(sql_error(code::PROGRAM_LIMIT_EXCEEDED, "the init script is longer than 256 kB"));
        }
        if new.expires_at_us.is_some_and(|at_us| at_us <= now_us()) {
            return Err(sql_error(code::INVALID_PARAMETER_VALUE, "the time of expiry has already passed"));
        }
        let max_count = self.settings()?.int(Parameter::MaxBranches) as usize;
        self.store.read()?.check_may_add(&new.name, max_count)?;
        let mut access =
            BranchAccess { owner: new.owner, allowed_roles: Vec::new(), has_outside_access: false };
        for role in &new.allowed_roles {
            change_allowed_roles(&mut access, self.instance()?.find_branch_grantee(role)?, true)?;
        }
        let build = self.build_spec(self.archive_source(&new.point)?, new.init.clone(), new.owner, false)?;
        self.build_branch(&new.name, false, build, check, |list, folder, origin| {
            list.check_may_add(&new.name, max_count)?;
            let record = BranchRecord {
                folder,
                access: access.clone(),
                created_at_us: now_us(),
                expires_at_us: new.expires_at_us,
                has_init_script: new.init.is_some(),
                origin,
            };
            list.branches.insert(new.name.clone(), record);
            Ok(())
        })?;
        tracing::info!(branch = new.name, "created a branch");
        Ok(())
    }

    pub(super) fn reset_branch(
        &self,
        name: &str,
        target: ResetTarget,
        check: InterruptCheck<'_>,
    ) -> Result<()> {
        let old = self.store.find(name)?;
        let Some(folder) = self.store.folder(old.folder) else {
            return self.forward(old.folder, Request::Reset { name: name.into(), target }, check);
        };
        let script =
            old.has_init_script.then(|| folder.read_init_script(&self.store.directory)).transpose()?;
        let source = match target {
            ResetTarget::Parent => self.archive_source(&BranchPoint::Present)?,
            ResetTarget::Start => OriginSource::Branch { folder, origin: old.origin },
        };
        let build = self.build_spec(source, script, old.access.owner, true)?;
        let commit = |list: &mut BranchList, folder, origin| {
            let record = list.get_unchanged(name, old.folder)?;
            (record.folder, record.origin) = (folder, origin);
            list.unused_folders.push(old.folder);
            Ok(())
        };
        if let Err(error) = self.build_branch(name, old.access.has_outside_access, build, check, commit) {
            // The build may have failed because another command has deleted the old folder.
            if let Ok(mut list) = self.store.read() {
                list.get_unchanged(name, old.folder)?;
            }
            return Err(error);
        }
        tracing::info!(branch = name, "reset a branch");
        // The trash is left to the maintenance, because deleting many links takes a while.
        if let Err(error) = self.store.discard(old.folder, START_WAIT, check) {
            tracing::warn!(%error, branch = name, "the sessions from before the reset have not ended yet");
        }
        Ok(())
    }

    /// Changes whether a branch may reach other servers. That takes a new process.
    pub(super) fn change_outside_access(
        &self,
        name: &str,
        is_allowed: bool,
        check: InterruptCheck<'_>,
    ) -> Result<()> {
        let id = self.store.find(name)?.folder;
        if self.store.folder(id).is_none() {
            return self.forward(id, Request::SetOutsideAccess { name: name.into(), is_allowed }, check);
        }
        let mut list = self.store.update(|list| {
            list.get_mut(name)?.access.has_outside_access = is_allowed;
            Ok(())
        })?;
        let Some(folder) = self.store.folder(list.get_mut(name)?.folder) else { return Ok(()) };
        let _start = folder.lock_start_if_it_exists(Duration::MAX, check)?;
        match folder.check_process(self.process_terms(is_allowed)?)? {
            Some(_) => Ok(()),
            None => folder.stop_process(check),
        }
    }

    pub(super) fn connect_to_branch(&self, name: &str, check: InterruptCheck<'_>) -> Result<BranchEndpoint> {
        let attempt = || {
            let record = self.store.find(name)?;
            let Some(folder) = self.store.folder(record.folder) else {
                return self.connect_remotely(name, &record, check).map(Some);
            };
            if !folder.data_dir().try_exists()? && self.store.find(name)?.folder == record.folder {
                let message = format!("the files of branch \"{name}\" are missing");
                return Err(PgError::new(code::UNDEFINED_FILE, message).hint("Drop the branch.").into());
            }
            let has_outside_access = record.access.has_outside_access;
            self.try_connect(&folder, has_outside_access, || {
                let current = self.store.find(name)?;
                if (current.folder, current.access.has_outside_access) != (record.folder, has_outside_access)
                {
                    return Ok(None);
                }
                let mut spec = self.child_spec(&folder, Some(name), has_outside_access, None)?;
                spec.opened = record.origin.opened;
                self.run_child(spec, LOGIN_SLOT_WAIT, check).map(Some)
            })
        };
        Ok(poll(Duration::MAX, check, attempt)?.expect("the wait has no limit"))
    }

    fn connect_to_moment(&self, point: &BranchPoint, check: InterruptCheck<'_>) -> Result<BranchEndpoint> {
        let key = match point {
            BranchPoint::Time(time_us) => format!("time-{time_us}"),
            BranchPoint::Lsn(lsn) => format!("lsn-{}", lsn.get()),
            _ => return Err(PgError::unsupported("a moment that is neither a time nor an LSN").into()),
        };
        self.check_has_archive()?;
        let (folders, folder) = (&self.store.folders, self.store.folders.moment(self.branch.as_ref(), &key));
        let attempt = || {
            folders.create(&folder)?;
            self.try_connect(&folder, false, || {
                folder.wait_for_exit(check)?;
                folders.discard_data(&folder)?;
                let build = self.build_spec(self.archive_source(point)?, None, 0, false)?;
                self.run_child(self.child_spec(&folder, None, false, Some(build))?, BUILD_SLOT_WAIT, check)
                    .map(Some)
            })
        };
        Ok(poll(Duration::MAX, check, attempt)?.expect("the wait has no limit"))
    }

    /// Returns the endpoint of a folder's process, which `start` starts if there is none. Returns `None` if the caller
    /// should try again, because somebody else is starting, stopping or deleting it.
    fn try_connect(
        &self,
        folder: &Folder,
        has_outside_access: bool,
        start: impl FnOnce() -> Result<Option<OriginSummary>>,
    ) -> Result<Option<BranchEndpoint>> {
        let Some(lease) = folder.try_lease()? else { return Ok(None) };
        let running = || folder.check_process(self.process_terms(has_outside_access)?);
        let mut start_lsn = running()?;
        if start_lsn.is_none()
            && let Some(_start) = folder.try_lock_start()?
        {
            start_lsn = match running()? {
                None => start()?.map(|origin| origin.lsn),
                started_meanwhile => started_meanwhile,
            };
        }
        start_lsn.map(|lsn| endpoint(folder, lease, Lsn::new(lsn))).transpose()
    }

    /// Stops the processes that have had no user for `redoubt.branch_idle_timeout`, and discards the moments and relays
    /// that have neither a process nor a user.
    pub(super) fn stop_idle_processes(&self) -> Result<()> {
        let timeout = Duration::from_secs(self.settings()?.int(Parameter::BranchIdleTimeout) as u64);
        let mut outcome = Ok(());
        for kind in [FolderKind::Branch, FolderKind::Moment, FolderKind::Relay] {
            for folder in self.store.folders.list(kind)? {
                let is_due = if folder.is_running() {
                    folder.idle_time() >= timeout
                } else {
                    kind != FolderKind::Branch
                };
                if is_due {
                    outcome = outcome
                        .and(folder.close_if_idle(&self.store.folders, kind, &never_interrupted).map(drop));
                }
            }
        }
        outcome
    }

    /// Builds a clone in a new folder, and enters it in the list by `commit`.
    fn build_branch(
        &self,
        name: &str,
        has_outside_access: bool,
        build: BuildSpec,
        check: InterruptCheck<'_>,
        commit: impl Fn(&mut BranchList, FolderId, OriginSummary) -> Result<()>,
    ) -> Result<()> {
        let id = FolderId { machine_id: self.store.machine_id, number: getrandom::u64()? };
        let folder = self.store.folder(id).expect("it is on this machine");
        let lock = || {
            self.store.folders.create(&folder)?;
            Ok(folder.try_lock_start()?.zip(folder.try_lease()?))
        };
        let locks = poll(Duration::MAX, check, lock)?;
        let build_and_commit = || {
            progress::mark_step("branch-folder-made");
            self.store.update(|list| {
                list.unused_folders.push(id);
                Ok(())
            })?;
            progress::mark_step("branch-folder-listed");
            if let Some(init) = &build.init {
                folder.write_init_script(&init.script, &self.store.directory)?;
            }
            let spec = self.child_spec(&folder, Some(name), has_outside_access, Some(build))?;
            let origin = self.run_child(spec, BUILD_SLOT_WAIT, check)?;
            progress::mark_step("branch-built");
            self.store.update(|list| list.claim(id).and_then(|()| commit(list, id, origin)))
        };
        let outcome = build_and_commit();
        drop(locks);
        match outcome {
            Ok(_) => progress::mark_step("branch-listed"),
            Err(_) => self.store.delete_unused_folder(id, check),
        }
        outcome.map(drop)
    }

    /// Starts a process once fewer than the limit are running. Idle ones are stopped to make room, the longest idle
    /// first. The caller holds the folder's lease and its start lock.
    fn run_child(
        &self,
        mut spec: ChildSpec,
        wait: Duration,
        check: InterruptCheck<'_>,
    ) -> Result<OriginSummary> {
        let (kind, parameter, what) = match spec.name {
            Some(_) => (FolderKind::Branch, Parameter::MaxRunningBranches, "branches"),
            None => (FolderKind::Moment, Parameter::MaxMoments, "moments of the past"),
        };
        let limit = self.settings()?.int(parameter) as usize;
        // The branch that is being reset may itself be using the last slot.
        let slot_count = limit + usize::from(spec.build.as_ref().is_some_and(|build| build.is_reset));
        spec.folder.wait_for_exit(check)?;
        let folders = &self.store.folders;
        let take_slot = || {
            let Some(_slots) = folders.try_lock_slots()? else { return Ok(None) };
            let mut running = Vec::from_iter(folders.list(kind)?.into_iter().filter(Folder::is_running));
            running.sort_by_cached_key(|folder| Reverse(folder.idle_time()));
            let mut running_count = running.len();
            for folder in &running {
                if running_count >= slot_count && folder.close_if_idle(folders, kind, check)? {
                    running_count -= 1;
                }
            }
            let lock = if running_count < slot_count { spec.folder.try_lock_running()? } else { None };
            Ok(lock.map(|lock| (lock, running_count < limit)))
        };
        let Some((running_lock, is_within_limit)) =
            poll(if slot_count == 0 { Duration::ZERO } else { wait }, check, take_slot)?
        else {
            let error =
                PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, format!("too many {what} are in use"));
            return Err(error
                .hint(format!("Try again later, or raise {} ({limit}).", parameter.definition().name))
                .into());
        };
        if let Some(build) = &mut spec.build {
            build.serves_clients &= is_within_limit;
        }
        let origin = self.children.run(&spec, running_lock, check)?;
        if !spec.serves_clients() {
            spec.folder.wait_for_exit(check)?;
        }
        Ok(origin)
    }

    fn process_terms(&self, has_outside_access: bool) -> Result<ProcessTerms> {
        Ok(ProcessTerms { has_outside_access, config_load_time_us: self.instance()?.config_load_time_us() })
    }

    fn child_spec(
        &self,
        folder: &Folder,
        name: Option<&str>,
        has_outside_access: bool,
        build: Option<BuildSpec>,
    ) -> Result<ChildSpec> {
        // The time of loading is read first, so that the settings are never older.
        let (terms, parent) = (self.process_terms(has_outside_access)?, self.settings()?);
        Ok(ChildSpec {
            folder: folder.clone(),
            name: name.map(String::from),
            terms,
            settings: settings::for_child(&parent),
            cache_bytes: (parent.int(Parameter::BranchCacheSize) as u64) << 10,
            disk_reserve_bytes: u64::try_from(parent.int(Parameter::BranchDiskReserve))
                .ok()
                .map(|mb| mb << 20),
            opened: None,
            build,
        })
    }

    fn build_spec(
        &self,
        source: OriginSource,
        script: Option<InitScript>,
        owner: Oid,
        is_reset: bool,
    ) -> Result<BuildSpec> {
        let with_roles = |script| -> Result<_> {
            Ok(InitSpec { script, owner, roles: self.instance()?.describe_roles()? })
        };
        // After an init script the branch is started anew, so that no unmasked value remains in memory.
        let serves_clients = script.is_none();
        Ok(BuildSpec { source, init: script.map(with_roles).transpose()?, is_reset, serves_clients })
    }

    fn archive_source(&self, point: &BranchPoint) -> Result<OriginSource> {
        self.check_has_archive()?;
        let (parent, is_branch) = (self.store.directory.clone(), self.branch.is_some());
        Ok(OriginSource::Archive { parent, is_branch, point: point.clone() })
    }

    fn check_has_archive(&self) -> Result<()> {
        if self.store.directory.join(PRIMARY_ARCHIVE_FILE).exists() {
            return Err(PgError::unsupported("a branch or a query of the past on a standby").into());
        }
        if self.branch.is_none() && self.settings()?.text(Parameter::ArchiveMode) == "off" {
            let error = PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "the cluster has no archive");
            let hint =
                "Branches and queries of the past need one. Set archive_mode = on, and restart the server.";
            return Err(error.hint(hint).into());
        }
        Ok(())
    }

    fn instance(&self) -> Result<Arc<Instance>> {
        self.instance
            .upgrade()
            .ok_or_else(|| sql_error(code::CANNOT_CONNECT_NOW, "the database system is shutting down"))
    }

    fn settings(&self) -> Result<Arc<Settings>> {
        Ok(self.instance()?.settings())
    }
}

/// Adds a role to those that may connect to a branch, or removes it.
fn change_allowed_roles(access: &mut BranchAccess, role: Oid, is_allowed: bool) -> Result<()> {
    access.allowed_roles.retain(|allowed| *allowed != role);
    access.allowed_roles.extend(is_allowed.then_some(role));
    if access.allowed_roles.len() > MAX_ALLOWED_ROLES {
        let message = format!("at most {MAX_ALLOWED_ROLES} roles can be allowed on a branch");
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message).hint("Allow a group.").into());
    }
    Ok(())
}

/// Returns the endpoint of the socket in a folder.
pub(super) fn endpoint(folder: &Folder, lease: Lease, start_lsn: Lsn) -> Result<BranchEndpoint> {
    let handle = File::open(&folder.0)?;
    let socket_directory = format!("/proc/self/fd/{}", handle.as_raw_fd()).into();
    Ok(BranchEndpoint { socket_directory, port: PORT, start_lsn, lease: Box::new((lease, handle)) })
}

impl BranchManager for Manager {
    fn create(&self, branch: &NewBranch, check: InterruptCheck<'_>) -> PgResult<BranchInfo> {
        self.create_branch(branch, check)
            .and_then(|()| self.store.describe_branch(&branch.name))
            .map_err(to_sql_error)
    }

    fn reset(&self, name: &str, target: ResetTarget, check: InterruptCheck<'_>) -> PgResult<BranchInfo> {
        self.reset_branch(name, target, check)
            .and_then(|()| self.store.describe_branch(name))
            .map_err(to_sql_error)
    }

    fn drop_branch(&self, name: &str, check: InterruptCheck<'_>) -> PgResult<()> {
        self.store.drop_branch(name, check).map_err(to_sql_error)
    }

    fn list(&self) -> PgResult<Vec<BranchInfo>> {
        self.store.list().map_err(to_sql_error)
    }

    fn access(&self, name: &str) -> PgResult<BranchAccess> {
        self.store.find(name).map(|record| record.access).map_err(to_sql_error)
    }

    fn set_role_allowed(&self, name: &str, role: Oid, is_allowed: bool) -> PgResult<()> {
        let change =
            |list: &mut BranchList| change_allowed_roles(&mut list.get_mut(name)?.access, role, is_allowed);
        self.store.update(change).map(drop).map_err(to_sql_error)
    }

    fn set_outside_access(&self, name: &str, is_allowed: bool, check: InterruptCheck<'_>) -> PgResult<()> {
        self.change_outside_access(name, is_allowed, check).map_err(to_sql_error)
    }

    fn connect(&self, name: &str, check: InterruptCheck<'_>) -> PgResult<BranchEndpoint> {
        self.connect_to_branch(name, check).map_err(to_sql_error)
    }

    fn connect_past(&self, point: &BranchPoint, check: InterruptCheck<'_>) -> PgResult<BranchEndpoint> {
        self.connect_to_moment(point, check).map_err(to_sql_error).map_err(|error| {
            match self.branch.is_some() && error.code() == code::INVALID_PARAMETER_VALUE {
                true => error.hint("A branch has no past from before it was created or last reset."),
                false => error,
            }
        })
    }
}
