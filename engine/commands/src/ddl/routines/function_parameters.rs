//! The parameters and the result of a new function (PostgreSQL's `interpret_function_parameter_list`).

use crate::ddl::data_types::type_definition::strip_position;
use crate::ddl::objects::find_object::find_type_by_name;
use redoubt_analyze::{
    AnalyzeContext, Params, ParseExprKind, analyze_expression, expr_references, is_polymorphic,
    resolve_type_name,
};
use redoubt_catalog::ddl::ObjectAddress;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{CreateFunction, ParameterMode, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_to_stored, with_analyze_context};
use std::sync::Arc;

/// A routine's parameters and result, in the form stored in `pg_proc`.
#[derive(Debug, Default)]
pub(crate) struct RoutineSignature {
    /// The types of the input parameters.
    pub input_types: Vec<Oid>,
    /// The types of all parameters, including output ones. Like `modes` and `names`, it is `None` if the `pg_proc`
    /// column should be NULL.
    pub all_types: Option<Vec<Oid>>,
    pub modes: Option<Vec<char>>,
    pub names: Option<Vec<Arc<str>>>,
    pub defaults: Option<Arc<str>>,
    pub default_count: i16,
    /// Element type of a VARIADIC parameter, or 0.
    pub variadic_element_type: Oid,
    /// The result type.
    pub result_type: Oid,
    pub returns_set: bool,
    /// The objects that the default expressions reference.
    pub referenced_objects: Vec<ObjectAddress>,
    /// The shell types in the signature, each with its usage and its position in the statement.
    pub shell_types: Vec<(TypeUsage, Oid, usize)>,
}

/// Whether a type is used for an argument or for the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TypeUsage {
    Argument,
    Result,
}

/// Returns the named type's OID if it is a shell type.
pub(crate) fn shell_type(name: &TypeName, scope: &StatementScope<'_>) -> PgResult<Option<Oid>> {
    if name.pct_type {
        return Ok(None);
    }
    let found = find_type_by_name(scope, &name.name)?;
    Ok(found.filter(|found| !found.typisdefined && name.array_bounds.is_empty()).map(|found| found.oid))
}

pub(crate) fn invalid_function_definition(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_FUNCTION_DEFINITION, message)
}

impl RoutineSignature {
    pub(crate) fn read(create: &CreateFunction, scope: &StatementScope<'_>) -> PgResult<RoutineSignature> {
        let mut read = RoutineSignature::default();
        let (mut all, mut modes, mut names) = (Vec::new(), Vec::new(), Vec::new());
        let mut outputs = Vec::new();
        let mut defaults: Vec<Arc<str>> = Vec::new();
        for parameter in &create.params {
            let placed =
                |error: PgError| crate::ddl::strip_position_unless_enabled(error.at(Some(parameter.pos)));
            let invalid = |message| placed(invalid_function_definition(message));
            if parameter.type_name.setof {
                return Err(match create.is_procedure {
                    true => invalid("procedures cannot accept set arguments"),
                    false => invalid("functions cannot accept set arguments"),
                });
            }
            let oid = read.resolve_type_or_shell(&parameter.type_name, TypeUsage::Argument, scope)?;
            let mode = match parameter.mode {
                ParameterMode::Default | ParameterMode::In => 'i',
                ParameterMode::Out => 'o',
                ParameterMode::InOut => 'b',
                ParameterMode::Variadic => 'v',
                ParameterMode::Table => 't',
            };
            let is_input = matches!(mode, 'i' | 'b' | 'v');
            if is_input && read.variadic_element_type != 0 {
                return Err(invalid("VARIADIC parameter must be the last input parameter"));
            }
            if create.is_procedure && read.variadic_element_type != 0 {
                return Err(invalid("VARIADIC parameter must be the last parameter"));
            }
            if mode == 'v' {
                read.variadic_element_type = match oid {
                    types::ANY => types::ANY,
                    types::ANYARRAY => types::ANYELEMENT,
                    types::ANYCOMPATIBLEARRAY => types::ANYCOMPATIBLE,
                    _ => match scope.catalog().require_type_info(oid)? {
                        info if info.is_array() => info.elem,
                        _ => return Err(invalid("VARIADIC parameter must be an array")),
                    },
                };
            }
            if is_input {
                read.input_types.push(oid);
            } else if create.is_procedure && !defaults.is_empty() && mode == 'o' {
                return Err(invalid("procedure OUT parameters cannot appear after one with a default value"));
            }
            if matches!(mode, 'o' | 'b' | 't') {
                outputs.push(oid);
            }
            let name: Arc<str> = parameter.name.as_ref().map_or_else(|| "".into(), |name| name.name.clone());
            check_name(&name, mode, &names, &modes).map_err(placed)?;
            all.push(oid);
            modes.push(mode);
            names.push(name);
            match &parameter.default {
                Some(_) if !is_input => {
                    return Err(invalid("only input parameters can have default values"));
                }
                Some(raw) => defaults.push(read.analyze_default(raw, oid, scope)?),
                None if is_input && !defaults.is_empty() => {
                    let message = "input parameters after one with a default value must also have defaults";
                    return Err(invalid(message));
                }
                None => {}
            }
        }
        read.default_count = defaults.len() as i16;
        if !defaults.is_empty() {
            read.defaults = Some(redoubt_catalog::join_expressions(&defaults).into());
        }
        read.resolve_result_type(create, scope, &outputs)?;
        if names.iter().any(|name| !name.is_empty()) {
            read.names = Some(names);
        }
        if modes.iter().any(|mode| *mode != 'i') {
            (read.all_types, read.modes) = (Some(all), Some(modes));
        }
        Ok(read)
    }

    /// Resolves a type name, allowing a shell type, because a type's I/O functions are created before the type is
    /// complete.
    fn resolve_type_or_shell(
        &mut self,
        name: &TypeName,
        used: TypeUsage,
        scope: &StatementScope<'_>,
    ) -> PgResult<Oid> {
        if let Some(shell) = shell_type(name, scope)? {
            self.shell_types.push((used, shell, name.pos));
            return Ok(shell);
        }
        resolve_type_oid(name, scope).map_err(|error| match used {
            TypeUsage::Argument if error.code() == code::UNDEFINED_OBJECT => {
                let array = if name.array_bounds.is_empty() { "" } else { "[]" };
                PgError::new(
                    error.code(),
                    format!("type {}{array} does not exist", name.name.to_dotted_string()),
                )
            }
            _ => error,
        })
    }

    /// Analyzes a parameter's default, casts it to the parameter's type, and returns it in stored form.
    fn analyze_default(
        &mut self,
        raw: &redoubt_sql::tree::Expr,
        oid: Oid,
        scope: &StatementScope<'_>,
    ) -> PgResult<Arc<str>> {
        let mut expr = match is_polymorphic(oid) {
            // For a polymorphic parameter, the cast depends on the call.
            true => with_analyze_context(scope, |context| {
                analyze_expression(raw, ParseExprKind::Other, None, context)
            })?,
            false => {
                let attribute = redoubt_functions::Attribute::new("default", oid);
                with_analyze_context(scope, |context| {
                    redoubt_analyze::analyze_default(raw, &attribute, context)
                })?
            }
        };
        // An untyped literal gets its type from the other arguments.
        if let redoubt_analyze::query::Expr::Const { ty, .. } = &mut expr
            && is_polymorphic(oid)
            && ty.type_oid == types::TEXT
            && !matches!(raw, redoubt_sql::tree::Expr::Cast { .. })
        {
            (ty.type_oid, ty.collation) = (types::UNKNOWN, 0);
        }
        scope.check_expression_type_usage(raw, &expr)?;
        self.referenced_objects.extend(expr_references(&expr).objects);
        expression_to_stored(scope, &expr)
    }

    fn resolve_result_type(
        &mut self,
        create: &CreateFunction,
        scope: &StatementScope<'_>,
        outputs: &[Oid],
    ) -> PgResult<()> {
        let by_outputs = match outputs {
            [] => None,
            // A procedure's outputs are always a row.
            [only] if !create.is_procedure => Some(*only),
            _ => Some(types::RECORD),
        };
        self.returns_set = create.returns_table || create.returns.as_ref().is_some_and(|name| name.setof);
        let declared = create.returns.as_ref();
        let declared =
            declared.map(|name| self.resolve_type_or_shell(name, TypeUsage::Result, scope)).transpose()?;
        self.result_type = match (declared, by_outputs) {
            (Some(declared), Some(required)) if declared != required => {
                let shown = scope.catalog().format_type(required, None, &scope.search_path)?;
                let message = format!("function result type must be {shown} because of OUT parameters");
                return Err(invalid_function_definition(message));
            }
            (Some(declared), _) => declared,
            (None, Some(required)) => required,
            (None, None) if create.is_procedure => types::VOID,
            (None, None) => {
                return Err(invalid_function_definition("function result type must be specified"));
            }
        };
        Ok(())
    }
}

/// Checks that no two input parameters and no two output parameters have the same name.
fn check_name(name: &str, mode: char, names: &[Arc<str>], modes: &[char]) -> PgResult<()> {
    let is_input = |mode: char| matches!(mode, 'i' | 'v');
    let is_output = |mode: char| matches!(mode, 'o' | 't');
    let clash = names.iter().zip(modes).any(|(other, other_mode)| {
        **other == *name
            // A pure input and a pure output may share a name.
            && !(is_input(mode) && is_output(*other_mode))
            && !(is_output(mode) && is_input(*other_mode))
    });
    if clash && !name.is_empty() {
        return Err(invalid_function_definition(format!("parameter name \"{name}\" used more than once")));
    }
    Ok(())
}

/// Formats a list of types as in a signature.
pub(crate) fn format_type_list(
    scope: &StatementScope<'_>,
    types: &[Oid],
    separator: &str,
) -> PgResult<String> {
    let names: PgResult<Vec<String>> =
        types.iter().map(|oid| scope.catalog().format_type(*oid, None, &scope.search_path)).collect();
    Ok(names?.join(separator))
}

pub(crate) fn resolve_type_oid(name: &TypeName, scope: &StatementScope<'_>) -> PgResult<Oid> {
    let env = scope.env();
    let context = AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params: Params::with_fixed_types(Vec::new()),
    };
    let single = TypeName { setof: false, ..name.clone() };
    Ok(resolve_type_name(&single, context).map_err(strip_position)?.0)
}
