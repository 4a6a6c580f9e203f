//! Replication origins, in which a tool that applies another database's changes stores its progress.
//!
//! Progress is stored in the same way as for subscriptions, and advances atomically with the commit of the rows. Origin
//! IDs are below [`FIRST_NORMAL_OID`], so they cannot collide with subscription OIDs, which start there.

use crate::functions::{FunctionTable, session_functions};
use crate::session::Session;
use parking_lot::Mutex;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::index_oids::REPLICATION_ORIGIN_NAME;
use redoubt_catalog::rows::{CatalogRow, PgReplicationOrigin};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_txn::{CommitOrigin, LockMode, LockTag, LockWait};
use redoubt_version::{Behavior, FIRST_NORMAL_OID};
use rustc_hash::FxHashMap;
use std::sync::Arc;

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_replication_origin_create"(&Session): |session, _, _, args| session.create_origin(&args[0]);
    "pg_replication_origin_drop"(&Session): |session, _, _, args| session.drop_origin(&args[0]);
    "pg_replication_origin_oid"(&Session): |session, _, _, args| Ok(session.find_origin(&args[0])?.map_or(Datum::Null, Datum::Oid));
    "pg_replication_origin_advance"(&Session): |session, _, _, args| session.advance_origin(&args[0], lsn_argument(&args[1])?);
    "pg_replication_origin_progress"(&Session): |session, _, _, args| session.origin_progress(Some(&args[0]));
    "pg_replication_origin_session_setup"(&Session): |session, _, _, args| session.set_up_replication_origin(&args[0]);
    "pg_replication_origin_session_is_setup"(&Session): |session, _, _, _| Ok(Datum::Bool(session.replication_origin.borrow().is_some()));
    "pg_replication_origin_session_progress"(&Session): |session, _, _, _| session.origin_progress(None);
    "pg_replication_origin_session_reset"(&Session): |session, env, _, _| session.replication_origin.take().inspect(|_| env.session_info.backend.set_replication_origin(CommitOrigin::default())).map(|_| Datum::Void).ok_or_else(no_origin_set_up_error);
    "pg_replication_origin_xact_setup"(&Session): |session, _, _, args| session.set_remote_commit(lsn_argument(&args[0])?, Some(timestamp_argument_us(&args[1])?)).ok_or_else(no_origin_set_up_error);
    "pg_replication_origin_xact_reset"(&Session): |session, _, _, _| Ok(session.set_remote_commit(0, None).unwrap_or(Datum::Void));
};

/// The replication origins that sessions have selected with `pg_replication_origin_session_setup`, each with its
/// session's process ID.
pub(crate) type ActiveOrigins = Mutex<FxHashMap<Oid, i32>>;

/// The replication origin that a session has set up for its exclusive use.
pub(crate) struct SessionOrigin {
    active_origins: Arc<ActiveOrigins>,
    id: Oid,
    /// The LSN on the remote server to which the next commit advances the replication origin.
    remote_lsn: u64,
}

impl Drop for SessionOrigin {
    fn drop(&mut self) {
        self.active_origins.lock().remove(&self.id);
    }
}

impl Session {
    /// Advances the session's replication origin before a commit, if the transaction has written data.
    pub(crate) fn record_origin_progress(&self) -> PgResult<()> {
        let Some((id, remote_lsn)) = self.pending_origin_progress()? else { return Ok(()) };
        self.lock_origin(id)?;
        self.tx().txn().advance_replication_origin(id, remote_lsn)
    }

    /// Rejects PREPARE TRANSACTION if the transaction would advance a replication origin, because an origin can track
    /// only one transaction whose outcome is not yet known.
    pub(crate) fn check_no_origin_progress(&self) -> PgResult<()> {
        self.pending_origin_progress()?.map_or(Ok(()), |_| {
            Err(PgError::unsupported("PREPARE of a transaction that moves a replication origin"))
        })
    }

    fn pending_origin_progress(&self) -> PgResult<Option<(Oid, u64)>> {
        let Some(SessionOrigin { id, remote_lsn, .. }) = *self.replication_origin.borrow() else {
            return Ok(None);
        };
        let moves = self.info.backend.top_xid().is_some() && remote_lsn > self.txns().origin_progress(id)?;
        Ok(moves.then_some((id, remote_lsn)))
    }

    fn find_origin(&self, name: &Datum) -> PgResult<Option<Oid>> {
        let rows: Vec<PgReplicationOrigin> = StatementScope::with_latest_snapshot(self.tx())?
            .catalog()
            .probe(REPLICATION_ORIGIN_NAME, std::slice::from_ref(name))?;
        Ok(rows.first().map(|row| row.roident))
    }

    fn origin_named(&self, name: &Datum) -> PgResult<Oid> {
        let message = format!("replication origin \"{}\" does not exist", name.as_str()?);
        self.find_origin(name)?.ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, message))
    }

    /// Locks a replication origin until the transaction ends. Locking ID 0 serializes the allocation of new origin IDs.
    fn lock_origin(&self, object: Oid) -> PgResult<()> {
        if self.in_recovery() {
            return Err(PgError::new(
                code::READ_ONLY_SQL_TRANSACTION,
                "cannot manipulate replication origins during recovery",
            ));
        }
        let tag = LockTag::Object { database: 0, class: PgReplicationOrigin::CATALOG.oid, object, sub: 0 };
        self.tx().txn().lock(tag, LockMode::Exclusive, LockWait::Block).map(drop)
    }

    /// Locks a replication origin by name, and fails if a session has selected it with
    /// `pg_replication_origin_session_setup`.
    fn lock_unused_origin(&self, name: &Datum) -> PgResult<Oid> {
        let mut id = 0;
        // The origin may be dropped and recreated during the lock wait.
        while let found = self.origin_named(name)?
            && found != id
        {
            id = found;
            self.lock_origin(id)?;
        }
        let Some(pid) = self.instance.active_origins.lock().get(&id).copied() else { return Ok(id) };
        Err(PgError::new(
            code::OBJECT_IN_USE,
            format!("replication origin with ID {id} is already active for PID {pid}"),
        ))
    }

    fn create_origin(&self, name: &Datum) -> PgResult<Datum> {
        let name = name.as_str()?;
        let is_option = ["any", "none"].iter().any(|word| word.eq_ignore_ascii_case(name));
        if name.starts_with("pg_") || is_option && Behavior::OriginFilter.is_enabled() {
            return Err(PgError::new(
                code::RESERVED_NAME,
                format!("replication origin name \"{name}\" is reserved"),
            )
            .detail(Behavior::OriginFilter.select_if_enabled(
                "Origin names \"any\", \"none\", and names starting with \"pg_\" are reserved.",
                "Origin names starting with \"pg_\" are reserved.",
            )));
        }
        self.lock_origin(0)?;
        let scope = StatementScope::with_latest_snapshot(self.tx())?;
        let taken = scope.catalog().scan::<PgReplicationOrigin>()?;
        let free = (1..FIRST_NORMAL_OID).find(|id| taken.iter().all(|row| row.roident != *id));
        let roident = free.ok_or_else(|| {
            PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "could not find free replication origin ID")
        })?;
        Ddl::new(scope.store(), &scope.search_path)
            .insert(&PgReplicationOrigin { roident, roname: name.into() })?;
        // Reset the progress, because a dropped origin may have had the same ID.
        self.txns().set_origin_progress(roident, 0).map(|()| Datum::Oid(roident))
    }

    fn drop_origin(&self, name: &Datum) -> PgResult<Datum> {
        self.lock_unused_origin(name)?;
        let scope = StatementScope::with_latest_snapshot(self.tx())?;
        Ddl::new(scope.store(), &scope.search_path)
            .remove_all::<PgReplicationOrigin>(REPLICATION_ORIGIN_NAME, std::slice::from_ref(name))?;
        Ok(Datum::Void)
    }

    /// Implements `pg_replication_origin_advance`, which a rollback does not undo.
    fn advance_origin(&self, name: &Datum, remote_lsn: u64) -> PgResult<Datum> {
        self.txns().set_origin_progress(self.lock_unused_origin(name)?, remote_lsn).map(|()| Datum::Void)
    }

    /// Returns the progress of the named replication origin, or of the session's replication origin if `name` is
    /// `None`.
    fn origin_progress(&self, name: Option<&Datum>) -> PgResult<Datum> {
        if self.in_recovery() {
            return Err(PgError::unsupported("a replication origin's progress on a reader"));
        }
        let own = || {
            self.replication_origin
                .borrow()
                .as_ref()
                .map(|origin| origin.id)
                .ok_or_else(no_origin_set_up_error)
        };
        let remote_lsn =
            self.txns().origin_progress(name.map_or_else(own, |name| self.origin_named(name))?)?;
        // The result must be durable, because the caller may tell its source to discard earlier changes.
        self.info.backend.record_acknowledged_lsn(self.txns().last_commit_lsn());
        Ok(if remote_lsn == 0 { Datum::Null } else { Datum::Lsn(remote_lsn) })
    }

    fn set_up_replication_origin(&self, name: &Datum) -> PgResult<Datum> {
        if self.replication_origin.borrow().is_some() {
            return Err(PgError::new(
                code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "cannot setup replication origin when one is already setup",
            ));
        }
        let (id, active_origins) = (self.lock_unused_origin(name)?, self.instance.active_origins.clone());
        active_origins.lock().insert(id, self.process_id());
        self.replication_origin.replace(Some(SessionOrigin { active_origins, id, remote_lsn: 0 }));
        self.info.backend.set_replication_origin(CommitOrigin { id, time_us: None });
        Ok(Datum::Void)
    }

    /// Records the LSN and time of the remote commit that is being applied. Returns `None` if the session has not
    /// selected a replication origin.
    fn set_remote_commit(&self, remote_lsn: u64, time_us: Option<i64>) -> Option<Datum> {
        self.replication_origin.borrow_mut().as_mut()?.remote_lsn = remote_lsn;
        self.info
            .backend
            .set_replication_origin(CommitOrigin { time_us, ..self.info.backend.replication_origin() });
        Some(Datum::Void)
    }
}

fn lsn_argument(value: &Datum) -> PgResult<u64> {
    if let Datum::Lsn(lsn) = value { Ok(*lsn) } else { Err(value.type_mismatch_error("pg_lsn")) }
}

fn timestamp_argument_us(value: &Datum) -> PgResult<i64> {
    if let Datum::TimestampTz(time_us) = value {
        Ok(*time_us)
    } else {
        Err(value.type_mismatch_error("timestamptz"))
    }
}

fn no_origin_set_up_error() -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "no replication origin is configured")
}
