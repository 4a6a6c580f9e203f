//! `nextval`, `currval`, `lastval`, `setval`, and the functions behind the sequence views.

use crate::functions::session_functions;
use crate::session::Session;
use redoubt_access::FetchBuf;
use redoubt_access::sequence_list::ListedSequence;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::rows::PgSequence;
use redoubt_catalog::{RelKind, Relation};
use redoubt_commands::sequence::{MAX_ROW_BYTES, SEQUENCE_ROW_TID, SequenceRow, reserve_values};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, CallContext, Datum, Oid, RecordValue, ScalarFn, TupleDesc, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::object_names::cannot_open_error;
use redoubt_statement::open::LockedRelation;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{LockMode, log_current_timestamp_record, log_timestamp_record_unless_recent};
use redoubt_version::Behavior;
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

fn nextval(
    session: &Session,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let sequence = open_sequence(env, args[0].as_oid()?)?;
    // For an identity column's sequence, the call has a second argument that SQL cannot supply, and no privilege is
    // needed.
    if args.len() == 1 {
        check_privileges(env, &sequence, Privileges::USAGE.union(Privileges::UPDATE))?;
    }
    check_not_read_only(env, &sequence, "nextval()")?;
    let sequence = env.scope.open_relation(sequence.oid, LockMode::RowExclusive)?;
    let definition = sequence_definition(&sequence)?;
    let mut used = session.sequences.borrow_mut();
    let known = used.cached_state_mut(sequence.oid, sequence.node);
    let value = if known.last_used_value != known.last_reserved_value {
        known.last_used_value += known.increment;
        known.last_used_value
    } else {
        let mut taken = None;
        update_sequence_row(session, env, &sequence, SequenceUpdate::Advance, |row| {
            let new = reserve_values(row, definition, &sequence.name)?;
            taken = Some(new);
            Ok(new.row)
        })?;
        let taken = taken.expect("a change of the row says what it took");
        known.last_used_value = taken.first_value;
        known.last_reserved_value = taken.last_value;
        known.increment = definition.seqincrement;
        taken.first_value
    };
    known.current_value = Some(value);
    used.last_used_sequence = Some(sequence.oid);
    Ok(Datum::Int8(value))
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
    update_sequence_row(session, env, &sequence, SequenceUpdate::Set, |_| {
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
    Set,
}

/// Updates the sequence's row in place. The update is immediately visible to all sessions, and is not rolled back with
/// the transaction.
fn update_sequence_row(
    session: &Session,
    env: &StatementEnv<'_>,
    sequence: &LockedRelation,
    kind: SequenceUpdate,
    make: impl FnOnce(SequenceRow) -> PgResult<SequenceRow>,
) -> PgResult<()> {
    env.scope.check_may_act_on_temp(sequence, "access")?;
    session.instance.recover_sequences()?;
    session.txns().space().pool().throttle()?;
    let (heap, logged_ahead) = (env.scope.open_heap(sequence)?, &session.instance.prelogged_sequences);
    let entry = ListedSequence {
        node: sequence.node,
        table: heap.table_id(),
        increment: sequence_definition(sequence)?.seqincrement,
    };
    match kind {
        _ if sequence.persistence.is_temporary() => {}
        SequenceUpdate::Advance => log_timestamp_record_unless_recent(session.txns().space())?,
        SequenceUpdate::Set => log_current_timestamp_record(session.txns().space())?,
    }
    let mut reservation = None;
    let changed = heap.modify_in_place(SEQUENCE_ROW_TID, MAX_ROW_BYTES, |old| {
        let old = SequenceRow::read(old)?;
        let new = make(old)?;
        reservation =
            logged_ahead.reservation_for_change(entry, (kind == SequenceUpdate::Advance).then_some(old), new);
        new.to_tuple().map(Some)
    })?;
    let mut lsn = changed.expect("the row is always written");
    match reservation {
        _ if sequence.persistence.is_temporary() => return Ok(()),
        Some(number) => lsn = logged_ahead.required_durable_lsn(entry.node, number, lsn),
        None if kind == SequenceUpdate::Advance => {
            session.sequence_wait_tracker.borrow_mut().last_used_sequence =
                Some((entry, env.session_info.backend.local_xid()))
        }
        None => {}
    }
    env.session_info.backend.record_nontransactional_change(lsn);
    Ok(())
}

fn read_row(env: &StatementEnv<'_>, sequence: &LockedRelation) -> PgResult<SequenceRow> {
    let mut found = FetchBuf::default();
    if !env.scope.open_heap(sequence)?.fetch_ignoring_visibility(SEQUENCE_ROW_TID, &mut found)? {
        let message = format!("sequence \"{}\" has no row", sequence.name);
        return Err(PgError::data_corrupted(message));
    }
    SequenceRow::read(found.tuple())
}

fn not_yet_defined_error(message: String) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
