//! CREATE AGGREGATE (PostgreSQL's `DefineAggregate` and `AggregateCreate`).

use super::create_function::{INTERNAL_LANGUAGE, check_may_replace, new_proc_row};
use super::function_parameters::{RoutineSignature, format_type_list, invalid_function_definition};
use super::operator::find_exact_operator;
use crate::ddl::creation_target;
use crate::ddl::objects::definition::DefinitionAttributes;
use redoubt_analyze::{ResolvedFunction, is_polymorphic, resolve_function};
use redoubt_catalog::ddl::{Ddl, NewFunction};
use redoubt_catalog::rows::{PgAggregate, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, io, types};
use redoubt_sql::tree::{CreateAggregate, CreateFunction, ObjectName, ParameterMode, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;

const ATTRIBUTE_NAMES: &[(&str, &str)] = &[
    ("sfunc", "sfunc"),
    ("sfunc1", "sfunc"),
    ("finalfunc", "finalfunc"),
    ("combinefunc", "combinefunc"),
    ("serialfunc", "serialfunc"),
    ("deserialfunc", "deserialfunc"),
    ("msfunc", "msfunc"),
    ("minvfunc", "minvfunc"),
    ("mfinalfunc", "mfinalfunc"),
    ("finalfunc_extra", "finalfunc_extra"),
    ("mfinalfunc_extra", "mfinalfunc_extra"),
    ("finalfunc_modify", "finalfunc_modify"),
    ("mfinalfunc_modify", "mfinalfunc_modify"),
    ("sortop", "sortop"),
    ("basetype", "basetype"),
    ("hypothetical", "hypothetical"),
    ("stype", "stype"),
    ("stype1", "stype"),
    ("sspace", "sspace"),
    ("mstype", "mstype"),
    ("msspace", "msspace"),
    ("initcond", "initcond"),
    ("initcond1", "initcond"),
    ("minitcond", "minitcond"),
    ("parallel", "parallel"),
];

/// The arguments of an aggregate.
struct AggregateArguments {
    /// Types of all arguments.
    all_types: Vec<Oid>,
    /// The number of direct arguments of an ordered-set aggregate.
    direct_count: usize,
    aggkind_code: char,
}

impl AggregateArguments {
    /// Returns the argument types that the transition function takes after the state.
    fn aggregated_types(&self) -> &[Oid] {
        // A single VARIADIC parameter may serve as both a direct and an aggregated argument.
        &self.all_types[self.direct_count.min(self.all_types.len().saturating_sub(1))..]
    }

    /// Returns the argument types that the final function takes after the state.
    fn final_function_args(&self, extra: bool) -> &[Oid] {
        if extra { &self.all_types } else { &self.all_types[..self.direct_count] }
    }
}

/// The functions of one implementation of an aggregate, which is either the plain or the moving-aggregate
/// implementation.
#[derive(Default)]
struct AggregateFunctions {
    transition: Oid,
    inverse_transition: Oid,
    final_function: Oid,
    result_type: Oid,
}

/// Implements CREATE AGGREGATE.
pub fn create_aggregate(tx: Transaction<'_>, create: &CreateAggregate) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let place = creation_target(&scope, &create.name, Persistence::Permanent)?;
    let definition = DefinitionAttributes::read(tx, &create.definition, "aggregate", ATTRIBUTE_NAMES)?;
    let mut arguments = AggregateArguments {
        all_types: Vec::new(),
        direct_count: create.direct_arg_count.unwrap_or(0),
        aggkind_code: if create.direct_arg_count.is_some() { 'o' } else { 'n' },
    };
    if definition.boolean("hypothetical")? {
        if arguments.aggkind_code == 'n' {
            return Err(invalid_function_definition("only ordered-set aggregates can be hypothetical"));
        }
        arguments.aggkind_code = 'h';
    }
    check_required_attributes(&definition)?;
    let parameters = self::aggregate_parameters(&scope, create, &definition)?;
    arguments.all_types = parameters.input_types.clone();
    let state = state_type(&scope, &definition, "stype")?;
    let moving = definition.get("mstype").map(|_| state_type(&scope, &definition, "mstype")).transpose()?;
    check_initial_value(&scope, &definition, "initcond", state)?;
    if let Some(moving) = moving {
        check_initial_value(&scope, &definition, "minitcond", moving)?;
    }
    if is_polymorphic(state) && !arguments.all_types.iter().any(|oid| is_polymorphic(*oid)) {
        let shown = scope.catalog().format_type(state, None, &scope.search_path)?;
        return Err(invalid_function_definition("cannot determine transition data type").detail(format!(
            "A result of type {shown} requires at least one input of type anyelement, anyarray, anynonarray, \
             anyenum, anyrange, or anymultirange."
        )));
    }
    if arguments.aggkind_code != 'n'
        && parameters.variadic_element_type != 0
        && parameters.variadic_element_type != types::ANY
    {
        let message = "a variadic ordered-set aggregate must use VARIADIC type ANY";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let plain = resolve_functions(&scope, &definition, &arguments, state, "")?;
    let second =
        moving.map(|state| resolve_functions(&scope, &definition, &arguments, state, "m")).transpose()?;
    let second = second.unwrap_or_default();
    if moving.is_some() && second.result_type != plain.result_type {
        let shown = |oid| scope.catalog().format_type(oid, None, &scope.search_path);
        return Err(invalid_function_definition(format!(
            "moving-aggregate implementation returns type {}, but plain implementation returns type {}",
            shown(second.result_type)?,
            shown(plain.result_type)?
        )));
    }
    let modify = |name| final_modify_code(&definition, name, arguments.aggkind_code);
    let aggregate = PgAggregate {
        aggfnoid: 0,
        aggkind: arguments.aggkind_code,
        aggnumdirectargs: arguments.direct_count as i16,
        aggtransfn: plain.transition,
        aggfinalfn: plain.final_function,
        aggcombinefn: combine_function(&scope, &definition, state)?,
        aggserialfn: serialization_function(
            &scope,
            &definition,
            "serialfunc",
            types::INTERNAL,
            types::BYTEA,
        )?,
        aggdeserialfn: serialization_function(
            &scope,
            &definition,
            "deserialfunc",
            types::BYTEA,
            types::INTERNAL,
        )?,
        aggmtransfn: second.transition,
        aggminvtransfn: second.inverse_transition,
        aggmfinalfn: second.final_function,
        aggfinalextra: definition.boolean("finalfunc_extra")?,
        aggmfinalextra: definition.boolean("mfinalfunc_extra")?,
        aggfinalmodify: modify("finalfunc_modify")?,
        aggmfinalmodify: modify("mfinalfunc_modify")?,
        aggsortop: sort_operator(&scope, &definition, &arguments)?,
        aggtranstype: state,
        aggtransspace: definition.integer("sspace")?,
        aggmtranstype: moving.unwrap_or(0),
        aggmtransspace: definition.integer("msspace")?,
        agginitval: definition.text("initcond")?.map(Into::into),
        aggminitval: definition.text("minitcond")?.map(Into::into),
    };
    check_result_type(&scope, plain.result_type, &arguments)?;
    let parallel = match definition.text("parallel")?.as_deref() {
        None | Some("unsafe") => 'u',
        Some("safe") => 's',
        Some("restricted") => 'r',
        Some(_) => {
            let message = "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
    };
    let row = PgProc {
        prokind: 'a',
        prorettype: plain.result_type,
        provolatile: 'i',
        proparallel: parallel,
        prosrc: "aggregate_dummy".into(),
        ..new_proc_row(tx, 'a', &place.name, place.namespace, &parameters, INTERNAL_LANGUAGE)
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let replaced = ddl.find_function(place.namespace, &place.name, &parameters.input_types)?;
    if let Some(oid) = replaced {
        check_may_replace(&scope, oid, &row, create.or_replace)?;
        check_same_kind(&scope, oid, &aggregate)?;
    }
    let new =
        NewFunction { row, aggregate: Some(aggregate), referenced_objects: parameters.referenced_objects };
    ddl.create_function(&new, replaced).map(|_| ())
}

/// Returns the parameters of a new aggregate. The old CREATE AGGREGATE syntax allows at most one.
fn aggregate_parameters(
    scope: &StatementScope<'_>,
    create: &CreateAggregate,
    definition: &DefinitionAttributes<'_>,
) -> PgResult<RoutineSignature> {
    let Some(params) = &create.params else {
        let Some(base) = definition.text("basetype")? else {
            return Err(invalid_function_definition("aggregate input type must be specified"));
        };
        let input_types = match base.eq_ignore_ascii_case("any") {
            true => Vec::new(),
            false => definition.resolve_type("basetype", scope)?.into_iter().collect(),
        };
        return Ok(RoutineSignature { input_types, ..RoutineSignature::default() });
    };
    if definition.get("basetype").is_some() {
        return Err(invalid_function_definition(
            "basetype is redundant with aggregate input type specification",
        ));
    }
    if params.iter().any(|param| param.type_name.setof) {
        return Err(invalid_function_definition("aggregates cannot accept set arguments"));
    }
    let takes = |mode| matches!(mode, ParameterMode::Default | ParameterMode::In | ParameterMode::Variadic);
    if !params.iter().all(|param| takes(param.mode)) {
        return Err(invalid_function_definition("aggregates cannot have output arguments"));
    }
    // Parse the parameters as for a procedure, because no result type is declared.
    let like = CreateFunction {
        or_replace: create.or_replace,
        is_procedure: true,
        name: create.name.clone(),
        params: params.clone(),
        returns: None,
        returns_table: false,
        options: Vec::new(),
        sql_body: None,
    };
    RoutineSignature::read(&like, scope)
}

fn state_type(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    name: &str,
) -> PgResult<Oid> {
    let oid = definition
        .resolve_type(name, scope)?
        .ok_or_else(|| invalid_function_definition("aggregate stype must be specified"))?;
    let is_pseudo = scope.catalog().require_type_info(oid)?.typtype == 'p';
    if is_pseudo && !is_polymorphic(oid) && !(oid == types::INTERNAL && scope.session_info().is_superuser()) {
        let shown = scope.catalog().format_type(oid, None, &scope.search_path)?;
        return Err(invalid_function_definition(format!("aggregate transition data type cannot be {shown}")));
    }
    Ok(oid)
}

/// Checks that required attributes are present and that related ones are specified together.
fn check_required_attributes(definition: &DefinitionAttributes<'_>) -> PgResult<()> {
    for (name, what) in [("stype", "stype"), ("sfunc", "sfunc")] {
        if definition.get(name).is_none() {
            return Err(invalid_function_definition(format!("aggregate {what} must be specified")));
        }
    }
    let is_moving = definition.get("mstype").is_some();
    let needed = ["msfunc", "minvfunc"];
    if is_moving && let Some(missing) = needed.iter().find(|name| definition.get(name).is_none()) {
        return Err(invalid_function_definition(format!(
            "aggregate {missing} must be specified when mstype is specified"
        )));
    }
    let only_moving = ["msfunc", "minvfunc", "mfinalfunc", "msspace", "minitcond"];
    if !is_moving && let Some(extra) = only_moving.iter().find(|name| definition.get(name).is_some()) {
        return Err(invalid_function_definition(format!(
            "aggregate {extra} must not be specified without mstype"
        )));
    }
    if definition.get("serialfunc").is_some() != definition.get("deserialfunc").is_some() {
        let message = "must specify both or neither of serialization and deserialization functions";
        return Err(invalid_function_definition(message));
    }
    Ok(())
}

/// Checks that an initial value is valid input for the state type.
fn check_initial_value(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    name: &str,
    state: Oid,
) -> PgResult<()> {
    let Some(text) = definition.text(name)? else { return Ok(()) };
    if scope.catalog().require_type_info(state)?.typtype == 'p' {
        return Ok(());
    }
    io::input(state, -1, &text, &scope.env()).map(|_| ())
}

/// Returns the code for how a final function modifies the state: `r` (read-only), `s` (shareable) or `w` (read-write).
fn final_modify_code(definition: &DefinitionAttributes<'_>, name: &str, kind: char) -> PgResult<char> {
    match definition.text(name)?.as_deref() {
        None => Ok(if kind == 'n' { 'r' } else { 'w' }),
        Some("read_only") => Ok('r'),
        Some("shareable") => Ok('s'),
        Some("read_write") => Ok('w'),
        Some(_) => {
            let message = format!("parameter \"{name}\" must be READ_ONLY, SHAREABLE, or READ_WRITE");
            Err(PgError::new(code::SYNTAX_ERROR, message))
        }
    }
}

fn check_result_type(
    scope: &StatementScope<'_>,
    result: Oid,
    arguments: &AggregateArguments,
) -> PgResult<()> {
    if is_polymorphic(result) && !arguments.all_types.iter().any(|oid| is_polymorphic(*oid)) {
        let shown = scope.catalog().format_type(result, None, &scope.search_path)?;
        return Err(invalid_function_definition("cannot determine result data type").detail(format!(
            "A result of type {shown} requires at least one input of type anyelement, anyarray, anynonarray, anyenum, \
             anyrange, or anymultirange."
        )));
    }
    if result == types::INTERNAL && !arguments.all_types.contains(&types::INTERNAL) {
        return Err(invalid_function_definition("unsafe use of pseudo-type \"internal\"")
            .detail("A function returning \"internal\" must have at least one \"internal\" argument."));
    }
    Ok(())
}

/// Checks that a replaced aggregate has the same kind and number of direct arguments as the new one.
fn check_same_kind(scope: &StatementScope<'_>, oid: Oid, new: &PgAggregate) -> PgResult<()> {
    let Some(old) = scope.catalog().aggregate(oid)? else { return Ok(()) };
    let name = scope.catalog().proc_by_oid(oid)?.map_or_else(String::new, |row| row.proname.to_string());
    if old.aggkind != new.aggkind {
        let word = match old.aggkind {
            'n' => "an ordinary aggregate",
            'o' => "an ordered-set aggregate",
            _ => "a hypothetical-set aggregate",
        };
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot change routine kind")
            .detail(format!("\"{name}\" is {word} function.")));
    }
    if old.aggnumdirectargs != new.aggnumdirectargs {
        let message = "cannot change number of direct arguments of an aggregate function";
        return Err(invalid_function_definition(message));
    }
    Ok(())
}

/// Resolves the transition and final functions of one implementation of an aggregate. `prefix` is `m` for the
/// moving-aggregate implementation.
fn resolve_functions(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    arguments: &AggregateArguments,
    state: Oid,
    prefix: &str,
) -> PgResult<AggregateFunctions> {
    let named = |part: &str| definition.function_name(&format!("{prefix}{part}"));
    let is_moving = prefix == "m";
    let takes: Vec<Oid> = [&[state], arguments.aggregated_types()].concat();
    let name =
        named("sfunc")?.ok_or_else(|| invalid_function_definition("aggregate sfunc must be specified"))?;
    let transition = support_function(scope, &name, &takes)?;
    check_return_type(scope, &transition, &name, state, "transition")?;
    let initial = if is_moving { "minitcond" } else { "initcond" };
    if transition.proc.proisstrict && definition.get(initial).is_none() {
        let first = arguments.aggregated_types().first();
        let fits = first.map(|oid| scope.catalog().is_binary_coercible(*oid, state)).transpose()?;
        if fits != Some(true) {
            return Err(invalid_function_definition(
                "must not omit initial value when transition function is strict and transition type is not \
                     compatible with input type",
            ));
        }
    }
    let mut way = AggregateFunctions {
        transition: transition.proc.oid,
        result_type: state,
        ..AggregateFunctions::default()
    };
    if is_moving {
        let name = named("invfunc")?
            .ok_or_else(|| invalid_function_definition("aggregate minvfunc must be specified"))?;
        let inverse = support_function(scope, &name, &takes)?;
        check_return_type(scope, &inverse, &name, state, "inverse transition")?;
        if inverse.proc.proisstrict != transition.proc.proisstrict {
            let message = "strictness of aggregate's forward and inverse transition functions must match";
            return Err(invalid_function_definition(message));
        }
        way.inverse_transition = inverse.proc.oid;
    }
    if let Some(name) = named("finalfunc")? {
        let extra = definition.boolean(&format!("{prefix}finalfunc_extra"))?;
        let takes = [&[state], arguments.final_function_args(extra)].concat();
        let finalizer = support_function(scope, &name, &takes)?;
        if extra && finalizer.proc.proisstrict {
            return Err(invalid_function_definition(
                "final function with extra arguments must not be declared STRICT",
            ));
        }
        (way.final_function, way.result_type) = (finalizer.proc.oid, finalizer.result_type);
    }
    Ok(way)
}

/// Finds a support function that the aggregate can call with these argument types (PostgreSQL's `lookup_agg_function`).
fn support_function(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    takes: &[Oid],
) -> PgResult<ResolvedFunction> {
    let signature = || -> PgResult<String> {
        Ok(format!("{}({})", name.to_dotted_string(), format_type_list(scope, takes, ", ")?))
    };
    let found = with_analyze_context(scope, |context| resolve_function(name, takes, context))?;
    let Some(found) = found.filter(|found| found.proc.prokind == 'f') else {
        let message = format!("function {} does not exist", signature()?);
        return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
    };
    if found.proc.proretset {
        let message = format!("function {} returns a set", signature()?);
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    for (given, declared) in takes.iter().zip(&found.parameter_types) {
        if !scope.catalog().is_binary_coercible(*given, *declared)? {
            let declared = format_type_list(scope, &found.parameter_types, ", ")?;
            let message =
                format!("function {}({declared}) requires run-time type coercion", name.to_dotted_string());
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
    }
    redoubt_statement::privileges::check_execute(
        &scope.catalog(),
        scope.session_info().user_oid(),
        found.proc.oid,
    )?;
    scope.check_type_usage(takes.iter().copied().chain([found.proc.prorettype]))?;
    Ok(found)
}

fn check_return_type(
    scope: &StatementScope<'_>,
    function: &ResolvedFunction,
    name: &ObjectName,
    wanted: Oid,
    what: &str,
) -> PgResult<()> {
    if function.result_type == wanted {
        return Ok(());
    }
    let shown = scope.catalog().format_type(wanted, None, &scope.search_path)?;
    let message = format!("return type of {what} function {} is not {shown}", name.to_dotted_string());
    Err(PgError::new(code::DATATYPE_MISMATCH, message))
}

fn combine_function(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    state: Oid,
) -> PgResult<Oid> {
    let Some(name) = definition.function_name("combinefunc")? else { return Ok(0) };
    let found = support_function(scope, &name, &[state, state])?;
    check_return_type(scope, &found, &name, state, "combine")?;
    if state == types::INTERNAL && found.proc.proisstrict {
        let message = "combine function with transition type internal must not be declared STRICT";
        return Err(invalid_function_definition(message));
    }
    Ok(found.proc.oid)
}

fn serialization_function(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    part: &str,
    from: Oid,
    to: Oid,
) -> PgResult<Oid> {
    let Some(name) = definition.function_name(part)? else { return Ok(0) };
    if definition.resolve_type("stype", scope)? != Some(types::INTERNAL) {
        let message = "serialization functions may be specified only when the aggregate transition data type is \
                           internal";
        return Err(invalid_function_definition(message));
    }
    let takes: &[Oid] = if part == "serialfunc" { &[from] } else { &[from, types::INTERNAL] };
    let found = support_function(scope, &name, takes)?;
    let what = if part == "serialfunc" { "serialization" } else { "deserialization" };
    check_return_type(scope, &found, &name, to, what)?;
    Ok(found.proc.oid)
}

fn sort_operator(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
    arguments: &AggregateArguments,
) -> PgResult<Oid> {
    let Some(name) = definition.operator_name("sortop")? else { return Ok(0) };
    let [argument] = arguments.all_types[..] else {
        return Err(invalid_function_definition(
            "sort operator can only be specified for single-argument aggregates",
        ));
    };
    find_exact_operator(scope, &name, argument, argument).map(|row| row.oid)
}
