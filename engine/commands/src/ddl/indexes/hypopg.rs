//! The functions of the `hypopg` extension. Their changes are the session's own, and no rollback undoes them.

use super::create_index::{
    btree_index_definition, check_column_count, check_indexable, complete_definition, resolve_index_method,
};
use super::index_columns::IndexColumns;
use crate::ddl::objects::lookup::{check_not_system, lock_existing_relation};
use redoubt_analyze::DeparseContext;
use redoubt_catalog::ddl::{Ddl, NewIndex, truncate_name};
use redoubt_catalog::{BLOOM, BRIN, BTREE, HASH, Index, RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{ArrayValue, Datum, Oid, types};
use redoubt_plan::CatalogReader;
use redoubt_plan::hypothetical::{HypotheticalIndex, HypotheticalIndexes};
use redoubt_sql::tree::{CreateIndex, StatementKind, UtilityStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::stored_text::read_expression;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::ops::Range;
use std::sync::Arc;

/// The built-in OIDs that a hypothetical index may take if no relation has them. Readers cannot allocate others.
const BORROWED_OIDS: Range<Oid> = 14_000..16_384;
const PAGE_BYTES: i64 = 8192;

/// Returns the indexes that EXPLAIN without ANALYZE must assume, if they differ from the real ones.
pub fn indexes_for_explain(tx: Transaction<'_>) -> PgResult<Option<Arc<HypotheticalIndexes>>> {
    if current(tx).is_empty() || !tx.settings.bool(Parameter::HypopgEnabled) {
        return Ok(None);
    }
    let (scope, mut all) = (StatementScope::with_latest_snapshot(tx)?, current(tx));
    for index in &current(tx).added {
        if !is_trusted(&scope, index)? {
            Arc::make_mut(&mut all).hidden.insert(index.oid);
        }
    }
    Ok(Some(all))
}

/// Implements `hypopg_create_index`. Returns the OID and name of each new index.
pub fn create_indexes(tx: Transaction<'_>, sql: &str) -> PgResult<Vec<Vec<Datum>>> {
    let mut rows = Vec::new();
    for (number, statement) in (1..).zip(redoubt_sql::parse(sql)?) {
        if let StatementKind::Utility(utility) = &statement.kind
            && let UtilityStatement::CreateIndex(create) = &**utility
        {
            let index = define_index(tx, create)?;
            rows.push(vec![Datum::Oid(index.oid), Datum::text(index.name.as_str())]);
            change(tx, |all| all.added.push(index));
        } else {
            let message = format!("hypopg: SQL order #{number} is not a CREATE INDEX statement");
            tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
        }
    }
    Ok(rows)
}

/// Implements `hypopg_drop_index`. Returns whether the index existed.
pub fn drop_index(tx: Transaction<'_>, oid: Oid) -> bool {
    drop_matching(tx, |index| index.oid == oid)
}

/// Implements `hypopg_reset`. Real indexes stay hidden.
pub fn drop_all_indexes(tx: Transaction<'_>) {
    drop_matching(tx, |_| true);
}

/// Implements `hypopg_hide_index`. Returns false if there is no such index, or if it is hidden already.
pub fn hide_index(scope: &StatementScope<'_>, oid: Oid) -> PgResult<bool> {
    Ok(index_exists(scope, oid)? && change(scope.tx, |all| all.hidden.insert(oid)))
}

/// Implements `hypopg_unhide_index`. Returns whether the index was hidden.
pub fn unhide_index(tx: Transaction<'_>, oid: Oid) -> bool {
    change(tx, |all| all.hidden.remove(&oid))
}

/// Implements `hypopg_unhide_all_indexes`.
pub fn unhide_all_indexes(tx: Transaction<'_>) {
    change(tx, |all| all.hidden.clear());
}

/// Implements `hypopg_hidden_indexes`.
pub fn hidden_indexes(scope: &StatementScope<'_>) -> PgResult<Vec<Datum>> {
    let mut found = Vec::new();
    for oid in &current(scope.tx).hidden {
        found.extend(index_exists(scope, *oid)?.then_some(Datum::Oid(*oid)));
    }
    Ok(found)
}

/// Returns the rows of the function `hypopg`. An index that is out of date has only its name, OID, table and method.
pub fn index_rows(scope: &StatementScope<'_>) -> PgResult<Vec<Vec<Datum>>> {
    let vector = |element, values| Datum::Array(Arc::new(ArrayValue::vector(element, values)));
    let oids = |oids: &[Oid]| vector(types::OID, oids.iter().copied().map(Datum::Oid).collect());
    let mut rows = Vec::new();
    for index in &current(scope.tx).added {
        let mut fields =
            vec![Datum::text(index.name.as_str()), Datum::Oid(index.oid), Datum::Oid(index.table)];
        if let Some(row) = index.describe(scope.catalog())?.map(|described| described.row) {
            fields.extend([
                Datum::Int4(row.indnatts.into()),
                Datum::Bool(row.indisunique),
                vector(types::INT2, row.indkey.iter().copied().map(Datum::Int2).collect()),
                oids(&row.indcollation),
                oids(&row.indclass),
                // The original leaves `indoption` NULL.
                Datum::Null,
                row.indexprs.map_or(Datum::Null, Datum::Text),
                row.indpred.map_or(Datum::Null, Datum::Text),
            ]);
        }
        fields.resize(11, Datum::Null);
        fields.push(Datum::Oid(index.method));
        rows.push(fields);
    }
    Ok(rows)
}

/// Implements `hypopg_get_indexdef`. Returns NULL if there is no such index, or if it is out of date.
pub fn index_definition(scope: &StatementScope<'_>, oid: Oid) -> PgResult<Datum> {
    let catalog = scope.catalog();
    let all = current(scope.tx);
    let found = all.find(oid).map(|index| describe_if_usable(scope, index)).transpose()?;
    let Some(index) = found.flatten() else { return Ok(Datum::Null) };
    let (env, table) = (scope.env(), scope.relation(index.table)?);
    let printer = DeparseContext { catalog, env: &env, search_path: &scope.search_path, pretty: false };
    Ok(Datum::text(format!(
        "CREATE {}INDEX ON {}{} {}",
        if index.row.indisunique { "UNIQUE " } else { "" },
        if index.row.indisvalid { "" } else { "ONLY " },
        catalog.quote_in_schema(Some(table.namespace), &table.name)?,
        printer.deparse_index_body(&index, &[])?
    )))
}

/// Implements `hypopg_relation_size`: the estimated bytes of an index, on all partitions together. Returns NULL if the
/// index is out of date.
pub fn index_size(scope: &StatementScope<'_>, oid: Oid) -> PgResult<Datum> {
    let all = current(scope.tx);
    let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("oid {oid} is not a hypothetical index"));
    let index = all.find(oid).ok_or_else(missing)?;
    let Some(table) = scope.try_open_relation(index.table, LockMode::AccessShare)? else {
        return Ok(Datum::Null);
    };
    let (view, env) = (scope.catalog(), scope.env());
    if describe_if_usable(scope, index)?.is_none() {
        return Ok(Datum::Null);
    }
    check_may_estimate(scope, &table, index)?;
    let is_on_partitions = table.kind == RelKind::PartitionedTable && index.is_valid;
    let tables = if is_on_partitions { view.all_inheritors(table.oid)? } else { vec![(table.oid, 0)] };
    let reader = CatalogReader { view, env: &env, search_path: &scope.search_path, host: scope };
    let mut pages = 0;
    for (member, _) in tables {
        let member = scope.relation(member)?;
        if member.has_storage() {
            pages += reader.hypothetical_index_info(index, &member)?.map_or(0, |info| i64::from(info.pages));
        }
    }
    Ok(Datum::Int8(pages * PAGE_BYTES))
}

fn define_index(tx: Transaction<'_>, create: &CreateIndex) -> PgResult<HypotheticalIndex> {
    let table = lock_existing_relation(tx, &create.relation.name, LockMode::AccessShare)?;
    let scope = StatementScope::current(tx)?;
    check_indexable(&table)?;
    check_not_system(&table)?;
    scope.check_may_act_on_temp(&table, "create indexes on")?;
    check_column_count(create.columns.len() + create.include.len())?;
    let method = &resolve_index_method(&scope, create)?;
    let method_name = create.method.as_ref().map_or("btree", |name| name.as_str());
    if !matches!(method.oid, BTREE | HASH | BRIN | BLOOM) {
        let message = format!("hypopg: access method \"{method_name}\" is not supported");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let columns = IndexColumns::resolve(&scope, &table, method, create)?;
    columns.reject_virtual_columns(&table, "indexes")?;
    let oid = allocate_oid(&scope)?;
    let mut name = format!("<{oid}>{method_name}_{}", table.name);
    for column in &columns.columns {
        let of_table = usize::try_from(column.attnum - 1).ok().and_then(|at| table.desc.attrs.get(at));
        name += "_";
        name += of_table.map_or("expr", |attribute| &*attribute.name);
    }
    let plain = btree_index_definition(truncate_name(&name).into(), table.oid, columns);
    let new = NewIndex {
        is_valid: create.relation.inherit || table.kind != RelKind::PartitionedTable,
        ..complete_definition(&scope, &table, create, method, plain)?
    };
    let index = HypotheticalIndex::new(oid, tx.session_info.user_oid(), &new, &table);
    check_may_estimate(&scope, &table, &index).map(|()| index)
}

/// Whether the current role may plan with an index. Planning evaluates constant calls in its expressions, which must not
/// gain privileges that its creator lacks, as they would in a SECURITY DEFINER function.
fn is_trusted(scope: &StatementScope<'_>, index: &HypotheticalIndex) -> PgResult<bool> {
    let (catalog, role) = (scope.catalog(), scope.session_info().user_oid());
    Ok(index.creator == role
        || index.expressions().next().is_none()
        || catalog.is_superuser(index.creator)?)
}

fn describe_if_usable(scope: &StatementScope<'_>, index: &HypotheticalIndex) -> PgResult<Option<Index>> {
    if is_trusted(scope, index)? { index.describe(scope.catalog()) } else { Ok(None) }
}

/// Checks that the role may call an index's functions and read the statistics of its columns, because the size of a
/// partial index reveals both.
fn check_may_estimate(
    scope: &StatementScope<'_>,
    table: &Relation,
    index: &HypotheticalIndex,
) -> PgResult<()> {
    for text in index.expressions() {
        scope.check_may_evaluate([&read_expression(scope, text, table)?])?;
    }
    if scope.tx.may_read_columns(scope, table.oid, &index.column_numbers())? {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for table {}", table.name))
        .detail("A hypothetical index needs the SELECT privilege on its columns, without row security."))
}

fn allocate_oid(scope: &StatementScope<'_>) -> PgResult<Oid> {
    let tx = scope.tx;
    if tx.settings.bool(Parameter::HypopgUseRealOids) {
        if tx.settings.bool(Parameter::InHotStandby) {
            let message = "hypopg.use_real_oids cannot be used on a reader";
            return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
        }
        return Ddl::new(scope.store(), &scope.search_path).allocate_oid();
    }
    // The OID of a dropped index is reused as late as possible.
    let next = (current(tx).last_borrowed_oid + 1).max(BORROWED_OIDS.start);
    for oid in (next..BORROWED_OIDS.end).chain(BORROWED_OIDS.start..next) {
        if current(tx).find(oid).is_none() && scope.catalog().relation_by_oid(oid)?.is_none() {
            change(tx, |all| all.last_borrowed_oid = oid);
            return Ok(oid);
        }
    }
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "hypopg: no OID is left for another hypothetical index")
        .hint("Drop some hypothetical indexes, or turn hypopg.use_real_oids on."))
}

fn drop_matching(tx: Transaction<'_>, is_dropped: impl Fn(&HypotheticalIndex) -> bool) -> bool {
    change(tx, |all| {
        let before = all.added.len();
        for index in all.added.extract_if(.., |index| is_dropped(index)) {
            all.hidden.remove(&index.oid);
        }
        all.added.len() < before
    })
}

fn index_exists(scope: &StatementScope<'_>, oid: Oid) -> PgResult<bool> {
    Ok(current(scope.tx).find(oid).is_some() || scope.catalog().index_by_oid(oid)?.is_some())
}

fn current(tx: Transaction<'_>) -> Arc<HypotheticalIndexes> {
    tx.state.libraries.hypothetical_indexes.borrow().clone()
}

/// Changes the session's indexes. An EXPLAIN that is being planned keeps those that it began with.
fn change<T>(tx: Transaction<'_>, edit: impl FnOnce(&mut HypotheticalIndexes) -> T) -> T {
    edit(Arc::make_mut(&mut tx.state.libraries.hypothetical_indexes.borrow_mut()))
}
