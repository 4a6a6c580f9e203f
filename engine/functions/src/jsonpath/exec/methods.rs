//! Evaluates item methods such as `.size()`, `.abs()` and `.keyvalue()`.

use super::{Evaluation, PathResult, ResultSink, suppressible_error};
use crate::jsonpath::item::Item;
use crate::jsonpath::{Method, Step};
use crate::numeric::Numeric;
use crate::{Datum, Jsonb};
use redoubt_error::code;

impl<'a> Evaluation<'a, '_> {
    pub(super) fn execute_method(
        &mut self,
        method: Method,
        steps: &[Step],
        item: &Item<'a>,
        found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let made = match method {
            Method::Type => Jsonb::String(item.type_name().into()),
            Method::Size => match item.array_len() {
                Some(len) => Jsonb::Number(Numeric::from(len as i64)),
                None if self.lax => Jsonb::Number(Numeric::one()),
                None => {
                    return self.structural_error(
                        code::SQL_JSON_ARRAY_NOT_FOUND,
                        "jsonpath item method .size() can only be applied to an array",
                    );
                }
            },
            Method::KeyValue => return self.execute_keyvalue(steps, item, found),
            Method::Abs | Method::Floor | Method::Ceiling => {
                let Jsonb::Number(number) = item.value() else {
                    let name = method.name();
                    let message =
                        format!("jsonpath item method .{name}() can only be applied to a numeric value");
                    return suppressible_error(code::NON_NUMERIC_SQL_JSON_ITEM, message);
                };
                let function = match method {
                    Method::Abs => "numeric_abs",
                    Method::Floor => "numeric_floor",
                    _ => "numeric_ceil",
                };
                Jsonb::Number(
                    self.call_builtin(function, &[Datum::numeric(number.clone())])?.as_numeric()?.clone(),
                )
            }
        };
        self.execute_next_step(steps, Item::from_computed_value(made), found)
    }

    fn execute_keyvalue(
        &mut self,
        steps: &[Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let Jsonb::Object(members) = item.value() else {
            return suppressible_error(
                code::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath item method .keyvalue() can only be applied to an object",
            );
        };
        let id = Jsonb::Number(Numeric::from(item.object_id()));
        let mut any = false;
        for (key, value) in members {
            let pair = Jsonb::object(vec![
                ("key".into(), Jsonb::String(key.clone())),
                ("value".into(), value.clone()),
                ("id".into(), id.clone()),
            ])?;
            let base = self.next_object_id;
            self.next_object_id += 1;
            any =
                self.execute_next_step(steps, Item::from_new_base_object(pair, base), found.as_deref_mut())?;
            if any && found.is_none() {
                break;
            }
        }
        Ok(any)
    }
}
