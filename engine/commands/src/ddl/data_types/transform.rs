//! CREATE and DROP TRANSFORM. Transform functions are never called: only a language handler would call them and, as in
//! PostgreSQL, the handlers for SQL and PL/pgSQL do not use transforms.

use crate::ddl::objects::drop::{is_missing_object_error, to_catalog_behavior};
use crate::ddl::objects::find_object::find_object;
use crate::ddl::objects::named_object::find_row_by_name;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::routines::function_parameters::resolve_type_oid;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgLanguage, PgProc, PgTransform};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree::{DropBehavior, ObjectRef, ObjectType, TransformName, TypeName};
use redoubt_statement::privileges::check_execute;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

pub(crate) fn create_transform(
    tx: Transaction<'_>,
    name: &TransformName,
    or_replace: bool,
    [from_sql, to_sql]: &[Option<ObjectRef>; 2],
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let trftype = resolve_type_oid(&name.type_name, &scope)?;
    if let kind @ ('p' | 'd') = scope.catalog().require_type_info(trftype)?.typtype {
        let kind = if kind == 'p' { "pseudo-type" } else { "domain" };
        let message = format!("data type {} is a {kind}", name.type_name.name.to_dotted_string());
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    check_object_owner(&scope, ObjectAddress::type_(trftype), false)?;
    scope.check_type_usage([trftype])?;
    let language: PgLanguage = find_row_by_name(&scope, &name.language)?;
    scope.check_language_usage(&language)?;
    let trffromsql =
        from_sql.as_ref().map_or(Ok(0), |named| find_transform_function(&scope, named, types::INTERNAL))?;
    let trftosql = to_sql.as_ref().map_or(Ok(0), |named| find_transform_function(&scope, named, trftype))?;
    let row = |oid| PgTransform { oid, trftype, trflang: language.oid, trffromsql, trftosql };
    let needs = [
        (class::LANGUAGE, language.oid),
        (class::TYPE, trftype),
        (class::PROC, trffromsql),
        (class::PROC, trftosql),
    ];
    let needs = needs.map(|(class, oid)| ObjectAddress::new(class, oid));
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match look_up_transform(&scope, trftype, &language)? {
        (None, _) => {
            let oid = ddl.allocate_oid()?;
            ddl.create_object(
                &row(oid),
                oid,
                &ObjectDependencies { normal: &needs, ..ObjectDependencies::default() },
            )
        }
        (Some(old), _) if or_replace => {
            ddl.check_may_replace(old)?;
            ddl.update_by_oid::<PgTransform>(index::TRANSFORM_OID, old.object, |kept| {
                *kept = row(old.object)
            })?;
            ddl.delete_dependencies(old, Some(DependencyKind::Normal), None)?;
            ddl.record_dependencies(old, &needs, DependencyKind::Normal)
        }
        (Some(_), words) => Err(PgError::new(code::DUPLICATE_OBJECT, format!("{words} already exists"))),
    }
}

pub(crate) fn drop_transform(
    tx: Transaction<'_>,
    name: &TransformName,
    if_exists: bool,
    behavior: DropBehavior,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let transform = match find_transform(&scope, name) {
        Err(error) if if_exists && is_missing_object_error(error.code()) => {
            tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
            return Ok(());
        }
        other => other?,
    };
    check_object_owner(&scope, transform, false)?;
    let dropped = Ddl::new(scope.store(), &scope.search_path)
        .drop_objects(&[transform], to_catalog_behavior(behavior))?;
    dropped.notices.into_iter().for_each(|notice| tx.notice(notice));
    Ok(())
}

pub(crate) fn find_transform(scope: &StatementScope<'_>, name: &TransformName) -> PgResult<ObjectAddress> {
    require_transform(
        scope,
        resolve_type_oid(&name.type_name, scope)?,
        &find_row_by_name(scope, &name.language)?,
    )
}

/// Records the types listed in TRANSFORM FOR TYPE in a new function's `pg_proc` row, and returns the addresses of their
/// transforms.
pub(crate) fn record_function_transforms(
    scope: &StatementScope<'_>,
    types: &[TypeName],
    language: &PgLanguage,
    row: &mut PgProc,
) -> PgResult<Vec<ObjectAddress>> {
    let mut transforms = Vec::new();
    for name in types {
        let named = resolve_type_oid(name, scope)?;
        let type_oid = scope.catalog().array_element(named)?.unwrap_or(named);
        transforms.push(require_transform(scope, type_oid, language)?);
        row.protrftypes.get_or_insert_default().push(type_oid);
    }
    Ok(transforms)
}

fn require_transform(
    scope: &StatementScope<'_>,
    type_oid: Oid,
    language: &PgLanguage,
) -> PgResult<ObjectAddress> {
    let (found, words) = look_up_transform(scope, type_oid, language)?;
    found.ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, format!("{words} does not exist")))
}

/// Returns the transform, if it exists, and its description for error messages.
fn look_up_transform(
    scope: &StatementScope<'_>,
    type_oid: Oid,
    language: &PgLanguage,
) -> PgResult<(Option<ObjectAddress>, String)> {
    let key = [type_oid, language.oid];
    let found = scope.catalog().probe::<PgTransform>(index::TRANSFORM_TYPE, &key.map(Datum::Oid))?.pop();
    let shown = scope.catalog().format_type(type_oid, None, &scope.search_path)?;
    let words = format!("transform for type {shown} language \"{}\"", language.lanname);
    Ok((found.map(|row| ObjectAddress::new(class::TRANSFORM, row.oid)), words))
}

/// Looks up a transform function. The current role must own it, and it must take `internal` and return `result`.
fn find_transform_function(scope: &StatementScope<'_>, named: &ObjectRef, result: Oid) -> PgResult<Oid> {
    let address = find_object(scope, ObjectType::Function, named)?;
    check_object_owner(scope, address, false)?;
    check_execute(&scope.catalog(), scope.session_info().user_oid(), address.object)?;
    let row: PgProc = scope.catalog().row_by_oid(address.object)?;
    let fault = match row.proargtypes[..] {
        _ if row.prorettype != result => match result {
            types::INTERNAL => "return data type of FROM SQL function must be internal",
            _ => "return data type of TO SQL function must be the transform data type",
        },
        _ if row.is_volatile() => "transform function must not be volatile",
        _ if row.prokind != 'f' => "transform function must be a normal function",
        _ if row.proretset => "transform function must not return a set",
        [types::INTERNAL] => return Ok(row.oid),
        [_] => "first argument of transform function must be type internal",
        _ => "transform function must take one argument",
    };
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, fault))
}
