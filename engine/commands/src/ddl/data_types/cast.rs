//! CREATE CAST and DROP CAST (PostgreSQL's `CreateCast`).

use crate::ddl::objects::drop::to_catalog_behavior;
use crate::ddl::objects::find_object::find_object;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::routines::function_parameters::resolve_type_oid;
use redoubt_catalog::Type;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::rows::{PgCast, PgProc};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Oid, types};
use redoubt_plan::can_relabel;
use redoubt_sql::tree::{CastContext, CastMethod, CreateCast, DropBehavior, ObjectRef, ObjectType, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

fn invalid_definition_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

/// Implements CREATE CAST.
pub fn create_cast(tx: Transaction<'_>, create: &CreateCast) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let (source, target) =
        (resolve_type_oid(&create.source, &scope)?, resolve_type_oid(&create.target, &scope)?);
    let catalog = scope.catalog();
    let (from, to) = (catalog.require_type(source)?, catalog.require_type(target)?);
    for (info, side, name) in [(&from, "source", &create.source), (&to, "target", &create.target)] {
        if info.typtype == 'p' {
            let message = format!("{side} data type {} is a pseudo-type", name.name.to_dotted_string());
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
    }
    check_cast_owner(&scope, source, target)?;
    scope.check_type_usage([source, target])?;
    for (info, side) in [(&from, "source"), (&to, "target")] {
        if info.typtype == 'd' {
            let message = format!("cast will be ignored because the {side} data type is a domain");
            let warning = PgError::report(Severity::Warning, code::WRONG_OBJECT_TYPE, message);
            tx.notice(warning);
            break;
        }
    }
    let function = match &create.method {
        CastMethod::Function(function) => Some(resolve_cast_function(&scope, function, source, target)?),
        CastMethod::Binary => {
            check_binary_cast(tx, &from, &to)?;
            None
        }
        CastMethod::InOut => None,
    };
    // A cast from a type to itself is allowed only as a length coercion, whose function has more than one argument.
    if source == target && function.as_ref().is_none_or(|function| function.pronargs < 2) {
        return Err(invalid_definition_error("source data type and target data type are the same"));
    }
    if catalog.cast(source, target)?.is_some() {
        let shown = |oid| catalog.format_type(oid, None, &scope.search_path);
        let message = format!("cast from type {} to type {} already exists", shown(source)?, shown(target)?);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    let mut needs = vec![ObjectAddress::type_(source), ObjectAddress::type_(target)];
    for function in function.iter().filter(|_| redoubt_version::Behavior::CastsDependOnCasts.is_enabled()) {
        for (from, to) in [(source, function.proargtypes[0]), (function.prorettype, target)] {
            if from != to && catalog.cast(from, to)?.is_some() {
                needs.push(find_cast(&scope, from, to)?);
            }
        }
    }
    let function = function.map_or(0, |function| function.oid);
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let row = PgCast {
        oid: ddl.allocate_oid()?,
        castsource: source,
        casttarget: target,
        castfunc: function,
        castcontext: match create.context {
            CastContext::Explicit => 'e',
            CastContext::Assignment => 'a',
            CastContext::Implicit => 'i',
        },
        castmethod: match create.method {
            CastMethod::Binary => 'b',
            CastMethod::InOut => 'i',
            CastMethod::Function(_) => 'f',
        },
    };
    needs.insert(2, ObjectAddress::new(class::PROC, function));
    ddl.create_object(&row, row.oid, &ObjectDependencies { normal: &needs, ..ObjectDependencies::default() })
}

/// Implements DROP CAST.
pub fn drop_cast(
    tx: Transaction<'_>,
    source: &TypeName,
    target: &TypeName,
    if_exists: bool,
    behavior: DropBehavior,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let found = resolve_type_oid(source, &scope)
        .and_then(|from| Ok((from, resolve_type_oid(target, &scope)?)))
        .and_then(|(from, to)| Ok((from, to, find_cast(&scope, from, to)?)));
    let (from, to, cast) = match found {
        Err(error) if if_exists && crate::ddl::objects::drop::is_missing_object_error(error.code()) => {
            tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
            return Ok(());
        }
        other => other?,
    };
    check_cast_owner(&scope, from, to)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let dropped = ddl.drop_objects(&[cast], to_catalog_behavior(behavior))?;
    dropped.notices.into_iter().for_each(|notice| tx.notice(notice));
    Ok(())
}

/// Checks that the current role owns the source or the target type.
fn check_cast_owner(scope: &StatementScope<'_>, source: Oid, target: Oid) -> PgResult<()> {
    let owns = |oid| check_object_owner(scope, ObjectAddress::type_(oid), false).is_ok();
    if owns(source) || owns(target) {
        return Ok(());
    }
    let shown = |oid| scope.catalog().format_type(oid, None, &scope.search_path);
    let message = format!("must be owner of type {} or type {}", shown(source)?, shown(target)?);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

fn resolve_cast_function(
    scope: &StatementScope<'_>,
    function: &ObjectRef,
    source: Oid,
    target: Oid,
) -> PgResult<Arc<PgProc>> {
    let address = find_object(scope, ObjectType::Function, function)?;
    let catalog = scope.catalog();
    let found = catalog.proc_by_oid(address.object)?;
    let found = found.ok_or_else(|| PgError::internal("a function that was found is gone"))?;
    let arguments = &found.proargtypes;
    if !(1..=3).contains(&arguments.len()) {
        return Err(invalid_definition_error("cast function must take one to three arguments"));
    }
    if !catalog.is_binary_coercible(source, arguments[0])? {
        let message = "argument of cast function must match or be binary-coercible from source data type";
        return Err(invalid_definition_error(message));
    }
    if arguments.get(1).is_some_and(|oid| *oid != types::INT4) {
        return Err(invalid_definition_error("second argument of cast function must be type integer"));
    }
    if arguments.get(2).is_some_and(|oid| *oid != types::BOOL) {
        return Err(invalid_definition_error("third argument of cast function must be type boolean"));
    }
    if !catalog.is_binary_coercible(found.prorettype, target)? {
        let message =
            "return data type of cast function must match or be binary-coercible to target data type";
        return Err(invalid_definition_error(message));
    }
    if found.prokind != 'f' {
        return Err(invalid_definition_error("cast function must be a normal function"));
    }
    if found.proretset {
        return Err(invalid_definition_error("cast function must not return a set"));
    }
    Ok(found)
}

/// Checks that a cast WITHOUT FUNCTION is allowed: the user is a superuser and the types are binary-compatible.
fn check_binary_cast(tx: Transaction<'_>, from: &Type, to: &Type) -> PgResult<()> {
    if !tx.session_info.is_superuser() {
        let message = "must be superuser to create a cast WITHOUT FUNCTION";
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    if (from.typlen, from.typbyval, from.typalign) != (to.typlen, to.typbyval, to.typalign) {
        return Err(invalid_definition_error("source and target data types are not physically compatible"));
    }
    let either = |test: fn(&Type) -> bool| test(from) || test(to);
    if either(|row| row.typtype == 'c') {
        return Err(invalid_definition_error("composite data types are not binary-compatible"));
    }
    if either(|row| row.typtype == 'e') {
        return Err(invalid_definition_error("enum data types are not binary-compatible"));
    }
    if either(|row| row.typelem != 0 && row.typlen == -1) {
        return Err(invalid_definition_error("array data types are not binary-compatible"));
    }
    if either(|row| row.typtype == 'd') {
        return Err(invalid_definition_error("domain data types must not be marked binary-compatible"));
    }
    let kept_as = |found: &Type| {
        if found.info.representation_type == 0 { found.oid } else { found.info.representation_type }
    };
    if !can_relabel(kept_as(from), kept_as(to)) {
        let what = "a cast without a function between types that are stored differently";
        return Err(PgError::unsupported(what));
    }
    Ok(())
}

/// Finds the cast from one type to another.
///
/// # Errors
/// `42704` if there is none, or an error from reading the catalogs.
pub(crate) fn find_cast(scope: &StatementScope<'_>, source: Oid, target: Oid) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    if let Some(cast) = catalog.cast(source, target)? {
        return Ok(ObjectAddress::new(class::CAST, cast.oid));
    }
    let shown = |oid| catalog.format_type(oid, None, &scope.search_path);
    let message = format!("cast from type {} to type {} does not exist", shown(source)?, shown(target)?);
    Err(PgError::new(code::UNDEFINED_OBJECT, message))
}
