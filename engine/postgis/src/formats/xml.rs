//! The subset of XML that GML and KML need. External resources are never read, and declared entities are not expanded.

use crate::calls::{count_steps_and_check_interrupts, interruptible};
use crate::model::{Coord, Dims, MAX_NESTING_DEPTH};
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::{PrefixDeclaration, QName};
use redoubt_error::PgResult;
use redoubt_functions::memory;
use std::collections::HashMap;

const XLINK_NAMESPACE: &str = "http://www.w3.org/1999/xlink";

/// An XML element. Element and attribute names are stored without their namespace prefixes.
#[derive(Default)]
pub(super) struct Element {
    /// The element's local name. Empty if the element belongs to a different namespace.
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
    attributes: Vec<(String, String)>,
}

impl Element {
    /// Parses a document and returns its root, or `None` if it is malformed or nested too deeply. Undeclared prefixes
    /// are treated as belonging to `namespace`.
    pub(super) fn read(text: &str, namespace: &str) -> Option<Element> {
        let (mut reader, mut open) = (Reader::from_str(text), vec![Element::default()]);
        let mut prefixes = NamespaceScopes::default();
        reader.config_mut().expand_empty_elements = true;
        loop {
            count_steps_and_check_interrupts(1);
            match reader.read_event().ok()? {
                Event::Start(_) if open.len() > MAX_NESTING_DEPTH => return None,
                Event::Start(start) => {
                    prefixes.open_element(&start, namespace)?;
                    open.push(match prefixes.namespace_kind(start.name()) {
                        NamespaceKind::Expected => Element::from_start_tag(&start, &prefixes)?,
                        _ => Element::default(),
                    });
                }
                Event::End(_) => {
                    prefixes.close_element();
                    let closed = open.pop()?;
                    open.last_mut()?.children.push(closed);
                }
                Event::Text(text) => open.last_mut()?.text += &text,
                Event::CData(text) => open.last_mut()?.text += &text,
                Event::GeneralRef(name) => open
                    .last_mut()?
                    .text
                    .push(name.resolve_char_ref().ok()?.unwrap_or(char::REPLACEMENT_CHARACTER)),
                Event::Eof => {
                    let mut top = open.pop()?;
                    return top.children.pop().filter(|_| {
                        open.is_empty() && top.children.is_empty() && top.text.trim().is_empty()
                    });
                }
                _ => {}
            }
        }
    }

    /// Builds an element from its start tag. Attributes from other namespaces are omitted, except for XLink attributes.
    fn from_start_tag(start: &BytesStart<'_>, prefixes: &NamespaceScopes) -> Option<Element> {
        let is_foreign = |name: QName<'_>| {
            name.prefix().is_some() && prefixes.namespace_kind(name) == NamespaceKind::Foreign
        };
        let attributes = interruptible(start.attributes().with_checks(false))
            .filter(|one| !one.as_ref().is_ok_and(|one| is_foreign(one.key)))
            .map(|one| {
                let one = one.ok()?;
                Some((one.key.local_name().into_inner().into(), unescape(&one.value).ok()?.into_owned()))
            })
            .collect::<Option<_>>()?;
        Some(Element { name: start.local_name().into_inner().into(), attributes, ..Element::default() })
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        let (_, value) = interruptible(&self.attributes).find(|(key, _)| key == name)?;
        count_steps_and_check_interrupts(value.len());
        Some(value)
    }

    pub(super) fn children_named(&self, names: &[&str]) -> Vec<&Element> {
        interruptible(&self.children).filter(|child| names.contains(&&*child.name)).collect()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum NamespaceKind {
    Expected,
    XLink,
    Foreign,
}

/// The namespace declarations that are in scope. `quick_xml`'s resolver is not used because it searches all
/// declarations for each name.
#[derive(Default)]
struct NamespaceScopes {
    /// The declarations of each prefix, with the innermost one last. The default namespace has the empty prefix.
    bindings: HashMap<String, Vec<NamespaceKind>>,
    /// For each open element, the prefixes that it has declared.
    declared_prefixes: Vec<Vec<String>>,
}

impl NamespaceScopes {
    fn open_element(&mut self, start: &BytesStart<'_>, own: &str) -> Option<()> {
        let mut declared = Vec::new();
        for attribute in interruptible(start.attributes().with_checks(false)) {
            let attribute = attribute.ok()?;
            let prefix = match attribute.key.as_namespace_binding() {
                Some(PrefixDeclaration::Named(prefix)) => prefix.to_owned(),
                Some(PrefixDeclaration::Default) => String::new(),
                None => continue,
            };
            self.bindings.entry(prefix.clone()).or_default().push(match &*attribute.value {
                name if name.is_empty() || name.starts_with(own) => NamespaceKind::Expected,
                name if name.starts_with(XLINK_NAMESPACE) => NamespaceKind::XLink,
                _ => NamespaceKind::Foreign,
            });
            declared.push(prefix);
        }
        self.declared_prefixes.push(declared);
        Some(())
    }

    fn close_element(&mut self) {
        for prefix in interruptible(self.declared_prefixes.pop().unwrap_or_default()) {
            self.bindings.get_mut(&prefix).and_then(Vec::pop);
        }
    }

    fn namespace_kind(&self, name: QName<'_>) -> NamespaceKind {
        match name.prefix().map_or("", |prefix| prefix.into_inner()) {
            "xml" | "xmlns" => NamespaceKind::Foreign,
            prefix => self
                .bindings
                .get(prefix)
                .and_then(|all| all.last().copied())
                .unwrap_or(NamespaceKind::Expected),
        }
    }
}

/// Parses a position from two or three numbers.
pub(super) fn parse_position<'a>(words: impl IntoIterator<Item = &'a str>) -> Option<(Coord, Dims)> {
    let number = |word: &str| word.trim().parse().ok().filter(|value: &f64| value.is_finite());
    match words
        .into_iter()
        .take(4)
        .inspect(|word| count_steps_and_check_interrupts(word.len()))
        .map(number)
        .collect::<Option<Vec<_>>>()?[..]
    {
        [x, y] => Some((Coord::xy(x, y), Dims::XY)),
        [x, y, z] => Some((Coord { x, y, z, m: 0.0 }, Dims::XYZ)),
        _ => None,
    }
}

/// Parses a list of positions of the form `1,2 3,4`.
pub(super) fn parse_coordinate_tuples(text: &str) -> Option<Vec<(Coord, Dims)>> {
    let tight = String::from_iter(interruptible(text.split(',')).flat_map(|part| [",", part.trim()]).skip(1));
    tight.split_whitespace().map(|tuple| parse_position(tuple.split(','))).collect()
}

/// An XML writer that puts the same namespace prefix on all elements.
pub(super) struct Writer {
    pub out: String,
    prefix: String,
}

impl Writer {
    pub(super) fn new(prefix: &str) -> Writer {
        Writer {
            out: String::new(),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}:") },
        }
    }

    /// Writes nested elements with the given names around `content`. The attributes go on the outermost element.
    pub(super) fn write_nested(
        &mut self,
        names: &[&str],
        attributes: &str,
        content: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        memory::check_allocation(2 * names.len() * self.prefix.len() + attributes.len())?;
        count_steps_and_check_interrupts(self.prefix.len() + attributes.len() + 1);
        for (at, name) in names.iter().enumerate() {
            self.out.extend(["<", &self.prefix, name, if at == 0 { attributes } else { "" }, ">"]);
        }
        content(self)?;
        for name in names.iter().rev() {
            self.out.extend(["</", &self.prefix, name, ">"]);
        }
        Ok(())
    }

    pub(super) fn write_empty_element(&mut self, name: &str, attributes: &str) {
        count_steps_and_check_interrupts(self.prefix.len() + attributes.len() + 1);
        self.out.extend(["<", &self.prefix, name, attributes, "/>"]);
    }

    /// Writes positions without their M values, with `separator` between the ordinates.
    pub(super) fn write_positions(
        &mut self,
        path: impl IntoIterator<Item = Coord>,
        dims: Dims,
        separator: &str,
        decimals: i32,
    ) -> PgResult<()> {
        let before = self.out.len();
        super::number::write_separated(&mut self.out, path, " ", |out, at| {
            super::number::push_numbers(out, at.ordinates(Dims { has_m: false, ..dims }), separator, decimals)
        });
        memory::check_allocation(self.out.len() - before)
    }
}
