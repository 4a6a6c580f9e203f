//! Information about the server, the database and the user, which is constant while a statement runs.

use crate::statement_metrics::StatementMetrics;
use crate::statistics::counters::TableCounters;
use crate::temporary::TempSchemaNumberAllocator;
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_functions::Oid;
use redoubt_txn::Backend;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// The session information that is available to functions. It is constant while a statement runs.
pub struct SessionInfo {
    /// The state shared by all sessions.
    pub shared: Arc<SharedState>,
    /// This session's handle to the engine's transaction manager. It has its own reference count, which no other
    /// session updates.
    pub txn_manager: redoubt_txn::TxnManager,
    /// The connection's per-backend state in the transaction manager.
    pub backend: Arc<Backend>,
    /// `pg_database.oid` of the database.
    pub database: Oid,
    /// The database name.
    pub database_name: Arc<str>,
    /// OID of the user that connected.
    pub login_oid: Oid,
    /// Whether the login user was a superuser at connection time.
    pub is_login_superuser: bool,
    /// The session user and the current user.
    pub users: RefCell<SessionAndCurrentUser>,
    /// Address and port the client connects from.
    pub client_address: Option<(IpAddr, u16)>,
    /// The server address and port on which the connection was accepted.
    pub server_address: Option<(IpAddr, u16)>,
    /// `SYSTEM_USER`: the authentication method and the identity that it proved.
    pub system_user: Option<String>,
    /// The TLS details, if the connection is encrypted.
    pub encryption: Option<Box<EncryptionInfo>>,
    /// Start of the transaction, microseconds since 2000-01-01 UTC.
    pub transaction_timestamp_us: Cell<i64>,
    /// The time at which the statement arrived, in microseconds since 2000-01-01 UTC.
    pub statement_timestamp_us: i64,
}

/// The TLS details of a connection, as shown by `pg_stat_ssl` and `sslinfo`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EncryptionInfo {
    /// The protocol's version.
    pub version: String,
    /// The cipher suite's name.
    pub cipher: String,
    /// The subject and issuer of the client's certificate, if it presented one.
    #[serde(rename = "certificate")]
    pub subject_and_issuer: Option<[String; 2]>,
    /// The certificate's serial number, most significant byte first.
    #[serde(rename = "serial")]
    pub serial_number: Option<Vec<u8>>,
    /// The attributes of the certificate's subject and of its issuer, as short names and values.
    pub attributes: [Vec<(String, String)>; 2],
    /// The certificate's extensions: name, value, and whether each is critical.
    pub extensions: Vec<(String, String, bool)>,
}

/// The session user and the current user. A security-definer function changes the current user while it runs.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionAndCurrentUser {
    /// The user that connected, or the one set by SET SESSION AUTHORIZATION.
    pub session_user: Arc<str>,
    /// The OID of the session user.
    pub session_user_oid: Oid,
    /// The current user, whose privileges are checked: the session user, or the role set by SET ROLE.
    pub current_user: Arc<str>,
    /// The OID of the current user.
    pub user_oid: Oid,
    /// Whether the current user is a superuser.
    pub is_superuser: bool,
}

impl SessionAndCurrentUser {
    /// Returns the users of a new session, where both are the login role.
    pub fn at_login(name: Arc<str>, oid: Oid, is_superuser: bool) -> SessionAndCurrentUser {
        SessionAndCurrentUser {
            session_user: name.clone(),
            session_user_oid: oid,
            current_user: name,
            user_oid: oid,
            is_superuser,
        }
    }
}

impl SessionInfo {
    /// Returns the name of `session_user`.
    pub fn session_user(&self) -> Arc<str> {
        self.users.borrow().session_user.clone()
    }

    /// The OID of `session_user`.
    pub fn session_user_oid(&self) -> Oid {
        self.users.borrow().session_user_oid
    }

    /// Returns the name of `current_user`, whose privileges are checked.
    pub fn current_user(&self) -> Arc<str> {
        self.users.borrow().current_user.clone()
    }

    /// The OID of `current_user`.
    #[inline]
    pub fn user_oid(&self) -> Oid {
        self.users.borrow().user_oid
    }

    /// Whether the current user is a superuser.
    #[inline]
    pub fn is_superuser(&self) -> bool {
        self.users.borrow().is_superuser
    }
}

/// The state shared by the statements of all sessions.
pub struct SharedState {
    /// The storage engine: tables, indexes and transactions.
    pub engine: Arc<Engine>,
    /// The caches of the catalogs.
    pub catalog: Arc<Catalog>,
    /// The per-table modification counters.
    pub table_counters: TableCounters,
    /// The metrics of statements and transactions.
    pub metrics: StatementMetrics,
    /// The cluster's other instances, among which queries can be divided.
    pub peer_connections: std::sync::OnceLock<Arc<dyn redoubt_exec::columnar::ColumnarPeers>>,
    /// Checks the storage nodes' disks before a large job. It is not set in a program that has no data directory.
    pub disk_space_check: std::sync::OnceLock<DiskSpaceCheckFn>,
    /// The manager of the cluster's branches and of its past. It is not set on a branch, or without a data directory.
    pub branch_manager: std::sync::OnceLock<Arc<dyn crate::branches::BranchManager>>,
    /// The assignment of temporary schema numbers to sessions.
    pub(crate) temp_schema_numbers: TempSchemaNumberAllocator,
}

/// A callback that fails unless there is room for new pages that compress to the given number of bytes.
pub type DiskSpaceCheckFn = Box<dyn Fn(u64) -> Result<(), String> + Send + Sync>;

impl SharedState {
    /// Creates the shared state for an open engine.
    pub fn new(engine: Arc<Engine>, catalog: Arc<Catalog>) -> Arc<SharedState> {
        Arc::new(SharedState {
            engine,
            catalog,
            table_counters: TableCounters::default(),
            metrics: StatementMetrics::new(),
            peer_connections: Default::default(),
            disk_space_check: Default::default(),
            branch_manager: Default::default(),
            temp_schema_numbers: TempSchemaNumberAllocator::default(),
        })
    }
}
