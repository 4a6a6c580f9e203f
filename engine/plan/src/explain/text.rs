//! Writes EXPLAIN's output in the text format.

use super::properties::{ExplainNode, Property, Summary};
use std::fmt::Write;

pub(super) fn write(root: &ExplainNode, summary: &Summary<'_>) -> Vec<String> {
    let mut lines = Vec::from_iter(summary.query_text.map(|text| format!("Query Text: {text}")));
    node(root, 0, &mut lines);
    if !summary.settings.is_empty() {
        let settings: Vec<String> =
            summary.settings.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
        lines.push(format!("Settings: {}", settings.join(", ")));
    }
    lines.extend(summary.query_id.map(|id| format!("Query Identifier: {id}")));
    if whole_lines(&summary.planning).next().is_some() {
        lines.push("Planning:".into());
    }
    lines.extend(whole_lines(&summary.planning).map(|line| format!("  {line}")));
    if let Some(ms) = summary.planning_ms {
        lines.push(format!("Planning Time: {ms:.3} ms"));
    }
    lines.extend(whole_lines(&summary.serialization).enumerate().map(|(at, line)| spaces(at.min(1)) + line));
    if let Some(ms) = summary.execution_ms {
        lines.push(format!("Execution Time: {ms:.3} ms"));
    }
    lines
}

fn whole_lines<'a>(properties: &'a [(&'static str, Property)]) -> impl Iterator<Item = &'a str> {
    properties.iter().filter_map(|(_, property)| match property {
        Property::Line(line) => Some(line.as_str()),
        _ => None,
    })
}

/// Writes a node and its children. `indent` is in units of two spaces.
fn node(view: &ExplainNode, mut indent: usize, lines: &mut Vec<String>) {
    if let Some(name) = &view.subplan {
        lines.push(format!("{}{name}", spaces(indent)));
        indent += 1;
    }
    let mut line = spaces(indent);
    if indent > 0 {
        line.push_str("->  ");
        indent += 2;
    }
    line.push_str(&view.title);
    write_costs_and_actuals(view, &mut line);
    lines.push(line);
    indent += 1;
    for (name, property) in &view.properties {
        let value = match property {
            Property::Text(text) => text.clone(),
            Property::List(items) => items.join(", "),
            Property::Count(count) => count.to_string(),
            Property::Line(line) => {
                lines.push(format!("{}{line}", spaces(indent)));
                continue;
            }
            Property::Flag(true) => "true".into(),
            Property::Flag(false)
            | Property::StructuredFlag(_)
            | Property::Items(..)
            | Property::Object(_)
            | Property::StructuredCount(_)
            | Property::StructuredWord(_)
            | Property::Milliseconds(_) => {
                continue;
            }
        };
        lines.push(format!("{}{name}: {value}", spaces(indent)));
    }
    for child in &view.children {
        node(child, indent, lines);
    }
}

fn write_costs_and_actuals(view: &ExplainNode, line: &mut String) {
    if let Some(cost) = view.estimate {
        let _ = write!(
            line,
            "  (cost={:.2}..{:.2} rows={:.0} width={})",
            cost.startup, cost.total, cost.rows, cost.width
        );
    }
    let Some(stats) = view.stats else { return };
    if stats.loops == 0 {
        line.push_str(" (never executed)");
        return;
    }
    let loops = stats.loops as f64;
    let rows = format!("{:.*}", super::row_digits(), stats.rows as f64 / loops);
    if view.timing {
        let (startup, total) = (stats.startup_ms / loops, stats.total_ms / loops);
        let _ = write!(line, " (actual time={startup:.3}..{total:.3} rows={rows} loops={loops:.0})");
    } else {
        let _ = write!(line, " (actual rows={rows} loops={loops:.0})");
    }
}

fn spaces(indent: usize) -> String {
    " ".repeat(indent * 2)
}
