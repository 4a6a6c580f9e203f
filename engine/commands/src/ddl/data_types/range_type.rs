//! CREATE TYPE ... AS RANGE (PostgreSQL's `DefineRange`).

use super::type_definition::strip_position;
use crate::ddl::creation_target;
use crate::ddl::indexes::index_columns::resolve_opclass;
use redoubt_analyze::{resolve_collation, resolve_type_name};
use redoubt_catalog::BTREE;
use redoubt_catalog::ddl::{Ddl, NewRange};
use redoubt_catalog::rows::PgRange;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{DefElem, DefValue, Ident, ObjectName, Persistence, TypeName};
use redoubt_statement::privileges::check_execute;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_version::Behavior;

/// The attributes given in a range type's definition.
#[derive(Default)]
struct RangeTypeOptions {
    subtype: Option<TypeName>,
    subtype_opclass: Option<ObjectName>,
    collation: Option<ObjectName>,
    canonical: Option<ObjectName>,
    subtype_diff: Option<ObjectName>,
    multirange_name: Option<ObjectName>,
}

impl RangeTypeOptions {
    fn read(options: &[DefElem]) -> PgResult<RangeTypeOptions> {
        let mut definition = RangeTypeOptions::default();
        for option in options {
            let place = match option.name.as_str() {
                "subtype" => {
                    set_once(&mut definition.subtype, option_type_name(option)?, option)?;
                    continue;
                }
                "subtype_opclass" => &mut definition.subtype_opclass,
                "collation" => &mut definition.collation,
                "canonical" => &mut definition.canonical,
                "subtype_diff" => &mut definition.subtype_diff,
                "multirange_type_name" => &mut definition.multirange_name,
                other => {
                    let message = format!("type attribute \"{other}\" not recognized");
                    return Err(PgError::new(code::SYNTAX_ERROR, message));
                }
            };
            set_once(place, option_type_name(option)?.name, option)?;
        }
        Ok(definition)
    }
}

fn set_once<T>(slot: &mut Option<T>, value: T, option: &DefElem) -> PgResult<()> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => {
            let message = "conflicting or redundant options";
            Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)))
        }
    }
}

/// Returns an option's value as a type name. The grammar parses every name in these options as a type name.
fn option_type_name(option: &DefElem) -> PgResult<TypeName> {
    let syntax = |message: String| PgError::new(code::SYNTAX_ERROR, message);
    match &option.value {
        None => Err(syntax(format!("{} requires a parameter", option.name.as_str()))),
        Some(DefValue::Type(name)) => Ok(name.clone()),
        Some(DefValue::String(text)) => Ok(TypeName {
            name: ObjectName { parts: vec![Ident { name: text.as_str().into(), pos: option.pos }] },
            typmods: Vec::new(),
            interval_typmod: None,
            array_bounds: Vec::new(),
            setof: false,
            pct_type: false,
            pos: option.pos,
        }),
        Some(_) => {
            let wanted = if option.name.as_str() == "subtype" { "type name" } else { "name" };
            Err(syntax(format!("argument of {} must be a {wanted}", option.name.as_str())))
        }
    }
}

pub(crate) fn create_range(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    options: &[DefElem],
) -> PgResult<()> {
    let place = creation_target(scope, name, Persistence::Permanent)?;
    let catalog = scope.catalog();
    if let Some(found) = catalog.type_by_name(place.namespace, &place.name)?
        && found.row.typelem == 0
    {
        let message = format!("type \"{}\" already exists", place.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    let definition = RangeTypeOptions::read(options)?;
    let Some(subtype) = &definition.subtype else {
        let message = "type attribute \"subtype\" is required";
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    };
    let multirange = match &definition.multirange_name {
        None => None,
        Some(name) => {
            // A duplicate name is reported before missing privileges on the schema.
            if let Some(schema) = scope.resolve_schema_qualifier(name)? {
                let found = catalog.type_by_name(schema, name.last_part().as_str())?;
                if found.is_some_and(|found| found.row.typelem == 0) {
                    let message = format!("type \"{}\" already exists", name.last_part().as_str());
                    return Err(PgError::new(code::DUPLICATE_OBJECT, message));
                }
            }
            let place = creation_target(scope, name, Persistence::Permanent)?;
            Some((place.namespace, place.name.into()))
        }
    };
    let (subtype, _) =
        with_analyze_context(scope, |context| resolve_type_name(subtype, context)).map_err(strip_position)?;
    if Behavior::ReferencedTypesNeedUsage.is_enabled() {
        scope.check_type_usage([subtype])?;
    }
    let info = catalog.require_type_info(subtype)?;
    if info.typtype == 'p' {
        let shown = catalog.format_type(subtype, None, &scope.search_path)?;
        let message = format!("range subtype cannot be {shown}");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    if definition.canonical.is_some() {
        let message = "cannot specify a canonical function without a pre-created shell type";
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message).hint(
            "Create the type as a shell type, then create its canonicalization function, then do a full \
             CREATE TYPE.",
        ));
    }
    let range = PgRange {
        rngtypid: 0,
        rngsubtype: subtype,
        rngmultitypid: 0,
        rngcollation: range_collation(scope, definition.collation.as_ref(), info.collation)?,
        rngsubopc: range_opclass(scope, definition.subtype_opclass.as_ref(), subtype)?,
        rngcanonical: 0,
        rngsubdiff: match &definition.subtype_diff {
            None => 0,
            Some(name) => difference_function(scope, name, subtype)?,
        },
    };
    check_collation(scope, &range)?;
    let new = NewRange {
        name: place.name.into(),
        namespace: place.namespace,
        owner: scope.session_info().user_oid(),
        multirange,
        range,
    };
    Ddl::new(scope.store(), &scope.search_path).create_range(&new).map(|_| ())
}

/// Looks up and validates the `subtype_diff` function, which computes the distance between two bounds.
fn difference_function(scope: &StatementScope<'_>, name: &ObjectName, subtype: Oid) -> PgResult<Oid> {
    let catalog = scope.catalog();
    let schemas = match scope.resolve_schema_qualifier(name)? {
        Some(schema) => vec![schema],
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
    };
    let arguments = [subtype, subtype];
    let rows = catalog.procs_by_name(name.last_part().as_str())?;
    let found = schemas.iter().find_map(|schema| {
        rows.iter().find(|row| row.pronamespace == *schema && row.proargtypes == arguments)
    });
    let shown = catalog.format_type(subtype, None, &scope.search_path)?;
    let signature = format!("{}({shown}, {shown})", name.to_dotted_string());
    let Some(row) = found else {
        let message = format!("function {signature} does not exist");
        return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
    };
    let refuse = |message: String| Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    if row.prorettype != types::FLOAT8 {
        return refuse(format!("range subtype diff function {signature} must return type double precision"));
    }
    if !row.properties().is_immutable() {
        return refuse(format!("range subtype diff function {signature} must be immutable"));
    }
    if !scope.session_info().is_superuser() {
        check_execute(&catalog, scope.session_info().user_oid(), row.oid)?;
    }
    Ok(row.oid)
}

/// Rejects a collation for a range type if the comparisons of its bounds would not use that collation.
fn check_collation(scope: &StatementScope<'_>, range: &PgRange) -> PgResult<()> {
    let catalog = scope.catalog();
    let family = catalog.opclass_by_oid(range.rngsubopc)?.map_or(0, |class| class.opcfamily);
    if catalog.key_collator(family, range.rngsubtype, range.rngcollation)? == catalog.range_collator(range)? {
        return Ok(());
    }
    Err(PgError::unsupported("a range type under this collation")
        .hint("Specify a deterministic COLLATION by name, such as \"C\"."))
}

fn range_collation(scope: &StatementScope<'_>, name: Option<&ObjectName>, of_subtype: Oid) -> PgResult<Oid> {
    match name {
        None => Ok(of_subtype),
        Some(_) if of_subtype == 0 => {
            let message = "range collation specified but subtype does not support collation";
            Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
        }
        Some(name) => {
            with_analyze_context(scope, |context| resolve_collation(name, context)).map_err(strip_position)
        }
    }
}

fn range_opclass(scope: &StatementScope<'_>, name: Option<&ObjectName>, subtype: Oid) -> PgResult<Oid> {
    if name.is_some() {
        let class = resolve_opclass(scope, BTREE, name, subtype)?;
        return crate::ddl::indexes::operator_class::check_usable_for_keys(scope, &class, false)
            .map(|()| class.oid);
    }
    if let Some(class) = scope.catalog().default_opclass(BTREE, subtype)? {
        return Ok(class.oid);
    }
    let shown = scope.catalog().format_type(subtype, None, &scope.search_path)?;
    let message = format!("data type {shown} has no default operator class for access method \"btree\"");
    Err(PgError::new(code::UNDEFINED_OBJECT, message).hint(
        "You must specify an operator class for the range type or define a default operator class for the subtype.",
    ))
}
