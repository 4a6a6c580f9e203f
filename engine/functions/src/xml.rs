//! The type `xml`, which stores its input text after checking that it is well-formed. External entities and other
//! outside resources are never read.

pub(crate) mod constructors;
mod indent;
mod parse;
pub(crate) mod query;
mod tree;
mod values;
mod xpath;

pub use query::ARGS_PER_XMLTABLE_COLUMN;
pub use values::{escape_attribute, identifier_to_name, name_to_identifier, push_element};

use crate::args::{IntoDatum, builtins};
use crate::io::TypeIo;
use crate::io::binary::validate_client_text;
use crate::{CallContext, Datum, Env};
use quick_xml::Reader;
use quick_xml::events::Event;
use redoubt_error::{PgError, PgResult, code};

pub(crate) static XML_IO: TypeIo = TypeIo {
    input: |text, _, env| input(text, env),
    output,
    recv: |bytes, _, env| input(validate_client_text(bytes)?, env),
    send: output,
};

fn xmloption_is_document(env: &dyn Env) -> bool {
    env.text_parameter("xmloption").is_ok_and(|option| &*option == "document")
}

fn input(text: &str, env: &dyn Env) -> PgResult<Datum> {
    parse_xml(text, xmloption_is_document(env))
}

fn parse_xml(text: &str, is_document: bool) -> PgResult<Datum> {
    let Some(flaws) = parse::well_formedness_errors(text, is_document)? else { return Ok(Datum::text(text)) };
    let error = match is_document {
        true => PgError::new(code::INVALID_XML_DOCUMENT, "invalid XML document"),
        false if flaws.lines().next().is_some_and(|first| first.ends_with(parse::BAD_DECLARATION_MSG)) => {
            PgError::new(
                code::INVALID_XML_CONTENT,
                format!("invalid XML content: {}", parse::BAD_DECLARATION_MSG),
            )
        }
        false => PgError::new(code::INVALID_XML_CONTENT, "invalid XML content"),
    };
    Err(error.detail(flaws))
}

fn output(datum: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let (declaration, body) = Declaration::split_declaration_and_body(datum.as_str()?);
    let head = declaration.to_text();
    let body = if head.is_empty() { body.strip_prefix('\n').unwrap_or(body) } else { body };
    out.extend(head.bytes().chain(body.bytes()));
    Ok(())
}

/// The retained parts of an XML declaration, `<?xml ...?>`. Its encoding is dropped, because the connection determines
/// that.
#[derive(Default)]
struct Declaration {
    version: Option<String>,
    standalone: Option<bool>,
}

impl Declaration {
    fn split_declaration_and_body(text: &str) -> (Declaration, &str) {
        let (Ok(Event::Decl(found)), Some((_, body))) =
            (Reader::from_str(text).read_event(), text.split_once("?>"))
        else {
            return (Declaration::default(), text);
        };
        let version = found.version().ok().map(String::from);
        let standalone = found.standalone().and_then(Result::ok).map(|value| value == "yes");
        (Declaration { version, standalone }, body)
    }

    /// Formats the declaration, or returns an empty string if it has only default values.
    fn to_text(&self) -> String {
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

fn from_text(ctx: &CallContext<'_>, text: &str) -> PgResult<Datum> {
    input(text, ctx.env)
}

fn is_well_formed(ctx: &CallContext<'_>, text: &str) -> PgResult<bool> {
    Ok(parse::well_formedness_errors(text, xmloption_is_document(ctx.env))?.is_none())
}

fn is_well_formed_as<const DOCUMENT: bool>(text: &str) -> PgResult<bool> {
    Ok(parse::well_formedness_errors(text, DOCUMENT)?.is_none())
}

fn xml_comment(text: &str) -> PgResult<String> {
    if text.contains("--") || text.ends_with('-') {
        return Err(PgError::new(code::INVALID_XML_COMMENT, "invalid XML comment"));
    }
    Ok(format!("<!--{text}-->"))
}

/// `xmlconcat`. The result's declaration contains only what the declarations of all parts agree on.
fn concat(_: &CallContext<'_>, parts: &[Datum]) -> PgResult<Datum> {
    let (mut common, mut all) = (None::<Declaration>, String::new());
    for part in parts.iter().filter(|part| !part.is_null()) {
        let (mut own, body) = Declaration::split_declaration_and_body(part.as_str()?);
        if let Some(common) = common {
            own.version.take_if(|version| common.version.as_ref() != Some(version));
            own.standalone = own.standalone.zip(common.standalone).map(|(a, b)| a && b);
        }
        common = Some(own);
        crate::limits::push_text(&mut all, body)?;
    }
    common.map(|common| common.to_text() + &all).into_datum()
}

fn xml_text(text: &str) -> String {
    quick_xml::escape::partial_escape(text).replace('"', "&quot;")
}

builtins! {
    "xmltext" = xml_text: 1;
    "texttoxml" = from_text: (ctx, 1);
    "xmltotext" = Datum::clone: 1;
    "xml_is_well_formed" = is_well_formed: (ctx, 1);
    "xml_is_well_formed_content" = is_well_formed_as::<false>: 1;
    "xml_is_well_formed_document" = is_well_formed_as::<true>: 1;
    "xmlcomment" = xml_comment: 1;
    "xmlconcat2" = concat;
}
