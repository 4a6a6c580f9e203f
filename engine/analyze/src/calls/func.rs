//! Function calls: from a name and arguments to a function, aggregate, window function or cast
//! (PostgreSQL's src/backend/parser/parse_func.c).

use crate::ResolvedFunction;
use crate::analyzer::{Analyzer, ParseExprKind};
use crate::calls::candidate::Candidate;
use crate::calls::func_match::match_arguments;
use crate::query::{Call, CallForm, Expr, OrderKey, WindowFunc};
use crate::types::coerce::{CoercionContext, CoercionPath};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, find_builtin_by_prosrc, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// `pg_language.oid` of `internal`.
const INTERNAL_LANGUAGE: Oid = 12;
/// `pg_language.oid` of `c`.
const C_LANGUAGE: Oid = 13;

/// Whether a user-defined function has a parameter of type `unknown`. Earlier releases let any role create such a
/// function, which could intercept calls meant for a built-in function.
fn has_unknown_typed_parameter(proc: &PgProc) -> bool {
    (proc.prokind == 'a' || ![INTERNAL_LANGUAGE, C_LANGUAGE].contains(&proc.prolang))
        && proc.proargtypes.contains(&types::UNKNOWN)
}

/// A candidate function, with the mapping from actual arguments to its parameters.
#[derive(Clone, Debug)]
pub(crate) struct FunctionMatch {
    pub proc: Arc<PgProc>,
    /// For a call in named notation, the index of the argument passed for each parameter.
    pub arg_index_by_param: Option<Vec<Option<usize>>>,
    /// Parameters from this index on are elements of the VARIADIC array.
    pub variadic_start: Option<usize>,
    /// Whether the call is ambiguous, because another function in the same schema accepts the same arguments through
    /// defaults or VARIADIC.
    pub is_ambiguous: bool,
}

/// The result of looking up a function by name and argument types.
enum FunctionLookup {
    Function(Candidate<FunctionMatch>),
    /// The call has the form `typename(x)`, and is a cast to this type.
    TypeCast(Oid),
    NotFound,
    Ambiguous,
}

impl Analyzer<'_> {
    pub(crate) fn require_proc(&self, oid: Oid) -> PgResult<Arc<PgProc>> {
        self.catalog
            .proc_by_oid(oid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for function {oid}")))
    }

    /// Builds a call node from the function's catalog entry and the given arguments.
    pub(crate) fn make_call(&self, proc: &PgProc, args: Vec<Expr>) -> Call {
        Call {
            proc_oid: proc.oid,
            function: if matches!(proc.prolang, INTERNAL_LANGUAGE | C_LANGUAGE) {
                find_builtin_by_prosrc(&proc.prosrc)
            } else {
                None
            },
            name: proc.proname.clone(),
            strict: proc.proisstrict,
            properties: proc.properties(),
            returns_set: proc.proretset,
            variadic: false,
            args,
            arg_types: Vec::new(),
            ty: crate::query::BOOL_TYPE,
            input_collation: 0,
            form: CallForm::Function,
            position: None,
        }
    }

    /// Analyzes a raw function call (`ParseFuncOrColumn`).
    pub(crate) fn transform_func_call(&mut self, call: &ast::FuncCall) -> PgResult<Expr> {
        let expr_kind = self.expr_kind();
        let mut args = Vec::with_capacity(call.args.len());
        let mut names: Vec<Option<Arc<str>>> = Vec::new();
        let mut positions = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            let value = self.transform_expr(&arg.value, expr_kind)?;
            // JDBC sends the OUT parameters of a call as parameters of type void.
            if matches!(value, Expr::Param { ty, .. } if ty.type_oid == types::VOID) && !call.within_group {
                continue;
            }
            check_named_notation(arg.name.as_ref(), &names, arg.value.location())?;
            names.push(arg.name.as_ref().map(|name| name.name.clone()));
            positions.push(arg.value.location());
            args.push(value);
        }

        if call.within_group {
            // Ordered-set aggregates take the sort keys as further arguments.
            for sort in &call.order_by {
                args.push(self.transform_expr(&sort.expr, expr_kind)?);
                positions.push(sort.expr.location());
                names.push(None);
            }
        }
        let actual: Vec<Oid> = args.iter().map(|arg| arg.ty().type_oid).collect();
        let found = self.find_function(&call.name, &actual, &names, call.variadic)?;
        match found {
            FunctionLookup::Function(candidate) if !candidate.function_or_operator.is_ambiguous => {
                self.build_resolved_call(call, candidate, args, positions)
            }
            FunctionLookup::TypeCast(target) => {
                let arg = args.pop().expect("a cast has one argument");
                let coerced = self.coerce_to_target(
                    arg,
                    target,
                    -1,
                    CoercionContext::Explicit,
                    true,
                    Some(positions[0]),
                )?;
                coerced.ok_or_else(|| PgError::internal("a cast was found but does not apply"))
            }
            FunctionLookup::NotFound
                if names.iter().all(Option::is_none) && actual.len() == 1 && !call.star =>
            {
                match self.try_call_as_field(call, args.pop().expect("one argument"))? {
                    Some(field) => Ok(field),
                    None => Err(self.missing_function_error(call, &actual, &names)?),
                }
            }
            FunctionLookup::NotFound => Err(self.missing_function_error(call, &actual, &names)?),
            FunctionLookup::Function(_) | FunctionLookup::Ambiguous => Err(PgError::new(
                code::AMBIGUOUS_FUNCTION,
                format!(
                    "function {} is not unique",
                    self.format_call_signature(&call.name.to_dotted_string(), &actual, &names)?
                ),
            )
            .hint("Could not choose a best candidate function. You might need to add explicit type casts.")
            .at(Some(call.pos))),
        }
    }

    /// Tries to resolve `f(x)` as field `f` of the composite `x`.
    fn try_call_as_field(&mut self, call: &ast::FuncCall, arg: Expr) -> PgResult<Option<Expr>> {
        let plain =
            call.name.parts.len() == 1 && call.over.is_none() && call.filter.is_none() && !call.distinct;
        let composite = arg.ty().type_oid == types::RECORD || self.is_composite(arg.ty().type_oid)?;
        if !plain || !composite {
            return Ok(None);
        }
        self.select_field(arg, &call.name.last_part().name)
    }

    /// Tries to resolve `(x).f` as the call `f(x)`.
    pub(crate) fn try_field_as_call(&mut self, arg: Expr, name: &ast::Ident) -> PgResult<Option<Expr>> {
        let mut call = ast::FuncCall::in_pg_catalog("", Vec::new(), name.pos);
        (call.name.parts, call.sql_syntax) = (vec![name.clone()], false);
        match self.find_function(&call.name, &[arg.ty().type_oid], &[None], false)? {
            FunctionLookup::Function(found) => {
                self.build_resolved_call(&call, found, vec![arg], vec![name.pos]).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn missing_function_error(
        &self,
        call: &ast::FuncCall,
        actual: &[Oid],
        names: &[Option<Arc<str>>],
    ) -> PgResult<PgError> {
        let signature = self.format_call_signature(&call.name.to_dotted_string(), actual, names)?;
        if call.star {
            let dotted = call.name.to_dotted_string();
            return Ok(PgError::new(code::UNDEFINED_FUNCTION, format!("function {dotted}() does not exist"))
                .hint("No function matches the given name and argument types. You might need to add explicit type casts.")
                .at(Some(call.pos)));
        }
        Ok(PgError::new(code::UNDEFINED_FUNCTION, format!("function {signature} does not exist"))
            .hint("No function matches the given name and argument types. You might need to add explicit type casts.")
            .at(Some(call.pos)))
    }

    pub(crate) fn format_call_signature(
        &self,
        name: &str,
        actual: &[Oid],
        names: &[Option<Arc<str>>],
    ) -> PgResult<String> {
        let mut parts = Vec::with_capacity(actual.len());
        for (oid, name) in actual.iter().zip(names.iter().chain(std::iter::repeat(&None))) {
            let type_name = self.type_name(*oid)?;
            parts.push(match name {
                Some(name) => format!("{name} => {type_name}"),
                None => type_name,
            });
        }
        Ok(format!("{name}({})", parts.join(", ")))
    }

    /// Resolves the function called with arguments of these types. Returns it with its parameter and result types, with
    /// polymorphic types resolved.
    pub(crate) fn resolve_function(
        &mut self,
        name: &ast::ObjectName,
        actual: &[Oid],
    ) -> PgResult<Option<ResolvedFunction>> {
        let names = vec![None; actual.len()];
        let FunctionLookup::Function(found) = self.find_function(name, actual, &names, true)? else {
            return Ok(None);
        };
        let (proc, mut parameter_types) = (found.function_or_operator.proc, found.arg_types);
        let is_open = actual.iter().any(|oid| crate::types::coerce::is_polymorphic(*oid));
        let result_type = match is_open {
            // The actual result type depends on how the polymorphic caller is itself called.
            true => proc.prorettype,
            false => self.resolve_polymorphic_types(actual, &mut parameter_types, proc.prorettype)?,
        };
        Ok(Some(ResolvedFunction { proc, parameter_types, result_type }))
    }

    /// Looks up a function by name and argument types (`func_get_detail`).
    fn find_function(
        &mut self,
        name: &ast::ObjectName,
        actual: &[Oid],
        names: &[Option<Arc<str>>],
        variadic: bool,
    ) -> PgResult<FunctionLookup> {
        let candidates = self.function_candidates(name, actual, names, variadic)?;
        let exact: Vec<usize> =
            (0..candidates.len()).filter(|i| candidates[*i].arg_types == actual).collect();
        if let Some(first) = exact.first() {
            return Ok(FunctionLookup::Function(candidates[*first].clone()));
        }
        if actual.len() == 1
            && names[0].is_none()
            && let Some(target) = self.try_call_as_cast(name, actual[0])?
        {
            return Ok(FunctionLookup::TypeCast(target));
        }
        let mut matching = self.matching_candidates(actual, candidates)?;
        match matching.len() {
            0 => Ok(FunctionLookup::NotFound),
            1 => Ok(FunctionLookup::Function(matching.pop().expect("there is one"))),
            _ => Ok(match self.select_candidate(actual, matching)? {
                Some(best) => FunctionLookup::Function(best),
                None => FunctionLookup::Ambiguous,
            }),
        }
    }

    /// Resolves a call `typename(x)` as a cast, if the cast is binary-compatible or goes through text I/O. Returns the
    /// target type.
    fn try_call_as_cast(&mut self, name: &ast::ObjectName, source: Oid) -> PgResult<Option<Oid>> {
        let found = match self.schema_qualifier(name)? {
            Some(schema) => {
                let Some(namespace) = self.lookup_namespace(&schema.name)? else { return Ok(None) };
                self.catalog.type_by_name(namespace, &name.last_part().name)?
            }
            None => match self.catalog.type_in_path(self.search_path, &name.last_part().name)? {
                Some(found) if self.is_temp_schema(found.typnamespace)? => None,
                found => found,
            },
        };
        // A call is never a cast to a row type, or a table would hide the functions that have its name.
        let Some(target) = found.filter(|ty| ty.typrelid == 0).map(|ty| ty.oid) else { return Ok(None) };
        if source == types::UNKNOWN {
            return Ok(Some(target));
        }
        let trivial = match self.find_coercion_path(target, source, CoercionContext::Explicit)? {
            CoercionPath::Relabel => true,
            // As in PostgreSQL, an I/O conversion qualifies unless it is from a row type to a string type.
            CoercionPath::ViaIo => {
                !((source == types::RECORD || self.type_info(source)?.typtype == 'c')
                    && self.type_info(target)?.category == 'S')
            }
            _ => false,
        };
        Ok(trivial.then_some(target))
    }

    /// All visible functions with this name that accept this number of arguments (`FuncnameGetCandidates`).
    fn function_candidates(
        &self,
        name: &ast::ObjectName,
        actual: &[Oid],
        names: &[Option<Arc<str>>],
        variadic: bool,
    ) -> PgResult<Vec<Candidate<FunctionMatch>>> {
        let path = match self.schema_qualifier(name)? {
            Some(schema) => vec![self.lookup_explicit_namespace(&schema.name, schema.pos)?],
            None => self.search_path.to_vec(),
        };
        let procs = self.catalog.procs_by_name_with_overrides(&name.last_part().name, &path)?;
        let mut found: Vec<Candidate<FunctionMatch>> = Vec::new();
        for schema in path {
            if name.schema().is_none()
                && procs.iter().any(|proc| proc.pronamespace == schema)
                && self.is_temp_schema(schema)?
            {
                continue;
            }
            for proc in
                procs.iter().filter(|proc| proc.pronamespace == schema && !has_unknown_typed_parameter(proc))
            {
                let Some(candidate) = match_arguments(proc, actual.len(), names, variadic) else { continue };
                // Among candidates with the same declared types, the one earlier in the path or without VARIADIC wins.
                match found.iter_mut().find(|other| other.arg_types == candidate.arg_types) {
                    Some(other)
                        if other.function_or_operator.variadic_start.is_some()
                            && candidate.function_or_operator.variadic_start.is_none()
                            && other.function_or_operator.proc.pronamespace == schema =>
                    {
                        *other = candidate;
                    }
                    Some(other) => {
                        other.function_or_operator.is_ambiguous |= other.function_or_operator.proc.oid
                            != proc.oid
                            && other.function_or_operator.proc.pronamespace == schema
                            && other.function_or_operator.variadic_start.is_some()
                                == candidate.function_or_operator.variadic_start.is_some();
                    }
                    None => found.push(candidate),
                }
            }
        }
        Ok(found)
    }

    fn build_resolved_call(
        &mut self,
        call: &ast::FuncCall,
        found: Candidate<FunctionMatch>,
        args: Vec<Expr>,
        positions: Vec<usize>,
    ) -> PgResult<Expr> {
        let proc = found.function_or_operator.proc.clone();
        self.check_aggregate_syntax(call, &proc)?;
        let mut declared = found.arg_types.clone();
        let actual: Vec<Oid> = args.iter().map(|arg| arg.ty().type_oid).collect();
        let mut args = args;
        let mut positions = positions;
        let defaults = self.reorder_and_add_defaults(&found, &mut args, &mut positions, &mut declared)?;
        let all_actual: Vec<Oid> =
            if defaults { args.iter().map(|arg| arg.ty().type_oid).collect() } else { actual };
        let result = self.resolve_polymorphic_types(&all_actual, &mut declared, proc.prorettype)?;
        let mut args = self.coerce_args(args, &declared, &positions)?;
        if let Some(first) = found.function_or_operator.variadic_start {
            args = self.collect_variadic_args(args, first)?;
        }
        if call.variadic
            && proc.provariadic == types::ANY
            && let Some(last) = args.last()
            && self.catalog.array_element(last.ty().type_oid)?.is_none()
        {
            let error = PgError::new(code::DATATYPE_MISMATCH, "VARIADIC argument must be an array");
            return Err(error.at(positions.last().copied()));
        }
        // With several WITHIN GROUP keys, each has its own collation.
        let collation =
            if call.within_group && call.order_by.len() > 1 { 0 } else { self.common_collation(&args)? };
        let ty = self.default_column_type(result)?.with_collation(collation);
        self.add_pg_column_compression_args(proc.oid, &mut args);
        let arg_types: Vec<Oid> = args.iter().map(|arg| arg.ty().type_oid).collect();
        if call.over.is_some() {
            return self.transform_window_call(call, &proc, args, arg_types, ty, collation);
        }
        match proc.prokind {
            'a' => self.transform_aggregate_call(call, &proc, args, ty, collation),
            'w' => Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                format!("window function {} requires an OVER clause", proc.proname),
            )
            .at(Some(call.pos))),
            'p' if self.expr_kind() != ParseExprKind::CallArgument => Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                format!(
                    "{} is a procedure",
                    self.format_call_signature(&call.name.to_dotted_string(), &all_actual, &[])?
                ),
            )
            .hint("To call a procedure, use CALL.")
            .at(Some(call.pos))),
            _ => {
                if proc.proretset {
                    self.check_srf_call_placement(call.pos)?;
                }
                Ok(Expr::Call(Box::new(Call {
                    arg_types,
                    ty,
                    input_collation: collation,
                    variadic: call.variadic && proc.provariadic != 0
                        || found.function_or_operator.variadic_start.is_some(),
                    form: crate::calls::func_match::call_form(call, &found.function_or_operator),
                    position: Some(call.pos),
                    ..self.make_call(&proc, args)
                })))
            }
        }
    }

    /// Checks DISTINCT, ORDER BY, FILTER, * and OVER, which only aggregates and window functions accept.
    fn check_aggregate_syntax(&self, call: &ast::FuncCall, proc: &PgProc) -> PgResult<()> {
        let name = call.name.to_dotted_string();
        let refuse = |message: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message).at(Some(call.pos)));
        let kind_is_plain = matches!(proc.prokind, 'f' | 'p');
        if kind_is_plain {
            if call.star {
                return refuse(format!("{name}(*) specified, but {name} is not an aggregate function"));
            }
            if call.distinct {
                return refuse(format!("DISTINCT specified, but {name} is not an aggregate function"));
            }
            if call.within_group {
                return refuse(format!("WITHIN GROUP specified, but {name} is not an aggregate function"));
            }
            if !call.order_by.is_empty() {
                return refuse(format!("ORDER BY specified, but {name} is not an aggregate function"));
            }
            if call.filter.is_some() {
                return refuse(format!("FILTER specified, but {name} is not an aggregate function"));
            }
            if call.over.is_some() {
                return refuse(format!(
                    "OVER specified, but {name} is not a window function nor an aggregate function"
                ));
            }
        }
        if call.star && proc.pronargs > 0 {
            return refuse(format!("{name}(*) must be used to call a parameterless aggregate function"));
        }
        if proc.prokind == 'a' && proc.pronargs == 0 && !call.star && !call.within_group {
            return refuse(format!("{name}(*) must be used to call a parameterless aggregate function"));
        }
        Ok(())
    }

    /// Reorders named arguments and fills in defaults. Returns whether anything changed.
    fn reorder_and_add_defaults(
        &mut self,
        found: &Candidate<FunctionMatch>,
        args: &mut Vec<Expr>,
        positions: &mut Vec<usize>,
        declared: &mut Vec<Oid>,
    ) -> PgResult<bool> {
        let proc = &found.function_or_operator.proc;
        let parameters = proc.pronargs as usize;
        // VARIADIC "any" takes more arguments than there are parameters.
        if found.function_or_operator.arg_index_by_param.is_none()
            && (found.function_or_operator.variadic_start.is_some() || args.len() >= parameters)
        {
            return Ok(false);
        }
        let order = match &found.function_or_operator.arg_index_by_param {
            Some(order) => order.clone(),
            None => (0..parameters).map(|i| (i < args.len()).then_some(i)).collect(),
        };
        let defaults = self.parameter_defaults(proc)?;
        let first_default = parameters - defaults.len();
        let (given, given_positions) = (std::mem::take(args), std::mem::take(positions));
        for (parameter, source) in order.iter().enumerate() {
            match source {
                Some(index) => {
                    args.push(given[*index].clone());
                    positions.push(given_positions[*index]);
                }
                None => {
                    args.push(defaults[parameter - first_default].clone());
                    positions.push(0);
                }
            }
        }
        *declared = proc.proargtypes.clone();
        Ok(true)
    }

    /// Collects the arguments from index `first` onward into one array.
    fn collect_variadic_args(&mut self, mut args: Vec<Expr>, first: usize) -> PgResult<Vec<Expr>> {
        let elements = args.split_off(first);
        let element_type = elements[0].ty().type_oid;
        let array = self
            .catalog
            .array_type(element_type)?
            .ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, "could not find array type for data type"))?;
        let ty = self.default_column_type(array)?.with_collation(self.common_collation(&elements)?);
        args.push(Expr::Array { elements, element_type, multidim: false, ty });
        Ok(args)
    }

    /// Builds a sort key with its operators and NULLS order.
    pub(crate) fn make_order_key(
        &self,
        expr: Expr,
        sort: &ast::SortBy,
        position: usize,
    ) -> PgResult<OrderKey> {
        self.check_collation_determinate(&expr)?;
        let (less, equal, greater) = self.sort_group_operators(expr.ty().type_oid, Some(position))?;
        let descending = match &sort.direction {
            ast::SortDirection::Default | ast::SortDirection::Asc => false,
            ast::SortDirection::Desc => true,
            ast::SortDirection::Using(name) => {
                let oid = expr.ty().type_oid;
                let (sort_operator, eq_operator, descending) =
                    self.resolve_using_operator(name, oid, sort.pos.unwrap_or(position))?;
                let nulls_first = sort.nulls_first.unwrap_or(descending);
                return Ok(OrderKey { expr, descending, nulls_first, sort_operator, eq_operator });
            }
        };
        Ok(OrderKey {
            expr,
            descending,
            nulls_first: sort.nulls_first.unwrap_or(descending),
            sort_operator: if descending { greater } else { less },
            eq_operator: equal,
        })
    }

    pub(crate) fn transform_window_call(
        &mut self,
        call: &ast::FuncCall,
        proc: &PgProc,
        args: Vec<Expr>,
        arg_types: Vec<Oid>,
        ty: crate::query::ColumnType,
        input_collation: Oid,
    ) -> PgResult<Expr> {
        let refuse = |code, message: &str| Err(PgError::new(code, message).at(Some(call.pos)));
        if call.distinct {
            return refuse(code::FEATURE_NOT_SUPPORTED, "DISTINCT is not implemented for window functions");
        }
        if !call.order_by.is_empty() && !call.within_group {
            return refuse(
                code::FEATURE_NOT_SUPPORTED,
                "aggregate ORDER BY is not implemented for window functions",
            );
        }
        if call.within_group
            || proc.prokind == 'a' && self.catalog.aggregate(proc.oid)?.is_some_and(|row| row.aggkind != 'n')
        {
            let message = format!("OVER is not supported for ordered-set aggregate {}", proc.proname);
            return refuse(code::FEATURE_NOT_SUPPORTED, &message);
        }
        if proc.prokind == 'w' && call.filter.is_some() {
            return refuse(
                code::FEATURE_NOT_SUPPORTED,
                "FILTER is not implemented for non-aggregate window functions",
            );
        }
        if proc.proretset {
            return refuse(code::INVALID_FUNCTION_DEFINITION, "window functions cannot return sets");
        }
        let filter = match &call.filter {
            Some(filter) => {
                let position = filter.location();
                let filter = self.transform_expr(filter, ParseExprKind::Filter)?;
                Some(self.coerce_to_boolean(filter, "FILTER", position)?)
            }
            None => None,
        };
        let spec = call.over.as_ref().expect("the caller saw OVER");
        let window = self.register_window_func(spec, call.pos)?;
        Ok(Expr::WindowFunc(Box::new(WindowFunc {
            identity: Default::default(),
            proc_oid: proc.oid,
            name: proc.proname.clone(),
            args,
            arg_types,
            filter,
            is_aggregate: proc.prokind == 'a',
            star: call.star,
            window,
            ty,
            input_collation,
            position: Some(call.pos),
        })))
    }
}

/// Checks that named arguments come last and that no name is repeated.
fn check_named_notation(
    name: Option<&ast::Ident>,
    before: &[Option<Arc<str>>],
    position: usize,
) -> PgResult<()> {
    let (message, position) = match name {
        Some(name) if before.iter().flatten().any(|known| *known == name.name) => {
            (format!("argument name \"{}\" used more than once", name.name), name.pos)
        }
        None if before.last().is_some_and(Option::is_some) => {
            ("positional argument cannot follow named argument".into(), position)
        }
        _ => return Ok(()),
    };
    Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(position)))
}
