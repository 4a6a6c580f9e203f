//! What is fixed while a statement runs: the server, the database and the user.

use crate::measures::Measures;
use crate::statistics::counters::TableCounters;
use crate::temporary::TemporaryNumbers;
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_functions::Oid;
use redoubt_txn::Backend;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// What functions may know about the session: fixed while a statement runs.
pub struct SessionFacts {
    /// Shared state.
    pub shared: Arc<Shared>,
    /// The engine's transaction manager, with a reference count for this session.
    pub txns: redoubt_txn::TxnManager,
    /// The transaction layer's view of the connection.
    pub backend: Arc<Backend>,
    /// `pg_database.oid` of the database.
    pub database: Oid,
    /// Its name.
    pub database_name: Arc<str>,
    /// OID of the user that connected.
    pub login_oid: Oid,
    /// That one was a superuser then.
    pub login_superuser: bool,
    /// Whose privileges count.
    pub users: RefCell<Users>,
    /// Address and port the client connects from.
    pub client_address: Option<(IpAddr, u16)>,
    /// Address and port it was accepted on.
    pub server_address: Option<(IpAddr, u16)>,
    /// `SYSTEM_USER`: the authentication method and the identity that it proved.
    pub system_user: Option<String>,
    /// How the connection is encrypted, if it is.
    pub encryption: Option<Box<EncryptionFacts>>,
    /// Start of the transaction, microseconds since 2000-01-01 UTC.
    pub transaction_timestamp_us: Cell<i64>,
    /// Arrival of the statement.
    pub statement_timestamp_us: i64,
}

/// What `pg_stat_ssl` and `sslinfo` show of an encrypted connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionFacts {
    /// The protocol's version.
    pub version: String,
    /// The cipher suite's name.
    pub cipher: String,
    /// The subject and the issuer of the client's certificate, if it has shown one.
    pub certificate: Option<[String; 2]>,
    /// Its serial number, most significant byte first.
    pub serial: Option<Vec<u8>>,
    /// The attributes of its subject and of its issuer: short names and values.
    pub attributes: [Vec<(String, String)>; 2],
    /// Its extensions: name, value, and whether it is critical.
    pub extensions: Vec<(String, String, bool)>,
}

/// Whom the session acts for. Functions that run as their owners change it while their callers run.
#[derive(Clone, PartialEq, Eq)]
pub struct Users {
    /// Who connected, or what SET SESSION AUTHORIZATION has made of it.
    pub session_user: Arc<str>,
    /// Its OID.
    pub session_user_oid: Oid,
    /// The current user, whose privileges count: the session's, or the role that SET ROLE has chosen.
    pub current_user: Arc<str>,
    /// Its OID.
    pub user_oid: Oid,
    /// It is a superuser.
    pub superuser: bool,
}

impl Users {
    /// Those of a new session.
    pub fn at_login(name: Arc<str>, oid: Oid, superuser: bool) -> Users {
        Users {
            session_user: name.clone(),
            session_user_oid: oid,
            current_user: name,
            user_oid: oid,
            superuser,
        }
    }
}

impl SessionFacts {
    /// `session_user`.
    pub fn session_user(&self) -> Arc<str> {
        self.users.borrow().session_user.clone()
    }

    /// The OID of `session_user`.
    pub fn session_user_oid(&self) -> Oid {
        self.users.borrow().session_user_oid
    }

    /// `current_user`, whose privileges count.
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
    pub fn superuser(&self) -> bool {
        self.users.borrow().superuser
    }
}

/// What the statements of all sessions share.
pub struct Shared {
    /// Tables, indexes and transactions.
    pub engine: Arc<Engine>,
    /// The caches of the catalogs.
    pub catalog: Arc<Catalog>,
    /// How much tables have changed.
    pub counters: TableCounters,
    /// The metrics of statements and transactions.
    pub measures: Measures,
    /// The other instances of a cluster, for queries that are divided.
    pub peers: std::sync::OnceLock<Arc<redoubt_columnar::Peers>>,
    /// Who has which temporary schema.
    pub(crate) temporary_numbers: TemporaryNumbers,
}

impl Shared {
    /// Over an open engine.
    pub fn new(engine: Arc<Engine>, catalog: Arc<Catalog>) -> Arc<Shared> {
        Arc::new(Shared {
            engine,
            catalog,
            counters: TableCounters::default(),
            measures: Measures::new(),
            peers: Default::default(),
            temporary_numbers: TemporaryNumbers::default(),
        })
    }
}
