//! Checks a text for well-formedness and builds its tree, using quick-xml's tokenizer. Errors are reported in
//! PostgreSQL's format.

use super::tree::{Document, Kind, Node, XML_NAMESPACE};
use crate::Env;
use quick_xml::Reader;
use quick_xml::errors::{Error, SyntaxError};
use quick_xml::events::{BytesRef, BytesStart, Event};
use redoubt_error::{PgError, PgResult, Severity, code};
use std::collections::{HashMap, HashSet};

const MAX_DEPTH: usize = 256;
const MAX_ERRORS: usize = 10;
const MAX_ENTITY_DEPTH: usize = 16;
/// Entity expansion is limited to ten times the text's size plus this many bytes.
const EXTRA_ENTITY_EXPANSION_BYTES: usize = 1 << 20;
const ERROR_CONTEXT_CHARS: usize = 80;

pub(super) const BAD_DECLARATION_MSG: &str = "invalid XML declaration";

/// Returns the well-formedness errors in a text, if there are any. Unlike a document, content may have text and any
/// number of elements at the top level, unless it has a document type declaration.
pub(super) fn well_formedness_errors(text: &str, is_document: bool) -> PgResult<Option<String>> {
    let mut parser = Parser { text, is_document, ..Parser::default() };
    parser.run()?;
    Ok((!parser.errors.is_empty()).then(|| parser.errors.join("\n")))
}

/// Parses a document into a tree. Its namespaces must also be valid.
pub(super) fn parse_document(text: &str, env: &dyn Env) -> PgResult<Document> {
    let (document, warnings, flaws) = parse_with_diagnostics(text)?;
    for warning in warnings {
        env.send_notice(PgError::report(Severity::Warning, code::WARNING, warning));
    }
    if !flaws.is_empty() {
        let error = PgError::new(code::INVALID_XML_DOCUMENT, "could not parse XML document");
        return Err(error.detail(flaws.join("\n")));
    }
    Ok(document)
}

/// Parses a document, and returns its tree, its warnings and its errors.
pub(super) fn parse_with_diagnostics(text: &str) -> PgResult<(Document, Vec<String>, Vec<String>)> {
    let text = &text.replace("\r\n", "\n").replace('\r', "\n");
    let expansion_budget_bytes = EXTRA_ENTITY_EXPANSION_BYTES + 10 * text.len();
    let mut parser =
        Parser { text, is_document: true, builds_tree: true, expansion_budget_bytes, ..Parser::default() };
    parser.push_node(Kind::Root, "", "")?;
    parser.declare_namespace("xml", XML_NAMESPACE, 0)?;
    parser.run()?;
    parser.nodes[0].subtree_end = parser.nodes.len();
    Ok((Document { nodes: parser.nodes }, parser.warnings, parser.errors))
}

#[derive(Default)]
struct Parser<'t> {
    text: &'t str,
    is_document: bool,
    builds_tree: bool,
    has_root: bool,
    has_top_level_text: bool,
    /// Whether parsing has stopped, because nothing after the last error can be interpreted.
    is_stopped: bool,
    /// The entities defined inside the document type declaration, or `None` if the document has no such declaration. If
    /// it has one, an entity that is not in this map is assumed to be declared externally.
    entities: Option<HashMap<&'t str, &'t str>>,
    expansion_budget_bytes: usize,
    /// The elements whose end tag has not been read yet: each one's name, offset in the text and node index.
    open_elements: Vec<(&'t str, usize, usize)>,
    /// The namespace declarations in scope for each prefix, the innermost last.
    namespaces_by_prefix: HashMap<String, Vec<usize>>,
    nodes: Vec<Node>,
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl<'t> Parser<'t> {
    fn run(&mut self) -> PgResult<()> {
        self.text = self.text.trim_start_matches('\u{FEFF}');
        let text = self.text;
        if let Some((at, c)) = text.char_indices().find(|(_, c)| !is_xml_char(*c)) {
            self.record_fatal_error(at, &format!("PCDATA invalid Char value {}", u32::from(c)));
        }
        let mut reader = Reader::from_str(text);
        let config = reader.config_mut();
        (config.check_comments, config.check_end_names) = (true, false);
        (config.allow_dangling_amp, config.allow_unmatched_ends) = (true, true);
        while !self.is_stopped {
            crate::interrupts::check()?;
            let at = reader.buffer_position() as usize;
            match reader.read_event() {
                Ok(Event::Eof) => break,
                Ok(event) => self.handle_event(
                    event,
                    at,
                    text.get(at..reader.buffer_position() as usize).unwrap_or(""),
                )?,
                Err(Error::Syntax(SyntaxError::UnclosedTag)) => {
                    let (name, line) = (leading_name(text.get(at + 1..).unwrap_or("")), self.line_number(at));
                    self.record_fatal_error(
                        text.len(),
                        &format!("Couldn't find end of Start Tag {name} line {line}"),
                    );
                }
                Err(error) => {
                    // The library's own message names only the class of the error.
                    let cause = std::error::Error::source(&error).unwrap_or(&error);
                    self.record_fatal_error(reader.error_position() as usize, &cause.to_string());
                }
            }
        }
        if let Some(&(name, at, _)) = self.open_elements.last() {
            self.record_fatal_error(
                text.len(),
                &format!("Premature end of data in tag {name} line {}", self.line_number(at)),
            );
        } else if !self.has_root {
            self.check_top_level_content(text.len());
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event<'_>, at: usize, raw: &'t str) -> PgResult<()> {
        let inner = |head: usize, tail: usize| raw.get(head..raw.len().saturating_sub(tail)).unwrap_or("");
        let end = at + raw.len();
        match event {
            Event::Start(element) => self.handle_start_tag(&element, at, inner(1, 1))?,
            Event::Empty(element) => {
                self.handle_start_tag(&element, at, inner(1, 2))?;
                self.handle_end_tag(leading_name(inner(1, 2)), end);
            }
            Event::End(_) => self.handle_end_tag(inner(2, 1).trim_ascii_end(), end),
            Event::Text(_) if self.open_elements.is_empty() && raw.trim_ascii().is_empty() => {}
            Event::Text(_) | Event::GeneralRef(_) => {
                self.check_top_level_content(end - raw.trim_ascii_start().len());
                if let Some(found) = raw.find("]]>") {
                    self.record_fatal_error(at + found, "Sequence ']]>' not allowed in content");
                }
                let mut value = String::new();
                self.expand_references(raw, at, 0, &mut value)?;
                self.push_node(Kind::Text, "", &value)?;
            }
            Event::CData(_) => {
                self.check_top_level_content(at);
                self.push_node(Kind::CData, "", inner(9, 3))?;
            }
            Event::Comment(_) => self.push_node(Kind::Comment, "", inner(4, 3))?,
            Event::Decl(_) if at > 0 => {
                self.record_fatal_error(at + 5, "XML or text declaration not at start of entity")
            }
            Event::Decl(found) => {
                let standalone = found.standalone().map(Result::unwrap_or_default);
                if found.version().is_err() || !matches!(standalone.as_deref(), None | Some("yes" | "no")) {
                    self.record_fatal_error(at, BAD_DECLARATION_MSG);
                }
            }
            Event::PI(_) => {
                let (target, rest) = inner(2, 2).split_once(is_space).unwrap_or((inner(2, 2), ""));
                if !is_name(target) || target.eq_ignore_ascii_case("xml") {
                    self.record_fatal_error(at + 2, "Invalid PI name");
                }
                self.push_node(Kind::ProcessingInstruction, target, rest.trim_ascii_start())?;
            }
            Event::DocType(_) if self.has_root || self.has_top_level_text || self.entities.is_some() => {
                self.record_fatal_error(at + 1, "StartTag: invalid element name");
            }
            Event::DocType(_) => {
                let declared: Vec<_> =
                    raw.split("<!ENTITY").skip(1).filter_map(parse_entity_declaration).collect();
                (self.is_document, self.entities) = (true, Some(declared.into_iter().rev().collect()));
            }
            Event::Eof => {}
        }
        Ok(())
    }

    /// Checks text or a second root element that appears outside the root element. That is an error when parsing a
    /// DOCUMENT, but is allowed when parsing CONTENT.
    fn check_top_level_content(&mut self, at: usize) {
        match (self.open_elements.is_empty(), self.is_document, self.has_root) {
            (false, ..) => {}
            (_, false, _) => self.has_top_level_text = true,
            (.., true) => self.record_fatal_error(at, "Extra content at the end of the document"),
            (.., false) => self.record_fatal_error(at, "Start tag expected, '<' not found"),
        }
    }

    fn handle_start_tag(&mut self, element: &BytesStart<'_>, at: usize, tag: &'t str) -> PgResult<()> {
        let (name, end, node) = (leading_name(tag), at + 1 + tag.len(), self.nodes.len());
        if self.has_root {
            self.check_top_level_content(at);
        }
        if !is_name(name) || name.len() != element.name().0.len() {
            self.record_fatal_error(at + 1, "StartTag: invalid element name");
        } else if self.builds_tree && self.open_elements.len() > MAX_DEPTH {
            self.record_fatal_error(at, &format!("Excessive depth in document: {MAX_DEPTH}"));
        }
        self.has_root = true;
        self.push_node(Kind::Element, name, "")?;
        self.open_elements.push((name, at, node));
        // The library's own check for duplicate attribute names takes quadratic time.
        let mut names = HashSet::new();
        for attribute in element.attributes().with_checks(false) {
            let Some(attribute) = attribute.ok().filter(|one| is_name(one.key.0) && !one.value.contains('<'))
            else {
                self.record_fatal_error(end, "attributes construct error");
                break;
            };
            let key = attribute.key.0;
            if !names.insert(key) {
                self.record_error(end, &format!("Attribute {key} redefined"));
            }
            let mut value = String::new();
            self.expand_references(&attribute.value.replace(is_space, " "), at, 0, &mut value)?;
            match key.split_once(':').unwrap_or((key, "")) {
                ("xmlns", prefix) if self.builds_tree => self.declare_namespace(prefix, &value, end)?,
                _ => self.push_node(Kind::Attribute, key, &value)?,
            }
        }
        (node..self.nodes.len()).for_each(|named| self.resolve_namespace_prefix(named, end));
        Ok(())
    }

    fn declare_namespace(&mut self, prefix: &str, uri: &str, at: usize) -> PgResult<()> {
        if uri.contains(['<', '>', ' ', '"', '{', '}', '|', '\\', '^', '`']) {
            self.record_error(at, &format!("xmlns: '{uri}' is not a valid URI"));
        } else if prefix.is_empty()
            && !uri.is_empty()
            && !uri.contains(':')
            && self.warnings.len() < MAX_ERRORS
        {
            self.warnings.push(self.format_with_location(at, &format!("xmlns: URI {uri} is not absolute")));
        }
        self.namespaces_by_prefix.entry(prefix.into()).or_default().push(self.nodes.len());
        self.push_node(Kind::Namespace, prefix, uri)
    }

    fn resolve_namespace_prefix(&mut self, named: usize, at: usize) {
        let node = &self.nodes[named];
        let (prefix, local) = node.name.split_once(':').unwrap_or(("", ""));
        match self.namespaces_by_prefix.get(prefix).and_then(|declared| declared.last()) {
            Some(declared) if node.kind == Kind::Element || !prefix.is_empty() => {
                self.nodes[named].namespace_node_index = *declared
            }
            None if !prefix.is_empty() => {
                self.record_error(at, &format!("Namespace prefix {prefix} on {local} is not defined"))
            }
            _ => {}
        }
    }

    fn handle_end_tag(&mut self, name: &str, at: usize) {
        let Some((opened, start, node)) = self.open_elements.pop() else {
            return self.record_fatal_error(at, "chunk is not well balanced");
        };
        if opened != name {
            self.record_error(
                at,
                &format!(
                    "Opening and ending tag mismatch: {opened} line {} and {name}",
                    self.line_number(start)
                ),
            );
        }
        if self.builds_tree {
            self.nodes[node].subtree_end = self.nodes.len();
            for own in self.nodes[node + 1..].iter().take_while(|own| !own.is_child_node()) {
                self.namespaces_by_prefix
                    .get_mut(&own.name)
                    .filter(|_| own.kind == Kind::Namespace)
                    .map(Vec::pop);
            }
        }
    }

    /// Appends a text with its character and entity references expanded. External entities expand to nothing.
    fn expand_references(
        &mut self,
        raw: &str,
        mut at: usize,
        depth: usize,
        out: &mut String,
    ) -> PgResult<()> {
        let mut parts = raw.split('&');
        out.extend(parts.next().inspect(|head| at += head.len()));
        for part in parts {
            let Some((name, rest)) = part.split_once(';').filter(|_| !self.is_stopped) else {
                let name = leading_name(part);
                let flaw =
                    if name.is_empty() { "xmlParseEntityRef: no name" } else { "EntityRef: expecting ';'" };
                self.record_error(at + 1 + name.len(), flaw);
                break;
            };
            let (behind, known) = (at + name.len() + 2, quick_xml::escape::resolve_xml_entity(name));
            match (BytesRef::new(name).resolve_char_ref(), &self.entities) {
                _ if known.is_some() => out.extend(known),
                (Ok(Some(c)), _) if is_xml_char(c) => out.push(c),
                (Ok(None), Some(entities)) if is_name(name) => {
                    let value = entities.get(name).copied().filter(|_| self.builds_tree).unwrap_or("");
                    if value.contains('<') {
                        return Err(PgError::unsupported("XPath over an entity that contains markup"));
                    } else if depth > MAX_ENTITY_DEPTH || value.len() > self.expansion_budget_bytes {
                        self.record_fatal_error(behind, "Detected an entity reference loop");
                    } else {
                        self.expansion_budget_bytes -= value.len();
                        self.expand_references(value, at, depth + 1, out)?;
                    }
                }
                (Ok(None), _) => self.record_error(behind, &format!("Entity '{name}' not defined")),
                _ => self.record_error(behind, "xmlParseCharRef: invalid xmlChar value"),
            }
            crate::limits::push_text(out, rest)?;
            at += part.len() + 1;
        }
        Ok(())
    }

    fn push_node(&mut self, kind: Kind, name: &str, value: &str) -> PgResult<()> {
        let (parent, subtree_end) =
            (self.open_elements.last().map_or(0, |open| open.2), self.nodes.len() + 1);
        match self.nodes.last_mut() {
            _ if !self.builds_tree || kind == Kind::Text && value.is_empty() => {}
            Some(last)
                if matches!(kind, Kind::Text | Kind::CData) && (last.kind, last.parent) == (kind, parent) =>
            {
                crate::limits::push_text(&mut last.value, value)?;
            }
            _ => {
                crate::memory::reserve_for_growth(&self.nodes, self.nodes.capacity(), 1)?;
                self.nodes.push(Node {
                    kind,
                    name: name.into(),
                    value: value.into(),
                    parent,
                    subtree_end,
                    namespace_node_index: 0,
                });
            }
        }
        Ok(())
    }

    fn record_error(&mut self, at: usize, message: &str) {
        if !self.is_stopped {
            self.errors.push(self.format_with_location(at, message));
            self.is_stopped = self.errors.len() == MAX_ERRORS;
        }
    }

    fn record_fatal_error(&mut self, at: usize, message: &str) {
        self.record_error(at, message);
        self.is_stopped = true;
    }

    fn line_number(&self, at: usize) -> usize {
        1 + self.text.bytes().take(at).filter(|byte| *byte == b'\n').count()
    }

    fn format_with_location(&self, at: usize, message: &str) -> String {
        let (before, after) = self.text.split_at(self.text.floor_char_boundary(at));
        let before: Vec<char> =
            before.chars().rev().take(ERROR_CONTEXT_CHARS).take_while(|c| *c != '\n').collect();
        let shown = before.iter().rev().copied().chain(after.chars().take_while(|c| *c != '\n'));
        let shown: String = shown.take(ERROR_CONTEXT_CHARS).collect();
        format!("line {}: {message}\n{shown}\n{}^", self.line_number(at), " ".repeat(before.len()))
    }
}

/// Parses the name and value of an entity declaration, `name "value"`.
fn parse_entity_declaration(declaration: &str) -> Option<(&str, &str)> {
    let (name, rest) = declaration.trim_ascii_start().split_once(is_space)?;
    let (quote, rest) =
        rest.trim_ascii_start().split_at_checked(1).filter(|(first, _)| matches!(*first, "'" | "\""))?;
    Some((name, rest.split_once(quote)?.0))
}

fn is_xml_char(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

fn is_space(c: char) -> bool {
    c.is_ascii_whitespace()
}

/// Whether a character may appear in an XML name. Any non-ASCII character counts as a letter.
pub(super) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '-' | '.' | '\u{80}'..)
}

fn leading_name(text: &str) -> &str {
    text.split(|c| !is_name_char(c)).next().unwrap_or("")
}

pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(|c| !matches!(c, '0'..='9' | '-' | '.')) && name.chars().all(is_name_char)
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_error_of_the_tokenizer_names_its_cause() {
        for (text, cause) in [("<a><!-- b", "comment not closed"), ("<!-- a -- b -->", "`--`")] {
            let errors = super::well_formedness_errors(text, false).unwrap().unwrap();
            assert!(errors.contains(cause), "{errors}");
        }
    }
}
