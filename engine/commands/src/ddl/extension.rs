//! CREATE and ALTER EXTENSION. DROP goes by the dependencies, as for other objects.

use super::comment::{address_of, check_may_comment};
use super::owner::check_object_owner;
use super::role::BOOTSTRAP_SUPERUSER;
use super::schema::check_may_create_in_database;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::rows::PgExtension;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::{Extension, Placement};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{AlterExtension, DefElem, DefValue};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};

/// CREATE EXTENSION. No extension requires another, so CASCADE finds nothing to install.
pub fn create_extension(
    tx: Transaction<'_>,
    name: &str,
    if_not_exists: bool,
    options: &[DefElem],
) -> PgResult<()> {
    tx.ensure_transaction()?;
    if installed(&StatementScope::current(tx)?, name)?.is_none() {
        // Of two migrations that start together, the second is to see what the first has installed.
        lock(tx, 0)?;
    }
    let scope = StatementScope::current(tx)?;
    if installed(&scope, name)?.is_some() {
        let message = format!("extension \"{name}\" already exists");
        if !if_not_exists {
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        tx.note(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
        return Ok(());
    }
    let (schema, version, _) =
        (option(options, "schema")?, option(options, "version")?, option(options, "cascade")?);
    let extension = Extension::named(name).ok_or_else(|| {
        PgError::new(code::FEATURE_NOT_SUPPORTED, format!("extension \"{name}\" is not available"))
            .hint("The view pg_available_extensions lists those that are built in.")
    })?;
    check_version(name, version.as_deref(), extension.version)?;
    let schema = match schema {
        Some(schema) => Some(scope.schema_named(&schema)?),
        None => scope.creation_namespace()?,
    };
    let (schema, owner) = (lasting_schema(&scope, schema)?, tx.facts.user_oid());
    check_may_install(&scope, extension)?;
    let objects_owner = if tx.facts.superuser() { owner } else { BOOTSTRAP_SUPERUSER };
    let first = Ddl::new(scope.store(), &scope.path).allocate_oid()?;
    extension.install(Ddl::new(scope.store(), &scope.path), Placement { schema, owner, objects_owner })?;
    let has_wrapped = Ddl::new(scope.store(), &scope.path).allocate_oid()? < first;
    super::bind_texts(tx, if has_wrapped { redoubt_catalog::memory::FIRST_NORMAL_OID } else { first })?;
    if name.ends_with("_fdw") { add_wrapper(&scope, name, schema) } else { Ok(()) }
}

/// An extension `x_fdw` brings a wrapper of its own name, made of its functions `x_fdw_handler` and `x_fdw_validator`.
fn add_wrapper(scope: &StatementScope<'_>, name: &str, schema: Oid) -> PgResult<()> {
    let schema = scope.catalog().row_by_oid::<redoubt_catalog::rows::PgNamespace>(schema)?.nspname;
    let [handler, validator] = ["handler", "validator"]
        .map(|part| Some(Some(super::recreate::name_of(&schema, &format!("{name}_{part}")))));
    let extension = owned(scope, name)?;
    let name = redoubt_sql::tree::Ident { name: name.into(), pos: 0 };
    let wrapper = super::foreign::create_wrapper(
        scope.tx,
        &redoubt_sql::tree::Wrapper { name, handler, validator, options: Vec::new() },
    )?;
    change_member(Ddl::new(scope.store(), &scope.path), &extension, wrapper, true)
}

/// ALTER EXTENSION.
pub fn alter_extension(tx: Transaction<'_>, name: &str, action: &AlterExtension) -> PgResult<()> {
    tx.ensure_transaction()?;
    lock(tx, owned(&StatementScope::current(tx)?, name)?.oid)?;
    let scope = StatementScope::current(tx)?;
    let extension = owned(&scope, name)?;
    match action {
        AlterExtension::Update(version) => {
            check_version(name, version.as_deref(), &extension.extversion)?;
            let message =
                format!("version \"{}\" of extension \"{name}\" is already installed", extension.extversion);
            tx.note(code::SUCCESSFUL_COMPLETION, message);
            Ok(())
        }
        AlterExtension::SetSchema(schema) => {
            relocate(&scope, &extension, scope.schema_named(schema.as_str())?)
        }
        AlterExtension::Member { add, object, target } => {
            let member = address_of(&scope, *object, target)?;
            check_may_comment(&scope, member)?;
            change_member(Ddl::new(scope.store(), &scope.path), &extension, member, *add)
        }
    }
}

/// The extension that DROP names.
pub(super) fn find_extension(scope: &StatementScope<'_>, name: &str) -> PgResult<ObjectAddress> {
    if name == "plpgsql" {
        return Err(PgError::unsupported("dropping extension \"plpgsql\""));
    }
    owned(scope, name).map(|extension| address(&extension))
}

fn address(extension: &PgExtension) -> ObjectAddress {
    ObjectAddress::new(class::EXTENSION, extension.oid)
}

fn lock(tx: Transaction<'_>, object: Oid) -> PgResult<()> {
    let tag = LockTag::Object { database: tx.facts.database, class: class::EXTENSION, object, sub: 0 };
    tx.txn().lock(tag, LockMode::Exclusive, LockWait::Block).map(drop)
}

fn installed(scope: &StatementScope<'_>, name: &str) -> PgResult<Option<PgExtension>> {
    Ok(scope.catalog().scan::<PgExtension>()?.into_iter().find(|row| &*row.extname == name))
}

/// An installed extension of the current role's.
fn owned(scope: &StatementScope<'_>, name: &str) -> PgResult<PgExtension> {
    let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
    let extension = installed(scope, name)?.ok_or_else(missing)?;
    if !scope.facts().superuser()
        && !scope.catalog().has_privileges_of(scope.facts().user_oid(), extension.extowner)?
    {
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be owner of extension {name}")));
    }
    Ok(extension)
}

fn option(options: &[DefElem], name: &str) -> PgResult<Option<String>> {
    let mut given = options.iter().filter(|option| option.name.as_str() == name);
    match (given.next(), given.next()) {
        (_, Some(again)) => {
            Err(PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options").at(Some(again.pos)))
        }
        (first, None) => Ok(first.and_then(|option| option.value.as_ref()).map(DefValue::text)),
    }
}

fn check_version(name: &str, asked: Option<&str>, built: &str) -> PgResult<()> {
    let Some(other) = asked.filter(|asked| *asked != built) else { return Ok(()) };
    Err(PgError::unsupported(format!("version \"{other}\" of extension \"{name}\""))
        .hint(format!("Version \"{built}\" is available.")))
}

fn lasting_schema(scope: &StatementScope<'_>, schema: Option<Oid>) -> PgResult<Oid> {
    match schema {
        Some(schema) if !scope.is_temporary_schema(schema)? => Ok(schema),
        _ => Err(PgError::unsupported("an extension in a temporary schema")),
    }
}

fn check_may_install(scope: &StatementScope<'_>, extension: &Extension) -> PgResult<()> {
    let needed = match check_may_create_in_database(scope) {
        _ if !extension.trusted && !scope.facts().superuser() => "be superuser",
        Err(error) if error.code() == code::INSUFFICIENT_PRIVILEGE => {
            "have CREATE privilege on current database"
        }
        other => return other,
    };
    let message = format!("permission denied to create extension \"{}\"", extension.name);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
        .hint(format!("Must {needed} to create this extension.")))
}

fn relocate(scope: &StatementScope<'_>, extension: &PgExtension, schema: Oid) -> PgResult<()> {
    scope.check_may_create_in(lasting_schema(scope, Some(schema))?)?;
    if schema == extension.extnamespace {
        return Ok(());
    }
    if !extension.extrelocatable {
        let message = format!("extension \"{}\" does not support SET SCHEMA", extension.extname);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let ddl = Ddl::new(scope.store(), &scope.path);
    let rows = ddl.dependents_of(address(extension))?;
    let members: Vec<ObjectAddress> =
        rows.iter().map(|row| ObjectAddress::new(row.classid, row.objid)).collect();
    members.iter().try_for_each(|member| check_object_owner(scope, *member, false))?;
    for member in members {
        match member.class {
            class::CAST | class::ACCESS_METHOD | class::FOREIGN_DATA_WRAPPER => {}
            class::TYPE => ddl.move_type(member.object, schema)?,
            class::RELATION if scope.relation(member.object)?.kind == 'v' => {
                ddl.move_relation(member.object, schema)?
            }
            class::PROC
            | class::OPERATOR
            | class::OPCLASS
            | class::OPFAMILY
            | class::TS_DICT
            | class::TS_TEMPLATE => ddl.move_object(member, schema)?,
            _ => {
                return Err(PgError::unsupported(format!(
                    "moving an extension that contains {}",
                    ddl.describe(member)?
                )));
            }
        }
    }
    let [from, to] = [extension.extnamespace, schema].map(|oid| ObjectAddress::new(class::NAMESPACE, oid));
    ddl.set_object_column(address(extension), "extnamespace", Datum::Oid(schema))?;
    ddl.move_dependency(address(extension), from, to)
}

fn change_member(ddl: Ddl<'_>, extension: &PgExtension, member: ObjectAddress, add: bool) -> PgResult<()> {
    let rows = ddl.dependencies_of(member)?;
    let holder =
        rows.iter().find(|row| row.deptype == DependencyKind::Extension.letter()).map(|row| row.refobjid);
    let holder = ddl.view().scan::<PgExtension>()?.into_iter().find(|row| Some(row.oid) == holder);
    let (described, name) = (ddl.describe(member)?, &extension.extname);
    let message = match (add, holder) {
        (true, None) if member == ObjectAddress::new(class::NAMESPACE, extension.extnamespace) => {
            format!(
                "cannot add {described} to extension \"{name}\" because the schema contains the extension"
            )
        }
        (true, None) => return ddl.record_dependency(member, address(extension), DependencyKind::Extension),
        (true, Some(holder)) => {
            format!("{described} is already a member of extension \"{}\"", holder.extname)
        }
        (false, Some(holder)) if holder.oid == extension.oid => {
            return ddl.forget_dependency(member, address(extension));
        }
        (false, _) => format!("{described} is not a member of extension \"{name}\""),
    };
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}
