//! Mapping of SQL identifiers and values to XML.

use crate::limits::push_text;
use crate::{Datum, Env, Oid, io, types};
use redoubt_error::{PgError, PgResult, code};

const BASE64_LINE_BYTES: usize = 54;

/// Maps an SQL identifier to an XML name. `fully` also escapes colons and a leading `xml`, as required for column
/// names.
pub fn identifier_to_name(identifier: &str, fully: bool) -> String {
    let is_reserved = fully && identifier.get(..3).is_some_and(|head| head.eq_ignore_ascii_case("xml"));
    let each = identifier.char_indices().map(|(at, c)| {
        let stays = match c {
            ':' => at > 0 && !fully,
            '_' => !identifier[at..].starts_with("_x"),
            _ if at == 0 => c.is_alphabetic() && !is_reserved,
            _ => c.is_alphanumeric() || matches!(c, '.' | '-'),
        };
        if stays { c.to_string() } else { format!("_x{:04X}_", u32::from(c)) }
    });
    each.collect()
}

/// The inverse of [`identifier_to_name`].
pub fn name_to_identifier(mut name: &str) -> String {
    let mut out = String::new();
    while let Some((head, (digits, rest))) =
        name.split_once("_x").and_then(|(head, rest)| Some((head, rest.split_once('_')?)))
    {
        out.extend(head.chars().chain(u32::from_str_radix(digits, 16).ok().and_then(char::from_u32)));
        name = rest;
    }
    out + name
}

pub(super) fn escape_text(text: &str) -> String {
    quick_xml::escape::partial_escape(text).replace("&#13;", "&#x0d;")
}

/// Escapes a text for use as a double-quoted attribute value.
pub fn escape_attribute(text: &str) -> String {
    let escaped = quick_xml::escape::partial_escape(text).replace('"', "&quot;");
    escaped.replace('\n', "&#10;").replace('\t', "&#9;")
}

/// Appends `<name>value</name>`.
///
/// # Errors
/// `22008` for infinite dates. Also fails if an output function fails.
pub fn push_element(
    out: &mut String,
    name: &str,
    value: &Datum,
    type_oid: Oid,
    env: &dyn Env,
) -> PgResult<()> {
    ["<", name, ">", &value_to_xml(value, type_oid, true, env)?, "</", name, ">"]
        .iter()
        .try_for_each(|part| push_text(out, part))
}

/// Formats a value in its XML Schema representation.
pub(super) fn value_to_xml(
    value: &Datum,
    mut type_oid: Oid,
    escaped: bool,
    env: &dyn Env,
) -> PgResult<String> {
    while let Some(domain) = env.type_info(type_oid)?.filter(|info| info.typtype == 'd') {
        type_oid = domain.basetype;
    }
    Ok(match value {
        Datum::Array(array) => {
            let mut out = String::new();
            for element in array.elems.iter().filter(|element| !element.is_null()) {
                push_element(&mut out, "element", element, array.elem_type, env)?;
            }
            out
        }
        Datum::Bool(value) => value.to_string(),
        Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_) => {
            let text = crate::json::build::datetime_text(value, env)?;
            if text.ends_with("infinity") {
                let what = if type_oid == types::DATE { "date" } else { "timestamp" };
                let error = PgError::new(code::DATETIME_FIELD_OVERFLOW, format!("{what} out of range"));
                return Err(error.detail(format!("XML does not support infinite {what} values.")));
            }
            text
        }
        Datum::Bytea(bytes) if type_oid == types::BYTEA => match &*env.text_parameter("xmlbinary")? {
            "hex" => crate::bytea::encoding::encode(bytes, "hex")?.to_ascii_uppercase(),
            name => {
                let lines =
                    bytes.chunks(BASE64_LINE_BYTES).map(|line| crate::bytea::encoding::encode(line, name));
                lines.collect::<PgResult<Vec<_>>>()?.join("\r\n")
            }
        },
        _ if escaped && type_oid != types::XML => escape_text(&io::output_string(value, type_oid, env)?),
        _ => io::output_string(value, type_oid, env)?,
    })
}
