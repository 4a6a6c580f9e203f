//! CREATE TABLE AS and SELECT INTO, which create a table from a query's columns and rows (PostgreSQL's
//! src/backend/commands/createas.c).
//!
//! The query is planned before the table exists, so no name in it can resolve to the new table. Rows are inserted
//! directly into the heap, because a new table has no indexes or constraints and is invisible to other transactions.

use super::storage_options::table_options;
use crate::ddl::relation_creation_target;
use crate::ddl::views::materialized_view::create_materialized_view;
use redoubt_access::InsertBuffer;
use redoubt_analyze::query::ColumnType;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, NewColumn, NewRelation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Datum, Oid, types};
use redoubt_plan::Plan;
use redoubt_plan::explain::Measurements;
use redoubt_sql::tree::{
    CreateTableAs, CreateTableAsSource, DmlStatement, Execute, Ident, IntoClause, OnCommit,
};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// The EXPLAIN ANALYZE settings and results for the query that fills a new relation.
pub struct ExplainCapture {
    /// Whether to time the plan nodes.
    pub measures_timing: bool,
    /// The query's plan and its measurements, set once it has run.
    pub plan_and_measurements: Option<(Arc<Plan>, Measurements)>,
}

/// Creates the table and returns the command tag, which is `SELECT n` if the table was filled. `bind` returns the plan
/// and parameter values of a prepared query.
pub fn create_table_as(
    tx: Transaction<'_>,
    create: &CreateTableAs,
    bound: BoundParams<'_>,
    explained: Option<&mut ExplainCapture>,
    bind: impl FnOnce(&Execute) -> PgResult<(PlannedStatement, Vec<Datum>)>,
) -> PgResult<String> {
    const COMMAND_TAG: &str = "CREATE TABLE AS";
    tx.ensure_transaction()?;
    let into = &create.into;

    if create.materialized_view {
        check_no_parameters(tx, create, bound)?;
        return create_materialized_view(tx, create, explained);
    }
    if skip_if_exists(tx, create)? {
        return Ok(COMMAND_TAG.into());
    }
    let (planned, values) = match &create.source {
        CreateTableAsSource::Query(query) => (
            tx.plan(&DmlStatement::Select(query.clone()), &bound.to_analyzer_params())?,
            bound.values.to_vec(),
        ),
        CreateTableAsSource::Execute(execute) => bind(execute)?,
    };
    // Take the snapshot first, so that a query on the catalogs does not see the table that it is filling.
    let before = planned.plan.read_only.then_some(StatementScope::current(tx)?.snapshot.clone());
    let table = create_table_for_plan(tx, into, &planned)?;
    if !create.with_data {
        return Ok(if matches!(create.source, CreateTableAsSource::Execute(_)) {
            "SELECT 0"
        } else {
            COMMAND_TAG
        }
        .into());
    }
    let scope = StatementScope::current(tx)?;
    let (relation, target) = (scope.relation(table)?, scope.open(table)?);
    let mut buffer = InsertBuffer::new(&target.heap, tx.txn(), target.insert_options().with_append_only());
    let _reuse = redoubt_access::compression::CompressionReuseGuard::begin();
    let may_gather = redoubt_exec::cannot_see_inserted_rows(&planned.plan, &scope)?;
    let rows = fill_from_plan(tx, table, &planned, &values, before, explained, &mut |row| {
        buffer.push(&relation.desc, row)?;
        if !may_gather {
            buffer.flush()?;
        }
        scope.log_row(table, None, Some(row))
    })?;
    tx.count_changes(table, redoubt_exec::ChangeCounts::for_inserts(rows));
    buffer.flush()?;
    Ok(format!("SELECT {rows}"))
}

/// Whether the relation already exists and IF NOT EXISTS applies, in which case a notice is sent. Fails if it exists
/// without IF NOT EXISTS.
pub fn skip_if_exists(tx: Transaction<'_>, create: &CreateTableAs) -> PgResult<bool> {
    let into = &create.into;
    let scope = StatementScope::current(tx)?;
    let place = relation_creation_target(&scope, &into.name, into.persistence)?;
    if scope.catalog().relation_oid(place.namespace, &place.name)?.is_none() {
        return Ok(false);
    }
    if !create.if_not_exists {
        return Err(PgError::new(
            code::DUPLICATE_TABLE,
            format!("relation \"{}\" already exists", place.name),
        ));
    }
    crate::ddl::extension::check_may_skip_existing_relation(&scope, &place)?;
    tx.send_notice(code::DUPLICATE_TABLE, format!("relation \"{}\" already exists, skipping", place.name));
    Ok(true)
}

fn create_table_for_plan(
    tx: Transaction<'_>,
    into: &IntoClause,
    planned: &PlannedStatement,
) -> PgResult<Oid> {
    let found = planned.plan.columns.iter().map(|column| (column.name.clone(), column.ty));
    let columns = new_columns(&into.columns, found)?;
    let scope = StatementScope::current(tx)?;
    let place = relation_creation_target(&scope, &into.name, into.persistence)?;
    if into.on_commit != OnCommit::None && !place.persistence.is_temporary() {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    let mut relation =
        NewRelation::new(RelKind::Table, place.namespace, &*place.name, tx.session_info.user_oid());
    relation.persistence = place.persistence;
    relation.columns = columns;
    relation.method =
        crate::ddl::indexes::access_method::resolve_table_method(&scope, into.access_method.as_ref())?;
    relation.options = table_options(None, &into.options)?;
    scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
    let table = Ddl::new(scope.store(), &scope.search_path).create_relation(&relation)?;
    super::toast::sync_toast_table(tx, table, &into.options, false)?;
    crate::ddl::databases::tablespace::assign_tablespace(tx, table, into.tablespace.as_ref())?;
    tx.state.temporary_objects.register_on_commit(table, into.on_commit);
    Ok(table)
}

/// Runs a plan, passes each row to `store`, and returns the number of rows. The target table is marked as in use while
/// it runs.
pub(crate) fn fill_from_plan(
    tx: Transaction<'_>,
    table: Oid,
    planned: &PlannedStatement,
    params: &[Datum],
    snapshot: Option<redoubt_txn::Snapshot>,
    explained: Option<&mut ExplainCapture>,
    store: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<u64> {
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let mut audit =
        tx.audit_plan(&planned.plan, None, BoundParams::from_numbered(&planned.param_types, params))?;
    let mut statement = match &explained {
        Some(explained) => tx.start_for_explain_analyze(
            &planned.plan,
            params,
            StatementCallerKind::Nested,
            explained.measures_timing,
        ),
        None => tx.start_with_new_execution(&planned.plan, params, StatementCallerKind::Nested),
    };
    statement.set_target_table(table);
    if let Some(snapshot) = snapshot {
        statement.set_read_snapshot(snapshot);
    }
    if explained.is_none() {
        statement.begin_auto_explain(tx);
    }
    let mut row = Vec::new();
    redoubt_buffer::run_blocking(|| {
        statement.fetch(&scope, ALL_ROWS, &mut |values| {
            values.clone_into(&mut row);
            row.iter_mut().try_for_each(|value| value.convert_to_current_row_types(&env))?;
            store(&row)
        })?;
        if let Some(explained) = explained {
            explained.plan_and_measurements = Some((planned.plan.clone(), statement.measurements()));
        }
        let rows = statement.finish(&scope)?;
        audit.finish(rows);
        Ok(rows)
    })
}

/// Returns the columns of a relation created from a query. Their names come from the statement's column list and, for
/// columns beyond that list, from the query.
///
/// # Errors
/// `42601` if the statement lists more names than there are columns.
pub(crate) fn new_columns(
    names: &[Ident],
    columns: impl ExactSizeIterator<Item = (Arc<str>, ColumnType)>,
) -> PgResult<Vec<NewColumn>> {
    if names.len() > columns.len() {
        return Err(PgError::new(code::SYNTAX_ERROR, "too many column names were specified"));
    }
    let column = |(at, (own, ty)): (usize, (Arc<str>, ColumnType))| {
        let name = names.get(at).map_or(own, |name| name.name.clone());
        let type_oid = if ty.type_oid == types::UNKNOWN { types::TEXT } else { ty.type_oid };
        NewColumn::new(name, type_oid, ty.typmod, ty.collation)
    };
    Ok(columns.enumerate().map(column).collect())
}

/// Rejects parameters and transition tables in a materialized view's query, because they no longer exist when a refresh
/// reruns the query.
fn check_no_parameters(tx: Transaction<'_>, create: &CreateTableAs, bound: BoundParams<'_>) -> PgResult<()> {
    let (CreateTableAsSource::Query(query), [_, ..]) = (&create.source, bound.types) else { return Ok(()) };
    let (scope, select) = (StatementScope::current(tx)?, DmlStatement::Select(query.clone()));
    let is_valid = |params| {
        with_analyze_context(&scope, |context| {
            analyze_statement(&select, AnalyzeContext { params, ..context })
        })
        .is_ok()
    };
    if is_valid(Params::default()) || !is_valid(bound.to_analyzer_params()) {
        return Ok(());
    }
    let names = bound.to_analyzer_params().names().unwrap_or_default();
    for (at, (table, _)) in names.transition_tables.iter().enumerate() {
        let mut others = (*names).clone();
        others.transition_tables.remove(at);
        if !is_valid(Params::with_types_and_names(bound.types.to_vec(), Arc::new(others))) {
            let message = format!("transition table \"{table}\" cannot be referenced in a persistent object");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Err(PgError::new(
        code::FEATURE_NOT_SUPPORTED,
        "materialized views may not be defined using bound parameters",
    ))
}
