//! REPACK, which is VACUUM FULL or, with USING INDEX, CLUSTER. With CONCURRENTLY it is an online rewrite.

use super::cluster::{
    check_clusterable, find_named_index, mark_clustered, may_cluster, previously_clustered_index,
};
use super::full::{RewriteCommand, copy_table_to_new_storage, start_rewrite_progress};
use super::{analyze_tables, report_info, resolve_column_numbers};
use crate::ddl::objects::lookup::{check_may_maintain, check_not_system};
use crate::ddl::online::{note_work, rewrite_online};
use crate::ddl::tables::row_check::schema_name;
use crate::ddl::tables::truncate::check_not_in_use;
use crate::options::option_boolean;
use crate::steps::TransactionSteps;
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Repack, Vacuum, VacuumRelation};
use redoubt_statement::modes::OnlineTableWork;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::{Transaction, not_top_level_error};
use redoubt_txn::LockMode;
use redoubt_version::is_built_in;
use std::sync::Arc;

const CONCURRENT_NAME: &str = "REPACK (CONCURRENTLY)";

#[derive(Clone, Copy, Default)]
struct RepackOptions {
    verbose: bool,
    analyze: bool,
    concurrently: bool,
}

/// A table that has storage, and the index in whose order it is to be written.
type RepackTarget = (Oid, Option<Oid>);

/// Implements a client's REPACK. Several tables are each rewritten in their own transaction.
pub fn repack(steps: &mut dyn TransactionSteps, statement: &Repack) -> PgResult<()> {
    let options = parse_options(statement)?;
    steps.tx().ensure_transaction()?;
    let Some(name) = top_level_name(steps.tx(), statement, options)? else {
        return repack_in_transaction(steps.tx(), statement);
    };
    steps.tx().check_outside_block(name)?;
    let scope = StatementScope::current(steps.tx())?;
    let targets = match &statement.relation {
        Some(named) => targets_in_tree(&scope, statement, &*find_table(&scope, named)?)?,
        None => all_targets(&scope, statement.using_index)?,
    };
    drop(scope);
    for target in targets {
        if options.concurrently {
            rewrite_online(steps, RewriteCommand::Repack, |tx| repack_table(tx, target, options))?;
        } else {
            repack_table(steps.tx(), target, options)?;
        }
        steps.commit()?;
        steps.tx().ensure_transaction()?;
    }
    analyze_if_requested(steps.tx(), statement, options)
}

/// Implements REPACK of one table, within the running transaction.
pub fn repack_in_transaction(tx: Transaction<'_>, statement: &Repack) -> PgResult<()> {
    let options = parse_options(statement)?;
    tx.ensure_transaction()?;
    let (None, Some(named)) = (top_level_name(tx, statement, options)?, &statement.relation) else {
        return Err(not_top_level_error(if options.concurrently { CONCURRENT_NAME } else { "REPACK" }));
    };
    let scope = StatementScope::current(tx)?;
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || {
        Ok(vec![find_table(&scope, named)?.oid])
    })?;
    let targets = targets_in_tree(&scope, statement, &*find_table(&scope, named)?)?;
    drop(scope);
    targets.into_iter().try_for_each(|target| repack_table(tx, target, options))?;
    analyze_if_requested(tx, statement, options)
}

fn parse_options(statement: &Repack) -> PgResult<RepackOptions> {
    let mut options = RepackOptions::default();
    for element in &statement.options {
        let flag = match element.name.as_str() {
            "verbose" => &mut options.verbose,
            "analyze" | "analyse" => &mut options.analyze,
            "concurrently" => &mut options.concurrently,
            other => {
                let message = format!("unrecognized REPACK option \"{other}\"");
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(element.pos)));
            }
        };
        *flag = option_boolean(element)?;
    }
    if !options.analyze && statement.relation.as_ref().is_some_and(|named| !named.columns.is_empty()) {
        let message = "ANALYZE option must be specified when a column list is provided";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(options)
}

/// If the statement needs transactions of its own, returns its name for the error in a transaction block.
fn top_level_name(
    tx: Transaction<'_>,
    statement: &Repack,
    options: RepackOptions,
) -> PgResult<Option<&'static str>> {
    Ok(match &statement.relation {
        _ if options.concurrently => Some(CONCURRENT_NAME),
        Some(named) if find_table(&StatementScope::current(tx)?, named)?.has_storage() => None,
        _ => Some("REPACK"),
    })
}

/// Finds the named table, and checks that the user may repack it. This precedes any lock, so that an unprivileged role
/// cannot queue for one.
fn find_table(scope: &StatementScope<'_>, named: &VacuumRelation) -> PgResult<Arc<Relation>> {
    let table = scope.require_relation_by_name(&named.name)?;
    check_may_maintain(scope, &table)?;
    check_not_system(&table)?;
    if !matches!(table.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable) {
        let message = format!("\"{}\" is not a table or materialized view", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    scope.check_may_act_on_temp(&table, "repack")?;
    resolve_column_numbers(&table, &named.columns)?;
    Ok(table)
}

/// Returns a table or, if it is partitioned, those of its partitions that the user may repack.
fn targets_in_tree(
    scope: &StatementScope<'_>,
    statement: &Repack,
    table: &Relation,
) -> PgResult<Vec<RepackTarget>> {
    let index = match &statement.index {
        Some(name) => Some(find_named_index(scope, table, name)?),
        None => statement.using_index.then(|| previously_clustered_index(scope, table)).transpose()?,
    };
    index.as_deref().map_or(Ok(()), check_clusterable)?;
    if table.has_storage() {
        return Ok(vec![(table.oid, index.map(|index| index.oid))]);
    }
    let mut targets = Vec::new();
    for (member, _) in scope.catalog().all_inheritors(index.as_ref().map_or(table.oid, |index| index.oid))? {
        let of_partition = scope.catalog().index_by_oid(member)?;
        let partition = scope.relation(of_partition.as_ref().map_or(member, |index| index.table))?;
        if partition.kind == RelKind::Table && may_cluster(scope, &partition)? {
            targets.push((partition.oid, of_partition.map(|index| index.oid)));
        }
    }
    Ok(targets)
}

/// Returns all tables that the user may repack or, with `clustered`, those that are clustered on an index.
fn all_targets(scope: &StatementScope<'_>, clustered: bool) -> PgResult<Vec<RepackTarget>> {
    let mut classes: Vec<PgClass> = scope.catalog().scan()?;
    classes.retain(|class| {
        matches!(class.relkind, RelKind::Table | RelKind::MatView)
            && !is_built_in(class.oid)
            && (!class.relpersistence.is_temporary()
                || scope.session_temp_schema() == Some(class.relnamespace))
    });
    classes.sort_by_key(|class| class.oid);
    let mut targets = Vec::new();
    for class in classes {
        let table = scope.relation(class.oid)?;
        let indexes = scope.catalog().relation_indexes(&table)?;
        let order = indexes.iter().find(|index| clustered && index.row.indisclustered).map(|index| index.oid);
        if clustered == order.is_some() && may_cluster(scope, &table)? {
            targets.push((table.oid, order));
        }
    }
    Ok(targets)
}

/// Locks a table and rewrites it or, in an online rewrite, notes that work. Skips a table that has been dropped, or
/// whose index has.
fn repack_table(tx: Transaction<'_>, (table, order): RepackTarget, options: RepackOptions) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let Some(relation) = scope.try_open_relation(table, LockMode::AccessExclusive)? else { return Ok(()) };
    check_may_maintain(&scope, &relation)?;
    check_not_in_use(tx, &relation, "REPACK")?;
    if let Some(index) = order {
        let Some(index) = scope.catalog().index_by_oid(index)? else { return Ok(()) };
        check_clusterable(&index)?;
        mark_clustered(tx, &relation, order)?;
    }
    if options.verbose {
        report_info(tx, format!("repacking \"{}.{}\"", schema_name(tx, &relation)?, relation.name));
    }
    if note_work(tx, table, |work| *work = OnlineTableWork { needs_copy: true, order, ..Default::default() })
    {
        return Ok(());
    }
    let _shown = start_rewrite_progress(&scope, RewriteCommand::Repack, table, order)?;
    drop(scope);
    let moved = copy_table_to_new_storage(tx, table, order)?;
    tx.record_vacuum((relation.database, table), None, moved.recently_dead_rows);
    Ok(())
}

fn analyze_if_requested(tx: Transaction<'_>, statement: &Repack, options: RepackOptions) -> PgResult<()> {
    let relations = Vec::from_iter(statement.relation.clone());
    match options.analyze {
        true => analyze_tables(tx, &Vacuum { is_vacuum: false, options: Vec::new(), relations }),
        false => Ok(()),
    }
}
