//! The item methods that convert to another type: `.integer()`, `.string()`, `.timestamp_tz()` and the like.

use super::datetime::{DateTime, zone_required_error};
use super::exec::{Evaluation, PathError, PathResult, suppressible_error};
use super::item::Item;
use crate::numeric::Numeric;
use crate::{ArrayValue, Datum, Jsonb, Oid, io, types};
use redoubt_error::{PgError, PgResult, SqlState, code, propagate_transient_error};

const NON_NUMERIC_SQLSTATE: SqlState = code::NON_NUMERIC_SQL_JSON_ITEM;
const BAD_DATETIME_SQLSTATE: SqlState = code::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;

/// A `jsonpath` item method that converts to another type, such as `.integer()`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conversion {
    pub(crate) name: &'static str,
    target_type: Oid,
    /// The target type's name, as written in error messages and in the names of cast functions.
    type_name: &'static str,
    /// The maximum number of type modifiers that the method takes.
    pub(crate) max_modifiers: usize,
}

const CONVERSION_METHODS: [(&str, Oid, &str, usize); 12] = [
    ("bigint", types::INT8, "bigint", 0),
    ("boolean", types::BOOL, "boolean", 0),
    ("date", types::DATE, "date", 0),
    ("decimal", types::NUMERIC, "numeric", 2),
    ("double", types::FLOAT8, "double precision", 0),
    ("integer", types::INT4, "integer", 0),
    ("number", types::NUMERIC, "numeric", 0),
    ("string", types::TEXT, "text", 0),
    ("time", types::TIME, "time", 1),
    ("time_tz", types::TIMETZ, "timetz", 1),
    ("timestamp", types::TIMESTAMP, "timestamp", 1),
    ("timestamp_tz", types::TIMESTAMPTZ, "timestamptz", 1),
];

impl Conversion {
    pub(crate) fn from_name(word: &str) -> Option<Self> {
        let (name, target_type, type_name, max_modifiers) =
            CONVERSION_METHODS.into_iter().find(|method| word.eq_ignore_ascii_case(method.0))?;
        let exists = target_type == types::FLOAT8 || redoubt_version::Behavior::SqlJson.is_enabled();
        exists.then_some(Conversion { name, target_type, type_name, max_modifiers })
    }

    pub(crate) fn is_datetime(self) -> bool {
        matches!(
            self.target_type,
            types::DATE | types::TIME | types::TIMETZ | types::TIMESTAMP | types::TIMESTAMPTZ
        )
    }

    fn wrong_item_type_error<T>(self, code: SqlState, what: &str) -> PathResult<T> {
        suppressible_error(
            code,
            format!("jsonpath item method .{}() can only be applied to a {what}", self.name),
        )
    }

    fn invalid_argument_error<T>(self, value: &Jsonb<'_>, is_infinite: bool) -> PathResult<T> {
        let (method, type_name) = (format!("jsonpath item method .{}()", self.name), self.type_name);
        let text = value.as_text().unwrap_or_default();
        let message = match (redoubt_version::Behavior::JsonpathErrorsShowArgument.is_enabled(), value) {
            (true, _) if is_infinite => format!("NaN or Infinity is not allowed for {method}"),
            (true, _) => format!("argument \"{text}\" of {method} is invalid for type {type_name}"),
            (_, Jsonb::Number(_)) => {
                format!("numeric argument of {method} is out of range for type {type_name}")
            }
            _ => format!("string argument of {method} is not a valid representation of a {type_name} number"),
        };
        suppressible_error(NON_NUMERIC_SQLSTATE, message)
    }
}

impl<'a> Evaluation<'a, '_> {
    pub(super) fn convert(
        &self,
        method: Conversion,
        modifiers: &[Numeric],
        item: &Item<'a>,
    ) -> PathResult<Item<'a>> {
        let is_plain = item.datetime().is_none();
        let made = match (method.target_type, &*item.value()) {
            (_, Jsonb::String(text)) if method.is_datetime() && is_plain => {
                return Ok(Item::from_datetime(self.convert_to_datetime(method, modifiers, text)?)?);
            }
            _ if method.is_datetime() => {
                return method.wrong_item_type_error(BAD_DATETIME_SQLSTATE, "string");
            }
            (types::TEXT, value) => match value.as_text().filter(|_| value.is_scalar()) {
                Some(text) => return Ok(Item::from_string(&text)?),
                None => {
                    return method.wrong_item_type_error(
                        NON_NUMERIC_SQLSTATE,
                        "boolean, string, numeric, or datetime value",
                    );
                }
            },
            (types::BOOL, Jsonb::Bool(truth)) => Jsonb::Bool(*truth),
            (_, value @ (Jsonb::Number(_) | Jsonb::String(_))) if is_plain => {
                self.convert_scalar(method, modifiers, value)?
            }
            (types::BOOL, _) => {
                return method
                    .wrong_item_type_error(NON_NUMERIC_SQLSTATE, "boolean, string, or numeric value");
            }
            _ => return method.wrong_item_type_error(NON_NUMERIC_SQLSTATE, "string or numeric value"),
        };
        Ok(Item::from_computed_value(made))
    }

    /// Calls a built-in function.
    fn call_builtin(&self, function: &str, args: &[Datum]) -> PgResult<Datum> {
        crate::find_builtin_by_prosrc(function).ok_or_else(|| PgError::internal("a function is missing"))?(
            self.ctx, args,
        )
    }

    fn convert_scalar(
        &self,
        method: Conversion,
        modifiers: &[Numeric],
        value: &Jsonb<'_>,
    ) -> PathResult<Jsonb<'static>> {
        let text = value.as_text().unwrap_or_default();
        let read = |type_oid, typmod| io::input(type_oid, typmod, &text, self.ctx.env);
        let converted = match (method.target_type, value) {
            (types::INT4, Jsonb::Number(number)) => {
                self.call_builtin("numeric_int4", &[Datum::numeric(number.clone())])
            }
            (types::INT8, Jsonb::Number(number)) => {
                self.call_builtin("numeric_int8", &[Datum::numeric(number.clone())])
            }
            (types::BOOL, Jsonb::Number(_)) => {
                read(types::INT4, -1).map(|read| Datum::Bool(!matches!(read, Datum::Int4(0))))
            }
            (types::BOOL, _) if text.trim() != text => return method.invalid_argument_error(value, false),
            (target, _) => read(target, self.typmod_from_modifiers(method, modifiers)?),
        };
        let number = match propagate_transient_error(converted)? {
            Err(_) => return method.invalid_argument_error(value, false),
            Ok(Datum::Bool(truth)) => return Ok(Jsonb::Bool(truth)),
            Ok(Datum::Int4(number)) => Numeric::from(i64::from(number)),
            Ok(Datum::Int8(number)) => Numeric::from(number),
            Ok(Datum::Float8(_)) if let Jsonb::Number(number) = value => number.clone(),
            Ok(float @ Datum::Float8(_)) => {
                self.call_builtin("float8_numeric", &[float])?.as_numeric()?.clone()
            }
            Ok(number) => number.as_numeric()?.clone(),
        };
        if number.is_finite() {
            Ok(Jsonb::Number(number))
        } else {
            method.invalid_argument_error(value, true)
        }
    }

    fn typmod_from_modifiers(&self, method: Conversion, modifiers: &[Numeric]) -> PathResult<i32> {
        if modifiers.is_empty() {
            return Ok(-1);
        }
        let (code, first) = if method.is_datetime() {
            (BAD_DATETIME_SQLSTATE, "time precision")
        } else {
            (NON_NUMERIC_SQLSTATE, "precision")
        };
        let mut texts = Vec::new();
        for (text, what) in modifiers.iter().map(Numeric::to_string).zip([first, "scale"]) {
            if text.parse::<i32>().is_err() {
                let name = method.name;
                return suppressible_error(
                    code,
                    format!("{what} of jsonpath item method .{name}() is out of range for type integer"),
                );
            }
            texts.push(Datum::text(text));
        }
        let texts = Datum::Array(ArrayValue::from_elems(types::CSTRING, texts).into());
        let typmod = self
            .call_builtin(&format!("{}typmodin", method.type_name), &[texts])
            .map_err(PathError::suppressible_unless_transient)?;
        Ok(typmod.as_int4()?)
    }

    fn convert_to_datetime(
        &self,
        method: Conversion,
        modifiers: &[Numeric],
        text: &str,
    ) -> PathResult<DateTime> {
        let unrecognized = || {
            suppressible_error(
                BAD_DATETIME_SQLSTATE,
                format!("{} format is not recognized: \"{text}\"", method.name),
            )
        };
        let Ok(mut read) = propagate_transient_error(DateTime::parse(text, None, self.ctx.env))? else {
            return unrecognized();
        };
        let from =
            CONVERSION_METHODS.iter().find(|other| other.1 == read.type_oid()).map_or("", |other| other.2);
        let to = method.type_name;
        if from != to {
            let Some(cast) = crate::find_builtin_by_prosrc(&format!("{from}_{to}")) else {
                return unrecognized();
            };
            if from.ends_with("tz") != to.ends_with("tz") && !self.may_use_session_zone {
                return Err(zone_required_error(from, to).into());
            }
            read.value = cast(self.ctx, std::slice::from_ref(&read.value))?;
            read.offset_east_s = match &read.value {
                Datum::TimeTz(time) => -time.offset_west_s,
                Datum::TimestampTz(moment) => {
                    -crate::datetime::timestamp::to_local(*moment, &self.ctx.env.settings().timezone).1
                }
                _ => 0,
            };
        }
        if let typmod @ 0.. = self.typmod_from_modifiers(method, modifiers)? {
            read.value = self.call_builtin(&format!("{to}_scale"), &[read.value, Datum::Int4(typmod)])?;
        }
        Ok(read)
    }
}
