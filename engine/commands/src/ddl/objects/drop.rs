//! DROP: the names are found by kind, the objects and what hangs on them go by the dependencies of the
//! catalogs.

use super::find_object::find_object;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::tables::truncate::{check_storage_not_in_use, in_use};
use redoubt_catalog::WriteStore;
use redoubt_catalog::ddl::{Behavior, Ddl, Dropped, ObjectAddress, class};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_sql::tree::{Drop, DropBehavior, ObjectRef, ObjectType};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::{Transaction, not_from_inside};

/// DROP of objects inside a database.
pub fn drop_objects(tx: Transaction<'_>, drop: &Drop) -> PgResult<()> {
    if drop.concurrently {
        // The client's own statements do not come here (`concurrent_index.rs`).
        return Err(not_from_inside("DROP INDEX CONCURRENTLY"));
    }
    tx.ensure_transaction()?;
    let mut addresses = Vec::with_capacity(drop.targets.len());
    for target in &drop.targets {
        match find_and_lock(tx, drop, target) {
            Ok(address) => addresses.push(address),
            Err(error)
                if drop.if_exists
                    && is_missing(error.code())
                    && (drop.object == ObjectType::AccessMethod
                        || !error.message().starts_with("access method")) =>
            {
                let missing = match drop.object {
                    // PostgreSQL words it in two ways.
                    ObjectType::Trigger | ObjectType::Policy => {
                        match (error.message().rsplit_once("\" for table \""), &target.of) {
                            (Some((object, _)), Some(table)) => {
                                let table =
                                    Vec::from_iter(table.parts.iter().map(|part| part.as_str())).join(".");
                                format!("{object}\" for relation \"{table}\" does not exist")
                            }
                            _ => error.message().to_string(),
                        }
                    }
                    ObjectType::Collation => error.message().replace(" for encoding \"UTF8\"", ""),
                    _ if error.code() == code::UNDEFINED_FUNCTION => missing_as_written(drop.object, target),
                    _ => error.message().to_string(),
                };
                tx.note(code::SUCCESSFUL_COMPLETION, format!("{missing}, skipping"));
            }
            Err(error) => return Err(error),
        }
    }
    drop_and_report(&StatementScope::current(tx)?, &addresses, drop.behavior)
}

/// Drops objects, and tells the client what has gone with them.
pub(crate) fn drop_and_report(
    scope: &StatementScope<'_>,
    objects: &[ObjectAddress],
    behavior: DropBehavior,
) -> PgResult<()> {
    let dropped = drop_unused(scope, |ddl| ddl.drop_objects(objects, behavior_of(behavior)))?;
    dropped.notices.into_iter().for_each(|notice| scope.tx.notice(notice));
    crate::ddl::columns::reshape::after_drop(scope.tx, &dropped.objects)
}

/// Runs a drop, and fails if that has reached a table or an index which a query of the session still uses.
pub(crate) fn drop_unused(
    scope: &StatementScope<'_>,
    drop: impl FnOnce(Ddl<'_>) -> PgResult<Dropped>,
) -> PgResult<Dropped> {
    let mut used = Vec::new();
    for oid in scope.tx.storage_in_use() {
        used.extend(scope.catalog().relation_by_oid(oid)?);
    }
    let dropped = drop(Ddl::new(scope.store(), &scope.path))?;
    let find = |object: &ObjectAddress| used.iter().find(|used| ObjectAddress::relation(used.oid) == *object);
    match dropped.objects.iter().find_map(find) {
        Some(used) => Err(in_use(if used.kind == 'i' { "DROP INDEX" } else { "DROP TABLE" }, &used.name)),
        None => Ok(dropped),
    }
}

/// Says that a routine or operator does not exist, with the types as the statement has them.
fn missing_as_written(object: ObjectType, target: &ObjectRef) -> String {
    let types = target.args.iter().flatten().map(|arg| &arg.type_name);
    let types: Vec<String> =
        types.map(|ty| ty.name.dotted() + if ty.array_bounds.is_empty() { "" } else { "[]" }).collect();
    let list = if object == ObjectType::Operator { String::new() } else { format!("({})", types.join(",")) };
    format!("{} {}{list} does not exist", object.tag_words().to_lowercase(), target.name.dotted())
}

/// The object, locked. What the name means may have changed while the lock was waited for: it
/// is looked up again.
fn find_and_lock(tx: Transaction<'_>, drop: &Drop, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let mut locked = None;
    loop {
        let scope = StatementScope::current(tx)?;
        let address = find_object(&scope, drop.object, target)?;
        if drop.if_exists
            && address.class == class::PROC
            && redoubt_catalog::rows::PgProc::gives_way(address.object)
        {
            // The script means its own, which it is about to create.
            return Err(PgError::new(
                code::UNDEFINED_FUNCTION,
                format!("function {} does not exist", target.name.dotted()),
            ));
        }
        if locked == Some(address) {
            if address.class == class::RELATION
                && let Some(relation) = scope.catalog().relation_by_oid(address.object)?
            {
                check_storage_not_in_use(tx, &relation, &format!("DROP {}", drop.object.tag_words()))?;
            }
            return Ok(address);
        }
        check_may_drop(&scope, address)?;
        if let Some((_, schema, _)) = crate::ddl::roles::owner::owner_of(&scope, address)?
            && scope.own_temporary_schema() == Some(schema)
        {
            tx.txn().note_temporary_use();
        }
        scope.store().lock_for_drop(address)?;
        locked = Some(address);
    }
}

/// The owner of an object, or of its schema, may drop it.
pub(crate) fn check_may_drop(scope: &StatementScope<'_>, address: ObjectAddress) -> PgResult<()> {
    if address.class == class::RELATION
        && let Some(relation) = scope.catalog().relation_by_oid(address.object)?
    {
        super::lookup::check_not_system(&relation)?;
    }
    check_object_owner(scope, address, true)
}

/// CASCADE or RESTRICT.
pub(crate) fn behavior_of(behavior: DropBehavior) -> Behavior {
    match behavior {
        DropBehavior::Restrict => Behavior::Restrict,
        DropBehavior::Cascade => Behavior::Cascade,
    }
}

/// Errors that IF EXISTS turns into notices.
pub(crate) fn is_missing(code: SqlState) -> bool {
    [
        code::UNDEFINED_TABLE,
        code::UNDEFINED_OBJECT,
        code::UNDEFINED_FUNCTION,
        code::INVALID_SCHEMA_NAME,
        code::UNDEFINED_SCHEMA,
    ]
    .contains(&code)
}
