//! Evaluates item methods such as `.size()`, `.abs()` and `.keyvalue()`.

use super::{Evaluation, PathResult, ResultSink, suppressible_error};
use crate::jsonpath::item::Item;
use crate::jsonpath::{Method, Step};
use crate::numeric::Numeric;
use crate::{Jsonb, JsonbRef, JsonbValue};
use redoubt_error::code;

impl<'a> Evaluation<'a, '_> {
    pub(super) fn execute_method(
        &mut self,
        method: Method,
        steps: &'a [Step],
        item: &Item<'a>,
        found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let made = match method {
            Method::Type => Jsonb::String(item.type_name()),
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
                let Jsonb::Number(number) = item.value().into_owned() else {
                    let name = method.name();
                    let message =
                        format!("jsonpath item method .{name}() can only be applied to a numeric value");
                    return suppressible_error(code::NON_NUMERIC_SQL_JSON_ITEM, message);
                };
                Jsonb::Number(match method {
                    Method::Abs => number.abs(),
                    Method::Floor => crate::numeric::ops::floor(&number),
                    _ => crate::numeric::ops::ceil(&number),
                })
            }
        };
        self.execute_next_step(steps, Item::from_computed_value(made), found)
    }

    fn execute_keyvalue(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let Jsonb::Object(object) = *item.value() else {
            return suppressible_error(
                code::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath item method .keyvalue() can only be applied to an object",
            );
        };
        let id = Jsonb::Number(Numeric::from(item.object_id())).to_value()?;
        let mut any = false;
        for (key, value) in object.members() {
            let members = [("id", id.root()), ("key", key), ("value", value)];
            let pair = JsonbValue::object(members.map(|(name, part)| (JsonbRef::string(name), part)).into())?;
            let base = self.next_object_id;
            self.next_object_id += 1;
            any = self.execute_next_step(
                steps,
                Item::from_new_base_object(pair, base).with_offsets(true),
                found.as_deref_mut(),
            )?;
            if any && found.is_none() {
                break;
            }
        }
        Ok(any)
    }
}
