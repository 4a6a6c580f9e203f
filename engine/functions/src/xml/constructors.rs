//! XMLELEMENT and the related SQL/XML constructs. They have no rows in `pg_proc`, and the analyzer determines the
//! layout of their arguments.

use super::values::{escape_attribute, push_element, value_to_xml};
use super::{Declaration, concat, is_well_formed_as, parse_xml};
use crate::args::{IntoDatum, arg, builtins};
use crate::limits::push_text;
use crate::{ArrayValue, CallContext, Datum};
use redoubt_error::{PgError, PgResult, code};

/// XMLELEMENT. The arguments are the element's name, an array of attribute names, the attribute values, and the
/// content.
fn xml_element(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (name, attributes): (&str, &ArrayValue) = (arg(args, 0)?, arg(args, 1)?);
    let (mut out, mut is_empty) = (format!("<{name}"), true);
    for (at, value) in args.iter().enumerate().skip(2).filter(|(_, value)| !value.is_null()) {
        let attribute = attributes.elems.get(at - 2);
        let mut text = value_to_xml(value, ctx.arg_type(at)?, attribute.is_none(), ctx.env)?;
        if let Some(attribute) = attribute {
            let in_ascii =
                |c: char| if c.is_ascii() { c.to_string() } else { format!("&#x{:X};", u32::from(c)) };
            text = format!(
                " {}=\"{}\"",
                attribute.as_str()?,
                String::from_iter(escape_attribute(&text).chars().map(in_ascii))
            );
        } else if std::mem::take(&mut is_empty) {
            out.push('>');
        }
        push_text(&mut out, &text)?;
    }
    if is_empty { out + "/>" } else { out + "</" + name + ">" }.into_datum()
}

/// XMLFOREST. The arguments are an array of names, followed by the values.
fn xml_forest(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let mut out = String::new();
    for (name, at) in arg::<&ArrayValue>(args, 0)?.elems.iter().zip(1..) {
        if let Some(value) = arg(args, at)? {
            push_element(&mut out, name.as_str()?, value, ctx.arg_type(at)?, ctx.env)?;
        }
    }
    (!out.is_empty()).then_some(out).into_datum()
}

fn xml_pi(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let refuse = |code, why: &str| {
        Err(PgError::new(code, "invalid XML processing instruction")
            .detail(format!("XML processing instruction {why}.")))
    };
    let target: &str = arg(args, 0)?;
    match args.get(1) {
        _ if target.eq_ignore_ascii_case("xml") => {
            refuse(code::SYNTAX_ERROR, &format!("target name cannot be \"{target}\""))
        }
        None => format!("<?{target}?>").into_datum(),
        Some(Datum::Null) => Ok(Datum::Null),
        Some(text) if text.as_str()?.contains("?>") => {
            refuse(code::INVALID_XML_PROCESSING_INSTRUCTION, "cannot contain \"?>\"")
        }
        Some(text) => format!("<?{target} {}?>", text.as_str()?.trim_start_matches(' ')).into_datum(),
    }
}

/// Implements XMLROOT, which sets the version and the `standalone` property in a value's XML declaration. Without a
/// third argument, `standalone` is left unchanged.
fn xml_root(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some((old, body)) = arg::<Option<&str>>(args, 0)?.map(Declaration::split_declaration_and_body) else {
        return Ok(Datum::Null);
    };
    let version = arg::<Option<&str>>(args, 1)?.map(String::from);
    let standalone = if args.len() > 2 { arg(args, 2)? } else { old.standalone };
    (Declaration { version, standalone }.to_text() + body).into_datum()
}

/// XMLSERIALIZE. The arguments are the value, whether it must be a document, the result's type and modifier, and an
/// extra one if INDENT is given.
fn serialize(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, is_document): (&str, bool) = (arg(args, 0)?, arg(args, 1)?);
    if is_document && !is_well_formed_as::<true>(text)? {
        return Err(PgError::new(code::NOT_AN_XML_DOCUMENT, "not an XML document"));
    }
    if args.len() > 4 {
        super::indent::indent_xml(text, is_document).into_datum()
    } else {
        Ok(args[0].clone())
    }
}

builtins! {
    "xmlconcat" = concat;
    "xmlelement" = xml_element;
    "xmlforest" = xml_forest;
    "xmlisdocument" = is_well_formed_as::<true>: 1;
    "xmlparse" = parse_xml: 2;
    "xmlpi" = xml_pi;
    "xmlroot" = xml_root;
    "xmlserialize" = serialize;
}
