//! The structured EXPLAIN formats. One tree of values is written as JSON, XML or YAML.

use super::properties::{ExplainNode, Property, Summary};
use std::fmt::Write;

type Fields<'a> = Vec<(&'a str, Value<'a>)>;

enum Value<'a> {
    Text(&'a str),
    /// A number or boolean, written without quotes.
    Unquoted(String),
    Texts(&'a [String]),
    Object(Fields<'a>),
    /// A list of objects, with the XML tag for each.
    Objects(&'static str, Vec<Value<'a>>),
}

fn number(name: &str, value: f64, digits: usize) -> (&str, Value<'_>) {
    (name, Value::Unquoted(format!("{value:.digits$}")))
}

fn query<'a>(root: &'a ExplainNode, summary: &'a Summary<'a>) -> Value<'a> {
    let mut fields = Vec::from_iter(summary.query_text.map(|text| ("Query Text", Value::Text(text))));
    fields.push(("Plan", node(root)));
    if !summary.settings.is_empty() {
        let settings = summary.settings.iter().map(|(name, value)| (*name, Value::Text(value)));
        fields.push(("Settings", Value::Object(settings.collect())));
    }
    fields.extend(summary.query_id.map(|id| ("Query Identifier", Value::Unquoted(id.to_string()))));
    let group = |name, properties: &'a [(&'static str, Property)]| {
        let parts = properties.iter().filter(|(_, property)| !matches!(property, Property::Line(_)));
        (!properties.is_empty()).then(|| (name, Value::Object(parts.map(field).collect())))
    };
    fields.extend(group("Planning", &summary.planning));
    fields.extend(summary.planning_ms.map(|ms| number("Planning Time", ms, 3)));
    if summary.analyzed {
        fields.push(("Triggers", Value::Objects("Trigger", Vec::new())));
    }
    fields.extend(group("Serialization", &summary.serialization));
    fields.extend(summary.execution_ms.map(|ms| number("Execution Time", ms, 3)));
    Value::Object(fields)
}

fn node(view: &ExplainNode) -> Value<'_> {
    let mut fields = vec![("Node Type", Value::Text(view.node_type))];
    let is_first = |name: &str| matches!(name, "Strategy" | "Partial Mode" | "Operation");
    fields.extend(view.title_properties.iter().filter(|(name, _)| is_first(name)).map(field));
    fields.extend(view.relationship.map(|text| ("Parent Relationship", Value::Text(text))));
    fields.extend(view.subplan.as_deref().map(|text| ("Subplan Name", Value::Text(text))));
    fields.extend(["Parallel Aware", "Async Capable"].map(|name| (name, Value::Unquoted("false".into()))));
    fields.extend(view.title_properties.iter().filter(|(name, _)| !is_first(name)).map(field));
    if let Some(cost) = view.estimate {
        fields.push(number("Startup Cost", cost.startup, 2));
        fields.push(number("Total Cost", cost.total, 2));
        fields.push(number("Plan Rows", cost.rows, 0));
        fields.push(("Plan Width", Value::Unquoted(cost.width.to_string())));
    }
    if let Some(stats) = view.stats {
        let loops = stats.loops.max(1) as f64;
        if view.timing {
            fields.push(number("Actual Startup Time", stats.startup_ms / loops, 3));
            fields.push(number("Actual Total Time", stats.total_ms / loops, 3));
        }
        fields.push(number("Actual Rows", stats.rows as f64 / loops, super::row_digits()));
        fields.push(number("Actual Loops", stats.loops as f64, 0));
    }
    fields.extend(
        view.properties.iter().filter(|(_, property)| !matches!(property, Property::Line(_))).map(field),
    );
    if !view.children.is_empty() {
        fields.push(("Plans", Value::Objects("Plan", view.children.iter().map(node).collect())));
    }
    Value::Object(fields)
}

fn field<'a>((name, property): &'a (&str, Property)) -> (&'a str, Value<'a>) {
    (name, value_of(property))
}

fn value_of(property: &Property) -> Value<'_> {
    match property {
        Property::Text(text) | Property::Line(text) => Value::Text(text),
        Property::StructuredWord(text) => Value::Text(text),
        Property::Flag(flag) | Property::StructuredFlag(flag) => Value::Unquoted(flag.to_string()),
        Property::Milliseconds(ms) => Value::Unquoted(format!("{ms:.3}")),
        Property::List(items) => Value::Texts(items),
        Property::Count(count) | Property::StructuredCount(count) => Value::Unquoted(count.to_string()),
        Property::Items(each, items) => Value::Objects(each, items.iter().map(value_of).collect()),
        Property::Object(properties) => Value::Object(properties.iter().map(field).collect()),
    }
}

/// Returns a line break followed by the indentation for `depth`.
fn newline(depth: usize) -> String {
    format!("\n{}", "  ".repeat(depth))
}

pub(super) fn json(root: &ExplainNode, summary: &Summary<'_>) -> String {
    if summary.query_text.is_some() {
        return query(root, summary).json(0);
    }
    Value::Objects("Query", vec![query(root, summary)]).json(0)
}

pub(super) fn xml(root: &ExplainNode, summary: &Summary<'_>) -> String {
    let query = match query(root, summary) {
        Value::Object(fields) if summary.query_text.is_some() => {
            joined(&fields, "", |(name, value)| value.xml(name, 1))
        }
        whole => whole.xml("Query", 1),
    };
    format!("<explain xmlns=\"http://www.postgresql.org/2009/explain\">{query}\n</explain>")
}

pub(super) fn yaml(root: &ExplainNode, summary: &Summary<'_>) -> String {
    if summary.query_text.is_some() {
        return query(root, summary).yaml(0).trim_start().into();
    }
    format!("- {}", query(root, summary).yaml(1).trim_start())
}

/// Formats each item with `write`, and joins the results with `between`.
fn joined<T>(items: &[T], between: &str, write: impl Fn(&T) -> String) -> String {
    items.iter().map(write).collect::<Vec<_>>().join(between)
}

impl Value<'_> {
    fn json(&self, depth: usize) -> String {
        let (inner, outer) = (newline(depth + 1), newline(depth));
        match self {
            Value::Text(text) => quoted(text),
            Value::Unquoted(text) => text.clone(),
            Value::Texts(items) => format!("[{}]", joined(items, ", ", |item| quoted(item))),
            Value::Object(fields) => {
                let fields = joined(fields, ",", |(name, value)| {
                    format!("{inner}{}: {}", quoted(name), value.json(depth + 1))
                });
                format!("{{{fields}{outer}}}")
            }
            Value::Objects(_, items) => {
                format!("[{}{outer}]", joined(items, ",", |item| inner.clone() + &item.json(depth + 1)))
            }
        }
    }

    fn xml(&self, name: &str, depth: usize) -> String {
        let (tag, start) = (name.replace([' ', '/'], "-"), newline(depth));
        let content = match self {
            Value::Text(text) => {
                text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#x0d;")
            }
            Value::Unquoted(text) => text.clone(),
            Value::Texts(items) => {
                joined(items, "", |item| Value::Text(item).xml("Item", depth + 1)) + &start
            }
            Value::Object(fields) => joined(fields, "", |(name, value)| value.xml(name, depth + 1)) + &start,
            Value::Objects(each, items) => joined(items, "", |item| item.xml(each, depth + 1)) + &start,
        };
        format!("{start}<{tag}>{content}</{tag}>")
    }

    fn yaml(&self, depth: usize) -> String {
        let start = newline(depth);
        match self {
            Value::Text(_) | Value::Unquoted(_) => self.json(depth),
            Value::Texts(items) => joined(items, "", |item| format!("{start}- {}", quoted(item))),
            Value::Object(fields) => {
                joined(fields, "", |(name, value)| format!("{start}{name}: {}", value.yaml(depth + 1)))
            }
            Value::Objects(_, items) => {
                joined(items, "", |item| format!("{start}- {}", item.yaml(depth + 1).trim_start()))
            }
        }
    }
}

/// Quotes and escapes a text as a JSON string.
fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            c if u32::from(c) < 0x20 => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}
