//! Operator classes and families.
//!
//! B-tree keys, sorting and grouping use a type's built-in order and equality, not a support function. A definition is
//! rejected if it would require any of the three to use a different order.

mod members;

use crate::ddl::creation_target;
use crate::ddl::data_types::collation;
use crate::ddl::routines::function_parameters::resolve_type_oid;
use members::OperatorFamily;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::rows::{PgOpclass, PgOpfamily};
use redoubt_catalog::{BTREE, HASH, IndexMethod};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    CollationOrOpclassStatement, CreateOperatorClass, ObjectName, ObjectRef, Persistence,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::is_built_in;

/// Executes a DDL statement for a collation, an operator class or an operator family.
pub fn execute_collation_or_opclass_ddl(
    tx: Transaction<'_>,
    statement: &CollationOrOpclassStatement,
) -> PgResult<()> {
    use CollationOrOpclassStatement as S;
    tx.ensure_transaction()?;
    let scope = &StatementScope::current(tx)?;
    match statement {
        S::CreateCollation { name, if_not_exists, options } => {
            collation::create_collation(scope, name, *if_not_exists, options)
        }
        S::RefreshCollation(name) => collation::refresh_collation_version(scope, name),
        S::RefreshDatabase(name) => collation::refresh_database_version(scope, name.as_str()),
        S::CreateClass(create) => define_operator_class(scope, create),
        S::CreateFamily(target) => {
            let (namespace, method) = (
                creation_target(scope, &target.name, Persistence::Permanent)?.namespace,
                resolve_method(scope, target)?,
            );
            check_superuser(scope, "create an operator family")?;
            check_name_unused(scope, class::OPFAMILY, method, namespace, &target.name)?;
            create_family(scope, method, namespace, &target.name).map(drop)
        }
        S::AddToFamily(target, members) => family_to_alter(scope, target)?.add_members(members),
        S::DropFromFamily(target, members) => family_to_alter(scope, target)?.remove_members(members),
    }
}

/// Finds the operator class or family that a statement names. `catalog` selects which of the two.
pub(crate) fn find_class_or_family(
    scope: &StatementScope<'_>,
    catalog: Oid,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    find_by_name(scope, catalog, resolve_method(scope, target)?, &target.name)
        .map(|oid| ObjectAddress::new(catalog, oid))
}

/// Checks that a B-tree operator class can be used for keys. A user-defined class must sort in its type's built-in
/// order or, if `may_be_reversed`, in the reverse of that order.
pub(crate) fn check_usable_for_keys(
    scope: &StatementScope<'_>,
    class: &PgOpclass,
    may_be_reversed: bool,
) -> PgResult<()> {
    if is_built_in(class.oid) || class.opcmethod != BTREE || is_natively_implemented(scope, class)? {
        return Ok(());
    }
    let order = scope.catalog().derive_sort_order(class.opcfamily, class.opcintype)?;
    if order.is_some_and(|order| may_be_reversed || !order.is_reversed) {
        return Ok(());
    }
    Err(PgError::unsupported(format!("a key in the order of operator class \"{}\"", class.opcname))
        .hint("Use an expression whose values have the order that you want."))
}

#[derive(Clone, Copy)]
struct AccessMethodRef<'a> {
    oid: Oid,
    name: &'a str,
}

fn resolve_method<'a>(scope: &StatementScope<'_>, target: &'a ObjectRef) -> PgResult<AccessMethodRef<'a>> {
    let name = target.parent.as_ref().map_or("", |method| method.last_part().as_str());
    let row = scope
        .catalog()
        .access_method_by_name(name)?
        .filter(|row| row.amtype == 'i' && IndexMethod::by_oid(row.oid).is_some());
    row.map(|row| AccessMethodRef { oid: row.oid, name }).ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist"))
    })
}

fn object_kind_name(catalog: Oid) -> &'static str {
    if catalog == class::OPCLASS { "operator class" } else { "operator family" }
}

fn find_in_schemas(
    scope: &StatementScope<'_>,
    catalog: Oid,
    method: AccessMethodRef<'_>,
    schemas: &[Oid],
    name: &ObjectName,
) -> PgResult<Option<Oid>> {
    let name = &name.last_part().name;
    let found: Vec<(Oid, Oid)> = if catalog == class::OPCLASS {
        let classes = scope.catalog().opclasses_of_method(method.oid)?;
        classes.iter().filter(|row| row.opcname == *name).map(|row| (row.opcnamespace, row.oid)).collect()
    } else {
        let families = scope.catalog().scan::<PgOpfamily>()?.into_iter();
        families
            .filter(|row| row.opfmethod == method.oid && row.opfname == *name)
            .map(|row| (row.opfnamespace, row.oid))
            .collect()
    };
    Ok(schemas.iter().find_map(|schema| found.iter().find(|(own, _)| own == schema)).map(|(_, oid)| *oid))
}

fn find_by_name(
    scope: &StatementScope<'_>,
    catalog: Oid,
    method: AccessMethodRef<'_>,
    name: &ObjectName,
) -> PgResult<Oid> {
    let schemas = match scope.resolve_schema_qualifier(name)? {
        Some(schema) => vec![schema],
        None => scope.search_path.clone(),
    };
    find_in_schemas(scope, catalog, method, &schemas, name)?.ok_or_else(|| {
        let message = format!(
            "{} \"{}\" does not exist for access method \"{}\"",
            object_kind_name(catalog),
            name.to_dotted_string(),
            method.name
        );
        PgError::new(code::UNDEFINED_OBJECT, message)
    })
}

fn check_name_unused(
    scope: &StatementScope<'_>,
    catalog: Oid,
    method: AccessMethodRef<'_>,
    schema: Oid,
    name: &ObjectName,
) -> PgResult<()> {
    if find_in_schemas(scope, catalog, method, &[schema], name)?.is_none() {
        return Ok(());
    }
    let message = format!(
        "{} \"{}\" for access method \"{}\" already exists",
        object_kind_name(catalog),
        name.last_part().name,
        method.name
    );
    Err(PgError::new(code::DUPLICATE_OBJECT, message))
}

pub(crate) fn check_superuser(scope: &StatementScope<'_>, action: &str) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        Ok(())
    } else {
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be superuser to {action}")))
    }
}

fn family_to_alter<'a, 's>(
    scope: &'a StatementScope<'s>,
    target: &'a ObjectRef,
) -> PgResult<OperatorFamily<'a, 's>> {
    let method = resolve_method(scope, target)?;
    if let Some(schema) = scope.resolve_schema_qualifier(&target.name)? {
        scope.check_schema_usage(schema)?;
    }
    let oid = find_by_name(scope, class::OPFAMILY, method, &target.name)?;
    check_superuser(scope, "alter an operator family")?;
    Ok(OperatorFamily { scope, oid, name: &target.name, method, new_class: None })
}

fn create_family(
    scope: &StatementScope<'_>,
    method: AccessMethodRef<'_>,
    namespace: Oid,
    name: &ObjectName,
) -> PgResult<Oid> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (oid, owner) = (ddl.allocate_oid()?, scope.session_info().user_oid());
    let row = PgOpfamily {
        oid,
        opfmethod: method.oid,
        opfname: name.last_part().name.clone(),
        opfnamespace: namespace,
        opfowner: owner,
    };
    let automatic = &[ObjectAddress::new(class::ACCESS_METHOD, method.oid)];
    ddl.create_object(
        &row,
        oid,
        &ObjectDependencies { namespace, owner, automatic, ..ObjectDependencies::default() },
    )?;
    Ok(oid)
}

fn define_operator_class(scope: &StatementScope<'_>, create: &CreateOperatorClass) -> PgResult<()> {
    let name = &create.class.name;
    let (namespace, method) = (
        creation_target(scope, name, Persistence::Permanent)?.namespace,
        resolve_method(scope, &create.class)?,
    );
    check_superuser(scope, "create an operator class")?;
    check_name_unused(scope, class::OPCLASS, method, namespace, name)?;
    let input = resolve_type_oid(&create.input, scope)?;
    let stored = create
        .storage
        .as_ref()
        .map(|name| resolve_type_oid(name, scope))
        .transpose()?
        .filter(|oid| *oid != input);
    if stored.is_some() && matches!(method.oid, BTREE | HASH) {
        let message =
            format!("storage type cannot be different from data type for access method \"{}\"", method.name);
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    let classes = scope.catalog().opclasses_of_method(method.oid)?;
    if let Some(other) =
        classes.iter().find(|row| create.is_default && row.opcdefault && row.opcintype == input)
    {
        let message = format!(
            "could not make operator class \"{}\" be default for type {}",
            name.last_part().name,
            create.input.name.to_dotted_string()
        );
        return Err(PgError::new(code::DUPLICATE_OBJECT, message)
            .detail(format!("Operator class \"{}\" already is the default.", other.opcname)));
    }
    let family = match (&create.family, find_in_schemas(scope, class::OPFAMILY, method, &[namespace], name)?)
    {
        (Some(family), _) => find_by_name(scope, class::OPFAMILY, method, family)?,
        (None, Some(namesake)) => namesake,
        (None, None) => create_family(scope, method, namespace, name)?,
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (oid, owner) = (ddl.allocate_oid()?, scope.session_info().user_oid());
    let row = PgOpclass {
        oid,
        opcmethod: method.oid,
        opcname: name.last_part().name.clone(),
        opcnamespace: namespace,
        opcowner: owner,
        opcfamily: family,
        opcintype: input,
        opcdefault: create.is_default,
        opckeytype: stored.unwrap_or(0),
    };
    let (normal, automatic) =
        (&[input, row.opckeytype].map(ObjectAddress::type_), &[ObjectAddress::new(class::OPFAMILY, family)]);
    ddl.create_object(
        &row,
        oid,
        &ObjectDependencies { namespace, owner, normal, automatic, internal_owner: None },
    )?;
    OperatorFamily {
        scope,
        oid: family,
        name: create.family.as_ref().unwrap_or(name),
        method,
        new_class: Some(&row),
    }
    .add_members(&create.members)?;
    // A domain is sorted and hashed with its base type's operator class, so its own default class is never used.
    let is_consulted = create.is_default && scope.catalog().base_type(input, -1)?.0 == input;
    if is_consulted
        && matches!(method.oid, BTREE | HASH)
        && !is_natively_implemented(scope, &row)?
        && !has_non_default_equality(scope, &row)?
    {
        return Err(PgError::unsupported(format!(
            "a default {} operator class with a custom function",
            method.name
        )));
    }
    Ok(())
}

/// Whether a hash operator class has a different equality operator from the one that GROUP BY uses for its type. Only
/// indexes and partition keys use such a class, by calling its functions.
fn has_non_default_equality(scope: &StatementScope<'_>, class: &PgOpclass) -> PgResult<bool> {
    let (catalog, input) = (scope.catalog(), class.opcintype);
    let (own, grouping) =
        (catalog.family_operator(class.opcfamily, input, input, 1)?, catalog.sort_operators(input)?);
    Ok(class.opcmethod == HASH && own != 0 && grouping.btree_family != 0 && own != grouping.equal)
}

fn is_natively_implemented(scope: &StatementScope<'_>, class: &PgOpclass) -> PgResult<bool> {
    scope.catalog().family_uses_builtin_support_fn(class.opcmethod, class.opcfamily, class.opcintype)
}
