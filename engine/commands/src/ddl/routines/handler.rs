//! Objects defined in terms of C functions: conversions, languages, and text search parsers and templates. Libraries
//! cannot be loaded, so each function must be a built-in one that was written for that purpose.

use crate::ddl::creation_target;
use crate::ddl::data_types::base_type::find_function_by_signature;
use crate::ddl::objects::definition::function_name;
use crate::ddl::objects::named_object::check_name_available;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids;
use redoubt_catalog::rows::{CatalogRow, PgConversion, PgLanguage, PgProc, PgTsParser, PgTsTemplate};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{BOOL, CSTRING, INT4, INTERNAL, OID, TSQUERY};
use redoubt_functions::{Encoding, Oid};
use redoubt_sql::tree::{DefElem, Ident, ObjectName, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// The requirements for one of an object's support functions: a name for the function's role, its argument types, and
/// the suffix that its C symbol must have.
type SupportFunctionRequirements = (&'static str, &'static [Oid], &'static str);

pub(crate) fn create_conversion(
    tx: Transaction<'_>,
    name: &ObjectName,
    condefault: bool,
    encodings: &[String; 2],
    function: &ObjectName,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (namespace, conowner) =
        (creation_target(&scope, name, Persistence::Permanent)?.namespace, tx.session_info.user_oid());
    let encoding = |side, name: &str| {
        Encoding::from_name(name).ok_or_else(|| {
            PgError::new(code::UNDEFINED_OBJECT, format!("{side} encoding \"{name}\" does not exist"))
        })
    };
    let (from, to) = (encoding("source", &encodings[0])?, encoding("destination", &encodings[1])?);
    let conproc = find_function(&scope, function, &[INT4, INT4, CSTRING, INTERNAL, INT4, BOOL])?.oid;
    redoubt_statement::privileges::check_execute(&scope.catalog(), conowner, conproc)?;
    let (conforencoding, contoencoding, pair) =
        (from.number(), to.number(), format!("{} to {}", from.name(), to.name()));
    let mut others = scope.catalog().scan::<PgConversion>()?;
    others.retain(|row| (row.conforencoding, row.contoencoding) == (conforencoding, contoencoding));
    if others.iter().all(|row| row.conproc != conproc) {
        return Err(PgError::unsupported(format!(
            "converting {pair} by function {}",
            function.to_dotted_string()
        )));
    }
    check_name_available(&scope, class::CONVERSION, Some(namespace), name.last_part(), false)?;
    if condefault && others.iter().any(|row| row.condefault && row.connamespace == namespace) {
        return Err(PgError::new(
            code::DUPLICATE_OBJECT,
            format!("default conversion for {pair} already exists"),
        ));
    }
    let conname = name.last_part().name.clone();
    create_with_dependencies(&scope, (namespace, conowner), &[conproc], |oid| PgConversion {
        oid,
        conname,
        connamespace: namespace,
        conowner,
        conforencoding,
        contoencoding,
        conproc,
        condefault,
    })
}

/// Implements CREATE LANGUAGE. Every procedural language is an alias for PL/pgSQL.
pub(crate) fn create_language(
    tx: Transaction<'_>,
    name: &Ident,
    or_replace: bool,
    lanpltrusted: bool,
    functions: &[Option<ObjectName>; 3],
) -> PgResult<()> {
    const TEMPLATE_HANDLERS: [SupportFunctionRequirements; 3] = [
        ("handler", &[], "plpgsql_call_handler"),
        ("inline", &[INTERNAL], "plpgsql_inline_handler"),
        ("validator", &[OID], "plpgsql_validator"),
    ];
    let scope = scope_after_superuser_check(tx, "custom procedural language")?;
    let mut found = [0; 3];
    for ((oid, name), part) in found.iter_mut().zip(functions).zip(&TEMPLATE_HANDLERS) {
        *oid = name.as_ref().map_or(Ok(0), |name| resolve_handler(&scope, name, part))?;
    }
    let ([lanplcallfoid, laninline, lanvalidator], lanowner) = (found, tx.session_info.user_oid());
    let new = PgLanguage {
        oid: 0,
        lanname: name.name.clone(),
        lanowner,
        lanispl: true,
        lanpltrusted,
        lanplcallfoid,
        laninline,
        lanvalidator,
        lanacl: None,
    };
    let Some(old) = scope.catalog().language_by_name(name.as_str())?.filter(|old| or_replace && old.lanispl)
    else {
        check_name_available(&scope, class::LANGUAGE, None, name, false)?;
        return create_with_dependencies(&scope, (0, lanowner), &found, |oid| PgLanguage { oid, ..new });
    };
    let (ddl, address) =
        (Ddl::new(scope.store(), &scope.search_path), ObjectAddress::new(class::LANGUAGE, old.oid));
    ddl.check_may_replace(address)?;
    ddl.update_by_oid(index_oids::LANGUAGE_OID, old.oid, |row| {
        *row = PgLanguage { oid: old.oid, lanowner: old.lanowner, lanacl: old.lanacl.clone(), ..new }
    })?;
    ddl.delete_dependencies(address, None, Some(class::PROC))?;
    ddl.record_dependencies(
        address,
        &found.map(|oid| ObjectAddress::new(class::PROC, oid)),
        DependencyKind::Normal,
    )
}

pub(crate) fn create_parser(tx: Transaction<'_>, name: &ObjectName, options: &[DefElem]) -> PgResult<()> {
    const TEMPLATE_HANDLERS: [SupportFunctionRequirements; 5] = [
        ("headline", &[INTERNAL, INTERNAL, TSQUERY], "prsd_headline"),
        ("start", &[INTERNAL, INT4], "prsd_start"),
        ("gettoken", &[INTERNAL; 3], "prsd_nexttoken"),
        ("end", &[INTERNAL], "prsd_end"),
        ("lextypes", &[INTERNAL], "prsd_lextype"),
    ];
    let scope = scope_after_superuser_check(tx, "text search parsers")?;
    let (prsname, prsnamespace) =
        (name.last_part().name.clone(), creation_target(&scope, name, Persistence::Permanent)?.namespace);
    let found @ [prsheadline, prsstart, prstoken, prsend, prslextype] =
        resolve_handlers(&scope, "parser", options, &TEMPLATE_HANDLERS)?;
    create_with_dependencies(&scope, (prsnamespace, 0), &found, |oid| PgTsParser {
        oid,
        prsname,
        prsnamespace,
        prsstart,
        prstoken,
        prsend,
        prsheadline,
        prslextype,
    })
}

pub(crate) fn create_text_search_template(
    tx: Transaction<'_>,
    name: &ObjectName,
    options: &[DefElem],
) -> PgResult<()> {
    const TEMPLATE_HANDLERS: [SupportFunctionRequirements; 2] =
        [("init", &[INTERNAL], "_init"), ("lexize", &[INTERNAL; 4], "_lexize")];
    let scope = scope_after_superuser_check(tx, "text search templates")?;
    let (tmplname, tmplnamespace) =
        (name.last_part().name.clone(), creation_target(&scope, name, Persistence::Permanent)?.namespace);
    let found @ [tmplinit, tmpllexize] = resolve_handlers(&scope, "template", options, &TEMPLATE_HANDLERS)?;
    create_with_dependencies(&scope, (tmplnamespace, 0), &found, |oid| PgTsTemplate {
        oid,
        tmplname,
        tmplnamespace,
        tmplinit,
        tmpllexize,
    })
}

pub(crate) fn find_function(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    arguments: &[Oid],
) -> PgResult<Arc<PgProc>> {
    let shown = super::function_parameters::format_type_list(scope, arguments, ", ")?;
    find_function_by_signature(scope, name, arguments)?.ok_or_else(|| {
        PgError::new(
            code::UNDEFINED_FUNCTION,
            format!("function {}({shown}) does not exist", name.to_dotted_string()),
        )
    })
}

/// Creates a catalog object with dependencies on its functions.
pub(crate) fn create_with_dependencies<R: CatalogRow>(
    scope: &StatementScope<'_>,
    (namespace, owner): (Oid, Oid),
    functions: &[Oid],
    row: impl FnOnce(Oid) -> R,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (oid, normal) = (
        ddl.allocate_oid()?,
        &Vec::from_iter(functions.iter().map(|oid| ObjectAddress::new(class::PROC, *oid))),
    );
    ddl.create_object(
        &row(oid),
        oid,
        &ObjectDependencies { namespace, owner, normal, ..ObjectDependencies::default() },
    )
}

/// Resolves each handler function named in the options. Only the first handler is optional.
fn resolve_handlers<const N: usize>(
    scope: &StatementScope<'_>,
    what: &str,
    options: &[DefElem],
    parts: &[SupportFunctionRequirements; N],
) -> PgResult<[Oid; N]> {
    let mut found = [0; N];
    for option in options {
        let unknown = || {
            PgError::new(
                code::SYNTAX_ERROR,
                format!("text search {what} parameter \"{}\" not recognized", option.name.name),
            )
        };
        let at = parts.iter().position(|(name, ..)| *name == option.name.as_str()).ok_or_else(unknown)?;
        found[at] = resolve_handler(scope, &function_name(option)?, &parts[at])?;
    }
    match parts.iter().zip(found).skip(1).find(|(_, oid)| *oid == 0) {
        Some(((name, ..), _)) => Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            format!("text search {what} {name} method is required"),
        )),
        None => Ok(found),
    }
}

fn resolve_handler(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    (part, arguments, symbol): &SupportFunctionRequirements,
) -> PgResult<Oid> {
    let found = find_function(scope, name, arguments)?;
    if found.prosrc.ends_with(symbol) {
        Ok(found.oid)
    } else {
        Err(PgError::unsupported(format!("{} as the {part} function", name.to_dotted_string())))
    }
}

fn scope_after_superuser_check<'s>(tx: Transaction<'s>, what: &str) -> PgResult<StatementScope<'s>> {
    let scope = StatementScope::current(tx)?;
    crate::ddl::indexes::operator_class::check_superuser(&scope, &format!("create {what}")).map(|()| scope)
}
