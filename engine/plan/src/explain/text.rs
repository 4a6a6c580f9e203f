//! Writes EXPLAIN's output in the text format.

use super::properties::{ExplainNode, ExplainSummary, Property};
use std::fmt::Write;

pub(super) fn format_text(root: &ExplainNode, summary: &ExplainSummary<'_>) -> Vec<String> {
    let mut lines = Vec::from_iter(summary.query_text.map(|text| format!("Query Text: {text}")));
    write_node(root, 0, &mut lines);
    if !summary.settings.is_empty() {
        let settings: Vec<String> =
            summary.settings.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
        lines.push(format!("Settings: {}", settings.join(", ")));
    }
    lines.extend(summary.query_id.map(|id| format!("Query Identifier: {id}")));
    if line_properties(&summary.planning_properties).next().is_some() {
        lines.push("Planning:".into());
    }
    lines.extend(line_properties(&summary.planning_properties).map(|line| format!("  {line}")));
    if let Some(ms) = summary.planning_ms {
        lines.push(format!("Planning Time: {ms:.3} ms"));
    }
    lines.extend(
        line_properties(&summary.serialization_properties)
            .enumerate()
            .map(|(at, line)| indentation(at.min(1)) + line),
    );
    if let Some(ms) = summary.execution_ms {
        lines.push(format!("Execution Time: {ms:.3} ms"));
    }
    lines
}

fn line_properties<'a>(properties: &'a [(&'static str, Property)]) -> impl Iterator<Item = &'a str> {
    properties.iter().filter_map(|(_, property)| match property {
        Property::TextFormatLine(line) => Some(line.as_str()),
        _ => None,
    })
}

/// Writes a node and its children. `indent` is in units of two spaces.
fn write_node(view: &ExplainNode, mut indent: usize, lines: &mut Vec<String>) {
    if let Some(name) = &view.subplan_heading {
        lines.push(format!("{}{name}", indentation(indent)));
        indent += 1;
    }
    let mut line = indentation(indent);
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
            Property::TextFormatLine(line) => {
                lines.push(format!("{}{line}", indentation(indent)));
                continue;
            }
            Property::Flag(true) => "true".into(),
            Property::Flag(false)
            | Property::NonTextFormatFlag(_)
            | Property::ItemList(..)
            | Property::Object(_)
            | Property::NonTextFormatCount(_)
            | Property::NonTextFormatWord(_)
            | Property::Milliseconds(_) => {
                continue;
            }
        };
        lines.push(format!("{}{name}: {value}", indentation(indent)));
    }
    for child in &view.children {
        write_node(child, indent, lines);
    }
}

fn write_costs_and_actuals(view: &ExplainNode, line: &mut String) {
    if let Some(cost) = view.estimate {
        let _ = write!(
            line,
            "  (cost={:.2}..{:.2} rows={:.0} width={})",
            cost.startup_cost, cost.total_cost, cost.rows, cost.width
        );
    }
    let Some(stats) = view.stats else { return };
    if stats.loops == 0 {
        line.push_str(" (never executed)");
        return;
    }
    let loops = stats.loops as f64;
    let rows = format!("{:.*}", super::row_count_decimals(), stats.rows as f64 / loops);
    if view.shows_timing {
        let (startup, total) = (stats.startup_ms / loops, stats.total_ms / loops);
        let _ = write!(line, " (actual time={startup:.3}..{total:.3} rows={rows} loops={loops:.0})");
    } else {
        let _ = write!(line, " (actual rows={rows} loops={loops:.0})");
    }
}

fn indentation(indent: usize) -> String {
    " ".repeat(indent * 2)
}
