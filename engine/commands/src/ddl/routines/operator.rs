//! CREATE, ALTER and DROP OPERATOR (PostgreSQL's operatorcmds.c).

use super::function_parameters::{format_type_list, invalid_function_definition, resolve_type_oid};
use crate::ddl::creation_target;
use crate::ddl::data_types::base_type::find_function_by_signature;
use crate::ddl::objects::definition::DefinitionAttributes;
use crate::ddl::roles::owner::check_object_owner;
use redoubt_catalog::ddl::{Ddl, NewOperator, ObjectAddress, OperatorKey, class};
use redoubt_catalog::rows::{PgOperator, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{CreateOperator, DefElem, DefValue, ObjectName, ObjectRef, OpName, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;
use std::sync::Arc;

const ATTRIBUTE_NAMES: &[(&str, &str)] = &[
    ("leftarg", "leftarg"),
    ("rightarg", "rightarg"),
    ("function", "function"),
    ("procedure", "function"),
    ("commutator", "commutator"),
    ("negator", "negator"),
    ("restrict", "restrict"),
    ("join", "join"),
    ("hashes", "hashes"),
    ("merges", "merges"),
    // Obsolete attributes that imply MERGES.
    ("sort1", "sorts"),
    ("sort2", "sorts"),
    ("ltcmp", "sorts"),
    ("gtcmp", "sorts"),
];

/// Implements CREATE OPERATOR.
pub fn create_operator(tx: Transaction<'_>, create: &CreateOperator) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let mut parts = create.name.schema.clone();
    parts.push(redoubt_sql::tree::Ident { name: create.name.symbol.clone(), pos: create.pos });
    let place = creation_target(&scope, &ObjectName { parts }, Persistence::Permanent)?;
    let attributes = DefinitionAttributes::read(tx, &create.definition, "operator", ATTRIBUTE_NAMES)?;
    for side in ["leftarg", "rightarg"] {
        if let Some(DefElem { value: Some(DefValue::Type(name)), .. }) = attributes.get(side)
            && name.setof
        {
            return Err(invalid_function_definition("SETOF type not allowed for operator argument"));
        }
    }
    let Some(function) = attributes.function_name("function")? else {
        return Err(invalid_function_definition("operator function must be specified"));
    };
    let (left_type, right) = (
        attributes.resolve_type("leftarg", &scope)?.unwrap_or(0),
        attributes.resolve_type("rightarg", &scope)?,
    );
    let Some(right_type) = right else {
        return Err(match left_type {
            0 => invalid_function_definition("operator argument types must be specified"),
            _ => invalid_function_definition("operator right argument type must be specified")
                .detail("Postfix operators are not supported."),
        });
    };
    let arguments: Vec<Oid> = [left_type, right_type].into_iter().filter(|oid| *oid != 0).collect();
    scope.check_type_usage(arguments.iter().copied())?;
    let function = find_exact_function(&scope, &function, &arguments)?;
    redoubt_statement::privileges::check_execute(&scope.catalog(), tx.session_info.user_oid(), function.oid)?;
    scope.check_type_usage([function.prorettype])?;
    let restrict = attributes.function_name("restrict")?;
    let join = attributes.function_name("join")?;
    let row = PgOperator {
        oid: 0,
        oprname: place.name.as_str().into(),
        oprnamespace: place.namespace,
        oprowner: tx.session_info.user_oid(),
        oprkind: if left_type == 0 { 'l' } else { 'b' },
        oprcanmerge: attributes.boolean("merges")? || attributes.get("sorts").is_some(),
        oprcanhash: attributes.boolean("hashes")?,
        oprleft: left_type,
        oprright: right_type,
        oprresult: function.prorettype,
        oprcom: 0,
        oprnegate: 0,
        oprcode: function.oid,
        oprrest: restrict.map(|name| find_estimator(&scope, &name, false)).transpose()?.unwrap_or(0),
        oprjoin: join.map(|name| find_estimator(&scope, &name, true)).transpose()?.unwrap_or(0),
    };
    let (commutator, negator) =
        (attributes.operator_name("commutator")?, attributes.operator_name("negator")?);
    check_optimization_properties(&row, commutator.is_some(), negator.is_some())?;
    let key = |name: OpName, left, right| -> PgResult<OperatorKey> {
        operator_key(&scope, &name, left, right, place.namespace)
    };
    let new = NewOperator {
        key: OperatorKey {
            namespace: place.namespace,
            name: place.name.as_str().into(),
            left_type,
            right_type,
        },
        row,
        commutator: commutator.map(|name| key(name, right_type, left_type)).transpose()?,
        negator: negator.map(|name| key(name, left_type, right_type)).transpose()?,
    };
    Ddl::new(scope.store(), &scope.search_path).create_operator(&new).map(|_| ())
}

/// Implements `ALTER OPERATOR ... SET`.
pub fn alter_operator(tx: Transaction<'_>, target: &ObjectRef, options: &[DefElem]) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let address = find_named_operator(&scope, target)?;
    check_object_owner(&scope, address, false)?;
    let found = scope.catalog().operator_by_oid(address.object)?;
    let found = found.ok_or_else(|| PgError::internal("an operator that was found is gone"))?;
    let (mut restrict, mut join) = (found.oprrest, found.oprjoin);
    for option in options {
        let name = || match &option.value {
            None | Some(DefValue::None) => Ok(None),
            _ => crate::ddl::objects::definition::function_name(option).map(Some),
        };
        match option.name.as_str() {
            "restrict" => {
                restrict = name()?.map(|name| find_estimator(&scope, &name, false)).transpose()?.unwrap_or(0);
            }
            "join" => {
                join = name()?.map(|name| find_estimator(&scope, &name, true)).transpose()?.unwrap_or(0)
            }
            "commutator" | "negator" | "hashes" | "merges" if Behavior::AlterOperatorLinks.is_enabled() => {}
            "leftarg" | "rightarg" | "function" | "procedure" | "commutator" | "negator" | "hashes"
            | "merges" => {
                let message = format!("operator attribute \"{}\" cannot be changed", option.name.name);
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
            other => {
                let message = format!("operator attribute \"{other}\" not recognized");
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
        }
    }
    let mut row = PgOperator { oprrest: restrict, oprjoin: join, ..(*found).clone() };
    set_optimization_properties(
        &scope,
        &DefinitionAttributes::read(tx, options, "operator", ATTRIBUTE_NAMES)?,
        &mut row,
    )?;
    check_optimization_properties(&row, row.oprcom != found.oprcom, row.oprnegate != found.oprnegate)?;
    Ddl::new(scope.store(), &scope.search_path).alter_operator(&row)
}

/// Sets an operator's commutator, negator, HASHES and MERGES. Plans may rely on these, so each can be set only once.
fn set_optimization_properties(
    scope: &StatementScope<'_>,
    attributes: &DefinitionAttributes<'_>,
    row: &mut PgOperator,
) -> PgResult<()> {
    let fixed = |name| {
        invalid_function_definition(format!(
            "operator attribute \"{name}\" cannot be changed if it has already been set"
        ))
    };
    for (name, link, left, right) in [
        ("commutator", &mut row.oprcom, row.oprright, row.oprleft),
        ("negator", &mut row.oprnegate, row.oprleft, row.oprright),
    ] {
        let Some(named) = attributes.operator_name(name)? else { continue };
        let key = operator_key(scope, &named, left, right, row.oprnamespace)?;
        let found = Ddl::new(scope.store(), &scope.search_path).find_operator(&key)?;
        let Some(other) = found.filter(|other| other.oprcode != 0) else {
            let operands: Vec<Oid> = [left, right].into_iter().filter(|oid| *oid != 0).collect();
            let shown = format_type_list(scope, &operands, &format!(" {} ", key.name))?;
            return Err(PgError::new(code::UNDEFINED_FUNCTION, format!("operator does not exist: {shown}")));
        };
        check_object_owner(scope, ObjectAddress::new(class::OPERATOR, other.oid), false)?;
        if name == "negator" && other.oid == row.oid {
            return Err(invalid_function_definition("operator cannot be its own negator"));
        }
        if ![0, other.oid].contains(link) {
            return Err(fixed(name));
        }
        *link = other.oid;
    }
    for (name, flag) in [("merges", &mut row.oprcanmerge), ("hashes", &mut row.oprcanhash)] {
        if *flag && attributes.get(name).is_some() && !attributes.boolean(name)? {
            return Err(fixed(name));
        }
        *flag |= attributes.boolean(name)?;
    }
    Ok(())
}

/// Checks that an operator can have its declared properties. Properties such as a commutator or HASHES require that the
/// operator is binary or returns boolean.
fn check_optimization_properties(row: &PgOperator, commutator: bool, negator: bool) -> PgResult<()> {
    let refuse =
        |who: &str, what: &str| Err(invalid_function_definition(format!("only {who} operators can {what}")));
    if row.oprleft == 0 {
        if commutator {
            return refuse("binary", "have commutators");
        }
        if row.oprjoin != 0 {
            return refuse("binary", "have join selectivity");
        }
        if row.oprcanmerge {
            return refuse("binary", "merge join");
        }
        if row.oprcanhash {
            return refuse("binary", "hash");
        }
    }
    if row.oprresult != types::BOOL {
        if negator {
            return refuse("boolean", "have negators");
        }
        if row.oprrest != 0 {
            return refuse("boolean", "have restriction selectivity");
        }
        if row.oprjoin != 0 {
            return refuse("boolean", "have join selectivity");
        }
        if row.oprcanmerge {
            return refuse("boolean", "merge join");
        }
        if row.oprcanhash {
            return refuse("boolean", "hash");
        }
    }
    Ok(())
}

/// Finds the function with this name and exactly these argument types.
///
/// # Errors
/// `42883` if there is none.
pub(crate) fn find_exact_function(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    arguments: &[Oid],
) -> PgResult<Arc<PgProc>> {
    if let Some(found) = find_function_by_signature(scope, name, arguments)? {
        return Ok(found);
    }
    let arguments = format_type_list(scope, arguments, ", ")?;
    let message = format!("function {}({arguments}) does not exist", name.to_dotted_string());
    Err(PgError::new(code::UNDEFINED_FUNCTION, message))
}

/// Finds a restriction or join selectivity estimator function.
fn find_estimator(scope: &StatementScope<'_>, name: &ObjectName, join: bool) -> PgResult<Oid> {
    use types::{INT2, INT4, INTERNAL, OID};
    let (what, forms): (&str, &[&[Oid]]) = match join {
        false => ("restriction", &[&[INTERNAL, OID, INTERNAL, INT4]]),
        true => ("join", &[&[INTERNAL, OID, INTERNAL, INT2, INTERNAL], &[INTERNAL, OID, INTERNAL, INT2]]),
    };
    let mut found = None;
    for form in forms {
        found = match found {
            None => find_function_by_signature(scope, name, form)?,
            found => found,
        };
    }
    let found = match found {
        Some(found) => found,
        None => find_exact_function(scope, name, forms[0])?,
    };
    if found.prorettype == types::FLOAT8 {
        return Ok(found.oid);
    }
    let message =
        format!("{what} estimator function {} must return type double precision", name.to_dotted_string());
    Err(invalid_function_definition(message))
}

/// Identifies an operator that is named as a commutator or negator. If it does not exist yet, the result describes the
/// operator to be created, by default in the schema `own`.
fn operator_key(
    scope: &StatementScope<'_>,
    name: &OpName,
    left_type: Oid,
    right_type: Oid,
    own: Oid,
) -> PgResult<OperatorKey> {
    let rows = scope.catalog().operators_by_name(&name.symbol)?;
    let schemas = match scope.schema_of_operator(name)? {
        Some(schema) => vec![schema],
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
    };
    let fits = |row: &&Arc<PgOperator>, schema| {
        row.oprnamespace == schema && row.oprleft == left_type && row.oprright == right_type
    };
    let found = schemas.iter().copied().find(|schema| rows.iter().any(|row| fits(&row, *schema)));
    let namespace = match (found, name.schema.is_empty()) {
        (Some(schema), _) => schema,
        (None, true) => own,
        (None, false) => schemas[0],
    };
    if found.is_none() {
        scope.check_may_create_in(namespace)?;
    }
    Ok(OperatorKey { namespace, name: name.symbol.clone(), left_type, right_type })
}

/// Finds the operator that a statement identifies by its name and operand types.
///
/// # Errors
/// `42883` if there is none, or an error from resolving the types.
pub(crate) fn find_named_operator(scope: &StatementScope<'_>, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let mut sides = [0, 0];
    for (side, argument) in sides.iter_mut().zip(target.args.iter().flatten()) {
        let name = &argument.type_name.name;
        let is_none = name.parts.len() == 1 && name.last_part().as_str() == "none";
        *side = if is_none { 0 } else { resolve_type_oid(&argument.type_name, scope)? };
    }
    let [left, right] = sides;
    if right == 0 {
        let message = "postfix operators are not supported";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let (symbol, schema) = target.name.parts.split_last().expect("a name has parts");
    let name = OpName { schema: schema.to_vec(), symbol: symbol.name.clone() };
    find_exact_operator(scope, &name, left, right).map(|row| ObjectAddress::new(class::OPERATOR, row.oid))
}

/// Finds the operator with this name and exactly these operand types. `left` is 0 for a prefix operator.
///
/// # Errors
/// `42883` if there is none.
pub(crate) fn find_exact_operator(
    scope: &StatementScope<'_>,
    name: &OpName,
    left: Oid,
    right: Oid,
) -> PgResult<Arc<PgOperator>> {
    let rows = scope.catalog().operators_by_name(&name.symbol)?;
    let schemas = match scope.schema_of_operator(name)? {
        Some(schema) => vec![schema],
        None => scope.catalog().path_without_temp_schema(&scope.search_path),
    };
    let found = schemas.iter().find_map(|schema| {
        let fits = |row: &&Arc<PgOperator>| {
            row.oprnamespace == *schema && row.oprleft == left && row.oprright == right
        };
        rows.iter().find(fits)
    });
    if let Some(found) = found {
        return Ok(found.clone());
    }
    let shown = |oid| scope.catalog().format_type(oid, None, &scope.search_path);
    let schema = name.schema.iter().map(|part| format!("{}.", part.name)).collect::<String>();
    let name = format!("{schema}{}", name.symbol);
    let signature = match left {
        0 => format!("{name} {}", shown(right)?),
        left => format!("{} {name} {}", shown(left)?, shown(right)?),
    };
    Err(PgError::new(code::UNDEFINED_FUNCTION, format!("operator does not exist: {signature}")))
}
