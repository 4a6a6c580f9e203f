//! Conversion between the database's encoding, which is always UTF8, and other encodings: for clients, COPY and the
//! `convert` functions.

mod converter;
mod recoding;
mod tables;

pub use converter::Converter;

use crate::args::builtins;
use crate::io::binary::validate_client_text;
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::sync::OnceLock;
use tables::{ByteStructure, CodeTable, CodeTableSource, ENCODINGS, EncodingInfo, code_to_bytes};

/// A PostgreSQL character encoding, identified by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(u8);

impl Encoding {
    /// The encoding of every database.
    pub const UTF8: Encoding = Encoding(6);
    const SQL_ASCII: Encoding = Encoding(0);
    const EUC_JIS_2004: Encoding = Encoding(5);
    const MULE_INTERNAL: Encoding = Encoding(7);
    const BIG5: Encoding = Encoding(36);
    const SHIFT_JIS_2004: Encoding = Encoding(41);
    /// Shift JIS. Some encodings have multibyte characters whose second byte may look like ASCII, and this one has the
    /// lowest encoding number among them.
    const SJIS: Encoding = Encoding(35);

    /// Looks up an encoding by name or alias, ignoring case and punctuation.
    pub fn from_name(name: &str) -> Option<Encoding> {
        fn normalize_name(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
        }
        let is_it = |known: &EncodingInfo| {
            known.aliases.iter().chain([&known.name]).any(|own| normalize_name(own).eq(normalize_name(name)))
        };
        ENCODINGS.iter().position(is_it).map(|number| Encoding(number as u8))
    }

    /// Looks up an encoding by its number, as stored in `pg_database.encoding`.
    pub fn from_number(number: i32) -> Option<Encoding> {
        u8::try_from(number).ok().filter(|number| usize::from(*number) < ENCODINGS.len()).map(Encoding)
    }

    /// Returns the encoding's number.
    pub fn number(self) -> i32 {
        self.0.into()
    }

    fn info(self) -> &'static EncodingInfo {
        &ENCODINGS[usize::from(self.0)]
    }

    /// Returns the encoding's canonical name.
    pub fn name(self) -> &'static str {
        self.info().name
    }

    /// Returns the maximum length of a character in bytes.
    pub fn max_char_bytes(self) -> i32 {
        self.info().max_char_bytes.into()
    }

    /// Whether text in this encoding must be converted to and from UTF8.
    #[inline]
    pub fn needs_conversion(self) -> bool {
        self != Encoding::UTF8 && self != Encoding::SQL_ASCII
    }

    /// Whether, in this encoding, a byte that looks like ASCII may be part of a multibyte character.
    pub fn embeds_ascii(self) -> bool {
        self.0 >= Encoding::SJIS.0
    }

    /// Returns `self` if text can be converted to and from this encoding.
    ///
    /// # Errors
    /// `0A000` otherwise.
    pub fn check_supported(self) -> PgResult<Encoding> {
        if matches!(self.info().table_source, CodeTableSource::Mule) {
            let message = format!("conversion between {} and UTF8 is not supported", self.name());
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        self.byte_structure().map(|_| self)
    }

    /// Returns the non-ASCII characters that this encoding writes as an ASCII byte, each paired with that ASCII
    /// character. For example, Shift JIS writes `¥` as a backslash.
    pub fn ascii_replacements(self) -> Vec<(char, char)> {
        self.info().table_source.ascii_replacements()
    }

    fn byte_structure(self) -> PgResult<ByteStructure> {
        self.info().table_source.byte_structure().ok_or_else(|| self.unsupported_error())
    }

    fn unsupported_error(self) -> PgError {
        PgError::unsupported(format!("conversion between {} and UTF8", self.name()))
    }

    fn code_table(self) -> PgResult<&'static CodeTable> {
        static TABLES: [OnceLock<Option<CodeTable>>; ENCODINGS.len()] =
            [const { OnceLock::new() }; ENCODINGS.len()];
        let table = TABLES[usize::from(self.0)].get_or_init(|| {
            crate::memory::without_memory_accounting(|| CodeTable::from_source(&self.info().table_source))
        });
        table.as_ref().ok_or_else(|| self.unsupported_error())
    }

    /// Decodes bytes in this encoding to text.
    ///
    /// # Errors
    /// `22021` for an invalid byte sequence or a zero byte; `22P05` for a code with no Unicode equivalent.
    pub fn decode(self, bytes: &[u8]) -> PgResult<Cow<'_, str>> {
        if !self.needs_conversion() {
            return validate_client_text(bytes).map(Cow::Borrowed);
        }
        let mut text = String::with_capacity(bytes.len());
        self.decode_prefix(&mut &*bytes, true, &mut text)?;
        Ok(Cow::Owned(text))
    }

    /// Decodes characters from the front of `bytes` into `text`, for an encoding that needs conversion. An incomplete
    /// character at the end is left in `bytes`, unless `are_last` is set.
    ///
    /// # Errors
    /// As [`Encoding::decode`]. The characters before the error have been consumed.
    pub fn decode_prefix(self, bytes: &mut &[u8], are_last: bool, text: &mut String) -> PgResult<()> {
        let table = self.code_table()?;
        while !bytes.is_empty() && (are_last || table.byte_structure.char_len(bytes) <= bytes.len()) {
            let rest = *bytes;
            let own = self.first_character(table.byte_structure, rest)?;
            match own {
                [ascii @ 1..=0x7F] => text.push(char::from(*ascii)),
                _ => table
                    .decode_char(own, text)
                    .ok_or_else(|| no_equivalent_error(own, self, Encoding::UTF8))?,
            }
            *bytes = &rest[own.len()..];
        }
        Ok(())
    }

    /// Returns the bytes of the first character, or an error if it is malformed.
    #[inline]
    fn first_character(self, shape: ByteStructure, bytes: &[u8]) -> PgResult<&[u8]> {
        let own = &bytes[..shape.char_len(bytes).min(bytes.len())];
        if matches!(own, [1..=0x7F]) || shape.is_well_formed(own) {
            Ok(own)
        } else {
            Err(self.invalid_bytes_error(own))
        }
    }

    #[cold]
    fn invalid_bytes_error(self, bytes: &[u8]) -> PgError {
        let message =
            format!("invalid byte sequence for encoding \"{}\": {}", self.name(), format_hex_bytes(bytes));
        PgError::new(code::CHARACTER_NOT_IN_REPERTOIRE, message)
    }

    /// Counts the characters in `bytes`, and fails if any is malformed.
    fn count_chars(self, mut bytes: &[u8]) -> PgResult<usize> {
        if !self.needs_conversion() {
            let text = validate_client_text(bytes)?;
            return Ok(if self == Encoding::SQL_ASCII { text.len() } else { text.chars().count() });
        }
        let (shape, mut count) = (self.byte_structure()?, 0);
        while !bytes.is_empty() {
            bytes = &bytes[self.first_character(shape, bytes)?.len()..];
            count += 1;
        }
        Ok(count)
    }

    /// Converts the UTF-8 in `out[start..]` to this encoding.
    ///
    /// # Errors
    /// `22P05` for a character that the encoding lacks.
    #[inline]
    pub fn encode_tail_in_place(self, out: &mut Vec<u8>, start: usize) -> PgResult<()> {
        if !self.needs_conversion() || out[start..].is_ascii() {
            return Ok(());
        }
        let text = crate::io::into_string(out.split_off(start))?;
        self.encode_prefix(&mut text.as_str(), out)
    }

    /// The bytes of a text, with `?` for each character that the encoding lacks.
    pub fn encode_lossy(self, mut text: &str) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        while self.encode_prefix(&mut text, &mut out).is_err()
            && let Some(lacking) = text.chars().next()
        {
            out.push(b'?');
            text = &text[lacking.len_utf8()..];
        }
        out
    }

    /// Encodes characters from the front of `text` into `out`. Stops with an error at the first one that the encoding
    /// lacks.
    fn encode_prefix(self, text: &mut &str, out: &mut Vec<u8>) -> PgResult<()> {
        if !self.needs_conversion() {
            out.extend_from_slice(std::mem::take(text).as_bytes());
        }
        while let Some(c) = text.chars().next() {
            let rest = *text;
            if c.is_ascii() {
                out.push(c as u8);
                *text = &rest[1..];
                continue;
            }
            let lacking = || no_equivalent_error(&rest.as_bytes()[..c.len_utf8()], Encoding::UTF8, self);
            let (code, length) = self.code_table()?.code_for_prefix(rest).ok_or_else(lacking)?;
            out.extend(code_to_bytes(code));
            *text = &rest[length..];
        }
        Ok(())
    }
}

fn format_hex_bytes(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn no_equivalent_error(bytes: &[u8], from: Encoding, to: Encoding) -> PgError {
    let message = format!(
        "character with byte sequence {} in encoding \"{}\" has no equivalent in encoding \"{}\"",
        format_hex_bytes(bytes),
        from.name(),
        to.name()
    );
    PgError::new(code::UNTRANSLATABLE_CHARACTER, message)
}

fn encoding_argument(name: &str, role: &str) -> PgResult<Encoding> {
    let invalid =
        || PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid {role}encoding name \"{name}\""));
    Encoding::from_name(name).ok_or_else(invalid)
}

fn convert_to(text: &str, name: &str) -> PgResult<Vec<u8>> {
    let (to, mut out) = (encoding_argument(name, "destination ")?, text.as_bytes().to_vec());
    Converter::new(Encoding::UTF8, to)?;
    to.encode_tail_in_place(&mut out, 0)?;
    Ok(out)
}

fn convert_from(bytes: &[u8], name: &str) -> PgResult<String> {
    let from = encoding_argument(name, "source ")?;
    Converter::new(from, Encoding::UTF8)?;
    from.decode(bytes).map(Cow::into_owned)
}

fn convert(mut bytes: &[u8], from: &str, to: &str) -> PgResult<Vec<u8>> {
    match (encoding_argument(from, "source ")?, encoding_argument(to, "destination ")?) {
        // SQL_ASCII gives bytes no meaning, so they are only validated, not converted.
        (Encoding::SQL_ASCII, other) | (other, Encoding::SQL_ASCII) => {
            other.count_chars(bytes).map(|_| bytes.to_vec())
        }
        (from, to) => {
            // Invalid bytes are reported before a character without an equivalent.
            from.count_chars(bytes)?;
            let mut out = Vec::with_capacity(bytes.len());
            Converter::new(from, to)?.convert(&mut bytes, &mut out)?;
            Ok(out)
        }
    }
}

fn length_in_encoding(bytes: &[u8], encoding: &str) -> PgResult<i32> {
    Ok(encoding_argument(encoding, "")?.count_chars(bytes)? as i32)
}

builtins! {
    "length_in_encoding" = length_in_encoding: 2;
    "pg_convert_to" = convert_to: 2;
    "pg_convert_from" = convert_from: 2;
    "pg_convert" = convert: 3;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversions_round_trip() {
        let check = |bytes: &[u8], name: &str, text: &str| {
            assert_eq!(convert_from(bytes, name).expect("valid bytes"), text);
            assert_eq!(convert_to(text, name).expect("known characters"), bytes);
        };
        check(b"\xB0\xFA\xC7\xD0, 1", "EUC_KR", "과학, 1");
        check(b"\xA2\xE8\xA1\xA1", "euc-kr", "\u{327E}\u{3000}");
        check(b"caf\xE9", "latin1", "café");
        check("€".as_bytes(), "UTF8", "€");
    }

    #[test]
    fn encoding_conversion_rejects_invalid_input() {
        let check = |result: PgResult<()>, code: &str, message: &str| {
            let error = result.expect_err(message);
            assert_eq!((error.code().as_str(), error.message()), (code, message));
        };
        let from = |bytes: &[u8], name: &str| convert_from(bytes, name).map(|_| ());
        let to = |text: &str, name: &str| convert_to(text, name).map(|_| ());
        check(from(b"\xB0 ", "EUC_KR"), "22021", "invalid byte sequence for encoding \"EUC_KR\": 0xb0 0x20");
        check(from(b"\xB0", "EUC_KR"), "22021", "invalid byte sequence for encoding \"EUC_KR\": 0xb0");
        check(from(b"a\0", "LATIN1"), "22021", "invalid byte sequence for encoding \"LATIN1\": 0x00");
        let unknown = "character with byte sequence 0xad 0xa1 in encoding \"EUC_KR\" has no equivalent in encoding \"UTF8\"";
        check(from(b"\xAD\xA1", "EUC_KR"), "22P05", unknown);
        // This syllable exists only in windows-949, the superset of EUC-KR used on the web.
        let alone = "character with byte sequence 0xea 0xb0 0x82 in encoding \"UTF8\" has no equivalent in encoding \"EUC_KR\"";
        check(to("\u{AC02}", "EUC_KR"), "22P05", alone);
        let euro = "character with byte sequence 0xe2 0x82 0xac in encoding \"UTF8\" has no equivalent in encoding \"LATIN1\"";
        check(to("€", "LATIN1"), "22P05", euro);
    }
}
