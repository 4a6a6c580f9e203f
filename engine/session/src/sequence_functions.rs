//! `nextval`, `currval`, `lastval`, `setval`, and the functions behind the sequence views.

use crate::functions::session_functions;
use crate::session::Session;
use redoubt_access::sequence_list::ListedSequence;
use redoubt_access::{Heap, SequenceRow};
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::rows::PgSequence;
use redoubt_catalog::{CatalogState, RelKind, Relation};
use redoubt_commands::sequence::{ReservedValues, reserve_values};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, CallContext, Datum, Oid, RecordValue, ScalarFn, TupleDesc, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::object_names::cannot_open_error;
use redoubt_statement::open::LockedRelation;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{LockMode, log_current_timestamp_record, log_timestamp_record_unless_recent};
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;
use std::sync::{Arc, LazyLock};

/// The sequence functions, by C symbol.
pub(crate) const BUILTINS: &[(&str, ScalarFn)] = session_functions! {
    "nextval_oid"(&Session): nextval;
    "currval_oid"(&Session): currval;
    "lastval"(&Session): lastval;
    "setval_oid"(&Session): setval;
    "setval3_oid"(&Session): setval;
    "pg_sequence_last_value": last_value;
    "pg_get_sequence_data": sequence_data;
    "pg_sequence_parameters": pg_sequence_parameters;
};

/// After this many records for one sequence, a transaction's further records cover several values each. That costs one
/// more record at its end.
const RECORDS_BEFORE_LOGGING_AHEAD: u8 = 4;

/// The sequences that `nextval` has locked, and opened, since the last transaction ended or subtransaction aborted.
#[derive(Default)]
pub(crate) struct OpenSequences(FxHashMap<Oid, OpenSequence>);

struct OpenSequence {
    relation: LockedRelation,
    heap: Arc<Heap>,
    /// The state of the catalogs in which `relation` was read.
    catalog_state: Option<CatalogState>,
    /// The user who was last found to have the privileges for `nextval`, and the state of the catalogs at that check.
    permitted: Option<(Oid, CatalogState)>,
    record_count: u8,
}

impl OpenSequence {
    fn close(self, session: &Session, may_wait: bool) {
        if self.record_count > RECORDS_BEFORE_LOGGING_AHEAD
            && let Some(lsn) = self.heap.log_current_sequence_row(may_wait)
        {
            session.info.backend.record_nontransactional_change(lsn);
        }
    }

    fn reserve_values(&mut self, session: &Session, env: &StatementEnv<'_>) -> PgResult<ReservedValues> {
        let definition = sequence_definition(&self.relation)?;
        let mut taken = None;
        let mut reserve = |row| Ok(taken.insert(reserve_values(row, definition, &self.relation.name)?).row);
        match self.heap.advance_sequence_unlogged(definition.seqincrement, |row| reserve(row).ok()) {
            Some(lsn) => env.session_info.backend.record_nontransactional_change(lsn),
            None => {
                self.record_count = self.record_count.saturating_add(1);
                let kind = match self.record_count > RECORDS_BEFORE_LOGGING_AHEAD {
                    true => SequenceUpdate::AdvanceAndLogAhead,
                    false => SequenceUpdate::Advance,
                };
                update_sequence_row(session, env, (&self.relation, &self.heap), kind, reserve)?;
            }
        }
        Ok(taken.expect("a change of the row says what it took"))
    }
}

impl Session {
    /// Gives back the values that were logged ahead and are not used. Must be called before locks are released.
    #[inline]
    pub(crate) fn close_sequences(&self, may_wait: bool) {
        let open = &mut self.open_sequences.borrow_mut().0;
        if !open.is_empty() {
            open.drain().for_each(|(_, sequence)| sequence.close(self, may_wait));
        }
    }
}

fn nextval(
    session: &Session,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    // For an identity column's sequence, the call has a second argument that SQL cannot supply, and no privilege is
    // needed.
    let needs_privilege = args.len() == 1;
    let user = env.catalog.state().map(|state| (env.session_info.user_oid(), state));
    let all = &mut session.open_sequences.borrow_mut().0;
    let is_current = |open: &&mut OpenSequence| {
        open.catalog_state.is_some()
            && open.catalog_state == env.scope.catalog().state()
            && (!needs_privilege || user.is_some() && open.permitted == user)
    };
    let open = match all.get_mut(&oid).filter(is_current) {
        Some(open) => {
            check_not_read_only(env, &open.relation, "nextval()")?;
            open
        }
        None => {
            let mut open = open_for_nextval(env, oid, needs_privilege)?;
            open.permitted = user.filter(|_| needs_privilege);
            match all.remove(&oid) {
                Some(old) if Arc::ptr_eq(&old.heap, &open.heap) => open.record_count = old.record_count,
                // The old storage is used again if the change of the sequence is rolled back.
                Some(old) => old.close(session, true),
                None => {}
            }
            all.entry(oid).or_insert(open)
        }
    };
    let mut used = session.sequences.borrow_mut();
    let known = used.cached_state_mut(oid, open.relation.node);
    if known.last_used_value != known.last_reserved_value {
        known.last_used_value += known.increment;
    } else {
        let taken = open.reserve_values(session, env)?;
        known.last_used_value = taken.first_value;
        known.last_reserved_value = taken.last_value;
        known.increment = sequence_definition(&open.relation)?.seqincrement;
    }
    let value = known.last_used_value;
    known.current_value = Some(value);
    used.last_used_sequence = Some(oid);
    Ok(Datum::Int8(value))
}

fn open_for_nextval(env: &StatementEnv<'_>, oid: Oid, needs_privilege: bool) -> PgResult<OpenSequence> {
    let sequence = open_sequence(env, oid)?;
    if needs_privilege {
        check_privileges(env, &sequence, Privileges::USAGE.union(Privileges::UPDATE))?;
    }
    check_not_read_only(env, &sequence, "nextval()")?;
    let relation = env.scope.open_relation(oid, LockMode::RowExclusive)?;
    let (heap, catalog_state) = (open_heap_for_change(env, &relation)?, env.scope.catalog().state());
    Ok(OpenSequence { relation, heap, catalog_state, permitted: None, record_count: 0 })
}

fn currval(
    session: &Session,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let sequence = open_sequence(env, args[0].as_oid()?)?;
    check_privileges(env, &sequence, Privileges::SELECT.union(Privileges::USAGE))?;
    let current = session.sequences.borrow_mut().cached_state_mut(sequence.oid, sequence.node).current_value;
    current.map(Datum::Int8).ok_or_else(|| {
        not_yet_defined_error(format!(
            "currval of sequence \"{}\" is not yet defined in this session",
            sequence.name
        ))
    })
}

fn lastval(session: &Session, env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    let undefined = || not_yet_defined_error("lastval is not yet defined in this session".into());
    let last = session.sequences.borrow().last_used_sequence.ok_or_else(undefined)?;
    let sequence = env.catalog.relation_by_oid(last)?.ok_or_else(undefined)?;
    check_privileges(env, &sequence, Privileges::SELECT.union(Privileges::USAGE))?;
    let current = session.sequences.borrow_mut().cached_state_mut(last, sequence.node).current_value;
    current.map(Datum::Int8).ok_or_else(undefined)
}

/// `setval`. The optional third argument specifies whether the value counts as already returned.
fn setval(session: &Session, env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let sequence = open_sequence(env, args[0].as_oid()?)?;
    let value = args[1].as_int8()?;
    let is_called = args.get(2).map_or(Ok(true), Datum::as_bool)?;
    check_privileges(env, &sequence, Privileges::UPDATE)?;
    check_not_read_only(env, &sequence, "setval()")?;
    let sequence = env.scope.open_relation(sequence.oid, LockMode::RowExclusive)?;
    let definition = sequence_definition(&sequence)?;
    let mut used = session.sequences.borrow_mut();
    let known = used.cached_state_mut(sequence.oid, sequence.node);
    if !(definition.seqmin..=definition.seqmax).contains(&value) {
        let (low, high) = (definition.seqmin, definition.seqmax);
        return Err(PgError::new(
            code::NUMERIC_VALUE_OUT_OF_RANGE,
            format!(
                "setval: value {value} is out of bounds for sequence \"{}\" ({low}..{high})",
                sequence.name
            ),
        ));
    }
    let heap = open_heap_for_change(env, &sequence)?;
    update_sequence_row(session, env, (&sequence, &heap), SequenceUpdate::Set, |_| {
        Ok(SequenceRow { last_value: value, log_cnt: 0, is_called })
    })?;
    if is_called {
        known.current_value = Some(value);
    }
    known.last_used_value = value;
    known.last_reserved_value = value;
    Ok(Datum::Int8(value))
}

/// Returns the value for `pg_sequences.last_value`, which is NULL before the first `nextval`.
fn last_value(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let sequence = open_sequence(env, args[0].as_oid()?)?;
    let privileges = Privileges::SELECT.union(Privileges::USAGE);
    if Behavior::UnreadableSequencesGiveNull.is_enabled() && !is_readable(env, &sequence, privileges)? {
        return Ok(Datum::Null);
    }
    check_privileges(env, &sequence, privileges)?;
    let Some(sequence) = env.scope.try_open_relation(sequence.oid, LockMode::RowExclusive)? else {
        return Ok(Datum::Null);
    };
    let row = read_row(env, &sequence)?;
    Ok(if row.is_called { Datum::Int8(row.last_value) } else { Datum::Null })
}

/// `pg_get_sequence_data`. `pg_dump` calls it for all sequences at once, so a sequence that is dropped or not readable
/// gives NULL rather than an error.
fn sequence_data(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    let (last_value, is_called) = match env.scope.try_open_relation(oid, LockMode::AccessShare)? {
        Some(sequence)
            if sequence.kind == RelKind::Sequence && is_readable(env, &sequence, Privileges::SELECT)? =>
        {
            let row = read_row(env, &sequence)?;
            (Datum::Int8(row.last_value), Datum::Bool(row.is_called))
        }
        _ => (Datum::Null, Datum::Null),
    };
    Ok(crate::functions::make_record([
        ("last_value", types::INT8, last_value),
        ("is_called", types::BOOL, is_called),
    ]))
}

fn is_readable(env: &StatementEnv<'_>, sequence: &Relation, any_of: Privileges) -> PgResult<bool> {
    let held = env.catalog.privileges_on_relation(env.session_info.user_oid(), sequence)?;
    Ok(!held.intersection(any_of).is_empty()
        && (!sequence.persistence.is_temporary()
            || env.scope.session_temp_schema() == Some(sequence.namespace)))
}

static PARAMETERS_TUPLE_DESC: LazyLock<TupleDesc> = LazyLock::new(|| {
    let column = |(name, type_oid)| Attribute::new(name, type_oid);
    let columns = [
        ("start_value", types::INT8),
        ("minimum_value", types::INT8),
        ("maximum_value", types::INT8),
        ("increment", types::INT8),
        ("cycle_option", types::BOOL),
        ("cache_size", types::INT8),
        ("data_type", types::OID),
    ];
    TupleDesc::new(columns.map(column).to_vec())
});

fn pg_sequence_parameters(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let sequence = open_sequence(env, args[0].as_oid()?)?;
    let any = Privileges::SELECT.union(Privileges::UPDATE).union(Privileges::USAGE);
    check_privileges(env, &sequence, any)?;
    let row = sequence_definition(&sequence)?;
    Ok(Datum::Record(Arc::new(RecordValue {
        type_oid: types::RECORD,
        desc: PARAMETERS_TUPLE_DESC.clone(),
        fields: vec![
            Datum::Int8(row.seqstart),
            Datum::Int8(row.seqmin),
            Datum::Int8(row.seqmax),
            Datum::Int8(row.seqincrement),
            Datum::Bool(row.seqcycle),
            Datum::Int8(row.seqcache),
            Datum::Oid(row.seqtypid),
        ]
        .into(),
    })))
}

fn open_sequence(env: &StatementEnv<'_>, oid: Oid) -> PgResult<Arc<Relation>> {
    let relation =
        env.look_up_with_latest_catalog_fallback(|catalog| catalog.relation_by_oid(oid))?.ok_or_else(
            || PgError::new(code::UNDEFINED_TABLE, format!("could not open relation with OID {oid}")),
        )?;
    if relation.kind != RelKind::Sequence {
        return Err(cannot_open_error(&relation.name, relation.kind, "is not a sequence"));
    }
    Ok(relation)
}

fn sequence_definition(sequence: &Relation) -> PgResult<&PgSequence> {
    let missing = || PgError::internal(format!("cache lookup failed for sequence {}", sequence.oid));
    sequence.sequence.as_ref().ok_or_else(missing)
}

/// Checks that the current user has at least one of `privileges` on the sequence.
fn check_privileges(env: &StatementEnv<'_>, sequence: &Relation, privileges: Privileges) -> PgResult<()> {
    if env.session_info.is_superuser() {
        return Ok(());
    }
    let held = env.catalog.privileges_on_relation(env.session_info.user_oid(), sequence)?;
    if held.intersection(privileges).is_empty() {
        let message = format!("permission denied for sequence {}", sequence.name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

fn check_not_read_only(env: &StatementEnv<'_>, sequence: &Relation, what: &str) -> PgResult<()> {
    if env.tx.settings.bool(Parameter::TransactionReadOnly) && !sequence.class.relpersistence.is_temporary() {
        let message = format!("cannot execute {what} in a read-only transaction");
        return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SequenceUpdate {
    Advance,
    /// Like `Advance`, but the record also covers the next values.
    AdvanceAndLogAhead,
    Set,
}

fn open_heap_for_change(env: &StatementEnv<'_>, sequence: &LockedRelation) -> PgResult<Arc<Heap>> {
    env.scope.check_may_act_on_temp(sequence, "access")?;
    env.scope.open_heap(sequence)
}

/// Updates the sequence's row in place. The update is immediately visible to all sessions, and is not rolled back with
/// the transaction.
fn update_sequence_row(
    session: &Session,
    env: &StatementEnv<'_>,
    (sequence, heap): (&Relation, &Heap),
    kind: SequenceUpdate,
    make: impl FnOnce(SequenceRow) -> PgResult<SequenceRow>,
) -> PgResult<()> {
    session.instance.recover_sequences()?;
    session.txns().space().pool().throttle()?;
    let prelogged = &session.instance.prelogged_sequences;
    let entry = ListedSequence {
        node: sequence.node,
        table: heap.table_id(),
        increment: sequence_definition(sequence)?.seqincrement,
    };
    match kind {
        _ if sequence.persistence.is_temporary() => {}
        SequenceUpdate::Advance | SequenceUpdate::AdvanceAndLogAhead => {
            log_timestamp_record_unless_recent(session.txns().space())?
        }
        SequenceUpdate::Set => log_current_timestamp_record(session.txns().space())?,
    }
    let mut reservation = None;
    let ahead_by_increment = (kind == SequenceUpdate::AdvanceAndLogAhead).then_some(entry.increment);
    let mut lsn = heap.change_sequence_row(ahead_by_increment, |old| {
        let new = make(old)?;
        reservation =
            prelogged.reservation_for_change(entry, (kind != SequenceUpdate::Set).then_some(old), new);
        Ok(new)
    })?;
    match reservation {
        _ if sequence.persistence.is_temporary() => return Ok(()),
        Some(number) => lsn = prelogged.required_durable_lsn(entry.node, number, lsn),
        None if kind != SequenceUpdate::Set => {
            session.sequence_wait_tracker.borrow_mut().last_used_sequence =
                Some((entry, env.session_info.backend.local_xid()))
        }
        None => {}
    }
    env.session_info.backend.record_nontransactional_change(lsn);
    Ok(())
}

fn read_row(env: &StatementEnv<'_>, sequence: &LockedRelation) -> PgResult<SequenceRow> {
    let row = env.scope.open_heap(sequence)?.read_sequence_row()?;
    row.ok_or_else(|| PgError::data_corrupted(format!("sequence \"{}\" has no row", sequence.name)))
}

fn not_yet_defined_error(message: String) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
