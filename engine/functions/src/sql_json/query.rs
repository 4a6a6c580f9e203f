//! JSON_EXISTS, JSON_QUERY and JSON_VALUE, which also compute the columns of JSON_TABLE.

use super::{JsonQueryArgs, PathClause, kind};
use crate::args::{FromDatum, arg};
use crate::json::build::make_jsonb;
use crate::json::populate::convert_document;
use crate::jsonpath::datetime::DateTime;
use crate::jsonpath::exec::{PathError, PathResult, ResultSink, Variables, evaluate};
use crate::jsonpath::item::{Item, Items, items_to_array};
use crate::{CallContext, Datum, JsonPath, Jsonb, JsonbValue, Oid, ScalarFn, io, types};
use redoubt_error::{PgError, PgResult, code};

pub(crate) static BUILTINS: &[(&str, ScalarFn)] = &[(super::QUERY_FN_NAME, |ctx, args| {
    let call = JsonQueryCall::from_args(ctx, args)?;
    call.prepare_clause(0)?.value(call.document.as_ref())
})];

/// Determines which fallback clause applies to a call of JSON_EXISTS, JSON_QUERY or JSON_VALUE with these arguments.
/// Returns true for ON EMPTY, false for ON ERROR, and NULL for neither.
///
/// # Errors
/// Returns errors that ON ERROR cannot handle.
pub fn applicable_on_clause(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let call = JsonQueryCall::from_args(ctx, args)?;
    match call.prepare_clause(0)?.evaluate_and_convert(call.document.as_ref()) {
        Ok(Some(_)) => Ok(Datum::Null),
        Ok(None) => Ok(Datum::Bool(true)),
        Err(PathError::Suppressible(_)) => Ok(Datum::Bool(false)),
        Err(PathError::Hard(error)) => Err(error),
    }
}

/// The decoded arguments of one call of JSON_EXISTS, JSON_QUERY, JSON_VALUE or JSON_TABLE.
pub(super) struct JsonQueryCall<'a> {
    ctx: &'a CallContext<'a>,
    pub(super) document: Option<Jsonb<'a>>,
    pub(super) clauses: Vec<PathClause<&'a Datum>>,
    clause_arg_types: Vec<PathClause<&'a Oid>>,
    variables: Vec<(&'a str, Item<'a>)>,
}

impl<'a> JsonQueryCall<'a> {
    pub(super) fn from_args(ctx: &'a CallContext<'a>, args: &'a [Datum]) -> PgResult<Self> {
        let count = arg(args, 0)?;
        let (values, typed) =
            (JsonQueryArgs::from_list(args, count), JsonQueryArgs::from_list(ctx.arg_types, count));
        let mut variables = Vec::new();
        for (([name, value], [_, type_oid]), base) in
            values.passing_variables.into_iter().zip(typed.passing_variables).zip(1..)
        {
            let item = match (value, DateTime::from_datum(value)) {
                (_, Some(datetime)) => Item::from_datetime(datetime)?,
                (Datum::Jsonb(_), _) => Item::root(FromDatum::from_datum(value)?, base),
                _ => Item::from_new_base_object(make_jsonb(value, *type_oid, ctx.env)?, base),
            };
            variables.push((name.as_str()?, item));
        }
        Ok(JsonQueryCall {
            ctx,
            document: from_nullable_datum(values.document)?,
            clauses: values.clauses,
            clause_arg_types: typed.clauses,
            variables,
        })
    }

    /// Prepares the clause at a position for evaluation.
    pub(super) fn prepare_clause(&self, at: usize) -> PgResult<PreparedClause<'_>> {
        let (clause, arg_types) = (&self.clauses[at], &self.clause_arg_types[at]);
        let (mut base_type, mut typmod) = (*arg_types.null_of_result_type, clause.typmod.as_int4()?);
        while crate::builtin_type(base_type).is_none()
            && let Some(domain) = self.ctx.env.type_info(base_type)?.filter(|info| info.typtype == 'd')
        {
            (base_type, typmod) = (domain.basetype, domain.typmod);
        }
        Ok(PreparedClause {
            call: self,
            clause,
            arg_types,
            kind: clause.kind.as_str()?,
            path: from_nullable_datum(clause.path)?,
            base_type,
            typmod,
            has_error_on_error_clause: clause.on_error[0].as_str()? == "ERROR",
        })
    }
}

fn from_nullable_datum<'a, T: FromDatum<'a>>(value: &'a Datum) -> PgResult<Option<T>> {
    (!value.is_null()).then(|| T::from_datum(value)).transpose()
}

/// One clause of a call, prepared for evaluation.
pub(super) struct PreparedClause<'a> {
    call: &'a JsonQueryCall<'a>,
    pub(super) clause: &'a PathClause<&'a Datum>,
    arg_types: &'a PathClause<&'a Oid>,
    pub(super) kind: &'a str,
    path: Option<&'a JsonPath>,
    /// The result's type, or its base type if it is a domain.
    base_type: Oid,
    typmod: i32,
    /// Whether the clause has ERROR ON ERROR.
    pub(super) has_error_on_error_clause: bool,
}

impl PreparedClause<'_> {
    /// Returns the clause's result for a document, applying ON EMPTY and ON ERROR.
    pub(super) fn value(&self, document: Option<&Jsonb<'_>>) -> PgResult<Datum> {
        match self.evaluate_and_convert(document) {
            Ok(Some(value)) => Ok(value),
            Ok(None) if self.clause.on_empty[0].as_str()? == "ERROR" => {
                let column = from_nullable_datum::<&str>(self.clause.name)?
                    .map(|name| format!(" of column \"{name}\""));
                let message =
                    format!("no SQL/JSON item found for specified path{}", column.unwrap_or_default());
                Err(PgError::new(code::NO_SQL_JSON_ITEM, message))
            }
            Ok(None) => self.fallback_value("EMPTY", self.clause.on_empty, *self.arg_types.on_empty[1]),
            Err(PathError::Suppressible(_)) if !self.has_error_on_error_clause => {
                self.fallback_value("ERROR", self.clause.on_error, *self.arg_types.on_error[1])
            }
            Err(PathError::Suppressible(error) | PathError::Hard(error)) => Err(error),
        }
    }

    pub(super) fn evaluate<'d>(
        &'d self,
        document: &Jsonb<'d>,
        found: ResultSink<'_, 'd>,
    ) -> PathResult<bool> {
        let Some(path) = self.path else { return Ok(false) };
        evaluate(self.call.ctx, path, document, Variables::PassingClause(&self.call.variables), true, found)
    }

    /// Evaluates the path and converts its result. Returns `None` if the path yields no item.
    fn evaluate_and_convert(&self, document: Option<&Jsonb<'_>>) -> PathResult<Option<Datum>> {
        let value = match document.filter(|_| self.path.is_some()) {
            None => Ok(Datum::Null),
            Some(document) if self.kind == kind::JSON_EXISTS => {
                self.convert_bool(self.evaluate(document, None)?)
            }
            Some(document) => {
                let mut items = Items::new();
                self.evaluate(document, Some(&mut items))?;
                match (&items[..], from_nullable_datum::<bool>(self.clause.is_wrapper_unconditional)?) {
                    ([], _) => return Ok(None),
                    ([item], _) if self.kind == kind::JSON_VALUE && !item.is_container() => {
                        self.convert_scalar(item)
                    }
                    ([item], None | Some(false)) if self.kind == kind::JSON_QUERY => {
                        self.convert_json(&item.value())
                    }
                    (_, Some(_)) => self.convert_json(&items_to_array(&items)?.root().view()),
                    (_, None) => {
                        return Err(PathError::Suppressible(self.not_single_item_error(items.len())));
                    }
                }
            }
        };
        self.check_domain_constraints(value).map(Some)
    }

    fn not_single_item_error(&self, count: usize) -> PgError {
        let place = match self.clause.name {
            Datum::Text(name) => format!("for column \"{name}\""),
            _ => format!("in {}", self.kind),
        };
        let code = if count > 1 { code::MORE_THAN_ONE_SQL_JSON_ITEM } else { code::SQL_JSON_SCALAR_REQUIRED };
        let error =
            |what| PgError::new(code, format!("JSON path expression {place} must return single {what}"));
        match self.kind {
            kind::JSON_VALUE => error("scalar item"),
            _ => error("item when no wrapper is requested")
                .hint("Use the WITH WRAPPER clause to wrap SQL/JSON items into an array."),
        }
    }

    fn fallback_value(
        &self,
        event: &str,
        [words, default]: [&Datum; 2],
        default_type: Oid,
    ) -> PgResult<Datum> {
        let words = words.as_str()?;
        let value = match words {
            "TRUE" | "FALSE" => self.convert_bool(words == "TRUE"),
            "EMPTY ARRAY" => self.convert_json(&JsonbValue::array(&[])?.root().view()),
            "EMPTY OBJECT" => self.convert_json(&JsonbValue::object(Vec::new())?.root().view()),
            _ if default_type == types::JSONB
                && *self.arg_types.null_of_result_type != types::JSONB
                && !default.is_null() =>
            {
                self.convert_json(&Jsonb::from_datum(default)?)
            }
            _ => Ok(default.clone()),
        };
        self.check_domain_constraints(value).map_err(|fault| match fault {
            PathError::Suppressible(error) if !self.has_error_on_error_clause => {
                let message =
                    format!("could not coerce ON {event} expression ({words}) to the RETURNING type");
                PgError::new(code::DATATYPE_MISMATCH, message).detail(error.message())
            }
            PathError::Suppressible(error) | PathError::Hard(error) => error,
        })
    }

    /// Checks a converted value against the domain's constraints, if the result type is a domain.
    fn check_domain_constraints(&self, value: PgResult<Datum>) -> PathResult<Datum> {
        let value = value.map_err(PathError::from_input_error)?;
        if *self.arg_types.null_of_result_type != self.base_type {
            self.call
                .ctx
                .env
                .check_domain(*self.arg_types.null_of_result_type, &value)
                .map_err(PathError::from_input_error)?;
        }
        Ok(value)
    }

    fn convert_bool(&self, truth: bool) -> PgResult<Datum> {
        match self.base_type {
            types::BOOL => Ok(Datum::Bool(truth)),
            types::INT4 => Ok(Datum::Int4(truth.into())),
            _ => self.convert_json(&Jsonb::Bool(truth)),
        }
    }

    fn convert_scalar(&self, item: &Item<'_>) -> PgResult<Datum> {
        match (&*item.value(), item.datetime()) {
            (Jsonb::Null, _) => Ok(Datum::Null),
            (value, _) if *self.arg_types.null_of_result_type != self.base_type => self.convert_json(value),
            (value, _) if matches!(self.base_type, types::JSON | types::JSONB) => {
                self.convert_text(&value.to_text())
            }
            (_, Some(datetime)) => self.convert_text(&datetime.output(self.call.ctx.env)?),
            (Jsonb::Bool(truth), _) => self.convert_text(if *truth { "t" } else { "f" }),
            (value, _) => self.convert_json(value),
        }
    }

    fn convert_json(&self, value: &Jsonb<'_>) -> PgResult<Datum> {
        match value {
            _ if !self.clause.omits_quotes.as_bool()? => {
                convert_document(value, self.base_type, self.typmod, self.call.ctx.env)
            }
            Jsonb::String(text) => self.convert_text(text),
            // These types take a number without its text.
            Jsonb::Number(_) if matches!(self.base_type, types::INT4 | types::INT8 | types::NUMERIC) => {
                convert_document(value, self.base_type, self.typmod, self.call.ctx.env)
            }
            _ => self.convert_text(&value.to_text()),
        }
    }

    fn convert_text(&self, text: &str) -> PgResult<Datum> {
        io::input(self.base_type, self.typmod, text, self.call.ctx.env)
    }
}
