//! `jsonb_path_exists`, `jsonb_path_query` and related functions.

use crate::args::{IntoDatum, arg, builtins};
use crate::jsonpath::JsonPath;
use crate::jsonpath::exec::{PathError, Variables, evaluate};
use crate::jsonpath::item::{Items, items_to_array};
use crate::set_returning::{Rows, SrfTable};
use crate::{CallContext, Datum, Jsonb};
use redoubt_error::{PgError, PgResult, code};

/// The arguments shared by the `jsonb_path_*` functions. The operators `@?` and `@@` take only the value and the path,
/// and always suppress errors.
struct PathCallArgs<'a> {
    value: Jsonb<'a>,
    path: &'a JsonPath,
    vars: Variables<'a>,
    silent: bool,
    /// Whether the function is a `_tz` variant, which may use the session's time zone.
    may_use_session_zone: bool,
}

impl<'a> PathCallArgs<'a> {
    fn from_args(args: &'a [Datum], may_use_session_zone: bool) -> PgResult<Self> {
        let (vars, silent) = if args.len() > 2 {
            (Variables::Object(arg(args, 2)?), arg(args, 3)?)
        } else {
            (Variables::None, true)
        };
        Ok(PathCallArgs { value: arg(args, 0)?, path: arg(args, 1)?, vars, silent, may_use_session_zone })
    }

    fn evaluate_items(&self, ctx: &CallContext<'_>) -> PgResult<Items<'a>> {
        let mut found = Items::new();
        match evaluate(ctx, self.path, &self.value, self.vars, self.may_use_session_zone, Some(&mut found)) {
            Ok(_) => Ok(found),
            Err(PathError::Suppressible(_)) if self.silent => Ok(found),
            Err(PathError::Suppressible(error) | PathError::Hard(error)) => Err(error),
        }
    }
}

fn exists<const TZ: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let call = PathCallArgs::from_args(args, TZ)?;
    match evaluate(ctx, call.path, &call.value, call.vars, call.may_use_session_zone, None) {
        Ok(found) => Ok(Datum::Bool(found)),
        Err(PathError::Suppressible(_)) if call.silent => Ok(Datum::Null),
        Err(PathError::Suppressible(error) | PathError::Hard(error)) => Err(error),
    }
}

fn matches<const TZ: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let call = PathCallArgs::from_args(args, TZ)?;
    if let [item] = &call.evaluate_items(ctx)?[..] {
        match &*item.value() {
            Jsonb::Bool(value) => return Ok(Datum::Bool(*value)),
            Jsonb::Null => return Ok(Datum::Null),
            _ => {}
        }
    }
    if call.silent {
        return Ok(Datum::Null);
    }
    let message = "single boolean result is expected";
    Err(PgError::new(code::SINGLETON_SQL_JSON_ITEM_REQUIRED, message))
}

fn query_array<const TZ: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let items = PathCallArgs::from_args(args, TZ)?.evaluate_items(ctx)?;
    items_to_array(&items).map(Datum::Jsonb)
}

fn query_first<const TZ: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let first = PathCallArgs::from_args(args, TZ)?.evaluate_items(ctx)?.into_iter().next();
    first.map(|item| item.value().to_value()).into_datum()
}

fn query<const TZ: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let items = PathCallArgs::from_args(args, TZ)?.evaluate_items(ctx)?;
    // One item can be nested in another, so their copies can be far larger than the document.
    let mut values = Vec::new();
    for item in &items {
        crate::interrupts::check_interrupts_if_memory_use_is_high()?;
        values.push(Datum::Jsonb(item.value().to_value()?));
    }
    Ok(Box::new(values.into_iter().map(Ok)))
}

builtins! {
    "jsonb_path_exists" = exists::<false>;
    "jsonb_path_exists_tz" = exists::<true>;
    "jsonb_path_exists_opr" = exists::<false>;
    "jsonb_path_match" = matches::<false>;
    "jsonb_path_match_tz" = matches::<true>;
    "jsonb_path_match_opr" = matches::<false>;
    "jsonb_path_query_array" = query_array::<false>;
    "jsonb_path_query_array_tz" = query_array::<true>;
    "jsonb_path_query_first" = query_first::<false>;
    "jsonb_path_query_first_tz" = query_first::<true>;
}

pub(crate) static SET_RETURNING: SrfTable =
    &[("jsonb_path_query", query::<false>), ("jsonb_path_query_tz", query::<true>)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlainEnv;

    /// Evaluates a path over a value, and returns the resulting items or the error as text.
    fn query_result_text(value: &str, path: &str) -> String {
        let env = PlainEnv::default();
        let ctx = CallContext::new(&env);
        let path = crate::jsonpath::parse::parse(path).unwrap();
        let args = [
            Datum::Jsonb(crate::JsonbValue::from_text(value).unwrap()),
            Datum::JsonPath(path.into()),
            Datum::Jsonb(crate::JsonbValue::from_text("{\"x\": {\"y\": 5}}").unwrap()),
            Datum::Bool(false),
        ];
        match query_array::<false>(&ctx, &args) {
            Ok(Datum::Jsonb(items)) => items.root().view().to_text(),
            Ok(other) => other.variant_name().to_owned(),
            Err(error) => error.message().to_owned(),
        }
    }

    #[test]
    fn paths() {
        for (value, path, expected) in [
            ("{\"a\": [1, 2, 3]}", "$.a[*] ? (@ > 1)", "[2, 3]"),
            ("{\"a\": [1, 2, 3]}", "$.a[last, 0]", "[3, 1]"),
            ("[{\"a\": 1}, {\"a\": 2}]", "$.a", "[1, 2]"),
            ("[{\"a\": 1}]", "strict $.a", "jsonpath member accessor can only be applied to an object"),
            ("{\"a\": {\"b\": 1}}", "lax $.**.b", "[1]"),
            ("{\"a\": {\"b\": 1}}", "$.**", "[{\"a\": {\"b\": 1}}, {\"b\": 1}, 1]"),
            ("{\"a\": {\"b\": 1}}", "$.**{last}", "[1]"),
            ("[1, \"x\", null]", "$[*].type()", "[\"number\", \"string\", \"null\"]"),
            ("[12, {\"a\": 13}, \"ccc\"]", "$[*] ? (@.a == 13)", "[{\"a\": 13}]"),
            ("{\"a\": 12}", "strict $.b", "JSON object does not contain key \"b\""),
            ("1", "$ + $x.y", "[6]"),
            ("1", "$z", "could not find jsonpath variable \"z\""),
            ("[1, 2]", "-$[*]", "[-1, -2]"),
            ("[1.5]", "$[0].ceiling()", "[2]"),
            ("\"1.5\"", "$.double()", "[1.5]"),
            (
                "{\"a\": 1, \"b\": [1, 2]}",
                "$.keyvalue()",
                "[{\"id\": 0, \"key\": \"a\", \"value\": 1}, {\"id\": 0, \"key\": \"b\", \"value\": [1, 2]}]",
            ),
            ("[{\"a\": 1, \"b\": [1, 2]}, {\"c\": {\"a\": \"bbb\"}}]", "$.keyvalue().id", "[12, 12, 72]"),
            ("[\"abc\", \"ABC\", 1]", "$[*] ? (@ like_regex \"^ab\" flag \"i\")", "[\"abc\", \"ABC\"]"),
            ("[\"abc\", 1]", "$[*] ? (@ starts with \"a\")", "[\"abc\"]"),
            ("2", "$ ? ((@ == \"x\") is unknown)", "[2]"),
            ("0", "1 / $", "division by zero"),
            ("\"2017-03-10\"", "$.datetime().type()", "[\"date\"]"),
            (
                "\"10-03-2017 12:34 +05:20\"",
                "$.datetime(\"dd-mm-yyyy HH24:MI TZH:TZM\")",
                "[\"2017-03-10T12:34:00+05:20\"]",
            ),
            ("\"12:34\"", "$.datetime(\"HH24:MI TZH\")", "input string is too short for datetime format"),
            (
                "\"12:34 x\"",
                "$.datetime(\"HH24:MI\")",
                "trailing characters remain in input string after datetime format",
            ),
            ("\"bogus\"", "$.datetime()", "datetime format is not recognized: \"bogus\""),
            ("\"2017-03-10\"", "$.datetime() < \"2017-03-10 00:00:01\".datetime()", "[true]"),
            (
                "\"2017-03-10\"",
                "$.datetime() < \"2017-03-10 00:00:01+1\".datetime()",
                "cannot convert value from date to timestamptz without time zone usage",
            ),
        ] {
            assert_eq!(query_result_text(value, path), expected, "{path}");
        }
    }
}
