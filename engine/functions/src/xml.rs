//! `xml`: the text itself, once it has been found well-formed. No entity is expanded and nothing outside is read.

use crate::args::builtins;
use crate::io::TypeIo;
use crate::io::binary::client_text;
use crate::{CallContext, Datum, Env};
use quick_xml::Reader;
use quick_xml::events::{BytesRef, BytesStart, Event};
use redoubt_error::{PgError, PgResult, code};
use rustc_hash::FxHashSet;

pub(crate) static XML_IO: TypeIo = TypeIo {
    input: |text, _, env| input(text, env),
    output,
    recv: |bytes, _, env| input(client_text(bytes)?, env),
    send: output,
};

/// Why a text is not well-formed.
type Flaw = Box<dyn std::error::Error>;

fn wants_document(env: &dyn Env) -> bool {
    env.text_parameter("xmloption").is_ok_and(|option| &*option == "document")
}

fn input(text: &str, env: &dyn Env) -> PgResult<Datum> {
    let is_document = wants_document(env);
    let Err(flaw) = check(text, is_document) else { return Ok(Datum::text(text)) };
    let error = match is_document {
        true => PgError::new(code::INVALID_XML_DOCUMENT, "invalid XML document"),
        false => PgError::new(code::INVALID_XML_CONTENT, "invalid XML content"),
    };
    Err(error.detail(flaw.to_string()))
}

fn output(datum: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let (declaration, body) = Declaration::split(datum.as_str()?);
    let head = declaration.written();
    let body = if head.is_empty() { body.strip_prefix('\n').unwrap_or(body) } else { body };
    out.extend(head.bytes().chain(body.bytes()));
    Ok(())
}

/// What is kept of `<?xml ...?>`: the encoding is the connection's.
#[derive(Default)]
struct Declaration {
    version: Option<String>,
    standalone: Option<bool>,
}

impl Declaration {
    fn split(text: &str) -> (Declaration, &str) {
        let (Ok(Event::Decl(found)), Some((_, body))) =
            (Reader::from_str(text).read_event(), text.split_once("?>"))
        else {
            return (Declaration::default(), text);
        };
        let version = found.version().ok().map(|version| String::from_utf8_lossy(&version).into_owned());
        let standalone = found.standalone().and_then(Result::ok).map(|value| *value == *b"yes");
        (Declaration { version, standalone }, body)
    }

    /// Nothing, if it says only what is assumed.
    fn written(&self) -> String {
        let version = self.version.as_deref().unwrap_or("1.0");
        match self.standalone {
            None if version == "1.0" => String::new(),
            None => format!("<?xml version=\"{version}\"?>"),
            Some(alone) => {
                format!("<?xml version=\"{version}\" standalone=\"{}\"?>", if alone { "yes" } else { "no" })
            }
        }
    }
}

fn require(holds: bool, flaw: &str) -> Result<(), Flaw> {
    if holds { Ok(()) } else { Err(flaw.into()) }
}

/// Content may have text and any number of elements at its top, unless it has a document type.
fn check(text: &str, is_document: bool) -> Result<(), Flaw> {
    require(text.chars().all(is_allowed), "a character is not allowed in XML")?;
    let mut reader = Reader::from_str(text);
    reader.config_mut().enable_all_checks(true);
    reader.config_mut().expand_empty_elements = true;
    let (mut depth, mut roots, mut has_loose_text, mut has_type) = (0_usize, 0, false, false);
    for count in 0.. {
        match reader.read_event()? {
            Event::Start(element) => {
                check_element(&element, has_type)?;
                roots += usize::from(depth == 0);
                depth += 1;
            }
            Event::End(_) => depth = depth.saturating_sub(1),
            Event::Text(text) => {
                require(memchr::memmem::find(&text, b"]]>").is_none(), "\"]]>\" is not allowed in content")?;
                has_loose_text |= depth == 0 && !text.trim_ascii().is_empty();
            }
            Event::GeneralRef(reference) => {
                check_reference(&reference, has_type)?;
                has_loose_text |= depth == 0;
            }
            Event::CData(_) => has_loose_text |= depth == 0,
            Event::Decl(declaration) => {
                require(count == 0, "the XML declaration must come first")?;
                declaration.version()?;
                let standalone = declaration.standalone().transpose()?;
                require(
                    matches!(standalone.as_deref(), None | Some(b"yes" | b"no")),
                    "standalone must be yes or no",
                )?;
            }
            Event::PI(instruction) => require(
                is_name(instruction.target()) && !instruction.target().eq_ignore_ascii_case(b"xml"),
                "invalid target of a processing instruction",
            )?,
            Event::DocType(_) => {
                require(roots == 0 && !std::mem::replace(&mut has_type, true), "misplaced document type")?
            }
            Event::Comment(_) | Event::Empty(_) => {}
            Event::Eof => break,
        }
    }
    require(depth == 0, "an element is not closed")?;
    require(
        !(is_document || has_type) || roots == 1 && !has_loose_text,
        "a document has one element and no text around it",
    )
}

fn check_element(element: &BytesStart<'_>, has_type: bool) -> Result<(), Flaw> {
    require(is_name(element.name().0), "invalid element name")?;
    // The library's own test for repeated names takes quadratic time.
    let mut names = FxHashSet::default();
    for attribute in element.attributes().with_checks(false) {
        let attribute = attribute?;
        require(
            is_name(attribute.key.0) && names.insert(attribute.key.0),
            "invalid or repeated attribute name",
        )?;
        require(!attribute.value.contains(&b'<'), "\"<\" is not allowed in an attribute")?;
        for rest in str::from_utf8(&attribute.value)?.split('&').skip(1) {
            check_reference(
                &BytesRef::new(rest.split_once(';').ok_or("a reference does not end")?.0),
                has_type,
            )?;
        }
    }
    Ok(())
}

/// A document type may declare any entity.
fn check_reference(reference: &BytesRef<'_>, has_type: bool) -> Result<(), Flaw> {
    match reference.resolve_char_ref()? {
        Some(c) => require(is_allowed(c), "a character is not allowed in XML"),
        None => require(
            matches!(&**reference, b"lt" | b"gt" | b"amp" | b"apos" | b"quot")
                || has_type && is_name(reference),
            "an entity is not defined",
        ),
    }
}

fn is_allowed(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

/// Any character beyond ASCII counts as a letter.
fn is_name(name: &[u8]) -> bool {
    let starts = |byte: &u8| byte.is_ascii_alphabetic() || matches!(byte, b'_' | b':' | 0x80..);
    name.first().is_some_and(starts)
        && name.iter().all(|byte| starts(byte) || matches!(byte, b'0'..=b'9' | b'-' | b'.'))
}

fn from_text(ctx: &CallContext<'_>, text: &str) -> PgResult<Datum> {
    input(text, ctx.env)
}

fn is_well_formed(ctx: &CallContext<'_>, text: &str) -> bool {
    check(text, wants_document(ctx.env)).is_ok()
}

fn is_well_formed_as<const DOCUMENT: bool>(text: &str) -> bool {
    check(text, DOCUMENT).is_ok()
}

fn comment(text: &str) -> PgResult<String> {
    if text.contains("--") || text.ends_with('-') {
        return Err(PgError::new(code::INVALID_XML_COMMENT, "invalid XML comment"));
    }
    Ok(format!("<!--{text}-->"))
}

/// The declaration of the result says what both say.
fn concat(a: Option<&str>, b: Option<&str>) -> PgResult<Option<String>> {
    let (Some(a), Some(b)) = (a, b) else { return Ok(a.or(b).map(String::from)) };
    crate::text::check_allocation(a.len() + b.len() + 4)?;
    let ((first, a), (second, b)) = (Declaration::split(a), Declaration::split(b));
    let both = Declaration {
        version: first.version.filter(|version| second.version.as_ref() == Some(version)),
        standalone: first.standalone.zip(second.standalone).map(|(a, b)| a && b),
    };
    Ok(Some(both.written() + a + b))
}

builtins! {
    "texttoxml" = from_text: (ctx, 1);
    "xmltotext" = Datum::clone: 1;
    "xml_is_well_formed" = is_well_formed: (ctx, 1);
    "xml_is_well_formed_content" = is_well_formed_as::<false>: 1;
    "xml_is_well_formed_document" = is_well_formed_as::<true>: 1;
    "xmlcomment" = comment: 1;
    "xmlconcat2" = concat: 2;
}
