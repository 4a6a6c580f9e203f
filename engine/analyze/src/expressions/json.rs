//! The constructors and predicates of SQL/JSON, as calls of the functions in [`redoubt_functions::sql_json`].

mod query;

use crate::analyzer::Analyzer;
use crate::properties::{FunctionProperties, Volatility};
use crate::query::{BOOL_TYPE, Call, CallForm, ColumnType, Expr};
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_catalog::ddl::PG_CATALOG;
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::types::{self, BOOL, BYTEA, JSON, JSONB, TEXT, UNKNOWN};
use redoubt_functions::{Datum, Oid, ScalarFn, sql_json};
use redoubt_sql::tree::{self as ast, JsonExprKind};

impl Call {
    /// Whether this calls the SQL/XML or SQL/JSON function `name`, which has no catalog entry.
    pub fn is_sql_construct_named(&self, name: &str) -> bool {
        self.proc_oid == 0 && &*self.name == name
    }
}

/// Returns the implementation of an SQL/JSON function, if the planner should be able to constant-fold its calls.
/// Folding means that a constant JSON document is parsed only once.
pub(crate) fn foldable_json_function(name: &str) -> Option<ScalarFn> {
    redoubt_functions::find_builtin_by_prosrc(name).filter(|_| name == sql_json::FORMAT_FN_NAME)
}

/// The role of a value in an SQL/JSON construct, which determines how the value is converted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonValueRole {
    /// A member of a JSON object or array. The value is parsed as JSON text only if it has a FORMAT JSON clause.
    Member,
    /// The argument of JSON_SERIALIZE.
    SerializeArgument,
    /// A JSON document, which must be castable to the type with this OID.
    Document(Oid),
    /// A variable in PASSING.
    PassingVariable,
}

impl Analyzer<'_> {
    pub(crate) fn transform_json_construct(&mut self, raw: &ast::JsonExpr) -> PgResult<Expr> {
        let (pos, json) = (raw.pos, self.default_column_type(JSON)?);
        match &raw.kind {
            JsonExprKind::Constructor(constructor) => self.transform_json_constructor(constructor, pos),
            JsonExprKind::Query(query) => self.transform_json_query(query),
            JsonExprKind::ArrayOfQuery(link) => match self.transform_sublink(link)? {
                Expr::SubLink(link) if link.query.rtable[0].column_names.len() != 1 => {
                    error_at(code::SYNTAX_ERROR, "subquery must return only one column", pos)
                }
                link => Ok(link),
            },
            JsonExprKind::Parse(value, false) => {
                let value = self.transform_json_value(value, JsonValueRole::Document(JSON))?;
                make_json_call(sql_json::PARSE_FN_NAME, vec![value, bool_const(false)], json, true, pos)
            }
            JsonExprKind::Parse(value, true) => match self.transform_json_text(&value.expr, value.format)? {
                text if text.ty().type_oid == TEXT => {
                    make_json_call(sql_json::PARSE_FN_NAME, vec![text, bool_const(true)], json, true, pos)
                }
                _ => error_at(
                    code::DATATYPE_MISMATCH,
                    "cannot use non-string types with WITH UNIQUE KEYS clause",
                    pos,
                ),
            },
            JsonExprKind::Scalar(value) => {
                let args = vec![self.transform_json_operand(value)?];
                let is_immutable = self.have_immutable_output_functions(&args)?;
                make_json_call(sql_json::SCALAR_FN_NAME, args, json, is_immutable, pos)
            }
            JsonExprKind::Serialize(value, returning) => {
                let value = self.transform_json_value(value, JsonValueRole::SerializeArgument)?;
                let ty = self.transform_json_returning(returning.as_deref(), TEXT)?;
                if ty.type_oid != BYTEA && !self.is_string_type(ty.type_oid)? {
                    let name = self.type_name(ty.type_oid)?;
                    let message = format!("cannot use type {name} in RETURNING clause of JSON_SERIALIZE()");
                    return Err(PgError::new(code::DATATYPE_MISMATCH, message)
                        .hint("Try returning a string type or bytea."));
                }
                self.coerce_json_result(
                    make_json_call(sql_json::SERIALIZE_FN_NAME, vec![value], json, true, pos)?,
                    ty,
                    pos,
                )
            }
            JsonExprKind::Predicate(value, kind, unique) => {
                let value = self.transform_json_text(value, None)?;
                if !matches!(value.ty().type_oid, TEXT | JSON | JSONB) {
                    let message = format!(
                        "cannot use type {} in IS JSON predicate",
                        self.type_name(value.ty().type_oid)?
                    );
                    return Err(PgError::new(code::DATATYPE_MISMATCH, message));
                }
                make_json_call(
                    sql_json::IS_JSON_FN_NAME,
                    vec![value, text_const(kind), bool_const(*unique)],
                    BOOL_TYPE,
                    true,
                    pos,
                )
            }
        }
    }

    fn transform_json_constructor(&mut self, raw: &ast::JsonConstructor, pos: usize) -> PgResult<Expr> {
        let mut args = Vec::new();
        for (key, value) in &raw.members {
            match key {
                Some(key @ ast::Expr::Literal { .. }) => {
                    args.push(self.transform_expr(key, self.expr_kind())?)
                }
                Some(key) => args.push(self.transform_json_operand(key)?),
                None => {}
            }
            args.push(self.transform_json_value(value, JsonValueRole::Member)?);
        }
        let has_jsonb = args.iter().any(|arg| arg.ty().type_oid == JSONB);
        let ty =
            self.transform_json_returning(raw.returning.as_ref(), if has_jsonb { JSONB } else { JSON })?;
        let is_jsonb =
            ty.type_oid == JSONB && raw.returning.as_ref().is_none_or(|returning| returning.format.is_none());
        let built = self.default_column_type(if is_jsonb { JSONB } else { JSON })?;
        let is_immutable = self.have_immutable_output_functions(&args)?;
        let value = match &raw.aggregate {
            None if raw.is_object => {
                let args = [bool_const(raw.absent_on_null), bool_const(raw.unique_keys)]
                    .into_iter()
                    .chain(args)
                    .collect();
                make_json_call(sql_json::OBJECT_FN_NAME, args, built, is_immutable, pos)?
            }
            None => make_json_call(
                sql_json::ARRAY_FN_NAME,
                [bool_const(raw.absent_on_null)].into_iter().chain(args).collect(),
                built,
                is_immutable,
                pos,
            )?,
            Some(clauses) => {
                let parts = [
                    ("json", true),
                    ("b", is_jsonb),
                    ("_object", raw.is_object),
                    ("_agg", true),
                    ("_unique", raw.unique_keys),
                    ("_strict", raw.absent_on_null),
                ];
                let name: String =
                    parts.iter().filter(|(_, applies)| *applies).map(|(part, _)| *part).collect();
                let procs = self.catalog.procs_by_name(&name)?;
                let proc =
                    procs.iter().filter(|proc| proc.pronamespace == PG_CATALOG).min_by_key(|proc| proc.oid);
                let proc = proc.ok_or_else(|| PgError::internal(format!("aggregate {name} is missing")))?;
                let arg_types = args.iter().map(|arg| arg.ty().type_oid).collect();
                match clauses.over {
                    Some(_) => self.transform_window_call(clauses, proc, args, arg_types, built, 0)?,
                    None => self.transform_aggregate_call(clauses, proc, args, built, 0)?,
                }
            }
        };
        self.coerce_json_result(value, ty, pos)
    }

    fn have_immutable_output_functions(&self, values: &[Expr]) -> PgResult<bool> {
        for value in values {
            let info = self.type_info(self.catalog.base_type(value.ty().type_oid, -1)?.0)?;
            if !self.require_proc(info.output)?.properties().is_immutable() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Converts a constructor's result to the type of its RETURNING clause.
    fn coerce_json_result(&mut self, value: Expr, ty: ColumnType, pos: usize) -> PgResult<Expr> {
        let (from, to) = (value.ty().type_oid, if ty.type_oid == BYTEA { JSON } else { ty.type_oid });
        match self.coerce_to_target(value, to, ty.typmod, CoercionContext::Assignment, false, None)? {
            Some(value) => make_json_call(sql_json::RETURNING_FN_NAME, vec![value], ty, true, pos),
            None => Err(self.json_cast_error(from, to)?),
        }
    }

    fn json_cast_error(&self, from: Oid, to: Oid) -> PgResult<PgError> {
        let message = format!("cannot cast type {} to {}", self.type_name(from)?, self.type_name(to)?);
        Ok(PgError::new(code::CANNOT_COERCE, message))
    }

    fn transform_json_returning(
        &mut self,
        raw: Option<&ast::JsonReturning>,
        default: Oid,
    ) -> PgResult<ColumnType> {
        let Some(raw) = raw else { return self.default_column_type(default) };
        let unsupported = |message: &str| PgError::new(code::FEATURE_NOT_SUPPORTED, message);
        if raw.type_name.setof {
            return Err(unsupported("returning SETOF types is not supported in SQL/JSON functions"));
        }
        let (oid, typmod) = self.resolve_type_name(&raw.type_name)?;
        if self.type_info(oid)?.typtype == 'p' {
            return Err(unsupported("returning pseudo-types is not supported in SQL/JSON functions"));
        }
        match raw.format.and_then(|format| Some((format.encoding?, Some(format.pos)))) {
            Some((_, pos)) if oid != BYTEA => {
                Err(unsupported("cannot set JSON encoding for non-bytea output types").at(pos))
            }
            None | Some(("UTF8", _)) => Ok(ColumnType { typmod, ..self.default_column_type(oid)? }),
            Some((_, pos)) => Err(unsupported("unsupported JSON encoding")
                .hint("Only UTF8 JSON encoding is supported.")
                .at(pos)),
        }
    }

    fn is_string_type(&self, oid: Oid) -> PgResult<bool> {
        Ok(self.type_info(oid)?.category == 'S')
    }

    fn transform_json_operand(&mut self, raw: &ast::Expr) -> PgResult<Expr> {
        let value = self.transform_expr(raw, self.expr_kind())?;
        self.resolve_unknown_to_text(value, Some(raw.location()))
    }

    fn transform_json_value(&mut self, raw: &ast::JsonValue, role: JsonValueRole) -> PgResult<Expr> {
        let (value, pos) = (self.transform_json_operand(&raw.expr)?, raw.expr.location());
        let (from, format_pos) = (value.ty().type_oid, raw.format.map_or(pos, |format| format.pos));
        if raw.format.is_some_and(|format| format.encoding.is_some()) && from != BYTEA {
            return error_at(
                code::DATATYPE_MISMATCH,
                "JSON ENCODING clause is only allowed for bytea input type",
                format_pos,
            );
        }
        let is_string = self.is_string_type(from)?;
        let target = match (role, raw.format) {
            (JsonValueRole::Document(target), _) => target,
            (JsonValueRole::PassingVariable, None) if from == JSON => JSONB,
            _ if matches!(from, JSON | JSONB) => from,
            (JsonValueRole::Member, None) => from,
            (JsonValueRole::PassingVariable, None) if is_string || is_jsonpath_scalar(from) => from,
            (JsonValueRole::PassingVariable, _) => JSONB,
            _ if is_string || from == BYTEA => JSON,
            (_, format) => {
                let how = if format.is_some() { "explicit" } else { "implicit" };
                let message = format!("cannot use non-string types with {how} FORMAT JSON clause");
                return error_at(code::DATATYPE_MISMATCH, message, format_pos);
            }
        };
        let is_encoded = from == BYTEA && (raw.format.is_some() || target == JSON);
        let value = match self.can_coerce_types(&[from], &[target], CoercionContext::Explicit)? {
            _ if from == target => return Ok(value),
            // Let the function parse the text itself, because a cast would not be constant-folded.
            _ if is_encoded || from == TEXT || from == JSON && role == JsonValueRole::PassingVariable => {
                value
            }
            true => self.coerce(value, target, -1, CoercionContext::Explicit, false, Some(pos))?,
            false if role == JsonValueRole::PassingVariable => value,
            false => return Err(self.json_cast_error(from, target)?.at(Some(pos))),
        };
        self.make_json_format_call(value, raw.format, target, pos)
    }

    /// Analyzes a value, converting strings and `bytea` to `text` and leaving other types unchanged.
    fn transform_json_text(&mut self, raw: &ast::Expr, format: Option<ast::JsonFormat>) -> PgResult<Expr> {
        let (value, pos) = (self.transform_expr(raw, self.expr_kind())?, raw.location());
        match (value.ty().type_oid, format) {
            (BYTEA, _) => self.make_json_format_call(value, format, TEXT, pos),
            (_, Some(ast::JsonFormat { encoding: Some(_), pos })) => error_at(
                code::FEATURE_NOT_SUPPORTED,
                "cannot use JSON FORMAT ENCODING clause for non-bytea input types",
                pos,
            ),
            (from, _) if from == UNKNOWN || self.is_string_type(from)? => {
                match self.coerce_to_target(value, TEXT, -1, CoercionContext::Implicit, false, None)? {
                    Some(text) => Ok(text),
                    None => Err(self.json_cast_error(from, TEXT)?.at(Some(pos))),
                }
            }
            _ => Ok(value),
        }
    }

    fn make_json_format_call(
        &self,
        value: Expr,
        format: Option<ast::JsonFormat>,
        target: Oid,
        pos: usize,
    ) -> PgResult<Expr> {
        let clause = match format.map(|format| format.encoding) {
            None => "",
            Some(None) => " FORMAT JSON",
            Some(Some("UTF8")) => " FORMAT JSON ENCODING UTF8",
            Some(Some(other)) => {
                return Err(PgError::new(
                    code::INVALID_PARAMETER_VALUE,
                    format!("invalid source encoding name \"{other}\""),
                ));
            }
        };
        let is_immutable = [TEXT, JSON, target].contains(&value.ty().type_oid);
        make_json_call(
            sql_json::FORMAT_FN_NAME,
            vec![value, text_const(clause)],
            self.default_column_type(target)?,
            is_immutable,
            pos,
        )
    }
}

/// Whether the type is a non-string type that `jsonpath` supports as a scalar item.
fn is_jsonpath_scalar(oid: Oid) -> bool {
    use types::{DATE, FLOAT4, FLOAT8, INT2, INT4, INT8, NUMERIC, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ};
    [BOOL, INT2, INT4, INT8, FLOAT4, FLOAT8, NUMERIC, DATE, TIME, TIMETZ, TIMESTAMP, TIMESTAMPTZ]
        .contains(&oid)
}

fn make_json_call(
    name: &str,
    args: Vec<Expr>,
    ty: ColumnType,
    is_immutable: bool,
    pos: usize,
) -> PgResult<Expr> {
    // Compiled expressions store the argument count in 16 bits.
    if u16::try_from(args.len()).is_err() {
        return error_at(code::TOO_MANY_ARGUMENTS, "too many arguments of an SQL/JSON function", pos);
    }
    Ok(Expr::Call(Box::new(Call {
        proc_oid: 0,
        function: foldable_json_function(name),
        name: name.into(),
        strict: !matches!(
            name,
            sql_json::OBJECT_FN_NAME
                | sql_json::ARRAY_FN_NAME
                | sql_json::QUERY_FN_NAME
                | sql_json::TABLE_FN_NAME
        ),
        properties: FunctionProperties::native(if is_immutable {
            Volatility::Immutable
        } else {
            Volatility::Stable
        }),
        returns_set: name == sql_json::TABLE_FN_NAME,
        variadic: false,
        arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
        args,
        ty,
        input_collation: 0,
        form: CallForm::SqlSyntax,
        position: Some(pos),
    })))
}

fn bool_const(value: bool) -> Expr {
    make_const(Datum::Bool(value), BOOL)
}

fn text_const(text: &str) -> Expr {
    make_const(Datum::text(text), TEXT)
}

fn error_at<T>(code: SqlState, message: impl Into<String>, pos: usize) -> PgResult<T> {
    Err(PgError::new(code, message).at(Some(pos)))
}
