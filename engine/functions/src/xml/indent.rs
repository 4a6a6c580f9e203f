//! XMLSERIALIZE with INDENT.

use super::tree::{Document, Kind};
use super::{Declaration, parse};
use crate::limits::push_text;
use quick_xml::Reader;
use quick_xml::events::Event;
use redoubt_error::{PgError, PgResult};

/// The maximum indentation level. Elements nested more deeply are not indented any further.
const MAX_INDENT_LEVEL: usize = 30;

/// Formats a well-formed text with each element on its own line, except inside elements that contain text.
pub(super) fn indent_xml(text: &str, is_document: bool) -> PgResult<String> {
    let (declaration, body) = Declaration::split_declaration_and_body(text);
    let (doctype, mut out) = (find_doctype(body)?, String::new());
    if !is_document && doctype.is_none() {
        let document = parse_tree(&format!("<content>{body}</content>"))?;
        let top = document.children(0, 1).flat_map(|wrapper| significant_children(&document, wrapper));
        for child in top {
            if !out.is_empty() && document.nodes[child].kind != Kind::Text {
                out.push('\n');
            }
            write_indented(&document, child, Some(0), &mut out)?;
        }
        return Ok(out);
    }
    if let Some(version) = declaration.version {
        let standalone = declaration
            .standalone
            .map_or("", |alone| if alone { " standalone=\"yes\"" } else { " standalone=\"no\"" });
        out = format!("<?xml version=\"{version}\" encoding=\"UTF-8\"{standalone}?>\n");
    }
    let document = parse_tree(body)?;
    for (place, child) in document.children(0, 1).enumerate() {
        if let Some((_, doctype)) = doctype.as_ref().filter(|(before, _)| *before == place) {
            out.extend(["<!DOCTYPE ", doctype.trim(), ">\n"]);
        }
        write_indented(&document, child, Some(0), &mut out)?;
        out.push('\n');
    }
    out.truncate(out.len().saturating_sub(is_document.into()));
    Ok(out)
}

/// Parses a document into a tree, without requiring namespace prefixes to be declared.
fn parse_tree(text: &str) -> PgResult<Document> {
    match parse::well_formedness_errors(text, true)? {
        Some(flaws) => {
            Err(PgError::new(redoubt_error::code::NOT_AN_XML_DOCUMENT, "not an XML document").detail(flaws))
        }
        None => Ok(parse::parse_with_diagnostics(text)?.0),
    }
}

/// If there is a document type declaration, returns the number of nodes before it and the declaration's text.
fn find_doctype(body: &str) -> PgResult<Option<(usize, String)>> {
    let (mut reader, mut before) = (Reader::from_str(body), 0);
    loop {
        match reader.read_event() {
            Ok(Event::Text(_)) => {}
            Ok(Event::Comment(_) | Event::PI(_)) => before += 1,
            Ok(Event::DocType(found)) if found.contains('[') => {
                return Err(PgError::unsupported("INDENT of a document with an internal DTD"));
            }
            Ok(Event::DocType(found)) => return Ok(Some((before, found.to_string()))),
            _ => return Ok(None),
        }
    }
}

/// Returns an element's children without insignificant whitespace. Whitespace is significant under
/// `xml:space="preserve"`, when it is the only child, and after the element's first text.
fn significant_children(document: &Document, at: usize) -> Vec<usize> {
    let nodes = &document.nodes;
    let is_blank = |at: usize| nodes[at].kind == Kind::Text && nodes[at].value.trim_ascii().is_empty();
    let mut attributes = document
        .self_and_ancestors(at)
        .flat_map(|element| document.attributes_or_namespaces(element, Kind::Attribute));
    let preserves = attributes
        .find(|own| nodes[*own].name == "xml:space")
        .is_some_and(|own| nodes[own].value == "preserve");
    let mut children = Vec::from_iter(document.children(at, at + 1));
    let mut keeps = preserves || children.len() == 1;
    children.retain(|child| {
        keeps |= nodes[*child].kind == Kind::Text && !is_blank(*child);
        keeps || !is_blank(*child)
    });
    children
}

/// Writes a node with indentation. `level` is its indentation level, or `None` where no whitespace may be added.
#[recursive::recursive]
fn write_indented(document: &Document, at: usize, level: Option<usize>, out: &mut String) -> PgResult<()> {
    crate::interrupts::check()?;
    if document.nodes[at].kind != Kind::Element {
        return push_text(out, &document.to_xml(at.into()));
    }
    document.write_start_tag(at, &[], out);
    let children = significant_children(document, at);
    if children.is_empty() {
        return push_text(out, "/>");
    }
    out.push('>');
    let has_text =
        children.iter().any(|child| matches!(document.nodes[*child].kind, Kind::Text | Kind::CData));
    let level = level.filter(|_| !has_text);
    let inner = level.map(|level| level + 1);
    for child in children {
        write_newline_and_indent(inner, out)?;
        write_indented(document, child, inner, out)?;
    }
    write_newline_and_indent(level, out)?;
    out.extend(["</", &document.nodes[at].name, ">"]);
    Ok(())
}

fn write_newline_and_indent(level: Option<usize>, out: &mut String) -> PgResult<()> {
    level.map_or(Ok(()), |level| push_text(out, &format!("\n{}", "  ".repeat(level.min(MAX_INDENT_LEVEL)))))
}
