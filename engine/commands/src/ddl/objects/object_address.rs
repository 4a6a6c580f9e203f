//! `pg_get_object_address`, the inverse of `pg_identify_object_as_address`.

use super::comment::resolve_comment_target;
use super::named_object::find_row_by_name;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{
    PgAmop, PgAmproc, PgAuthid, PgDatabase, PgDefaultAcl, PgExtension, PgForeignServer, PgPublication,
    PgUserMapping,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::parse_type_name;
use redoubt_sql::tree::{
    CommentTarget, FunctionParameter, Ident, ObjectName, ObjectRef, ObjectType, ParameterMode, TransformName,
};
use redoubt_statement::scope::StatementScope;
use redoubt_version::Behavior;

/// Converts an object type's name to an `ObjectType`, for the object types that DDL statements can also refer to. Most
/// of these names are the same as in the command tags.
fn parse_object_type(kind: &str) -> PgResult<ObjectType> {
    use ObjectType::*;
    const TYPES_NAMED_AS_IN_COMMAND_TAGS: &[ObjectType] = &[
        AccessMethod,
        Aggregate,
        Cast,
        Collation,
        Conversion,
        Database,
        EventTrigger,
        Extension,
        ForeignServer,
        ForeignTable,
        Function,
        Index,
        Language,
        LargeObject,
        MaterializedView,
        Operator,
        OperatorClass,
        OperatorFamily,
        Policy,
        Procedure,
        Publication,
        Role,
        Rule,
        Schema,
        Sequence,
        Subscription,
        Table,
        Tablespace,
        Transform,
        Trigger,
        TextSearchConfiguration,
        TextSearchDictionary,
        TextSearchParser,
        TextSearchTemplate,
        Type,
        View,
    ];
    Ok(match kind {
        "table column" | "foreign table column" => Column,
        "table constraint" => TableConstraint,
        "domain constraint" => DomainConstraint,
        "foreign-data wrapper" => ForeignDataWrapper,
        "statistics object" => Statistics,
        _ if kind.ends_with(" column") || matches!(kind, "toast table" | "composite type") => {
            return Err(invalid_parameter_error(format!("unsupported object type \"{kind}\"")));
        }
        _ => {
            let found =
                TYPES_NAMED_AS_IN_COMMAND_TAGS.iter().find(|object| object.tag_name().to_lowercase() == kind);
            *found.ok_or_else(|| invalid_parameter_error(format!("unrecognized object type \"{kind}\"")))?
        }
    })
}

/// Returns the address of the object with this type, names and arguments.
pub fn object_address(
    scope: &StatementScope<'_>,
    kind: &str,
    names: &[&str],
    args: &[&str],
) -> PgResult<ObjectAddress> {
    match kind {
        "operator of access method" | "function of access method" => {
            resolve_opfamily_member(scope, &kind[..8], names, args)
        }
        "default value" => {
            let column = resolve_named_object(scope, ObjectType::Column, names, args)?;
            let oid = scope
                .relation(column.object)?
                .column_default(column.sub_id as i16)
                .map(|default| default.oid);
            require_found(class::ATTRDEF, oid, &format!("default value for column \"{}\"", names.join(".")))
        }
        "user mapping" => resolve_user_mapping(scope, names, args),
        "default acl" => resolve_default_acl(scope, names, args),
        "publication relation" | "publication namespace" => {
            resolve_publication_member(scope, kind, names, args)
        }
        _ => resolve_named_object(scope, parse_object_type(kind)?, names, args),
    }
}

/// Finds a user mapping. `names` gives the user, and `args` gives the server.
fn resolve_user_mapping(
    scope: &StatementScope<'_>,
    names: &[&str],
    args: &[&str],
) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    let ([user], [server]) = (expect_list_length(names, "name")?, expect_list_length(args, "argument")?);
    let role = if user == "public" { Some(0) } else { catalog.role_by_name(user)?.map(|role| role.oid) };
    let mut found = Vec::<PgUserMapping>::new();
    if let Some(role) = role {
        let key =
            [role, find_row_by_name::<PgForeignServer>(scope, &synthetic_ident(server))?.oid].map(Datum::Oid);
        found = catalog.probe(index::USER_MAPPING_USER, &key)?;
    }
    let what = format!("user mapping for user \"{user}\" on server \"{server}\"");
    require_found(class::USER_MAPPING, found.pop().map(|row| row.oid), &what)
}

/// Finds a `pg_default_acl` entry. `names` gives the user and optionally a schema, and `args` gives the object type.
fn resolve_default_acl(scope: &StatementScope<'_>, names: &[&str], args: &[&str]) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    let ([objects], user) = (expect_list_length(args, "argument")?, expect_min_length(names, 1)?[0]);
    let letter = objects.chars().next().unwrap_or(' ');
    if !Behavior::LargeObjectDefaultPrivileges.select_if_enabled("rSfTnL", "rSfTn").contains(letter) {
        return Err(invalid_parameter_error(format!("unrecognized default ACL object type \"{letter}\"")));
    }
    let key = (
        find_row_by_name::<PgAuthid>(scope, &synthetic_ident(user))?.oid,
        names.get(1).map_or(Ok(0), |name| scope.require_schema_by_name(name))?,
        letter,
    );
    let found = catalog
        .scan::<PgDefaultAcl>()?
        .into_iter()
        .find(|row| (row.defaclrole, row.defaclnamespace, row.defaclobjtype) == key);
    require_found(class::DEFAULT_ACL, found.map(|row| row.oid), &format!("default ACL for user \"{user}\""))
}

/// Finds the catalog entry that adds a relation or schema to a publication. `names` gives the relation or schema, and
/// `args` gives the publication.
fn resolve_publication_member(
    scope: &StatementScope<'_>,
    kind: &str,
    names: &[&str],
    args: &[&str],
) -> PgResult<ObjectAddress> {
    let catalog = scope.catalog();
    if kind == "publication namespace" {
        expect_list_length::<1>(names, "name")?;
    }
    let ([name], names) = (expect_list_length(args, "argument")?, expect_min_length(names, 1)?);
    let publication = || find_row_by_name::<PgPublication>(scope, &synthetic_ident(name)).map(|row| row.oid);
    let what = format!("{kind} \"{}\" in publication \"{name}\"", names.join("."));
    if kind == "publication relation" {
        let table = scope.require_relation_by_name(&object_name(names))?.oid;
        let row = catalog.publication_rel_row(publication()?, table)?;
        require_found(class::PUBLICATION_REL, row.map(|row| row.oid), &what)
    } else {
        let schema = scope.require_schema_by_name(names[0])?;
        let row = catalog.publication_namespace_row(publication()?, schema)?;
        require_found(class::PUBLICATION_NAMESPACE, row.map(|row| row.oid), &what)
    }
}

fn resolve_named_object(
    scope: &StatementScope<'_>,
    object: ObjectType,
    names: &[&str],
    args: &[&str],
) -> PgResult<ObjectAddress> {
    use ObjectType as O;
    let (name, argument) = (
        || expect_list_length(names, "name").map(|[name]| name),
        || expect_list_length(args, "argument").map(|[arg]| arg),
    );
    let mut target = ObjectRef::from_name(object_name(expect_min_length(names, 1)?));
    let special =
        |target| resolve_comment_target(scope, object, &target).map_err(redoubt_analyze::without_position);
    match object {
        O::Type => return special(CommentTarget::Type(parse_type_name(name()?)?)),
        O::Cast => {
            return special(CommentTarget::Cast {
                source: parse_type_name(name()?)?,
                target: parse_type_name(argument()?)?,
            });
        }
        O::Transform => {
            let (type_name, language) = (parse_type_name(name()?)?, synthetic_ident(argument()?));
            return special(CommentTarget::Transform(TransformName { type_name, language }));
        }
        O::DomainConstraint => {
            return special(CommentTarget::DomainConstraint {
                domain: parse_type_name(name()?)?,
                constraint: synthetic_ident(argument()?),
            });
        }
        O::Database => {
            return Ok(ObjectAddress::new(
                class::DATABASE,
                find_row_by_name::<PgDatabase>(scope, &synthetic_ident(name()?))?.oid,
            ));
        }
        O::Extension => {
            return Ok(ObjectAddress::new(
                class::EXTENSION,
                find_row_by_name::<PgExtension>(scope, &synthetic_ident(name()?))?.oid,
            ));
        }
        O::AccessMethod
        | O::EventTrigger
        | O::ForeignDataWrapper
        | O::ForeignServer
        | O::Language
        | O::LargeObject
        | O::Publication
        | O::Role
        | O::Schema
        | O::Subscription
        | O::Tablespace => name().map(drop)?,
        O::Function | O::Procedure | O::Aggregate | O::Operator => {
            if object == O::Operator {
                expect_list_length::<2>(args, "argument")?;
            }
            target.args = Some(args.iter().copied().map(parameter_of_type).collect::<PgResult<_>>()?);
        }
        O::OperatorClass | O::OperatorFamily => {
            let (method, name) = expect_min_length(names, 2)?.split_at(1);
            (target.name, target.parent) = (object_name(name), Some(object_name(method)));
        }
        O::Rule | O::Trigger | O::Policy | O::TableConstraint => {
            let (table, name) = names.split_at(names.len() - 1);
            if table.is_empty() {
                return Err(PgError::new(code::SYNTAX_ERROR, "must specify relation and object name"));
            }
            (target.name, target.parent) = (object_name(name), Some(object_name(table)));
        }
        _ => {}
    }
    special(CommentTarget::Object(target))
}

fn resolve_opfamily_member(
    scope: &StatementScope<'_>,
    word: &str,
    names: &[&str],
    args: &[&str],
) -> PgResult<ObjectAddress> {
    let ((family, number), [left, right]) =
        (expect_min_length(names, 3)?.split_at(names.len() - 1), expect_list_length(args, "argument")?);
    let (catalog, family) =
        (scope.catalog(), resolve_named_object(scope, ObjectType::OperatorFamily, family, &[])?);
    let number: i16 = number[0].parse().unwrap_or(0);
    let type_of = |name| {
        resolve_named_object(scope, ObjectType::Type, &[name], &[]).map(|found| Datum::Oid(found.object))
    };
    let key = [Datum::Oid(family.object), type_of(left)?, type_of(right)?, Datum::Int2(number)];
    let what = format!(
        "{word} {number} ({left}, {right}) of {}",
        catalog.describe_object(family, &scope.search_path)?
    );
    match word {
        "operator" => require_found(
            class::AMOP,
            catalog.probe::<PgAmop>(index::AMOP_FAMILY, &key)?.pop().map(|row| row.oid),
            &what,
        ),
        _ => require_found(
            class::AMPROC,
            catalog.probe::<PgAmproc>(index::AMPROC_FAMILY, &key)?.pop().map(|row| row.oid),
            &what,
        ),
    }
}

fn require_found(class: Oid, oid: Option<Oid>, what: &str) -> PgResult<ObjectAddress> {
    let missing = || PgError::new(code::UNDEFINED_OBJECT, format!("{what} does not exist"));
    Ok(ObjectAddress::new(class, oid.ok_or_else(missing)?))
}

fn expect_list_length<'a, const N: usize>(list: &[&'a str], of: &str) -> PgResult<[&'a str; N]> {
    list.try_into().map_err(|_| invalid_parameter_error(format!("{of} list length must be exactly {N}")))
}

fn expect_min_length<'a>(names: &'a [&'a str], count: usize) -> PgResult<&'a [&'a str]> {
    if names.len() < count {
        Err(invalid_parameter_error(format!("name list length must be at least {count}")))
    } else {
        Ok(names)
    }
}

fn parameter_of_type(type_name: &str) -> PgResult<FunctionParameter> {
    let type_name = parse_type_name(type_name)?;
    Ok(FunctionParameter { pos: 0, name: None, mode: ParameterMode::Default, type_name, default: None })
}

fn synthetic_ident(name: &str) -> Ident {
    Ident { name: name.into(), pos: 0 }
}

fn object_name(parts: &[&str]) -> ObjectName {
    ObjectName { parts: parts.iter().copied().map(synthetic_ident).collect() }
}

fn invalid_parameter_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
