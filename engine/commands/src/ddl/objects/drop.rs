//! DROP: resolves names according to the object type, then drops the objects and their dependents by following the
//! catalogs' dependencies.

use super::find_object::find_object;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::tables::truncate::{check_not_in_use, in_use_error};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, DropResult, ObjectAddress, class};
use redoubt_catalog::{RelKind, WriteStore};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_sql::tree::{Drop, DropBehavior, ObjectRef, ObjectType};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::{Transaction, not_top_level_error};

/// Implements DROP for objects within a database.
pub fn drop_objects(tx: Transaction<'_>, drop: &Drop) -> PgResult<()> {
    if drop.concurrently {
        // A top-level CONCURRENTLY statement goes to `concurrent_index.rs`, so this one is nested.
        return Err(not_top_level_error("DROP INDEX CONCURRENTLY"));
    }
    tx.ensure_transaction()?;
    let mut addresses = Vec::with_capacity(drop.targets.len());
    for target in &drop.targets {
        match find_and_lock(tx, drop, target) {
            Ok(address) => addresses.push(address),
            Err(error)
                if drop.if_exists
                    && is_missing_object_error(error.code())
                    && (drop.object == ObjectType::AccessMethod
                        || !error.message().starts_with("access method")) =>
            {
                let missing = match drop.object {
                    // PostgreSQL words the notice differently from the error.
                    ObjectType::Trigger | ObjectType::Policy => {
                        match (error.message().rsplit_once("\" for table \""), &target.parent) {
                            (Some((object, _)), Some(table)) => {
                                let table =
                                    Vec::from_iter(table.parts.iter().map(|part| part.as_str())).join(".");
                                format!("{object}\" for relation \"{table}\" does not exist")
                            }
                            _ => error.message().to_string(),
                        }
                    }
                    ObjectType::Collation => error.message().replace(" for encoding \"UTF8\"", ""),
                    _ if error.code() == code::UNDEFINED_FUNCTION => {
                        missing_routine_message(drop.object, target)
                    }
                    _ => error.message().to_string(),
                };
                tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{missing}, skipping"));
            }
            Err(error) => return Err(error),
        }
    }
    drop_and_report(&StatementScope::current(tx)?, &addresses, drop.behavior)
}

/// Drops objects and sends notices about the dependents dropped with them.
pub(crate) fn drop_and_report(
    scope: &StatementScope<'_>,
    objects: &[ObjectAddress],
    behavior: DropBehavior,
) -> PgResult<()> {
    let dropped =
        drop_objects_unless_in_use(scope, |ddl| ddl.drop_objects(objects, to_catalog_behavior(behavior)))?;
    dropped.notices.into_iter().for_each(|notice| scope.tx.notice(notice));
    crate::ddl::columns::reshape::convert_row_values_after_drop(scope.tx, &dropped.objects)
}

/// Drops objects, and fails if they included a table or index that a query of this session is still using, or
/// a table with pending events of a foreign key action.
pub(crate) fn drop_objects_unless_in_use(
    scope: &StatementScope<'_>,
    drop: impl FnOnce(Ddl<'_>) -> PgResult<DropResult>,
) -> PgResult<DropResult> {
    let mut used = Vec::new();
    for oid in scope.tx.relations_in_use() {
        used.extend(scope.catalog().relation_by_oid(oid)?);
    }
    let mut with_events = Vec::new();
    for oid in scope.tx.tables_with_pending_events() {
        with_events.extend(scope.catalog().relation_by_oid(oid)?);
    }
    let dropped = drop(Ddl::new(scope.store(), &scope.search_path))?;
    for table in
        with_events.iter().filter(|table| dropped.objects.contains(&ObjectAddress::relation(table.oid)))
    {
        scope.tx.check_no_pending_events(table, "DROP TABLE")?;
    }
    let find = |object: &ObjectAddress| used.iter().find(|used| ObjectAddress::relation(used.oid) == *object);
    match dropped.objects.iter().find_map(find) {
        Some(used) => Err(in_use_error(
            if used.kind == RelKind::Index { "DROP INDEX" } else { "DROP TABLE" },
            &used.name,
        )),
        None => Ok(dropped),
    }
}

/// Builds the "does not exist" message for a routine or operator, with the argument types as written in the statement.
fn missing_routine_message(object: ObjectType, target: &ObjectRef) -> String {
    let types = target.args.iter().flatten().map(|arg| &arg.type_name);
    let types: Vec<String> = types
        .map(|ty| ty.name.to_dotted_string() + if ty.array_bounds.is_empty() { "" } else { "[]" })
        .collect();
    let list = if object == ObjectType::Operator { String::new() } else { format!("({})", types.join(",")) };
    format!("{} {}{list} does not exist", object.tag_name().to_lowercase(), target.name.to_dotted_string())
}

/// Finds and locks the object to drop. The lookup is repeated after locking, because the name may refer to a different
/// object after the wait.
fn find_and_lock(tx: Transaction<'_>, drop: &Drop, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let mut locked = None;
    loop {
        let scope = StatementScope::current(tx)?;
        let address = find_object(&scope, drop.object, target)?;
        if drop.if_exists
            && address.class == class::PROC
            && redoubt_catalog::rows::PgProc::is_overridable_built_in(address.object)
        {
            // Treat this built-in function as absent: the script means its own function of that name, which it is about
            // to create.
            return Err(PgError::new(
                code::UNDEFINED_FUNCTION,
                format!("function {} does not exist", target.name.to_dotted_string()),
            ));
        }
        if locked == Some(address) {
            if address.class == class::RELATION
                && let Some(relation) = scope.catalog().relation_by_oid(address.object)?
            {
                check_not_in_use(tx, &relation, &format!("DROP {}", drop.object.tag_name()))?;
            }
            return Ok(address);
        }
        check_may_drop(&scope, address)?;
        if let Some((_, schema, _)) = crate::ddl::roles::owner::object_owner_info(&scope, address)?
            && scope.session_temp_schema() == Some(schema)
        {
            tx.txn().mark_used_temp_objects();
        }
        scope.store().lock_for_drop(address)?;
        locked = Some(address);
    }
}

/// Checks that the current role owns the object or its schema, and that the object is not a system catalog.
pub(crate) fn check_may_drop(scope: &StatementScope<'_>, address: ObjectAddress) -> PgResult<()> {
    if address.class == class::RELATION
        && let Some(relation) = scope.catalog().relation_by_oid(address.object)?
    {
        super::lookup::check_not_system(&relation)?;
    }
    check_object_owner(scope, address, true)
}

/// Converts the parser's CASCADE or RESTRICT to the catalog crate's type.
pub(crate) fn to_catalog_behavior(behavior: DropBehavior) -> DeletionBehavior {
    match behavior {
        DropBehavior::Restrict => DeletionBehavior::Restrict,
        DropBehavior::Cascade => DeletionBehavior::Cascade,
    }
}

/// Whether an error code is one that IF EXISTS turns into a notice.
pub(crate) fn is_missing_object_error(code: SqlState) -> bool {
    [
        code::UNDEFINED_TABLE,
        code::UNDEFINED_OBJECT,
        code::UNDEFINED_FUNCTION,
        code::INVALID_SCHEMA_NAME,
        code::UNDEFINED_SCHEMA,
    ]
    .contains(&code)
}
