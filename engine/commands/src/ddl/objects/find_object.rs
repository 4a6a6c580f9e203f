//! Resolves the object named in a DROP, ALTER, COMMENT or GRANT.

use super::comment::resolve_object_by_name;
use crate::ddl::routines::operator::find_named_operator;
use crate::ddl::tables::trigger::find_trigger;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::{RelKind, Type};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectName, ObjectRef, ObjectType, ParameterMode};
use redoubt_statement::object_names::relkind_name;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// Finds the named object of the given type.
///
/// # Errors
/// The "does not exist" error for that object type, or `42809` if the object is of another type.
pub(crate) fn find_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    use ObjectType as O;
    match object {
        O::Table | O::Index | O::Sequence | O::View | O::MaterializedView | O::ForeignTable => {
            find_relation_object(scope, object, &target.name)
        }
        O::Schema => {
            let oid = scope.require_schema_by_name(target.name.last_part().as_str())?;
            Ok(ObjectAddress::new(class::NAMESPACE, oid))
        }
        O::Type | O::Domain => find_type_object(scope, object, &target.name),
        O::Function | O::Procedure | O::Routine | O::Aggregate => find_function_object(scope, object, target),
        O::Collation => resolve_object_by_name(scope, class::COLLATION, &target.name),
        O::OperatorClass => {
            crate::ddl::indexes::operator_class::find_class_or_family(scope, class::OPCLASS, target)
        }
        O::OperatorFamily => {
            crate::ddl::indexes::operator_class::find_class_or_family(scope, class::OPFAMILY, target)
        }
        O::Operator => find_named_operator(scope, target),
        O::TextSearchConfiguration => resolve_object_by_name(scope, class::TS_CONFIG, &target.name),
        O::TextSearchDictionary => resolve_object_by_name(scope, class::TS_DICT, &target.name),
        O::Policy => crate::ddl::tables::policy::find_policy(scope, target),
        O::Trigger => find_trigger(scope, target),
        O::Extension => crate::ddl::extension::find_extension(scope, target.name.last_part().as_str()),
        O::Rule => crate::ddl::views::rule::find_rule(scope, target),
        other => super::named_object::find_named_object(scope, other, &target.name),
    }
}

fn find_relation_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    name: &ObjectName,
) -> PgResult<ObjectAddress> {
    let (word, kinds): (&str, &[RelKind]) = match object {
        ObjectType::Table => ("table", &[RelKind::Table, RelKind::PartitionedTable]),
        ObjectType::Index => ("index", &[RelKind::Index, RelKind::PartitionedIndex]),
        ObjectType::Sequence => ("sequence", &[RelKind::Sequence]),
        ObjectType::View => ("view", &[RelKind::View]),
        ObjectType::MaterializedView => ("materialized view", &[RelKind::MatView]),
        _ => ("foreign table", &[RelKind::ForeignTable]),
    };
    let Some(relation) = scope.find_relation(name)? else {
        if let Some(schema) = name.schema() {
            scope.require_schema_by_name(schema.as_str())?;
        }
        let message = format!("{word} \"{}\" does not exist", name.last_part().name);
        let code = if word == "index" { code::UNDEFINED_OBJECT } else { code::UNDEFINED_TABLE };
        return Err(PgError::new(code, message));
    };
    if !kinds.contains(&relation.kind) {
        let message = format!("\"{}\" is not {} {word}", relation.name, indefinite_article(word));
        let actual = relkind_name(relation.kind);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).hint(format!(
            "Use DROP {} to remove {} {actual}.",
            actual.to_uppercase(),
            indefinite_article(actual)
        )));
    }
    Ok(ObjectAddress::relation(relation.oid))
}

/// Finds a type by name, without modifiers. For `ObjectType::Domain`, it must be a domain.
pub(crate) fn find_type_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    name: &ObjectName,
) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    let Some(found) = find_type_by_name(scope, name)? else {
        let message = format!("type \"{}\" does not exist", name.to_dotted_string());
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    if object == ObjectType::Domain && found.row.typtype != 'd' {
        let shown = catalog.format_type(found.row.oid, None, &scope.search_path)?;
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("{shown} is not a domain")));
    }
    Ok(ObjectAddress::type_(found.row.oid))
}

fn find_function_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    let word = match object {
        ObjectType::Function => "function",
        ObjectType::Procedure => "procedure",
        ObjectType::Aggregate => "aggregate",
        _ => "routine",
    };
    let kinds: &[char] = match object {
        ObjectType::Function => &['f', 'w', 'a'],
        ObjectType::Procedure => &['p'],
        ObjectType::Aggregate => &['a'],
        _ => &['f', 'w', 'a', 'p'],
    };
    let schemas = match scope.resolve_schema_qualifier(&target.name)? {
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
        Some(schema) => vec![schema],
    };
    let arguments = target.args.as_ref().map(|_| argument_types(scope, target)).transpose()?;
    // A procedure's argument list may also include the types of its output parameters.
    let is_unmarked = target.args.iter().flatten().all(|arg| arg.mode == ParameterMode::Default);
    let rows = catalog.procs_by_name_with_overrides(target.name.last_part().as_str(), &schemas)?;
    let mut found = Vec::new();
    for schema in schemas {
        let fits = |row: &&Arc<redoubt_catalog::rows::PgProc>| {
            row.pronamespace == schema
                && (arguments.as_ref().is_none_or(|types| row.proargtypes == *types)
                    || is_unmarked && row.prokind == 'p' && row.proallargtypes == arguments)
        };
        found.extend(rows.iter().filter(fits).cloned());
    }
    let name = target.name.to_dotted_string();
    match found.as_slice() {
        [] => {
            let message = match &arguments {
                Some(types) if types.is_empty() && object == ObjectType::Aggregate => {
                    format!("{word} {name}(*) does not exist")
                }
                Some(types) => {
                    let shown: PgResult<Vec<String>> =
                        types.iter().map(|oid| catalog.format_type(*oid, None, &scope.search_path)).collect();
                    format!("{word} {name}({}) does not exist", shown?.join(", "))
                }
                None => format!("could not find a {word} named \"{name}\""),
            };
            Err(PgError::new(code::UNDEFINED_FUNCTION, message))
        }
        [row, rest @ ..]
            if rest.is_empty() || arguments.is_some() && rest[0].pronamespace != row.pronamespace =>
        {
            if !kinds.contains(&row.prokind) {
                let signature = catalog.function_signature(row, &scope.search_path)?.replace(',', ", ");
                let kind = if object == ObjectType::Aggregate { "function " } else { "" };
                let message = format!("{kind}{signature} is not {} {word}", indefinite_article(word));
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
            }
            Ok(ObjectAddress::new(class::PROC, row.oid))
        }
        _ if arguments.is_some() => {
            Err(PgError::new(code::AMBIGUOUS_FUNCTION, format!("{word} name \"{name}\" is not unique")))
        }
        _ => Err(PgError::new(code::AMBIGUOUS_FUNCTION, format!("{word} name \"{name}\" is not unique"))
            .hint(format!("Specify the argument list to select the {word} unambiguously."))),
    }
}

/// Returns the argument types listed in a function reference, excluding output-only parameters.
fn argument_types(scope: &StatementScope<'_>, target: &ObjectRef) -> PgResult<Vec<Oid>> {
    let mut types = Vec::new();
    for parameter in target.args.iter().flatten() {
        if matches!(parameter.mode, ParameterMode::Out | ParameterMode::Table) {
            continue;
        }
        let name = &parameter.type_name;
        let shell = crate::ddl::routines::function_parameters::shell_type(name, scope)?;
        types.push(
            shell.map_or_else(
                || crate::ddl::routines::function_parameters::resolve_type_oid(name, scope),
                Ok,
            )?,
        );
    }
    Ok(types)
}

/// Finds a type by name, including shell types.
///
/// # Errors
/// `3F000` if the schema does not exist, or an error from reading the catalogs.
pub(crate) fn find_type_by_name(
    scope: &StatementScope<'_>,
    name: &ObjectName,
) -> PgResult<Option<Arc<Type>>> {
    match scope.resolve_schema_qualifier(name)? {
        None => scope.catalog().type_in_path(&scope.search_path, name.last_part().as_str()),
        Some(namespace) => scope.catalog().type_by_name(namespace, name.last_part().as_str()),
    }
}

fn indefinite_article(word: &str) -> &'static str {
    if word.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" }
}
