//! CREATE TYPE, ALTER TYPE for enums, and the RENAME, OWNER TO and SET SCHEMA commands common to all types.

use super::base_type::create_base_type;
use super::domain::rename_domain_constraint;
use super::range_type::create_range;
use crate::ddl::creation_target;
use crate::ddl::objects::find_object::find_type_object;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::roles::role::role_oid;
use redoubt_analyze::{resolve_collation, resolve_type_name};
use redoubt_catalog::RelKind;
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::ddl::{Ddl, EnumLabelPosition, NewColumn, NewRelation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    AlterEnum, ColumnDef, CreateType, Ident, ObjectName, ObjectType, Persistence, Rename, RoleSpec,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Implements CREATE TYPE.
pub fn create_type(tx: Transaction<'_>, create: &CreateType) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    match create {
        CreateType::Enum { name, labels } => {
            let place = creation_target(&scope, name, Persistence::Permanent)?;
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            let oid = ddl.create_enum(place.namespace, &place.name, tx.session_info.user_oid(), labels)?;
            if tx.subtransaction_depth() == 0 && Behavior::NewEnumsUseAddedValues.is_enabled() {
                tx.catalog.record_new_enum(oid);
            }
            Ok(())
        }
        CreateType::Composite { name, columns } => create_composite(&scope, name, columns),
        CreateType::Range { name, options } => create_range(&scope, name, options),
        CreateType::Base { name, options } => create_base_type(&scope, name, options.as_deref()),
    }
}

fn create_composite(scope: &StatementScope<'_>, name: &ObjectName, columns: &[ColumnDef]) -> PgResult<()> {
    let place = crate::ddl::relation_creation_target(scope, name, Persistence::Permanent)?;
    let catalog = scope.catalog();
    if let Some(found) = catalog.type_by_name(place.namespace, &place.name)?
        && found.row.typelem == 0
    {
        let message = format!("type \"{}\" already exists", place.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    let mut relation = NewRelation::new(
        RelKind::CompositeType,
        place.namespace,
        &*place.name,
        scope.session_info().user_oid(),
    );
    for column in columns {
        relation.columns.push(composite_attribute(scope, column)?);
    }
    scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
    Ddl::new(scope.store(), &scope.search_path).create_relation(&relation).map(|_| ())
}

/// Interprets the definition of a composite type's attribute.
fn composite_attribute(scope: &StatementScope<'_>, column: &ColumnDef) -> PgResult<NewColumn> {
    let type_name = column.type_name.as_ref();
    let type_name = type_name.ok_or_else(|| PgError::internal("an attribute has a type"))?;
    let (oid, typmod) = with_analyze_context(scope, |context| resolve_type_name(type_name, context))
        .map_err(strip_position)?;
    let mut collation = scope.catalog().require_type_info(oid)?.collation;
    if let Some(name) = &column.collation {
        if collation == 0 {
            let shown = scope.catalog().format_type(oid, None, &scope.search_path)?;
            let message = format!("collations are not supported by type {shown}");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(name.pos())));
        }
        collation = with_analyze_context(scope, |context| resolve_collation(name, context))?;
    }
    let mut new = NewColumn::new(column.name.as_str(), oid, typmod, collation);
    new.dimensions = type_name.array_bounds.len() as i32;
    Ok(new)
}

/// Implements `ALTER TYPE ... ADD VALUE` and `RENAME VALUE`.
pub fn alter_enum(tx: Transaction<'_>, alter: &AlterEnum) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let name = match alter {
        AlterEnum::AddValue { name, .. } | AlterEnum::RenameValue { name, .. } => name,
    };
    let address = find_type_object(&scope, ObjectType::Type, name)?;
    let found = scope.catalog().require_type(address.object)?;
    if found.row.typtype != 'e' {
        let shown = scope.catalog().format_type(address.object, None, &scope.search_path)?;
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("{shown} is not an enum")));
    }
    check_object_owner(&scope, address, false)?;
    if crate::ddl::objects::lookup::lock_object(tx, address, LockMode::Exclusive)? {
        return alter_enum(tx, alter);
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match alter {
        AlterEnum::RenameValue { old, new, .. } => {
            ddl.rename_enum_label(address.object, old, new)?;
            crate::ddl::columns::reshape::rebuild_enum_label_indexes(tx, address.object)
        }
        AlterEnum::AddValue { if_not_exists, label, neighbor_label_and_is_after: neighbour, .. } => {
            if *if_not_exists && scope.catalog().enum_by_label(address.object, label)?.is_some() {
                let message = format!("enum label \"{label}\" already exists, skipping");
                tx.send_notice(code::DUPLICATE_OBJECT, message);
                return Ok(());
            }
            let place = match neighbour {
                None => EnumLabelPosition::Last,
                Some((neighbour, false)) => EnumLabelPosition::Before(neighbour),
                Some((neighbour, true)) => EnumLabelPosition::After(neighbour),
            };
            ddl.add_enum_label(address.object, label, place)?;
            // If the label can only be rolled back together with its type, no index can outlive it, so it needs no
            // tracking.
            let ends_with_type = tx.subtransaction_depth() == 0 && tx.catalog.is_new_enum(address.object);
            if !ends_with_type && let Some(added) = scope.catalog().enum_by_label(address.object, label)? {
                tx.catalog.record_new_enum_label(added.oid);
            }
            Ok(())
        }
    }
}

/// Finds the type named in ALTER TYPE or ALTER DOMAIN and checks that the current role owns it. Rejects a table's row
/// type, which must be altered through the table.
fn find_type_and_check_owner(
    scope: &StatementScope<'_>,
    object: ObjectType,
    name: &ObjectName,
) -> PgResult<Oid> {
    let address = find_type_object(scope, object, name)?;
    check_object_owner(scope, address, false)?;
    let catalog = scope.catalog();
    let found = catalog.require_type(address.object)?;
    let shown = catalog.format_type(address.object, None, &scope.search_path)?;
    let refuse =
        |message: String, hint: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message).hint(hint));
    if found.row.typelem != 0 && found.row.typlen == -1 {
        let element = catalog.require_type(found.row.typelem)?;
        if element.row.typarray == address.object {
            let element = catalog.format_type(found.row.typelem, None, &scope.search_path)?;
            let hint = format!("You can alter type {element}, which will alter the array type as well.");
            return refuse(format!("cannot alter array type {shown}"), hint);
        }
    }
    if found.row.typrelid != 0 {
        let relation = scope.relation(found.row.typrelid)?;
        if relation.kind != RelKind::CompositeType {
            let message = format!("{shown} is a table's row type");
            return refuse(message, "Use ALTER TABLE instead.".into());
        }
        if scope.tx.lock_relation(scope, relation.oid, LockMode::AccessExclusive)? {
            return find_type_and_check_owner(scope, object, name);
        }
    }
    Ok(address.object)
}

/// Implements the RENAME forms of ALTER TYPE and ALTER DOMAIN.
pub fn execute_type_or_domain_rename(tx: Transaction<'_>, rename: &Rename) -> PgResult<()> {
    let name = &rename.target.name;
    match (rename.object, &rename.subname) {
        (ObjectType::Column, Some(old)) => rename_attribute(
            tx,
            name,
            old,
            &rename.new_name,
            rename.behavior == redoubt_sql::tree::DropBehavior::Cascade,
        ),
        (ObjectType::DomainConstraint, Some(old)) => {
            rename_domain_constraint(tx, name, old.as_str(), rename.new_name.as_str())
        }
        (object, _) => rename_type(tx, object, name, &rename.new_name),
    }
}

/// Implements RENAME TO for types and domains.
fn rename_type(tx: Transaction<'_>, object: ObjectType, name: &ObjectName, new: &Ident) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let oid = find_type_and_check_owner(&scope, object, name)?;
    Ddl::new(scope.store(), &scope.search_path).rename_type(oid, new.as_str())
}

/// Implements OWNER TO for types and domains.
pub fn alter_type_owner(
    tx: Transaction<'_>,
    object: ObjectType,
    name: &ObjectName,
    owner: &RoleSpec,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let owner = role_oid(&scope, owner)?;
    let oid = find_type_and_check_owner(&scope, object, name)?;
    let found = scope.catalog().require_type(oid)?;
    if let Some(range) = scope.catalog().owning_range_type(oid)? {
        let [own, range] = [oid, range].map(|oid| scope.catalog().format_type(oid, None, &scope.search_path));
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot alter multirange type {}", own?))
            .hint(format!("You can alter type {}, which will alter the multirange type as well.", range?)));
    }
    if found.row.typowner == owner {
        return Ok(());
    }
    crate::ddl::objects::move_object::check_can_set_role(&scope, owner)?;
    check_owner_may_create(&scope, owner, found.row.typnamespace)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if Behavior::MultirangesFollowRanges.is_enabled()
        && let Some(range) = scope.catalog().range_type(oid)?
    {
        ddl.change_type_owner(range.multirange_oid, owner)?;
    }
    ddl.change_type_owner(oid, owner)
}

/// Checks that an object's new owner has the CREATE privilege on its schema.
pub(crate) fn check_owner_may_create(scope: &StatementScope<'_>, owner: Oid, schema: Oid) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        return Ok(());
    }
    let catalog = scope.catalog();
    let Some(row) = catalog.namespace_by_oid(schema)? else { return Ok(()) };
    let held =
        catalog.privileges_on_object(owner, AclObjectKind::Schema, row.nspowner, row.nspacl.as_ref())?;
    if held.contains(Privileges::CREATE) {
        return Ok(());
    }
    let message = format!("permission denied for schema {}", row.nspname);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Implements SET SCHEMA for types and domains.
pub fn move_type(tx: Transaction<'_>, object: ObjectType, name: &ObjectName, schema: &Ident) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let oid = find_type_and_check_owner(&scope, object, name)?;
    let schema = scope.require_schema_by_name(schema.as_str())?;
    scope.check_may_create_in(schema)?;
    let found = scope.catalog().require_type(oid)?;
    if found.row.typnamespace == schema {
        return Ok(());
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.move_type(oid, schema)
}

/// Implements `ALTER TYPE ... RENAME ATTRIBUTE`.
fn rename_attribute(
    tx: Transaction<'_>,
    name: &ObjectName,
    old: &Ident,
    new: &Ident,
    cascade: bool,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let oid = find_type_and_check_owner(&scope, ObjectType::Type, name)?;
    let found = scope.catalog().require_type(oid)?;
    let relation = scope.relation(found.row.typrelid)?;
    let Some(at) = relation.desc.position(old.as_str()) else {
        let message = format!("column \"{}\" does not exist", old.name);
        return Err(PgError::new(code::UNDEFINED_COLUMN, message));
    };
    if relation.desc.position(new.as_str()).is_some() {
        let message = format!("column \"{}\" of relation \"{}\" already exists", new.name, relation.name);
        return Err(PgError::new(code::DUPLICATE_COLUMN, message));
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for table in crate::ddl::tables::typed_table::lock_typed_tables(tx, &relation, cascade)? {
        crate::ddl::columns::inherited_columns::rename_column_in_tree(tx, table, old, new.as_str(), false)?;
    }
    ddl.rename_column(relation.oid, at as i16 + 1, new.as_str())
}

/// Returns the error without its position, because PostgreSQL reports none for the parts of a type definition.
pub(crate) fn strip_position(error: PgError) -> PgError {
    let fields = error.fields();
    let mut plain = PgError::new(fields.code, fields.message.clone());
    if let Some(detail) = &fields.detail {
        plain = plain.detail(detail.clone());
    }
    if let Some(hint) = &fields.hint {
        plain = plain.hint(hint.clone());
    }
    plain
}
