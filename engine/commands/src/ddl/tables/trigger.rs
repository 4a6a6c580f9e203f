//! CREATE TRIGGER, and renaming, enabling and disabling triggers (PostgreSQL's src/backend/commands/trigger.c).

use crate::ddl::columns::recreate::find_comment;
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::partitions::partition_trigger::{for_each_trigger_clone, propagate_trigger};
use crate::ddl::tables::inheritance::lock_children_in_mode;
use redoubt_analyze::query::Expr;
use redoubt_analyze::{DeparseContext, deparse_with_row_params, expr_references, visit};
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, NewConstraint, ObjectAddress, class};
use redoubt_catalog::rows::{PgProc, PgTrigger};
use redoubt_catalog::{RelKind, Relation, TriggerEvent as Event};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{
    CreateTrigger, ObjectName, ObjectRef, TriggerEvent, TriggerState, TriggerTarget, TriggerTiming,
};
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::stored_text::{canonical_output_env, expression_to_stored};
use redoubt_statement::transaction::Transaction;
use redoubt_statement::triggers::{ROW_PARAMETER_NAMES, analyze_when_condition};
use redoubt_txn::LockMode;
use std::sync::Arc;

fn invalid_definition_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

/// Implements CREATE TRIGGER.
pub fn create_trigger(tx: Transaction<'_>, create: &CreateTrigger) -> PgResult<()> {
    tx.ensure_transaction()?;
    let table = lock_existing_relation(tx, &create.relation, LockMode::ShareRowExclusive)?;
    let scope = StatementScope::current(tx)?;
    check_table_allows_trigger(create, &table)?;
    check_trigger_privilege(&scope, &table)?;
    let referenced = match &create.referenced_relation {
        None => 0,
        Some(name) => {
            let other = lock_existing_relation(tx, name, LockMode::AccessShare)?;
            check_trigger_privilege(&scope, &other)?;
            other.oid
        }
    };
    let (tgtype, columns) = trigger_type(create, &table)?;
    let [old_table, new_table] = transition_table_names(create, tgtype, &columns)?;
    let (condition, mut depends) = match &create.condition {
        None => (None, Vec::new()),
        Some(raw) => {
            let (text, depends) = analyze_trigger_condition(&scope, create, raw, &table, tgtype)?;
            (Some(text), depends)
        }
    };
    depends.extend(columns.iter().map(|attno| ObjectAddress::column(table.oid, *attno)));
    let function = trigger_function(&scope, &create.function, types::TRIGGER)?;
    let mut row = PgTrigger {
        oid: 0,
        tgrelid: table.oid,
        tgparentid: 0,
        tgname: create.name.name.clone(),
        tgfoid: function.oid,
        tgtype,
        tgenabled: 'O',
        tgisinternal: false,
        tgconstrrelid: referenced,
        tgconstrindid: 0,
        tgconstraint: 0,
        tgdeferrable: create.deferrable,
        tginitdeferred: create.initially_deferred,
        tgnargs: create.args.len() as i16,
        tgattr: columns,
        tgargs: create.args.iter().flat_map(|arg| arg.bytes().chain([0])).collect(),
        tgqual: condition,
        tgoldtable: old_table,
        tgnewtable: new_table,
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let comments = replaced_trigger_comments(tx, create, &table)?;
    drop_replaced_trigger(tx, create, &table)?;
    if create.is_constraint {
        let new = NewConstraint::new('t', table.namespace, table.oid, create.name.name.clone());
        let new = NewConstraint {
            deferrable: create.deferrable,
            initially_deferred: create.initially_deferred,
            ..new
        };
        row.tgconstraint = ddl.create_constraint(&new)?;
    }
    row.oid = ddl.create_trigger(&row, &depends)?;
    drop(scope);
    if table.kind == RelKind::PartitionedTable && create.for_each_row {
        propagate_trigger(tx, &table, &row)?;
    }
    for (commented_table, comment) in comments {
        let scope = StatementScope::current(tx)?;
        if let Some(trigger) = trigger_address(&*scope.relation(commented_table)?, &row.tgname) {
            Ddl::new(scope.store(), &scope.search_path).set_comment(trigger, Some(&comment))?;
        }
    }
    Ok(())
}

fn trigger_address(table: &Relation, name: &str) -> Option<ObjectAddress> {
    let trigger = table.triggers.iter().find(|trigger| *trigger.tgname == *name)?;
    Some(ObjectAddress::new(class::TRIGGER, trigger.oid))
}

/// For OR REPLACE, returns the comments on the triggers that will be replaced, each with its table.
fn replaced_trigger_comments(
    tx: Transaction<'_>,
    create: &CreateTrigger,
    table: &Relation,
) -> PgResult<Vec<(Oid, Arc<str>)>> {
    let mut comments = Vec::new();
    if !create.or_replace {
        return Ok(comments);
    }
    if let Some(old) = trigger_address(table, &create.name.name) {
        comments.extend(find_comment(&StatementScope::current(tx)?, old)?.map(|text| (table.oid, text)));
    }
    if table.kind == RelKind::PartitionedTable && create.for_each_row {
        for partition in lock_children_in_mode(tx, table.oid, LockMode::ShareRowExclusive)? {
            comments.extend(replaced_trigger_comments(tx, create, &partition)?);
        }
    }
    Ok(comments)
}

/// Checks that the current role has the TRIGGER privilege on the table.
fn check_trigger_privilege(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    crate::ddl::objects::lookup::check_not_system(table)?;
    let held = scope.catalog().privileges_on_relation(scope.session_info().user_oid(), table)?;
    if scope.session_info().is_superuser() || held.contains(Privileges::TRIGGER) {
        return Ok(());
    }
    let word = if table.kind == RelKind::View { "view" } else { "table" };
    let message = format!("permission denied for {word} {}", table.name);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Returns the trigger's `tgtype` and the columns of its UPDATE OF clause.
fn trigger_type(create: &CreateTrigger, table: &Relation) -> PgResult<(i16, Vec<i16>)> {
    let mut tgtype = if create.for_each_row { PgTrigger::ROW } else { 0 };
    tgtype |= match create.timing {
        TriggerTiming::Before => PgTrigger::BEFORE,
        TriggerTiming::After => 0,
        TriggerTiming::InsteadOf => PgTrigger::INSTEAD,
    };
    let mut columns: Vec<i16> = Vec::new();
    for event in &create.events {
        tgtype |= match event {
            TriggerEvent::Insert => Event::Insert,
            TriggerEvent::Delete => Event::Delete,
            TriggerEvent::Truncate => Event::Truncate,
            TriggerEvent::Update(names) => {
                for name in names {
                    let Some(at) = table.desc.position(name.as_str()) else {
                        let message = format!(
                            "column \"{}\" of relation \"{}\" does not exist",
                            name.as_str(),
                            table.name
                        );
                        return Err(PgError::new(code::UNDEFINED_COLUMN, message));
                    };
                    if columns.contains(&(at as i16 + 1)) {
                        let message = format!("column \"{}\" specified more than once", name.as_str());
                        return Err(PgError::new(code::DUPLICATE_COLUMN, message));
                    }
                    columns.push(at as i16 + 1);
                }
                Event::Update
            }
        } as i16;
    }
    if tgtype & Event::Truncate as i16 != 0 && create.for_each_row {
        let message = "TRUNCATE FOR EACH ROW triggers are not supported";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if create.timing == TriggerTiming::InsteadOf {
        let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        if !create.for_each_row {
            return refuse("INSTEAD OF triggers must be FOR EACH ROW");
        }
        if create.condition.is_some() {
            return refuse("INSTEAD OF triggers cannot have WHEN conditions");
        }
        if !columns.is_empty() {
            return refuse("INSTEAD OF triggers cannot have column lists");
        }
    }
    Ok((tgtype, columns))
}

/// Finds the function that a trigger calls. It must have no arguments and return the type `result`.
pub(crate) fn trigger_function(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    result: Oid,
) -> PgResult<Arc<PgProc>> {
    let schemas = match scope.resolve_schema_qualifier(name)? {
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
        Some(schema) => vec![schema],
    };
    let rows = scope.catalog().procs_by_name(name.last_part().as_str())?;
    let fits = |schema: &Oid| {
        rows.iter().find(|row| row.pronamespace == *schema && row.proargtypes.is_empty()).cloned()
    };
    let Some(row) = schemas.iter().find_map(fits) else {
        let message = format!("function {}() does not exist", name.to_dotted_string());
        return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
    };
    redoubt_statement::privileges::check_execute(&scope.catalog(), scope.session_info().user_oid(), row.oid)?;
    if row.prorettype != result {
        let result = scope.catalog().format_type(result, None, &scope.search_path)?;
        return Err(invalid_definition_error(format!(
            "function {} must return type {result}",
            name.to_dotted_string()
        )));
    }
    Ok(row)
}

/// Finds the trigger that a statement identifies by its name and its table's name.
pub(crate) fn find_trigger(scope: &StatementScope<'_>, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let of = target.parent.as_ref().ok_or_else(|| PgError::internal("a trigger is named with its table"))?;
    let table = scope.require_relation_by_name(of)?;
    let name = target.name.last_part();
    trigger_address(&table, &name.name).ok_or_else(|| undefined_trigger_error(name.as_str(), &table))
}

/// Implements `ALTER TRIGGER ... RENAME TO`.
pub(crate) fn rename_trigger(tx: Transaction<'_>, target: &ObjectRef, new_name: &str) -> PgResult<()> {
    let of = target.parent.as_ref().ok_or_else(|| PgError::internal("a trigger is named with its table"))?;
    let table = lock_existing_relation(tx, of, LockMode::AccessExclusive)?;
    let scope = StatementScope::current(tx)?;
    check_owner(&scope, &table)?;
    let name = target.name.last_part();
    let Some(trigger) = table.triggers.iter().find(|trigger| *trigger.tgname == *name.name) else {
        return Err(undefined_trigger_error(name.as_str(), &table));
    };
    if trigger.tgparentid != 0 {
        let parent = table.parents.first().map(|parent| scope.relation(*parent)).transpose()?;
        let parent = parent.ok_or_else(|| PgError::internal("a partition has a parent"))?;
        let message = format!("cannot rename trigger \"{}\" on table \"{}\"", name.name, table.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
            .hint(format!("Rename the trigger on the partitioned table \"{}\" instead.", parent.name)));
    }
    let rename = |table: &Relation, trigger: &PgTrigger| {
        if table.triggers.iter().any(|other| *other.tgname == *new_name) {
            return Err(duplicate_trigger_error(new_name, table));
        }
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.change_trigger(trigger.oid, |row| row.tgname = new_name.into())
    };
    rename(&table, trigger)?;
    for_each_trigger_clone(tx, table.oid, trigger.oid, &rename)
}

/// Implements `ALTER TABLE ... ENABLE TRIGGER` and its variants. With `only`, partitions are left unchanged.
pub(crate) fn enable_triggers(
    tx: Transaction<'_>,
    table: &Relation,
    target: &TriggerTarget,
    state: TriggerState,
    only: bool,
) -> PgResult<()> {
    let letter = state.catalog_code();
    let mut chosen = Vec::new();
    for trigger in &table.triggers {
        let wanted = match target {
            TriggerTarget::Named(name) => *trigger.tgname == *name.name,
            TriggerTarget::All => true,
            TriggerTarget::User => !trigger.tgisinternal,
        };
        if !wanted {
            continue;
        }
        if trigger.tgisinternal && !tx.session_info.is_superuser() {
            let message = format!("permission denied: \"{}\" is a system trigger", trigger.tgname);
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
        chosen.push(trigger.oid);
    }
    match target {
        TriggerTarget::Named(name) if chosen.is_empty() => Err(undefined_trigger_error(name.as_str(), table)),
        _ => set_trigger_enabled_state(tx, table.oid, chosen, letter, only),
    }
}

/// Sets the enabled state of these triggers and of their clones on partitions. All of a table's triggers are changed
/// before its partitions are visited. This avoids repeated reloads: each change invalidates the table's cached
/// definition, and a reload reads all of the table's triggers.
fn set_trigger_enabled_state(
    tx: Transaction<'_>,
    table: Oid,
    mut triggers: Vec<Oid>,
    letter: char,
    only: bool,
) -> PgResult<()> {
    // Take a new scope, because a partition may have been attached during a lock wait.
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    triggers.iter().try_for_each(|oid| ddl.change_trigger(*oid, |row| row.tgenabled = letter))?;
    drop(scope);
    if only || triggers.is_empty() {
        return Ok(());
    }
    triggers.sort_unstable();
    for partition in lock_children_in_mode(tx, table, LockMode::ShareRowExclusive)? {
        let own = partition.triggers.iter().filter(|own| triggers.binary_search(&own.tgparentid).is_ok());
        set_trigger_enabled_state(tx, partition.oid, own.map(|own| own.oid).collect(), letter, false)?;
    }
    Ok(())
}

fn undefined_trigger_error(name: &str, table: &Relation) -> PgError {
    let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
    PgError::new(code::UNDEFINED_OBJECT, message)
}

pub(crate) fn duplicate_trigger_error(name: &str, table: &Relation) -> PgError {
    let message = format!("trigger \"{name}\" for relation \"{}\" already exists", table.name);
    PgError::new(code::DUPLICATE_OBJECT, message)
}

/// Checks that the relation can have this kind of trigger.
fn check_table_allows_trigger(create: &CreateTrigger, table: &Relation) -> PgResult<()> {
    let wrong =
        |message: String, detail: &str| Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail));
    let name = &table.name;
    let truncates = create.events.iter().any(|event| matches!(event, TriggerEvent::Truncate));
    let collects_rows =
        create.for_each_row && create.transition_tables.iter().any(|transition| transition.has_table_keyword);
    match table.kind {
        RelKind::Table | RelKind::PartitionedTable if create.timing == TriggerTiming::InsteadOf => {
            wrong(format!("\"{name}\" is a table"), "Tables cannot have INSTEAD OF triggers.")
        }
        RelKind::PartitionedTable if collects_rows => {
            let detail = "ROW triggers with transition tables are not supported on partitioned tables.";
            let message = format!("\"{name}\" is a partitioned table");
            Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(detail))
        }
        RelKind::Table if collects_rows && !table.parents.is_empty() => {
            let kind = if table.class.relispartition { "partitions" } else { "inheritance children" };
            let message = format!("ROW triggers with transition tables are not supported on {kind}");
            Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
        }
        RelKind::Table | RelKind::PartitionedTable => Ok(()),
        RelKind::View if create.timing != TriggerTiming::InsteadOf && create.for_each_row => {
            wrong(format!("\"{name}\" is a view"), "Views cannot have row-level BEFORE or AFTER triggers.")
        }
        RelKind::View if truncates => {
            wrong(format!("\"{name}\" is a view"), "Views cannot have TRUNCATE triggers.")
        }
        RelKind::View if !create.transition_tables.is_empty() => {
            wrong(format!("\"{name}\" is a view"), "Triggers on views cannot have transition tables.")
        }
        RelKind::View => Ok(()),
        RelKind::ForeignTable => {
            let detail = match () {
                () if create.timing == TriggerTiming::InsteadOf => {
                    "Foreign tables cannot have INSTEAD OF triggers."
                }
                () if truncates => "Foreign tables cannot have TRUNCATE triggers.",
                () if create.is_constraint => "Foreign tables cannot have constraint triggers.",
                () if !create.transition_tables.is_empty() => {
                    "Triggers on foreign tables cannot have transition tables."
                }
                () => return Ok(()),
            };
            wrong(format!("\"{name}\" is a foreign table"), detail)
        }
        _ => {
            let message = format!("relation \"{name}\" cannot have triggers");
            let detail = table.kind.unsupported_detail();
            Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail))
        }
    }
}

/// Checks that a new trigger may replace an existing one with the same name.
fn check_replaceable(create: &CreateTrigger, old: &PgTrigger, table: &Relation) -> PgResult<()> {
    if !create.or_replace {
        return Err(duplicate_trigger_error(&old.tgname, table));
    }
    if old.tgisinternal || old.tgparentid != 0 {
        let message = format!(
            "trigger \"{}\" for relation \"{}\" is an internal or a child trigger",
            old.tgname, table.name
        );
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    if old.tgconstraint != 0 || create.is_constraint {
        let message =
            format!("trigger \"{}\" for relation \"{}\" is a constraint trigger", old.tgname, table.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    Ok(())
}

/// Validates the REFERENCING clause and returns the names of the old and new transition tables.
fn transition_table_names(
    create: &CreateTrigger,
    tgtype: i16,
    columns: &[i16],
) -> PgResult<[Option<Arc<str>>; 2]> {
    let mut names: [Option<Arc<str>>; 2] = [None, None];
    let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    for transition in &create.transition_tables {
        let word = if transition.is_new { "NEW" } else { "OLD" };
        if !transition.has_table_keyword {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "ROW variable naming in the REFERENCING clause is not supported",
            )
            .hint("Use OLD TABLE or NEW TABLE for naming transition tables."));
        }
        if create.timing != TriggerTiming::After {
            return Err(invalid_definition_error(
                "transition table name can only be specified for an AFTER trigger",
            ));
        }
        if tgtype & Event::Truncate as i16 != 0 {
            return refuse("TRUNCATE triggers with transition tables are not supported");
        }
        if create.events.len() > 1 {
            return refuse("transition tables cannot be specified for triggers with more than one event");
        }
        if !columns.is_empty() {
            return refuse("transition tables cannot be specified for triggers with column lists");
        }
        let other = if transition.is_new { Event::Delete } else { Event::Insert };
        if tgtype & other as i16 != 0 {
            let events = if transition.is_new { "an INSERT or UPDATE" } else { "a DELETE or UPDATE" };
            return Err(invalid_definition_error(format!(
                "{word} TABLE can only be specified for {events} trigger"
            )));
        }
        let slot = &mut names[usize::from(transition.is_new)];
        if slot.is_some() {
            return Err(invalid_definition_error(format!("{word} TABLE cannot be specified multiple times")));
        }
        *slot = Some(transition.name.name.clone());
    }
    if names[0].is_some() && names[0] == names[1] {
        return Err(invalid_definition_error("OLD TABLE name and NEW TABLE name cannot be the same"));
    }
    Ok(names)
}

/// Analyzes the WHEN condition, and returns its stored form and the objects that it references.
fn analyze_trigger_condition(
    scope: &StatementScope<'_>,
    create: &CreateTrigger,
    raw: &redoubt_sql::tree::Expr,
    table: &Relation,
    tgtype: i16,
) -> PgResult<(Arc<str>, Vec<ObjectAddress>)> {
    let env = scope.env();
    let expr = analyze_when_condition(raw, table, &env, &scope.search_path)?;
    if expr.ty().type_oid != types::BOOL {
        let shown = scope.catalog().format_type(expr.ty().type_oid, None, &scope.search_path)?;
        let message = format!("argument of WHEN must be type boolean, not type {shown}");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(raw.location())));
    }
    let mut error = None;
    visit::visit(&expr, 0, &mut |node, _| {
        let (Expr::Param { number, .. }, None) = (node, &error) else { return true };
        let is_new = number.is_multiple_of(2);
        let written = create.old_new_references.iter().find(|(new, _)| *new == is_new).map(|(_, at)| *at);
        let refuse = |message: &str| Some(invalid_definition_error(message).at(written));
        error = match (create.for_each_row, is_new) {
            (false, _) => refuse("statement trigger's WHEN condition cannot reference column values"),
            (true, true) if tgtype & Event::Delete as i16 != 0 => {
                refuse("DELETE trigger's WHEN condition cannot reference NEW values")
            }
            (true, false) if tgtype & Event::Insert as i16 != 0 => {
                refuse("INSERT trigger's WHEN condition cannot reference OLD values")
            }
            _ if *number == ROW_PARAMETER_NAMES.len() && create.timing == TriggerTiming::Before => {
                let message = "BEFORE trigger's WHEN condition cannot reference NEW system columns";
                Some(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(written))
            }
            _ => None,
        };
        true
    });
    if let Some(error) = error {
        return Err(error);
    }
    if create.timing == TriggerTiming::Before {
        let written = create.old_new_references.iter().find(|(is_new, _)| *is_new).map(|(_, at)| *at);
        crate::ddl::columns::generated::check_before_trigger_condition(&expr, table)
            .map_err(|error| error.at(written))?;
    }
    let references = condition_references(&expr, table.oid);
    scope.check_referenced_types(&references)?;
    Ok((expression_to_stored(scope, &expr)?, references))
}

/// Deparses a trigger condition to canonical SQL.
pub(crate) fn condition_text(scope: &StatementScope<'_>, expr: &Expr) -> PgResult<Arc<str>> {
    let printing = canonical_output_env(scope);
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &printing,
        search_path: &[PG_CATALOG],
        pretty: false,
    };
    Ok(deparse_with_row_params(expr, ROW_PARAMETER_NAMES, context)?.into())
}

/// Returns the objects that a condition references, including the table's columns.
pub(crate) fn condition_references(expr: &Expr, table: Oid) -> Vec<ObjectAddress> {
    let mut objects = expr_references(expr).objects;
    visit::visit(expr, 0, &mut |node, _| {
        if let Expr::FieldSelect { arg, field, .. } = node
            && matches!(**arg, Expr::Param { number: ..=2, .. })
        {
            objects.push(ObjectAddress::column(table, *field));
        }
        true
    });
    objects
}

/// For OR REPLACE, drops the existing trigger with the same name, including same-named triggers defined directly on
/// partitions.
fn drop_replaced_trigger(tx: Transaction<'_>, create: &CreateTrigger, table: &Relation) -> PgResult<()> {
    if let Some(old) = table.triggers.iter().find(|trigger| *trigger.tgname == *create.name.name) {
        check_replaceable(create, old, table)?;
        // Only writers fire a trigger or its clones, so it is enough to block those.
        super::inheritance::lock_inheritance_tree_in_mode(
            tx,
            table.oid,
            table.kind != RelKind::PartitionedTable,
            LockMode::ShareRowExclusive,
        )?;
        let (scope, old) = (StatementScope::current(tx)?, ObjectAddress::new(class::TRIGGER, old.oid));
        Ddl::new(scope.store(), &scope.search_path).drop_without_locks(old)?;
    }
    if create.or_replace && create.for_each_row && table.kind == RelKind::PartitionedTable {
        super::inheritance::lock_children_in_mode(tx, table.oid, LockMode::ShareRowExclusive)?
            .iter()
            .try_for_each(|partition| drop_replaced_trigger(tx, create, partition))?;
    }
    Ok(())
}
