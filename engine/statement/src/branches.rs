//! The engine's interface to the branch manager, which runs in the server. A *branch* is a writable clone of the whole
//! cluster, served by a process of its own. A *moment* is a hidden, read-only clone of the cluster's past.
//!
//! The manager checks no privileges. Every method may block, so a session calls it inside `run_blocking`. See
//! `docs/decisions/0114-managed-branches.md`.

use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Called periodically while the manager waits. An error, such as a cancel request, ends the wait.
pub type InterruptCheck<'a> = &'a dyn Fn() -> PgResult<()>;

/// The state of the parent from which a branch starts, or which a query of the past reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BranchPoint {
    /// Everything that has been committed so far.
    Present,
    /// The commits up to a time, in microseconds since 2000-01-01.
    Time(i64),
    /// The log up to an LSN.
    Lsn(#[serde(with = "lsn_as_number")] Lsn),
    /// The newest restore point with this name.
    RestorePoint(String),
    /// The snapshot with this name.
    Snapshot(String),
}

/// A request for a new branch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewBranch {
    /// The branch's name. The manager validates it.
    pub name: String,
    /// Where the branch starts.
    pub point: BranchPoint,
    /// When the branch is dropped, in microseconds since 2000-01-01.
    pub expires_at_us: Option<i64>,
    /// The script that runs before anybody can connect, and again at each reset.
    pub init: Option<InitScript>,
    /// The role that creates the branch.
    pub owner: Oid,
    /// The names of the roles that may connect from the start. `public` stands for all roles.
    pub allowed_roles: Vec<String>,
}

/// A script that prepares a branch, for example by masking data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InitScript {
    /// The SQL text. It runs with the rights of the branch's owner.
    pub sql: String,
    /// The database in which it runs.
    pub database: String,
}

/// The state to which a reset returns a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResetTarget {
    /// The parent's present state.
    Parent,
    /// The state from which the branch last started.
    Start,
}

/// What a branch is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BranchState {
    /// It has no process. The next connection starts one.
    Idle,
    /// It has a process.
    Running,
    /// It lives on another machine of the cluster.
    Elsewhere,
}

impl BranchState {
    /// Returns the word that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Running => "running",
            Self::Elsewhere => "elsewhere",
        }
    }
}

/// Who may use a branch, and what the branch may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchAccess {
    /// The role that created the branch.
    pub owner: Oid,
    /// The roles that have been allowed to connect.
    pub allowed_roles: Vec<Oid>,
    /// Whether a superuser has allowed foreign servers, `dblink` and `aws_s3`.
    pub has_outside_access: bool,
}

/// One row of the list of branches. Times are in microseconds since 2000-01-01.
#[derive(Clone, Debug)]
pub struct BranchInfo {
    /// The branch's name.
    pub name: String,
    /// What it is doing.
    pub state: BranchState,
    /// Who may use it.
    pub access: BranchAccess,
    /// When it was created.
    pub created_at_us: i64,
    /// When it is dropped.
    pub expires_at_us: Option<i64>,
    /// The parent's LSN from which it last started.
    pub start_lsn: Lsn,
    /// Whether it has an init script.
    pub has_init_script: bool,
    /// The disk space of the files that only this branch has.
    pub own_bytes: u64,
    /// The size of the archive's objects that the branch keeps from being freed. Other branches may share them.
    pub shared_bytes: u64,
}

/// The private socket of a running branch or moment. The process keeps running, and counts as in use, until this value
/// is dropped. So keep it as long as the connection, and no longer.
pub struct BranchEndpoint {
    /// The directory of the Unix socket `.s.PGSQL.<port>`. The path is short, and valid only in this process.
    pub socket_directory: PathBuf,
    /// The port in the socket's name.
    pub port: u16,
    /// The parent's LSN from which the branch or the moment starts. Two moments with the same LSN have the same rows.
    pub start_lsn: Lsn,
    /// Keeps the process running and `socket_directory` valid.
    pub lease: Box<dyn Send + Sync>,
}

impl BranchEndpoint {
    /// Returns the path of the socket.
    pub fn socket_path(&self) -> PathBuf {
        self.socket_directory.join(format!(".s.PGSQL.{}", self.port))
    }
}

/// The branches and the past of a cluster. Changes take effect at once, and a rollback does not undo them.
///
/// An unknown or expired branch is an error with the code `UNDEFINED_OBJECT`.
pub trait BranchManager: Send + Sync {
    /// Creates a branch, and returns once it accepts connections.
    ///
    /// # Errors
    /// Fails if the name is invalid or in use, a role is unknown, the point is not in the archive, or the init script
    /// fails.
    fn create(&self, branch: &NewBranch, check: InterruptCheck<'_>) -> PgResult<BranchInfo>;

    /// Discards a branch's changes, ends its sessions, and runs its init script again.
    ///
    /// # Errors
    /// Fails as [`BranchManager::create`] does. The branch is then unchanged.
    fn reset(&self, name: &str, target: ResetTarget, check: InterruptCheck<'_>) -> PgResult<BranchInfo>;

    /// Ends a branch's sessions and deletes it.
    ///
    /// # Errors
    /// Fails if the branch is unknown.
    fn drop_branch(&self, name: &str, check: InterruptCheck<'_>) -> PgResult<()>;

    /// Lists the branches by name. This measures their files.
    ///
    /// # Errors
    /// Fails if the cluster's metadata cannot be read.
    fn list(&self) -> PgResult<Vec<BranchInfo>>;

    /// Returns who may use a branch, without starting it.
    ///
    /// # Errors
    /// Fails if the branch is unknown.
    fn access(&self, name: &str) -> PgResult<BranchAccess>;

    /// Adds a role to those that may connect to a branch, or removes it.
    ///
    /// # Errors
    /// Fails if the branch is unknown.
    fn set_role_allowed(&self, name: &str, role: Oid, is_allowed: bool) -> PgResult<()>;

    /// Allows or forbids foreign servers, `dblink` and `aws_s3` on a branch. A change ends the branch's sessions.
    ///
    /// # Errors
    /// Fails if the branch is unknown.
    fn set_outside_access(&self, name: &str, is_allowed: bool, check: InterruptCheck<'_>) -> PgResult<()>;

    /// Starts a branch unless it is running, and returns its socket.
    ///
    /// # Errors
    /// Fails if the branch is unknown, or if too many others are in use.
    fn connect(&self, name: &str, check: InterruptCheck<'_>) -> PgResult<BranchEndpoint>;

    /// Returns the socket of a read-only clone of the cluster as of a time or an LSN. Callers share the clone of a
    /// moment.
    ///
    /// # Errors
    /// Fails if the point is not in the archive, or if too many other moments are in use.
    fn connect_past(&self, point: &BranchPoint, check: InterruptCheck<'_>) -> PgResult<BranchEndpoint>;
}

mod lsn_as_number {
    use redoubt_page::Lsn;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(lsn: &Lsn, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(lsn.get())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Lsn, D::Error> {
        u64::deserialize(deserializer).map(Lsn::new)
    }
}
