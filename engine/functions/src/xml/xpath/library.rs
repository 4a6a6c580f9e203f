//! XPath's functions and conversions.

use super::{EvalContext, Evaluator, Value, xpath_error};
use crate::xml::tree::{Kind, XPathNode};
use redoubt_error::{PgError, PgResult};
use std::collections::HashMap;

impl Evaluator<'_> {
    pub(in crate::xml) fn to_xpath_string(&self, value: &Value) -> String {
        match value {
            Value::Nodes(items) => {
                items.first().map(|item| self.document.string_value(*item)).unwrap_or_default()
            }
            Value::Bool(value) => value.to_string(),
            Value::Number(number) => number_to_string(*number),
            Value::Text(text) => text.clone(),
        }
    }

    pub(super) fn to_number(&self, value: &Value) -> f64 {
        match value {
            Value::Bool(value) => (*value).into(),
            Value::Number(number) => *number,
            _ => string_to_number(&self.to_xpath_string(value)),
        }
    }

    pub(super) fn call_function(&self, name: &str, args: &[Value], focus: EvalContext) -> PgResult<Value> {
        let here = Value::Nodes(vec![focus.item]);
        let arg = |at: usize| args.get(at).unwrap_or(&here);
        let (text, number) = (|at| self.to_xpath_string(arg(at)), |at| self.to_number(arg(at)));
        let node =
            || arg(0).nodes().map(|items| self.document.node(items.first().copied().unwrap_or(0.into())));
        Ok(match (name, args.len()) {
            ("last", 0) => Value::Number(focus.size as f64),
            ("position", 0) => Value::Number(focus.position as f64),
            ("count", 1) => Value::Number(arg(0).nodes()?.len() as f64),
            ("name", 0 | 1) => Value::Text(node()?.name.clone()),
            ("local-name", 0 | 1) => Value::Text(node()?.local_name().into()),
            ("namespace-uri", 0 | 1) => Value::Text(self.document.namespace_uri(node()?).into()),
            ("string", 0 | 1) => Value::Text(text(0)),
            ("concat", count @ 2..) => {
                let mut all = String::new();
                (0..count).try_for_each(|at| crate::limits::push_text(&mut all, &text(at)))?;
                Value::Text(all)
            }
            ("starts-with", 2) => Value::Bool(text(0).starts_with(&text(1))),
            ("contains", 2) => Value::Bool(text(0).contains(&text(1))),
            ("substring-before", 2) => Value::Text(text(0).split_once(&text(1)).unwrap_or_default().0.into()),
            ("substring-after", 2) => Value::Text(text(0).split_once(&text(1)).unwrap_or_default().1.into()),
            ("substring", count @ (2 | 3)) => {
                let first = round(number(1));
                let wanted = first..if count == 3 { first + round(number(2)) } else { f64::INFINITY };
                Value::Text(
                    text(0)
                        .chars()
                        .zip(1_u32..)
                        .filter_map(|(c, at)| wanted.contains(&f64::from(at)).then_some(c))
                        .collect(),
                )
            }
            ("string-length", 0 | 1) => Value::Number(text(0).chars().count() as f64),
            ("normalize-space", 0 | 1) => {
                Value::Text(Vec::from_iter(text(0).split_ascii_whitespace()).join(" "))
            }
            ("translate", 3) => Value::Text(translate(&text(0), &text(1), &text(2))),
            ("boolean" | "not", 1) => Value::Bool(arg(0).is_true() == (name == "boolean")),
            ("true" | "false", 0) => Value::Bool(name == "true"),
            ("lang", 1) => Value::Bool(self.is_in_language(focus.item, &text(0))),
            ("number", 0 | 1) => Value::Number(number(0)),
            ("sum", 1) => Value::Number(
                arg(0)
                    .nodes()?
                    .iter()
                    .fold(0.0, |sum, item| sum + string_to_number(&self.document.string_value(*item))),
            ),
            ("floor", 1) => Value::Number(number(0).floor()),
            ("ceiling", 1) => Value::Number(number(0).ceil()),
            ("round", 1) => Value::Number(round(number(0))),
            ("id", 1) => return Err(PgError::unsupported("the XPath function id")),
            (_, count) => {
                return Err(xpath_error(&format!("There is no function {name} of {count} arguments.")));
            }
        })
    }

    fn is_in_language(&self, item: XPathNode, wanted: &str) -> bool {
        let attributes = self
            .document
            .self_and_ancestors(item.node_index)
            .flat_map(|at| self.document.attributes_or_namespaces(at, Kind::Attribute));
        let found = attributes.map(|at| &self.document.nodes[at]).find(|node| node.name == "xml:lang");
        found.is_some_and(|node| {
            (node.value.to_ascii_lowercase() + "-").starts_with(&(wanted.to_ascii_lowercase() + "-"))
        })
    }
}

pub(super) fn string_to_number(text: &str) -> f64 {
    let text = text.trim_ascii();
    let is_decimal = text.trim_start_matches('-').starts_with(|c| matches!(c, '0'..='9' | '.'));
    text.parse().ok().filter(|_| is_decimal).unwrap_or(f64::NAN)
}

/// Formats a number with fifteen digits, using an exponent in the same cases as PostgreSQL.
fn number_to_string(number: f64) -> String {
    let scientific = format!("{number:.14e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific.replace("inf", "Infinity");
    };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let trimmed = |digits: &str| digits.trim_end_matches('0').trim_end_matches('.').to_owned();
    if f64::from(number as i32) == number {
        (number as i32).to_string()
    } else if (1e-5..=1e9).contains(&number.abs()) {
        let whole = number.abs().log10() as i32;
        trimmed(&format!("{number:.*}", (15 - whole - i32::from(whole > 0)) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}

/// XPath's `round`, which rounds halves towards positive infinity.
fn round(number: f64) -> f64 {
    (number.floor() + f64::from(number - number.floor() >= 0.5)).copysign(number)
}

fn translate(text: &str, from: &str, to: &str) -> String {
    let (mut to, mut map) = (to.chars(), HashMap::new());
    for c in from.chars() {
        map.entry(c).or_insert(to.next());
    }
    text.chars().filter_map(|c| map.get(&c).copied().unwrap_or(Some(c))).collect()
}
