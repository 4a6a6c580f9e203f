//! CREATE and ALTER EXTENSION. DROP EXTENSION is handled by the generic dependency-based DROP.

mod control;
mod install;
mod package;
mod script;
mod version_aliases;
mod versions;

pub use control::ControlParameters;
pub use package::ExtensionPackage;
pub use script::RunUtilityFn;
pub use versions::VersionGraph;

use crate::ddl::objects::comment::{check_may_comment, resolve_comment_target};
use crate::ddl::roles::owner::check_object_owner;
use install::Installation;
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::rows::PgExtension;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::{Extension, InstallTarget};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{AlterExtension, DefElem, DefValue};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};
use redoubt_version::FIRST_NORMAL_OID;

/// Implements CREATE EXTENSION.
pub fn create_extension(
    tx: Transaction<'_>,
    name: &str,
    if_not_exists: bool,
    options: &[DefElem],
    run_utility: RunUtilityFn<'_>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    if find_installed_extension(&StatementScope::current(tx)?, name)?.is_none() {
        // Serialize concurrent installations, so that the second of two migrations sees what the first installed.
        lock_extension(tx, 0)?;
    }
    let scope = StatementScope::current(tx)?;
    if find_installed_extension(&scope, name)?.is_some() {
        let message = format!("extension \"{name}\" already exists");
        if !if_not_exists {
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        tx.send_notice(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
        return Ok(());
    }
    check_not_nested(tx, "CREATE")?;
    drop(scope);
    let (schema, version, _) = (
        find_option_value(options, "schema")?,
        find_option_value(options, "version")?,
        find_option_value(options, "cascade")?,
    );
    let cascade = options.iter().any(|option| option.name.as_str() == "cascade");
    Installation { tx, run_utility, schema: schema.as_deref(), cascade, extensions_being_created: &[] }
        .create(name, version.as_deref())
}

/// Implements `pg_extension_config_dump`.
pub fn mark_configuration_table(tx: Transaction<'_>, table: Oid, condition: &str) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let Some(extension) = ddl.creating_extension() else {
        let message =
            "pg_extension_config_dump() can only be called from an SQL script executed by CREATE EXTENSION";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    };
    let missing = || PgError::new(code::UNDEFINED_TABLE, format!("OID {table} does not refer to a table"));
    let relation = scope.catalog().relation_by_oid(table)?.ok_or_else(missing)?;
    if ddl.owning_extension(ObjectAddress::relation(table))? != Some(extension) {
        let message = format!("table \"{}\" is not a member of the extension being created", relation.name);
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    ddl.set_dump_condition(extension, table, Some(condition))
}

/// Checks that IF NOT EXISTS may skip an existing object. In an extension's script, the object must be a member of that
/// extension; see [`Ddl::check_existing_is_extension_member`].
pub(super) fn check_if_not_exists_may_skip(
    scope: &StatementScope<'_>,
    class: Oid,
    found: Oid,
) -> PgResult<()> {
    Ddl::new(scope.store(), &scope.search_path)
        .check_existing_is_extension_member(ObjectAddress::new(class, found))
}

pub(super) fn check_may_skip_existing_relation(
    scope: &StatementScope<'_>,
    place: &super::CreationTarget,
) -> PgResult<()> {
    let found = scope.catalog().relation_oid(place.namespace, &place.name)?;
    found.map_or(Ok(()), |found| check_if_not_exists_may_skip(scope, class::RELATION, found))
}

fn check_not_nested(tx: Transaction<'_>, verb: &str) -> PgResult<()> {
    if tx.catalog.extension_script().lock().is_none() {
        return Ok(());
    }
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, format!("nested {verb} EXTENSION is not supported")))
}

fn install_declared_objects(
    scope: &StatementScope<'_>,
    extension: &Extension,
    version: &str,
    placement: InstallTarget,
) -> PgResult<()> {
    create_and_bind_definitions(scope, |ddl| extension.install(ddl, version, placement))?;
    let name = extension.name;
    if !name.ends_with("_fdw") {
        return Ok(());
    }
    scope.tx.run_as_owner(placement.objects_owner, || {
        create_fdw_for_extension(&StatementScope::current(scope.tx)?, name, placement.schema)
    })
}

/// Runs `create`, and then converts the views and defaults that it created from SQL text to analyzed trees. A built-in
/// extension declares them as SQL text.
fn create_and_bind_definitions(
    scope: &StatementScope<'_>,
    create: impl FnOnce(Ddl<'_>) -> PgResult<()>,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let first = ddl.allocate_oid()?;
    create(ddl)?;
    let has_wrapped = ddl.allocate_oid()? < first;
    super::bind_sql_definitions(scope.tx, if has_wrapped { FIRST_NORMAL_OID } else { first }).map(drop)
}

/// Creates the foreign data wrapper of an extension named like `x_fdw`. The wrapper has the extension's name and uses
/// the extension's functions `x_fdw_handler` and `x_fdw_validator`.
fn create_fdw_for_extension(scope: &StatementScope<'_>, name: &str, schema: Oid) -> PgResult<()> {
    let schema = scope.catalog().row_by_oid::<redoubt_catalog::rows::PgNamespace>(schema)?.nspname;
    let [handler, validator] = ["handler", "validator"].map(|part| {
        Some(Some(crate::ddl::columns::recreate::synthetic_name(&schema, &format!("{name}_{part}"))))
    });
    let extension = find_owned_extension(scope, name)?;
    let name = redoubt_sql::tree::Ident { name: name.into(), pos: 0 };
    let wrapper = super::foreign::create_wrapper(
        scope.tx,
        &redoubt_sql::tree::ForeignDataWrapper { name, handler, validator, options: Vec::new() },
    )?;
    add_or_drop_member(Ddl::new(scope.store(), &scope.search_path), &extension, wrapper, true)
}

/// Implements ALTER EXTENSION.
pub fn alter_extension(
    tx: Transaction<'_>,
    name: &str,
    action: &AlterExtension,
    run_utility: RunUtilityFn<'_>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    lock_extension(tx, find_owned_extension(&StatementScope::current(tx)?, name)?.oid)?;
    let scope = StatementScope::current(tx)?;
    let extension = find_owned_extension(&scope, name)?;
    match action {
        AlterExtension::Update(version) => {
            check_not_nested(tx, "ALTER")?;
            Installation { tx, run_utility, schema: None, cascade: false, extensions_being_created: &[] }
                .update(&extension, version.as_deref())
        }
        AlterExtension::SetSchema(schema) => {
            move_extension_to_schema(&scope, &extension, scope.require_schema_by_name(schema.as_str())?)
        }
        AlterExtension::Member { is_add: add, object, target } => {
            let member = resolve_comment_target(&scope, *object, target)?;
            check_may_comment(&scope, member)?;
            add_or_drop_member(Ddl::new(scope.store(), &scope.search_path), &extension, member, *add)
        }
    }
}

/// Finds the extension named in a DROP.
pub(super) fn find_extension(scope: &StatementScope<'_>, name: &str) -> PgResult<ObjectAddress> {
    find_owned_extension(scope, name).map(|extension| extension_address(&extension))
}

fn extension_address(extension: &PgExtension) -> ObjectAddress {
    ObjectAddress::new(class::EXTENSION, extension.oid)
}

fn lock_extension(tx: Transaction<'_>, object: Oid) -> PgResult<()> {
    let tag = LockTag::Object { database: tx.session_info.database, class: class::EXTENSION, object, sub: 0 };
    tx.txn().lock(tag, LockMode::Exclusive, LockWait::Block).map(drop)
}

fn find_installed_extension(scope: &StatementScope<'_>, name: &str) -> PgResult<Option<PgExtension>> {
    Ok(scope.catalog().scan::<PgExtension>()?.into_iter().find(|row| &*row.extname == name))
}

/// Finds an installed extension and checks that the current role owns it.
fn find_owned_extension(scope: &StatementScope<'_>, name: &str) -> PgResult<PgExtension> {
    let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
    let extension = find_installed_extension(scope, name)?.ok_or_else(missing)?;
    if !scope.session_info().is_superuser()
        && !scope.catalog().has_privileges_of(scope.session_info().user_oid(), extension.extowner)?
    {
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be owner of extension {name}")));
    }
    Ok(extension)
}

fn find_option_value(options: &[DefElem], name: &str) -> PgResult<Option<String>> {
    let mut given = options.iter().filter(|option| option.name.as_str() == name);
    match (given.next(), given.next()) {
        (_, Some(again)) => {
            Err(PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options").at(Some(again.pos)))
        }
        (first, None) => Ok(first.and_then(|option| option.value.as_ref()).map(DefValue::text)),
    }
}

fn require_permanent_schema(scope: &StatementScope<'_>, schema: Option<Oid>) -> PgResult<Oid> {
    match schema {
        Some(schema) if !scope.is_temporary_schema(schema)? => Ok(schema),
        _ => Err(PgError::unsupported("an extension in a temporary schema")),
    }
}

fn move_extension_to_schema(
    scope: &StatementScope<'_>,
    extension: &PgExtension,
    schema: Oid,
) -> PgResult<()> {
    scope.check_may_create_in(require_permanent_schema(scope, Some(schema))?)?;
    if schema == extension.extnamespace {
        return Ok(());
    }
    let (ddl, name) = (Ddl::new(scope.store(), &scope.search_path), &extension.extname);
    let schema_name =
        |oid| scope.catalog().row_by_oid::<redoubt_catalog::rows::PgNamespace>(oid).map(|row| row.nspname);
    if ddl.owning_extension(ObjectAddress::new(class::NAMESPACE, schema))? == Some(extension.oid) {
        let message = format!(
            "cannot move extension \"{name}\" into schema \"{}\" because the extension contains the schema",
            schema_name(schema)?
        );
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let fixed = PgError::new(
        code::FEATURE_NOT_SUPPORTED,
        format!("extension \"{name}\" does not support SET SCHEMA"),
    );
    if !extension.extrelocatable {
        return Err(fixed);
    }
    let rows = ddl.find_dependents(extension_address(extension))?;
    for row in rows.iter().filter(|row| {
        row.classid == class::EXTENSION && redoubt_version::Behavior::RequiredExtensionSchemas.is_enabled()
    }) {
        let other = scope.catalog().row_by_oid::<PgExtension>(row.objid)?.extname;
        if ExtensionPackage::find(scope.tx, &other)?.control.no_relocate.iter().any(|fixed| **fixed == **name)
        {
            let message =
                format!("cannot SET SCHEMA of extension \"{name}\" because other extensions prevent it");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("Extension \"{other}\" requests no relocation of extension \"{name}\".")));
        }
    }
    let rows = rows.iter().filter(|row| row.deptype == DependencyKind::Extension.deptype_code());
    let members = Vec::from_iter(rows.map(|row| ObjectAddress::new(row.classid, row.objid)));
    for &member in &members {
        check_object_owner(scope, member, false)?;
        if ddl.object_schema(member)?.is_some_and(|own| own != extension.extnamespace) {
            let (member, home) = (ddl.describe(member)?, schema_name(extension.extnamespace)?);
            return Err(fixed.detail(format!("{member} is not in the extension's schema \"{home}\"")));
        }
    }
    // Move tables first, because their sequences move with them.
    let is_sequence = |member: &ObjectAddress| {
        member.class == class::RELATION
            && scope.relation(member.object).is_ok_and(|found| found.kind == RelKind::Sequence)
    };
    let (sequences, others): (Vec<_>, Vec<_>) = members.into_iter().partition(is_sequence);
    for member in others.into_iter().chain(sequences) {
        match member.class {
            _ if ddl.object_schema(member)? != Some(extension.extnamespace) => {}
            class::TYPE => ddl.move_type(member.object, schema)?,
            class::RELATION => crate::ddl::objects::move_object::move_relation(
                scope,
                &scope.open_relation(member.object, LockMode::AccessExclusive)?.clone(),
                schema,
            )?,
            _ => ddl.move_object(member, schema)?,
        }
    }
    let [from, to] = [extension.extnamespace, schema].map(|oid| ObjectAddress::new(class::NAMESPACE, oid));
    ddl.set_object_column(extension_address(extension), "extnamespace", Datum::Oid(schema))?;
    ddl.move_dependency(extension_address(extension), from, to)
}

fn add_or_drop_member(
    ddl: Ddl<'_>,
    extension: &PgExtension,
    member: ObjectAddress,
    add: bool,
) -> PgResult<()> {
    let holder = ddl.owning_extension(member)?;
    let holder = ddl.catalog_view().scan::<PgExtension>()?.into_iter().find(|row| Some(row.oid) == holder);
    let (described, name) = (ddl.describe(member)?, &extension.extname);
    let message = match (add, holder) {
        (true, None) if member == ObjectAddress::new(class::NAMESPACE, extension.extnamespace) => {
            format!(
                "cannot add {described} to extension \"{name}\" because the schema contains the extension"
            )
        }
        (true, None) => return ddl.add_to_extension(extension.oid, member),
        (true, Some(holder)) => {
            format!("{described} is already a member of extension \"{}\"", holder.extname)
        }
        (false, Some(holder)) if holder.oid == extension.oid => {
            return ddl.remove_from_extension(extension.oid, member);
        }
        (false, _) => format!("{described} is not a member of extension \"{name}\""),
    };
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}
