//! What GML and KML need of XML. Nothing outside the text is read, and no declared entity is expanded.

use crate::model::{Coord, Dims, MAX_DEPTH};
use quick_xml::NsReader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::{NamespaceResolver, QName, ResolveResult};
use redoubt_error::PgResult;
use redoubt_functions::memory;

const XLINK: &str = "http://www.w3.org/1999/xlink";

/// An element. Names are without their prefixes.
#[derive(Default)]
pub(super) struct Element {
    /// Empty if it belongs to another vocabulary.
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
    attributes: Vec<(String, String)>,
}

impl Element {
    /// The root of a document that is well-formed and not too deep. Undeclared prefixes count as those of `namespace`.
    pub(super) fn read(text: &str, namespace: &str) -> Option<Element> {
        let (mut reader, mut open) = (NsReader::from_str(text), vec![Element::default()]);
        reader.config_mut().expand_empty_elements = true;
        loop {
            match reader.read_resolved_event().ok()? {
                (_, Event::Start(_)) if open.len() > MAX_DEPTH => return None,
                (ResolveResult::Bound(other), Event::Start(_))
                    if !other.0.starts_with(namespace.as_bytes()) =>
                {
                    open.push(Element::default())
                }
                (_, Event::Start(start)) => open.push(Element::of(&start, reader.resolver(), namespace)?),
                (_, Event::End(_)) => {
                    let closed = open.pop()?;
                    open.last_mut()?.children.push(closed);
                }
                (_, Event::Text(text)) => open.last_mut()?.text += &text.decode().ok()?,
                (_, Event::CData(text)) => open.last_mut()?.text += &text.decode().ok()?,
                (_, Event::GeneralRef(name)) => open
                    .last_mut()?
                    .text
                    .push(name.resolve_char_ref().ok()?.unwrap_or(char::REPLACEMENT_CHARACTER)),
                (_, Event::Eof) => {
                    let mut top = open.pop()?;
                    return top.children.pop().filter(|_| {
                        open.is_empty() && top.children.is_empty() && top.text.trim().is_empty()
                    });
                }
                _ => {}
            }
        }
    }

    /// Attributes of other vocabularies are left out, except for links.
    fn of(start: &BytesStart<'_>, resolver: &NamespaceResolver, namespace: &str) -> Option<Element> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let is_foreign = |name: QName<'_>| match resolver.resolve_attribute(name).0 {
            ResolveResult::Bound(own) => {
                ![namespace, XLINK].iter().any(|known| own.0.starts_with(known.as_bytes()))
            }
            _ => false,
        };
        let attributes = start
            .attributes()
            .with_checks(false)
            .filter(|one| !one.as_ref().is_ok_and(|one| is_foreign(one.key)))
            .map(|one| {
                let one = one.ok()?;
                Some((text(one.key.local_name().as_ref()), unescape(&text(&one.value)).ok()?.into_owned()))
            })
            .collect::<Option<_>>()?;
        Some(Element { name: text(start.local_name().as_ref()), attributes, ..Element::default() })
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub(super) fn children_named(&self, names: &[&str]) -> Vec<&Element> {
        self.children.iter().filter(|child| names.contains(&&*child.name)).collect()
    }
}

/// Two or three numbers.
pub(super) fn position<'a>(words: impl IntoIterator<Item = &'a str>) -> Option<(Coord, Dims)> {
    let number = |word: &str| word.trim().parse().ok().filter(|value: &f64| value.is_finite());
    match words.into_iter().map(number).collect::<Option<Vec<_>>>()?[..] {
        [x, y] => Some((Coord::xy(x, y), Dims::XY)),
        [x, y, z] => Some((Coord { x, y, z, m: 0.0 }, Dims::XYZ)),
        _ => None,
    }
}

/// Positions as in `1,2 3,4`.
pub(super) fn tuples(text: &str) -> Option<Vec<(Coord, Dims)>> {
    let tight = Vec::from_iter(text.split(',').map(str::trim)).join(",");
    tight.split_whitespace().map(|tuple| position(tuple.split(','))).collect()
}

/// Writes elements under one prefix.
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

    /// Elements within each other, with attributes on the first.
    pub(super) fn nest(
        &mut self,
        names: &[&str],
        attributes: &str,
        content: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        memory::claim(2 * names.len() * self.prefix.len() + attributes.len())?;
        for (at, name) in names.iter().enumerate() {
            self.out.extend(["<", &self.prefix, name, if at == 0 { attributes } else { "" }, ">"]);
        }
        content(self)?;
        for name in names.iter().rev() {
            self.out.extend(["</", &self.prefix, name, ">"]);
        }
        Ok(())
    }

    pub(super) fn empty(&mut self, name: &str, attributes: &str) {
        self.out.extend(["<", &self.prefix, name, attributes, "/>"]);
    }

    /// Positions without M, with `separator` between ordinates.
    pub(super) fn positions(
        &mut self,
        path: impl IntoIterator<Item = Coord>,
        dims: Dims,
        separator: &str,
        decimals: i32,
    ) -> PgResult<()> {
        let before = self.out.len();
        super::number::separated(&mut self.out, path, " ", |out, at| {
            super::number::push_all(out, at.ordinates(Dims { m: false, ..dims }), separator, decimals)
        });
        memory::claim(self.out.len() - before)
    }
}
