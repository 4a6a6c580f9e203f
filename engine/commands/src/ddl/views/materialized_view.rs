//! Materialized views: a stored query, and a table with its result as of the last refresh (PostgreSQL's
//! src/backend/commands/matview.c).

use super::concurrent_refresh::RefreshedViewRows;
use super::view::{analyze_definition, references_temporary_relation};
use crate::ddl::objects::lookup::{check_may_maintain, lock_existing_relation};
use crate::ddl::relation_creation_target;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::create_table_as::{ExplainCapture, fill_from_plan, new_columns, skip_if_exists};
use crate::ddl::tables::rewrite::{evaluate_constant, rebuild_indexes};
use crate::ddl::tables::row_check::qualified_table_name;
use crate::ddl::tables::storage_options::table_options;
use crate::ddl::tables::truncate::{check_not_in_use, truncate_storage};
use redoubt_access::InsertBuffer;
use redoubt_analyze::query::Expr;
use redoubt_analyze::{Params, analyze_statement, expr_references, query_references};
use redoubt_catalog::ddl::{Ddl, NewRelation};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ChangeCounts, SessionInterface};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{CreateTableAs, CreateTableAsSource, DmlStatement, ObjectName};
use redoubt_statement::restricted::restricted_operation_error;
use redoubt_statement::run::PlannedStatement;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{read_expression, view_query_to_stored};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, PredicateCheckTarget};
use redoubt_version::Behavior;
use std::sync::Arc;

/// Implements CREATE MATERIALIZED VIEW and returns the command tag.
pub(crate) fn create_materialized_view(
    tx: Transaction<'_>,
    create: &CreateTableAs,
    explained: Option<&mut ExplainCapture>,
) -> PgResult<String> {
    const COMMAND_TAG: &str = "CREATE MATERIALIZED VIEW";
    let into = &create.into;
    if skip_if_exists(tx, create)? {
        return Ok(COMMAND_TAG.into());
    }
    let CreateTableAsSource::Query(raw) = &create.source else {
        return Err(PgError::internal("a materialized view has a query"));
    };
    let dml = DmlStatement::Select(raw.clone());
    let (scope, query) =
        analyze_definition(tx, |context| Ok(analyze_statement(&dml, context)?.0), query_references)?;
    let references = query_references(&query);
    scope.check_referenced_types(&references)?;
    if references_temporary_relation(&scope, &references)? {
        let message = "materialized views must not use temporary tables or views";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if into.persistence == redoubt_sql::tree::Persistence::Unlogged {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "materialized views cannot be unlogged"));
    }
    let shown: Vec<_> = query.target_list.iter().filter(|entry| !entry.junk).collect();
    let columns =
        new_columns(&into.columns, shown.iter().map(|entry| (entry.name.clone(), entry.expr.ty())))?;
    let names: Vec<Arc<str>> = columns.iter().map(|column| column.name.clone()).collect();
    let place = relation_creation_target(&scope, &into.name, into.persistence)?;
    // Versions that do not fill a new view by a refresh create it within the security-restricted operation too.
    if place.persistence.is_temporary() && !Behavior::MaintainPrivilege.is_enabled() {
        return Err(restricted_operation_error("create temporary table"));
    }
    let mut relation =
        NewRelation::new(RelKind::MatView, place.namespace, &*place.name, tx.session_info.user_oid());
    relation.columns = columns;
    relation.persistence = place.persistence;
    relation.method =
        crate::ddl::indexes::access_method::resolve_table_method(&scope, into.access_method.as_ref())?;
    relation.options = table_options(None, &into.options)?;
    let text = view_query_to_stored(&scope, &query, &names)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
    let view = ddl.create_relation(&relation)?;
    crate::ddl::tables::toast::sync_toast_table(tx, view, &into.options, false)?;
    crate::ddl::databases::tablespace::assign_tablespace(tx, view, create.into.tablespace.as_ref())?;
    ddl.set_view_query(view, &text, &references)?;
    drop(scope);
    if !create.with_data {
        set_populated(tx, view, false)?;
        return Ok(COMMAND_TAG.into());
    }
    // To apply the safe search path, PostgreSQL fills a new view by a refresh, whose rows logical decoding does not
    // see.
    let logs_rows = !Behavior::MaintainPrivilege.is_enabled();
    Ok(format!("SELECT {}", replace_view_rows(tx, view, logs_rows, explained)?))
}

/// Implements REFRESH MATERIALIZED VIEW.
pub fn refresh_materialized_view(
    tx: Transaction<'_>,
    name: &ObjectName,
    concurrently: bool,
    with_data: bool,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let view = lock_existing_relation(
        tx,
        name,
        if concurrently { LockMode::Exclusive } else { LockMode::AccessExclusive },
    )?;
    if view.kind != RelKind::MatView {
        let message = format!("\"{}\" is not a materialized view", view.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let scope = StatementScope::current(tx)?;
    check_may_maintain(&scope, &view)?;
    check_not_in_use(tx, &view, "REFRESH MATERIALIZED VIEW")?;
    drop(scope);
    if concurrently {
        check_concurrent_refresh(tx, &view, with_data)?;
        return tx.run_as_table_owner(view.oid, || refresh_concurrently(tx, &view));
    }
    set_populated(tx, view.oid, with_data)?;
    if !with_data {
        return truncate_storage(tx, view.oid);
    }
    replace_view_rows(tx, view.oid, false, None).map(|_| ())
}

/// Runs the query as the view's owner and replaces the view's rows with the result. The query may still read the old
/// rows. Those are dropped with their storage, so older snapshots would see an empty view. To prevent that, the new
/// rows are frozen. Logical decoding sees the new rows only if `logs_rows` is set.
fn replace_view_rows(
    tx: Transaction<'_>,
    view: Oid,
    logs_rows: bool,
    explained: Option<&mut ExplainCapture>,
) -> PgResult<u64> {
    tx.run_as_table_owner(view, || {
        let relation = load_relation(tx, view)?;
        let planned = plan_view_query(tx, &relation)?;
        let scope = StatementScope::current(tx)?;
        let (old, heap) = (scope.open(view)?, scope.create_new_heap(view)?);
        let _reuse = redoubt_access::compression::CompressionReuseGuard::begin();
        let mut buffer =
            InsertBuffer::new(&heap, tx.txn(), old.insert_options().with_append_only()).with_frozen_rows();
        let rows = fill_from_plan(tx, view, &planned, &[], None, explained, &mut |row| {
            buffer.push(&relation.desc, row)?;
            if logs_rows { scope.log_row(view, None, Some(row)) } else { Ok(()) }
        })?;
        buffer.flush()?;
        tx.count_changes(view, ChangeCounts::for_inserts(rows));
        tx.txn().record_serializable_write(relation.table_id(), PredicateCheckTarget::Table)?;
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).switch_to_storage(view, heap.rel_node())?;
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
    if has_usable_unique_index(tx, view)? {
        return Ok(());
    }
    let message =
        format!("cannot refresh materialized view \"{}\" concurrently", qualified_table_name(tx, view)?);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Create a unique index with no WHERE clause on one or more columns of the materialized view."))
}

/// Refreshes a materialized view by deleting obsolete rows and inserting new ones, so that queries on it are not
/// blocked.
fn refresh_concurrently(tx: Transaction<'_>, view: &Relation) -> PgResult<()> {
    // The query's functions may read the view, so leave it unchanged until the query has finished.
    let new_rows = RefreshedViewRows::from_query(tx, view, &plan_view_query(tx, view)?)?;
    // Reload the view, because the query may have dropped its unique index.
    let view = load_relation(tx, view.oid)?;
    let difference = new_rows.diff_against_view(tx, &view)?;
    if !has_usable_unique_index(tx, &view)? {
        let name =
            Behavior::LostRefreshKeyNamesView.select_if_enabled(format!(" \"{}\"", view.name), String::new());
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("could not find suitable unique index on materialized view{name}"),
        ));
    }
    redoubt_buffer::run_blocking(|| difference.apply(tx, &view))
}

fn has_usable_unique_index(tx: Transaction<'_>, view: &Relation) -> PgResult<bool> {
    let indexes = StatementScope::current(tx)?.catalog().relation_indexes(view)?;
    for index in indexes
        .iter()
        .filter(|index| index.row.indisunique && index.row.indisvalid && index.row.indexprs.is_none())
    {
        let Some(predicate) = &index.predicate else { return Ok(true) };
        let has_all_rows = tx.run_as_table_owner(view.oid, || {
            let scope = StatementScope::current(tx)?;
            is_always_true(&scope, &read_expression(&scope, predicate, view)?)
        })?;
        if has_all_rows {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the constant parts of an index's predicate make it always true.
fn is_always_true(scope: &StatementScope<'_>, predicate: &Expr) -> PgResult<bool> {
    match predicate {
        Expr::And(parts) => parts.iter().try_fold(true, |all, part| Ok(all && is_always_true(scope, part)?)),
        Expr::Or(parts) => parts.iter().try_fold(false, |any, part| Ok(any || is_always_true(scope, part)?)),
        _ => Ok(expr_references(predicate).columns.is_empty()
            && matches!(evaluate_constant(scope, predicate)?, Datum::Bool(true))),
    }
}

fn plan_view_query(tx: Transaction<'_>, view: &Relation) -> PgResult<PlannedStatement> {
    let dml = redoubt_sql::parse_stored_query(view.view_definition().unwrap_or_default())?;
    tx.plan(&dml, &Params::with_fixed_types(Vec::new()))
}

fn set_populated(tx: Transaction<'_>, view: Oid, populated: bool) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(view, |row| row.relispopulated = populated)
}
