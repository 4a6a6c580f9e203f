//! The structured EXPLAIN formats. One tree of values is written as JSON, XML or YAML.

use super::properties::{ExplainNode, ExplainSummary, Property};
use std::fmt::Write;

type Fields<'a> = Vec<(&'a str, Value<'a>)>;

enum Value<'a> {
    Text(&'a str),
    /// A number or boolean, written without quotes.
    Unquoted(String),
    TextList(&'a [String]),
    Object(Fields<'a>),
    /// A list of objects, with the XML tag for each.
    ObjectList(&'static str, Vec<Value<'a>>),
}

fn number_field(name: &str, value: f64, digits: usize) -> (&str, Value<'_>) {
    (name, Value::Unquoted(format!("{value:.digits$}")))
}

fn query_value<'a>(root: &'a ExplainNode, summary: &'a ExplainSummary<'a>) -> Value<'a> {
    let mut fields = Vec::from_iter(summary.query_text.map(|text| ("Query Text", Value::Text(text))));
    fields.push(("Plan", node_value(root)));
    if !summary.settings.is_empty() {
        let settings = summary.settings.iter().map(|(name, value)| (*name, Value::Text(value)));
        fields.push(("Settings", Value::Object(settings.collect())));
    }
    fields.extend(summary.query_id.map(|id| ("Query Identifier", Value::Unquoted(id.to_string()))));
    let group = |name, properties: &'a [(&'static str, Property)]| {
        let parts =
            properties.iter().filter(|(_, property)| !matches!(property, Property::TextFormatLine(_)));
        (!properties.is_empty()).then(|| (name, Value::Object(parts.map(property_field).collect())))
    };
    fields.extend(group("Planning", &summary.planning_properties));
    fields.extend(summary.planning_ms.map(|ms| number_field("Planning Time", ms, 3)));
    if summary.is_analyzed {
        fields.push(("Triggers", Value::ObjectList("Trigger", Vec::new())));
    }
    fields.extend(group("Serialization", &summary.serialization_properties));
    fields.extend(summary.execution_ms.map(|ms| number_field("Execution Time", ms, 3)));
    Value::Object(fields)
}

fn node_value(view: &ExplainNode) -> Value<'_> {
    let mut fields = vec![("Node Type", Value::Text(view.node_type))];
    let is_first = |name: &str| matches!(name, "Strategy" | "Partial Mode" | "Operation");
    fields.extend(view.title_properties.iter().filter(|(name, _)| is_first(name)).map(property_field));
    fields.extend(view.parent_relationship.map(|text| ("Parent Relationship", Value::Text(text))));
    fields.extend(view.subplan_heading.as_deref().map(|text| ("Subplan Name", Value::Text(text))));
    fields.extend(["Parallel Aware", "Async Capable"].map(|name| (name, Value::Unquoted("false".into()))));
    fields.extend(view.title_properties.iter().filter(|(name, _)| !is_first(name)).map(property_field));
    if let Some(cost) = view.estimate {
        fields.push(number_field("Startup Cost", cost.startup_cost, 2));
        fields.push(number_field("Total Cost", cost.total_cost, 2));
        fields.push(number_field("Plan Rows", cost.rows, 0));
        fields.push(("Plan Width", Value::Unquoted(cost.width.to_string())));
    }
    if let Some(stats) = view.stats {
        let loops = stats.loops.max(1) as f64;
        if view.shows_timing {
            fields.push(number_field("Actual Startup Time", stats.startup_ms / loops, 3));
            fields.push(number_field("Actual Total Time", stats.total_ms / loops, 3));
        }
        fields.push(number_field("Actual Rows", stats.rows as f64 / loops, super::row_count_decimals()));
        fields.push(number_field("Actual Loops", stats.loops as f64, 0));
    }
    fields.extend(
        view.properties
            .iter()
            .filter(|(_, property)| !matches!(property, Property::TextFormatLine(_)))
            .map(property_field),
    );
    if !view.children.is_empty() {
        fields.push(("Plans", Value::ObjectList("Plan", view.children.iter().map(node_value).collect())));
    }
    Value::Object(fields)
}

fn property_field<'a>((name, property): &'a (&str, Property)) -> (&'a str, Value<'a>) {
    (name, property_value(property))
}

fn property_value(property: &Property) -> Value<'_> {
    match property {
        Property::Text(text) | Property::TextFormatLine(text) => Value::Text(text),
        Property::NonTextFormatWord(text) => Value::Text(text),
        Property::Flag(flag) | Property::NonTextFormatFlag(flag) => Value::Unquoted(flag.to_string()),
        Property::Milliseconds(ms) => Value::Unquoted(format!("{ms:.3}")),
        Property::List(items) => Value::TextList(items),
        Property::Count(count) | Property::NonTextFormatCount(count) => Value::Unquoted(count.to_string()),
        Property::ItemList(each, items) => {
            Value::ObjectList(each, items.iter().map(property_value).collect())
        }
        Property::Object(properties) => Value::Object(properties.iter().map(property_field).collect()),
    }
}

/// Returns a line break followed by the indentation for `depth`.
fn newline_and_indent(depth: usize) -> String {
    format!("\n{}", "  ".repeat(depth))
}

pub(super) fn format_json(root: &ExplainNode, summary: &ExplainSummary<'_>) -> String {
    if summary.query_text.is_some() {
        return query_value(root, summary).to_json(0);
    }
    Value::ObjectList("Query", vec![query_value(root, summary)]).to_json(0)
}

pub(super) fn format_xml(root: &ExplainNode, summary: &ExplainSummary<'_>) -> String {
    let query = match query_value(root, summary) {
        Value::Object(fields) if summary.query_text.is_some() => {
            join_formatted(&fields, "", |(name, value)| value.to_xml(name, 1))
        }
        whole => whole.to_xml("Query", 1),
    };
    format!("<explain xmlns=\"http://www.postgresql.org/2009/explain\">{query}\n</explain>")
}

pub(super) fn format_yaml(root: &ExplainNode, summary: &ExplainSummary<'_>) -> String {
    if summary.query_text.is_some() {
        return query_value(root, summary).to_yaml(0).trim_start().into();
    }
    format!("- {}", query_value(root, summary).to_yaml(1).trim_start())
}

/// Formats each item with `write`, and joins the results with `between`.
fn join_formatted<T>(items: &[T], between: &str, write: impl Fn(&T) -> String) -> String {
    items.iter().map(write).collect::<Vec<_>>().join(between)
}

impl Value<'_> {
    fn to_json(&self, depth: usize) -> String {
        let (inner, outer) = (newline_and_indent(depth + 1), newline_and_indent(depth));
        match self {
            Value::Text(text) => quote_json_string(text),
            Value::Unquoted(text) => text.clone(),
            Value::TextList(items) => {
                format!("[{}]", join_formatted(items, ", ", |item| quote_json_string(item)))
            }
            Value::Object(fields) => {
                let fields = join_formatted(fields, ",", |(name, value)| {
                    format!("{inner}{}: {}", quote_json_string(name), value.to_json(depth + 1))
                });
                format!("{{{fields}{outer}}}")
            }
            Value::ObjectList(_, items) => {
                format!(
                    "[{}{outer}]",
                    join_formatted(items, ",", |item| inner.clone() + &item.to_json(depth + 1))
                )
            }
        }
    }

    fn to_xml(&self, name: &str, depth: usize) -> String {
        let (tag, start) = (name.replace([' ', '/'], "-"), newline_and_indent(depth));
        let content = match self {
            Value::Text(text) => {
                text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#x0d;")
            }
            Value::Unquoted(text) => text.clone(),
            Value::TextList(items) => {
                join_formatted(items, "", |item| Value::Text(item).to_xml("Item", depth + 1)) + &start
            }
            Value::Object(fields) => {
                join_formatted(fields, "", |(name, value)| value.to_xml(name, depth + 1)) + &start
            }
            Value::ObjectList(each, items) => {
                join_formatted(items, "", |item| item.to_xml(each, depth + 1)) + &start
            }
        };
        format!("{start}<{tag}>{content}</{tag}>")
    }

    fn to_yaml(&self, depth: usize) -> String {
        let start = newline_and_indent(depth);
        match self {
            Value::Text(_) | Value::Unquoted(_) => self.to_json(depth),
            Value::TextList(items) => {
                join_formatted(items, "", |item| format!("{start}- {}", quote_json_string(item)))
            }
            Value::Object(fields) => join_formatted(fields, "", |(name, value)| {
                format!("{start}{name}: {}", value.to_yaml(depth + 1))
            }),
            Value::ObjectList(_, items) => {
                join_formatted(items, "", |item| format!("{start}- {}", item.to_yaml(depth + 1).trim_start()))
            }
        }
    }
}

/// Quotes and escapes a text as a JSON string.
fn quote_json_string(text: &str) -> String {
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
