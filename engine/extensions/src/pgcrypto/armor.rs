//! OpenPGP's ASCII armor (RFC 4880, section 6).

use super::pgcrypto_error;
use crate::calls::{invalid_parameter_error, key_value_rows, scalar};
use crate::definition::ExtensionDefinition;
use base64::prelude::{BASE64_STANDARD, Engine};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::arg;
use redoubt_functions::{ArrayValue, Datum};

/// The number of input bytes that fill one 76-character line of Base64.
const INPUT_BYTES_PER_LINE: usize = 57;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function("armor(bytea) text", scalar!(|data: &[u8]| armor(data, "")));
    x.function(
        "armor(bytea, text[], text[]) text",
        scalar!(|data: &[u8], keys: &ArrayValue, values: &ArrayValue| armor(
            data,
            &format_headers(keys, values)?
        )),
    );
    x.function("dearmor(text) bytea", scalar!(|text: &str| dearmor(text).ok_or_else(corrupt_armor_error)));
    x.set_returning_function(
        "pgp_armor_headers(text, out key text, out value text) setof record",
        |_, args| {
            let lines = lines_between_markers(arg(args, 0)?).ok_or_else(corrupt_armor_error)?;
            let headers = lines.iter().take_while(|line| !line.is_empty()).map(|line| line.split_once(": "));
            let headers: Vec<_> = headers.collect::<Option<_>>().ok_or_else(corrupt_armor_error)?;
            key_value_rows(headers.into_iter().map(|(key, value)| (key, Some(value))))
        },
    );
}

fn corrupt_armor_error() -> PgError {
    pgcrypto_error("Corrupt ascii-armor")
}

/// Returns the checksum line, which contains the CRC-24 of `data`.
fn checksum_line(data: &[u8]) -> String {
    let shift = |crc: u32, _| (crc << 1) ^ ((crc >> 23) * 0x0186_4cfb);
    let crc = data.iter().fold(0x00b7_04ce, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), shift));
    format!("={}", BASE64_STANDARD.encode(&crc.to_be_bytes()[1..]))
}

fn armor(data: &[u8], headers: &str) -> String {
    let lines: String =
        data.chunks(INPUT_BYTES_PER_LINE).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!(
        "-----BEGIN PGP MESSAGE-----\n{headers}\n{lines}{}\n-----END PGP MESSAGE-----\n",
        checksum_line(data)
    )
}

fn format_headers(keys: &ArrayValue, values: &ArrayValue) -> PgResult<String> {
    if keys.ndim() > 1 || keys.ndim() != values.ndim() {
        return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"));
    }
    if keys.elems.len() != values.elems.len() {
        return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions"));
    }
    let line = |(key, value)| Ok(format!("{}: {}\n", header_part(key, "key")?, header_part(value, "value")?));
    keys.elems.iter().zip(&values.elems).map(line).collect()
}

fn header_part<'a>(value: &'a Datum, part: &str) -> PgResult<&'a str> {
    let forbidden = match value.as_str() {
        Err(_) => {
            return Err(PgError::new(
                code::NULL_VALUE_NOT_ALLOWED,
                format!("null value not allowed for header {part}"),
            ));
        }
        Ok(text) if !text.is_ascii() => "non-ASCII characters",
        Ok(text) if part == "key" && text.contains(": ") => "\": \"",
        Ok(text) if text.contains('\n') => "newlines",
        Ok(text) => return Ok(text),
    };
    Err(invalid_parameter_error(format!("header {part} must not contain {forbidden}")))
}

/// Returns the lines between the BEGIN and END lines.
fn lines_between_markers(text: &str) -> Option<Vec<&str>> {
    let mut lines: Vec<&str> =
        text.lines().skip_while(|line| !line.starts_with("-----BEGIN")).skip(1).collect();
    lines.truncate(lines.iter().position(|line| line.starts_with("-----END"))?);
    Some(lines)
}

fn dearmor(text: &str) -> Option<Vec<u8>> {
    let body = lines_between_markers(text)?.into_iter().skip_while(|line| !line.is_empty());
    let body: String = body.flat_map(str::split_ascii_whitespace).collect();
    let (encoded, sum) = body.split_at(body.rfind('=')?);
    BASE64_STANDARD.decode(encoded).ok().filter(|data| checksum_line(data) == sum)
}
