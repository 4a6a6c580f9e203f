//! CREATE RULE, and renaming, enabling and disabling rules. The analyzer's rewriter applies them.

use super::view::analyze_definition;
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::tables::row_check::{qualified_table_name, query_with_latest_snapshot};
use redoubt_analyze::query::{CommandType, TargetEntry};
use redoubt_analyze::{DeparseContext, Rule};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::PgRewrite;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreateRule, ObjectRef, TriggerState};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{canonical_output_env, view_query_to_stored};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

const EV_TYPE_SELECT: char = '1';
const VIEW_RULE_NAME: &str = "_RETURN";

pub(crate) fn create_rule(tx: Transaction<'_>, create: &CreateRule) -> PgResult<()> {
    let table = lock_table(tx, &create.relation)?;
    let (scope, rule) = analyze_definition(
        tx,
        |context| Rule::analyze(create, &table, context),
        |rule| rule.references(table.oid),
    )?;
    let references = rule.references(table.oid);
    scope.check_referenced_types(&references)?;
    if create.event == EV_TYPE_SELECT {
        return define_view(&scope, create, &table, &rule);
    }
    check_returning(&scope, create, &table, &rule)?;
    let (ev_qual, ev_action) = qual_and_action_texts(&scope, &rule, &table)?;
    let rulename = create.name.name.clone();
    let row = PgRewrite {
        oid: 0,
        rulename,
        ev_class: table.oid,
        ev_type: create.event,
        ev_enabled: 'O',
        is_instead: create.instead,
        ev_qual,
        ev_action,
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let old = find_rule_by_name(&table, &row.rulename)
        .ok()
        .filter(|old| create.or_replace && old.ev_type != EV_TYPE_SELECT);
    let Some(old) = old else {
        check_name(&table, &row.rulename)?;
        return ddl.create_rule(&row, &references).map(drop);
    };
    let address = ObjectAddress::new(class::REWRITE, old.oid);
    ddl.update_by_oid(index::REWRITE_OID, old.oid, |new| {
        *new = PgRewrite { oid: old.oid, ev_enabled: old.ev_enabled, ..row }
    })?;
    ddl.delete_dependencies(address, Some(DependencyKind::Normal), None)?;
    ddl.record_dependencies(address, &references, DependencyKind::Normal)
}

/// Returns the `ev_qual` and `ev_action` texts of a rule.
pub(crate) fn qual_and_action_texts(
    scope: &StatementScope<'_>,
    rule: &Rule,
    table: &Relation,
) -> PgResult<(Arc<str>, Arc<str>)> {
    let env = canonical_output_env(scope);
    DeparseContext { catalog: scope.catalog(), env: &env, search_path: env.search_path, pretty: false }
        .serialize_rule(rule, table)
}

pub(crate) fn find_rule(scope: &StatementScope<'_>, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let table = scope.require_relation_by_name(crate::ddl::tables::policy::table_name(target)?)?;
    Ok(ObjectAddress::new(class::REWRITE, find_rule_by_name(&table, target.name.last_part().as_str())?.oid))
}

pub(crate) fn rename_rule(tx: Transaction<'_>, target: &ObjectRef, name: &str) -> PgResult<()> {
    let table = lock_table(tx, crate::ddl::tables::policy::table_name(target)?)?;
    let rule = find_rule_by_name(&table, target.name.last_part().as_str())?;
    if find_rule_by_name(&table, name).is_ok() {
        return Err(duplicate_rule_error(&table, name));
    }
    if rule.ev_type == EV_TYPE_SELECT {
        return Err(invalid_definition_error("renaming an ON SELECT rule is not allowed".into()));
    }
    check_name(&table, name)?;
    update_rule_row(tx, rule.oid, |row| row.rulename = name.into())
}

pub(crate) fn set_rule_enabled(
    tx: Transaction<'_>,
    table: &Relation,
    name: &str,
    state: TriggerState,
) -> PgResult<()> {
    update_rule_row(tx, find_rule_by_name(table, name)?.oid, |row| row.ev_enabled = state.catalog_code())
}

fn update_rule_row(tx: Transaction<'_>, rule: Oid, edit: impl FnOnce(&mut PgRewrite)) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).update_by_oid(index::REWRITE_OID, rule, edit)
}

fn lock_table(tx: Transaction<'_>, name: &redoubt_sql::tree::ObjectName) -> PgResult<Arc<Relation>> {
    let table = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    match table.kind {
        RelKind::Table | RelKind::PartitionedTable | RelKind::View => {
            check_owner(&StatementScope::current(tx)?, &table).map(|()| table)
        }
        RelKind::MatView => Err(not_supported_error("rules on materialized views are not supported")),
        kind => {
            let message = format!("relation \"{}\" cannot have rules", table.name);
            Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(kind.unsupported_detail()))
        }
    }
}

fn find_rule_by_name<'t>(table: &'t Relation, name: &str) -> PgResult<&'t PgRewrite> {
    table.rules.iter().map(Arc::as_ref).find(|row| *row.rulename == *name).ok_or_else(|| {
        PgError::new(
            code::UNDEFINED_OBJECT,
            format!("rule \"{name}\" for relation \"{}\" does not exist", table.name),
        )
    })
}

fn check_name(table: &Relation, name: &str) -> PgResult<()> {
    if name == VIEW_RULE_NAME {
        return Err(invalid_definition_error(format!(
            "non-view rule for \"{}\" must not be named \"{name}\"",
            table.name
        )));
    }
    if find_rule_by_name(table, name).is_ok() { Err(duplicate_rule_error(table, name)) } else { Ok(()) }
}

fn check_returning(
    scope: &StatementScope<'_>,
    create: &CreateRule,
    table: &Relation,
    rule: &Rule,
) -> PgResult<()> {
    let mut lists = rule.queries().map(|query| &query.returning).filter(|list| !list.is_empty());
    let Some(list) = lists.next() else { return Ok(()) };
    Err(not_supported_error(match () {
        () if create.condition.is_some() => "RETURNING lists are not supported in conditional rules",
        () if !create.instead => "RETURNING lists are not supported in non-INSTEAD rules",
        () if lists.next().is_some() => "cannot have multiple RETURNING lists in a rule",
        () => return check_result_list(scope, list, table, false),
    }))
}

/// Checks that a target list matches the relation's row type.
fn check_result_list(
    scope: &StatementScope<'_>,
    list: &[TargetEntry],
    table: &Relation,
    selects: bool,
) -> PgResult<()> {
    let (whole, one, short) = match selects {
        true => ("SELECT rule's target list", "SELECT rule's target entry", "SELECT target entry"),
        false => ("RETURNING list", "RETURNING list's entry", "RETURNING list entry"),
    };
    let mut columns = table.desc.attrs.iter();
    for (entry, number) in list.iter().filter(|entry| !entry.junk).zip(1..) {
        let column = columns
            .next()
            .ok_or_else(|| invalid_definition_error(format!("{whole} has too many entries")))?;
        if column.dropped {
            return Err(not_supported_error(match selects {
                true => "cannot convert relation containing dropped columns to view",
                false => "cannot create a RETURNING list for a relation containing dropped columns",
            }));
        }
        let differs = |what| {
            invalid_definition_error(format!(
                "{one} {number} has different {what} from column \"{}\"",
                column.name
            ))
        };
        if selects && entry.name != column.name {
            return Err(differs("column name").detail(format!("{short} is named \"{}\".", entry.name)));
        }
        let ty = entry.expr.ty();
        let same_type = ty.type_oid == column.type_oid;
        if !same_type || ty.typmod != column.typmod && ty.typmod.min(column.typmod) >= 0 {
            let shown = |oid, typmod| {
                scope.catalog().format_type(oid, same_type.then_some(typmod), &scope.search_path)
            };
            let (given, wanted) = (shown(ty.type_oid, ty.typmod)?, shown(column.type_oid, column.typmod)?);
            let detail = format!("{short} has type {given}, but column has type {wanted}.");
            return Err(differs(if same_type { "size" } else { "type" }).detail(detail));
        }
    }
    columns.next().map_or(Ok(()), |_| Err(invalid_definition_error(format!("{whole} has too few entries"))))
}

/// Handles an ON SELECT rule, which turns a table into a view. If a view is part of a dependency cycle, older dumps
/// first create it as a table and then add such a rule.
fn define_view(
    scope: &StatementScope<'_>,
    create: &CreateRule,
    table: &Relation,
    rule: &Rule,
) -> PgResult<()> {
    if table.kind != RelKind::View && redoubt_version::Behavior::SelectRulesOnlyOnViews.is_enabled() {
        let message = format!("relation \"{}\" cannot have ON SELECT rules", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail()));
    }
    let query = match rule.actions.len() {
        0 => {
            return Err(not_supported_error("INSTEAD NOTHING rules on SELECT are not implemented")
                .hint("Use views instead."));
        }
        1 => rule.queries().find(|query| create.instead && query.command == CommandType::Select),
        _ => return Err(not_supported_error("multiple actions for rules on SELECT are not implemented")),
    };
    let query =
        query.ok_or_else(|| not_supported_error("rules on SELECT must have action INSTEAD SELECT"))?;
    if create.condition.is_some() {
        return Err(not_supported_error("event qualifications are not implemented for rules on SELECT"));
    }
    check_result_list(scope, &query.target_list, table, true)?;
    if table.kind == RelKind::View && !create.or_replace {
        return Err(PgError::new(
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("\"{}\" is already a view", table.name),
        ));
    }
    if create.name.as_str() != VIEW_RULE_NAME {
        return Err(invalid_definition_error(format!(
            "view rule for \"{}\" must be named \"{VIEW_RULE_NAME}\"",
            table.name
        )));
    }
    let names: Vec<_> = table.desc.attrs.iter().map(|column| column.name.clone()).collect();
    let (text, ddl) =
        (view_query_to_stored(scope, query, &names)?, Ddl::new(scope.store(), &scope.search_path));
    if table.kind != RelKind::View {
        check_convertible_to_view(scope, table)?;
        ddl.turn_into_view(table)?;
    }
    ddl.set_view_query(table.oid, &text, &rule.references(table.oid))
}

fn check_convertible_to_view(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    crate::ddl::tables::truncate::check_not_in_use(scope.tx, table, "CREATE RULE")?;
    if table.kind == RelKind::PartitionedTable || table.class.relispartition {
        let what = if table.kind == RelKind::PartitionedTable { "partitioned table" } else { "partition" };
        return Err(PgError::new(
            code::WRONG_OBJECT_TYPE,
            format!("cannot convert {what} \"{}\" to a view", table.name),
        ));
    }
    let rows = query_with_latest_snapshot(
        scope.tx,
        &format!("SELECT FROM ONLY {}", qualified_table_name(scope.tx, table)?),
        1,
    )?;
    let reason = match () {
        () if !rows.is_empty() => "is not empty",
        () if !table.triggers.is_empty() => "has triggers",
        () if !table.indexes.is_empty() => "has indexes",
        () if table.class.relhassubclass => "has child tables",
        () if !table.parents.is_empty() => "has parent tables",
        () if table.class.relrowsecurity => "has row security enabled",
        () if !table.policies.is_empty() => "has row security policies",
        () => return Ok(()),
    };
    let message = format!("could not convert table \"{}\" to a view because it {reason}", table.name);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

fn duplicate_rule_error(table: &Relation, name: &str) -> PgError {
    PgError::new(
        code::DUPLICATE_OBJECT,
        format!("rule \"{name}\" for relation \"{}\" already exists", table.name),
    )
}

fn invalid_definition_error(message: String) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

fn not_supported_error(message: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}
