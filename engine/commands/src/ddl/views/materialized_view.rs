//! Materialized views: a view's query and a table with the rows that it had when it was last refreshed
//! (PostgreSQL's src/backend/commands/matview.c).

use super::view::{lock_referenced, uses_temporary};
use crate::ddl::index_builds::index_build::{Fill, fill_index};
use crate::ddl::objects::lookup::{check_may_maintain, lock_existing};
use crate::ddl::place_for_relation;
use crate::ddl::tables::alter_table::current;
use crate::ddl::tables::create_table_as::{Explained, fill_from, new_columns, relation_is_there};
use crate::ddl::tables::rewrite::{evaluate, rebuild_indexes};
use crate::ddl::tables::row_check::qualified;
use crate::ddl::tables::storage_options::table_options;
use crate::ddl::tables::truncate::{check_storage_not_in_use, empty};
use redoubt_access::{Direction, Heap, HeapScan, Liveness, form_tuple};
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{Params, analyze_statement, references_of, references_of_query};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, NewRelation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{Changes, Relations, TupleStore};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{CreateTableAs, CreateTableAsSource, DmlStatement, ObjectName};
use redoubt_statement::run::Planned;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{read_expression, store_view, with_analysis};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{Isolation, LockMode, LockWait, Txn, Write};
use redoubt_version::Behavior;
use std::sync::Arc;

/// CREATE MATERIALIZED VIEW; gives the command tag.
pub(crate) fn create_materialized_view(
    tx: Transaction<'_>,
    create: &CreateTableAs,
    explained: Option<&mut Explained>,
) -> PgResult<String> {
    const TAG: &str = "CREATE MATERIALIZED VIEW";
    let into = &create.into;
    if relation_is_there(tx, create)? {
        return Ok(TAG.into());
    }
    let CreateTableAsSource::Query(raw) = &create.source else {
        return Err(PgError::internal("a materialized view has a query"));
    };
    let dml = DmlStatement::Select(raw.clone());
    let query: Query = loop {
        let scope = StatementScope::current(tx)?;
        let analyze = || with_analysis(&scope, |context| analyze_statement(&dml, context));
        let Some((query, _)) = scope.analyze_unlocked(analyze)? else { continue };
        if !lock_referenced(&scope, &references_of_query(&query))? {
            break query;
        }
    };
    let scope = StatementScope::current(tx)?;
    let references = references_of_query(&query);
    scope.check_referenced_types(&references)?;
    if uses_temporary(&scope, &references)? {
        let message = "materialized views must not use temporary tables or views";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let shown: Vec<_> = query.target_list.iter().filter(|entry| !entry.junk).collect();
    let columns =
        new_columns(&into.columns, shown.iter().map(|entry| (entry.name.clone(), entry.expr.ty())))?;
    let names: Vec<Arc<str>> = columns.iter().map(|column| column.name.clone()).collect();
    let place = place_for_relation(&scope, &into.name, into.persistence)?;
    let mut relation = NewRelation::new('m', place.namespace, &*place.name, tx.facts.user_oid());
    relation.columns = columns;
    relation.method = crate::ddl::indexes::access_method::for_table(&scope, into.access_method.as_ref())?;
    relation.options = table_options(None, &into.options)?;
    let text = store_view(&scope, &query, &names)?;
    let ddl = Ddl::new(scope.store(), &scope.path);
    scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
    let view = ddl.create_relation(&relation)?;
    crate::ddl::tables::toast::settle(tx, view, &into.options, false)?;
    crate::ddl::databases::tablespace::place(tx, view, create.into.tablespace.as_ref())?;
    ddl.set_view_query(view, &text, &references)?;
    drop(scope);
    if !create.with_data {
        set_populated(tx, view, false)?;
        return Ok(TAG.into());
    }
    Ok(format!("SELECT {}", refill(tx, view, explained)?))
}

/// REFRESH MATERIALIZED VIEW.
pub fn refresh_materialized_view(
    tx: Transaction<'_>,
    name: &ObjectName,
    concurrently: bool,
    with_data: bool,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let view =
        lock_existing(tx, name, if concurrently { LockMode::Exclusive } else { LockMode::AccessExclusive })?;
    if view.kind != 'm' {
        let message = format!("\"{}\" is not a materialized view", view.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    let scope = StatementScope::current(tx)?;
    check_may_maintain(&scope, &view)?;
    check_storage_not_in_use(tx, &view, "REFRESH MATERIALIZED VIEW")?;
    drop(scope);
    if concurrently {
        check_concurrent_refresh(tx, &view, with_data)?;
        return tx.as_owner_of(view.oid, || replace_rows(tx, &view));
    }
    set_populated(tx, view.oid, with_data)?;
    if !with_data {
        return empty(tx, view.oid);
    }
    refill(tx, view.oid, None).map(|_| ())
}

/// Runs the query as the view's owner and puts its rows in the place of those that are there, which the query may still read.
/// The new rows are frozen: the old ones go with their storage, and older snapshots must not find the view empty.
fn refill(tx: Transaction<'_>, view: Oid, explained: Option<&mut Explained>) -> PgResult<u64> {
    tx.as_owner_of(view, || {
        let relation = current(tx, view)?;
        let planned = plan_of_view(tx, &relation)?;
        let scope = StatementScope::current(tx)?;
        let (old, heap, mut tuple) = (scope.open(view)?, scope.new_heap_for(view)?, Vec::new());
        let _reuse = redoubt_access::compression::Reuse::begin();
        let rows = fill_from(tx, view, &planned, &[], None, explained, &mut |row| {
            form_tuple(&relation.desc, row, &mut tuple)?;
            heap.insert_frozen(tx.txn(), &mut tuple, old.insert_options().appending()).map(drop)
        })?;
        tx.txn().note_write(relation.table_id(), Write::Table)?;
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.path).adopt_storage(view, heap.node())?;
        rebuild_indexes(tx, view)?;
        Ok(rows)
    })
}

fn check_concurrent_refresh(tx: Transaction<'_>, view: &Relation, with_data: bool) -> PgResult<()> {
    if !view.class.relispopulated {
        let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if !with_data {
        return Err(PgError::new(
            code::SYNTAX_ERROR,
            "CONCURRENTLY and WITH NO DATA options cannot be used together",
        ));
    }
    if has_key(tx, view)? {
        return Ok(());
    }
    let message = format!("cannot refresh materialized view \"{}\" concurrently", qualified(tx, view)?);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Create a unique index with no WHERE clause on one or more columns of the materialized view."))
}

/// Deletes all rows and inserts the query's, so that others go on reading the old ones meanwhile.
fn replace_rows(tx: Transaction<'_>, view: &Relation) -> PgResult<()> {
    let (planned, txn) = (plan_of_view(tx, view)?, tx.txn());
    let scope = StatementScope::current(tx)?;
    // The query's functions may read the view, so it stays as it is until the query has ended.
    let work = scope.storage().work;
    let mut new_rows = TupleStore::new(&work, view.desc.len());
    let count = fill_from(tx, view.oid, &planned, &[], None, None, &mut |row| {
        new_rows.push_row(&work, row.iter().cloned())
    })?;
    let table = scope.open(view.oid)?;
    let heap = &table.heap;
    // The lock keeps writers out, so these are all the living rows.
    let mut scan = HeapScan::new(heap.clone(), txn.latest_snapshot()?);
    let mut deleted = 0;
    if txn.isolation() != Isolation::ReadCommitted {
        refuse_unseen_refresh(heap, txn)?;
    }
    while let Some((tid, _)) = scan.next(Direction::Forward)? {
        tx.facts.backend.check_for_interrupts()?;
        heap.delete(txn, tid, LockWait::Block)?;
        deleted += 1;
    }
    let mut tuple = Vec::new();
    for at in 0..count as usize {
        tx.facts.backend.check_for_interrupts()?;
        form_tuple(&view.desc, new_rows.row(at)?, &mut tuple)?;
        heap.insert(txn, &mut tuple, table.insert_options())?;
    }
    txn.advance_command()?;
    tx.count_changes(view.oid, Changes::deleted(deleted));
    // The query may have dropped it.
    let view = current(tx, view.oid)?;
    if !has_key(tx, &view)? {
        let name = Behavior::LostRefreshKeyNamesView.choose(format!(" \"{}\"", view.name), String::new());
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("could not find suitable unique index on materialized view{name}"),
        ));
    }
    let indexes = scope.catalog().indexes_of(&view)?;
    let mut maintained = indexes.iter().filter(|index| index.row.indisready);
    match maintained.try_for_each(|index| fill_index(tx, view.oid, index.oid, Fill::Missing)) {
        Err(error) if error.code() == code::UNIQUE_VIOLATION => {
            Err(duplicate_row(tx, &view)?.unwrap_or(error))
        }
        // Filling an index looks for no predicate locks on its keys.
        result => result.and_then(|()| txn.note_write(view.table_id(), Write::Table)),
    }
}

fn duplicate_row(tx: Transaction<'_>, view: &Relation) -> PgResult<Option<PgError>> {
    let text = format!(
        "SELECT (v.*)::text FROM {} v WHERE v.* IS NOT NULL GROUP BY 1 HAVING count(*) > 1",
        qualified(tx, view)?
    );
    let Some(row) = crate::ddl::tables::row_check::query_latest(tx, &text, 1)?.pop() else { return Ok(None) };
    let message = format!(
        "new data for materialized view \"{}\" contains duplicate rows without any null columns",
        view.name
    );
    Ok(Some(PgError::new(code::CARDINALITY_VIOLATION, message).detail(format!("Row: {}", row[0].as_str()?))))
}

fn has_key(tx: Transaction<'_>, view: &Relation) -> PgResult<bool> {
    let indexes = StatementScope::current(tx)?.catalog().indexes_of(view)?;
    for index in indexes
        .iter()
        .filter(|index| index.row.indisunique && index.row.indisvalid && index.row.indexprs.is_none())
    {
        let Some(predicate) = &index.predicate else { return Ok(true) };
        let has_all_rows = tx.as_owner_of(view.oid, || {
            let scope = StatementScope::current(tx)?;
            is_always_true(&scope, &read_expression(&scope, predicate, view)?)
        })?;
        if has_all_rows {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the constant parts of an index's predicate make it true.
fn is_always_true(scope: &StatementScope<'_>, predicate: &Expr) -> PgResult<bool> {
    match predicate {
        Expr::And(parts) => parts.iter().try_fold(true, |all, part| Ok(all && is_always_true(scope, part)?)),
        Expr::Or(parts) => parts.iter().try_fold(false, |any, part| Ok(any || is_always_true(scope, part)?)),
        _ => Ok(references_of(predicate).columns.is_empty()
            && matches!(evaluate(scope, predicate)?, Datum::Bool(true))),
    }
}

fn plan_of_view(tx: Transaction<'_>, view: &Relation) -> PgResult<Planned> {
    let dml = redoubt_sql::parse_stored_query(view.view_definition().unwrap_or_default())?;
    tx.plan(&dml, &Params::fixed(Vec::new()))
}

fn set_populated(tx: Transaction<'_>, view: Oid, populated: bool) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.path);
    ddl.change_relation(view, |row| row.relispopulated = populated)
}

/// A transaction that still sees the rows from before another's refresh would see them beside its own.
fn refuse_unseen_refresh(heap: &Arc<Heap>, txn: &Txn) -> PgResult<()> {
    let mut seen = HeapScan::new(heap.clone(), txn.statement_snapshot()?);
    match seen.next(Direction::Forward)? {
        Some((tid, _)) if heap.liveness(txn, tid)? == Liveness::Dead => Err(PgError::new(
            code::T_R_SERIALIZATION_FAILURE,
            "could not serialize access due to concurrent delete",
        )),
        _ => Ok(()),
    }
}
