//! Text in other encodings than the database's, which is UTF8: for clients, COPY and the `convert` functions.

mod tables;

use crate::args::builtins;
use crate::io::binary::client_text;
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::sync::OnceLock;
use tables::{Form, KNOWN, Known, Table, bytes_of, code_of};

/// An encoding of PostgreSQL's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(u8);

impl Encoding {
    /// That of every database.
    pub const UTF8: Encoding = Encoding(6);
    const SQL_ASCII: Encoding = Encoding(0);
    /// The first of those in which the second byte of a character may look like ASCII.
    const SJIS: Encoding = Encoding(35);

    /// The encoding of a name or an alias, in which case and punctuation do not count.
    pub fn named(name: &str) -> Option<Encoding> {
        fn plain(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
        }
        let is_it =
            |known: &Known| known.aliases.iter().chain([&known.name]).any(|own| plain(own).eq(plain(name)));
        KNOWN.iter().position(is_it).map(|number| Encoding(number as u8))
    }

    /// The encoding of a number, as `pg_database.encoding` has them.
    pub fn numbered(number: i32) -> Option<Encoding> {
        u8::try_from(number).ok().filter(|number| usize::from(*number) < KNOWN.len()).map(Encoding)
    }

    /// Its number.
    pub fn number(self) -> i32 {
        self.0.into()
    }

    fn known(self) -> &'static Known {
        &KNOWN[usize::from(self.0)]
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        self.known().name
    }

    /// The bytes of its longest character.
    pub fn longest_bytes(self) -> i32 {
        self.known().longest_bytes.into()
    }

    /// Whether its bytes are other than UTF8's.
    #[inline]
    pub fn is_converted(self) -> bool {
        self != Encoding::UTF8 && self != Encoding::SQL_ASCII
    }

    /// Whether a byte that looks like ASCII may be a part of another character.
    pub fn embeds_ascii(self) -> bool {
        self.0 >= Encoding::SJIS.0
    }

    /// Itself, if text can be converted to and from it.
    ///
    /// # Errors
    /// `0A000` otherwise.
    pub fn supported(self) -> PgResult<Encoding> {
        if matches!(self.known().form, Form::Missing) { Err(self.unsupported()) } else { Ok(self) }
    }

    fn unsupported(self) -> PgError {
        PgError::unsupported(format!("conversion between {} and UTF8", self.name()))
    }

    fn table(self) -> PgResult<&'static Table> {
        static TABLES: [OnceLock<Option<Table>>; KNOWN.len()] = [const { OnceLock::new() }; KNOWN.len()];
        let table = TABLES[usize::from(self.0)].get_or_init(|| Table::of(&self.known().form));
        table.as_ref().ok_or_else(|| self.unsupported())
    }

    /// The text that some bytes are.
    ///
    /// # Errors
    /// `22021` for bytes that are no character, or zero; `22P05` for a code that stands for none.
    pub fn decode(self, bytes: &[u8]) -> PgResult<Cow<'_, str>> {
        if !self.is_converted() {
            return client_text(bytes).map(Cow::Borrowed);
        }
        let mut text = String::with_capacity(bytes.len());
        self.decode_part(&mut &*bytes, true, &mut text)?;
        Ok(Cow::Owned(text))
    }

    /// Moves characters from the front of `bytes` to `text`, for an encoding that is converted. The beginning of a
    /// character stays, unless these bytes are the last.
    ///
    /// # Errors
    /// As [`Encoding::decode`]; what came before has been moved.
    pub fn decode_part(self, bytes: &mut &[u8], are_last: bool, text: &mut String) -> PgResult<()> {
        let table = self.table()?;
        while let Some(&first) = bytes.first() {
            let length = if first.is_ascii() { 1 } else { table.shape.length(first) };
            if length > bytes.len() && !are_last {
                break;
            }
            let (own, rest) = bytes.split_at(length.min(bytes.len()));
            text.push(match first {
                1..0x80 => char::from(first),
                0x80.. if table.shape.admits(own) => *table
                    .characters
                    .get(&code_of(own))
                    .ok_or_else(|| no_equivalent(own, self, Encoding::UTF8))?,
                _ => {
                    let message =
                        format!("invalid byte sequence for encoding \"{}\": {}", self.name(), listed(own));
                    return Err(PgError::new(code::CHARACTER_NOT_IN_REPERTOIRE, message));
                }
            });
            *bytes = rest;
        }
        Ok(())
    }

    /// Converts the UTF-8 that `out` has from `start` on.
    ///
    /// # Errors
    /// `22P05` for a character that the encoding lacks.
    #[inline]
    pub fn encode_tail(self, out: &mut Vec<u8>, start: usize) -> PgResult<()> {
        if !self.is_converted() || out[start..].is_ascii() {
            return Ok(());
        }
        crate::io::into_string(out.split_off(start))?.chars().try_for_each(|c| self.put(c, out))
    }

    /// The bytes of a text, with `?` for each character that the encoding lacks.
    pub fn encode_lossy(self, text: &str) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        text.chars().for_each(|c| self.put(c, &mut out).unwrap_or_else(|_| out.push(b'?')));
        out
    }

    fn put(self, c: char, out: &mut Vec<u8>) -> PgResult<()> {
        let mut buffer = [0; 4];
        let utf8 = c.encode_utf8(&mut buffer).as_bytes();
        if c.is_ascii() || !self.is_converted() {
            out.extend_from_slice(utf8);
        } else {
            let code =
                self.table()?.codes.get(&c).ok_or_else(|| no_equivalent(utf8, Encoding::UTF8, self))?;
            out.extend(bytes_of(*code));
        }
        Ok(())
    }
}

fn listed(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn no_equivalent(bytes: &[u8], from: Encoding, to: Encoding) -> PgError {
    let message = format!(
        "character with byte sequence {} in encoding \"{}\" has no equivalent in encoding \"{}\"",
        listed(bytes),
        from.name(),
        to.name()
    );
    PgError::new(code::UNTRANSLATABLE_CHARACTER, message)
}

fn argument(name: &str, role: &str) -> PgResult<Encoding> {
    let invalid =
        || PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid {role}encoding name \"{name}\""));
    Encoding::named(name).ok_or_else(invalid)?.supported()
}

fn convert_to(text: &str, name: &str) -> PgResult<Vec<u8>> {
    let mut out = text.as_bytes().to_vec();
    argument(name, "destination ")?.encode_tail(&mut out, 0)?;
    Ok(out)
}

fn convert_from(bytes: &[u8], name: &str) -> PgResult<String> {
    argument(name, "source ")?.decode(bytes).map(Cow::into_owned)
}

fn convert(bytes: &[u8], from: &str, to: &str) -> PgResult<Vec<u8>> {
    match (argument(from, "source ")?, argument(to, "destination ")?) {
        // SQL_ASCII says nothing of what bytes mean: they are only checked.
        (Encoding::SQL_ASCII, other) | (other, Encoding::SQL_ASCII) => {
            other.decode(bytes).map(|_| bytes.to_vec())
        }
        (from, _) => convert_to(&from.decode(bytes)?, to),
    }
}

fn length_in(bytes: &[u8], encoding: &str) -> PgResult<i32> {
    let text = convert_from(bytes, encoding)?;
    let counts_bytes = Encoding::named(encoding) == Some(Encoding::SQL_ASCII);
    Ok(if counts_bytes { text.len() } else { text.chars().count() } as i32)
}

builtins! {
    "length_in_encoding" = length_in: 2;
    "pg_convert_to" = convert_to: 2;
    "pg_convert_from" = convert_from: 2;
    "pg_convert" = convert: 3;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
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
    fn what_cannot_be() {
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
        // A syllable of the web's windows-949 alone.
        let alone = "character with byte sequence 0xea 0xb0 0x82 in encoding \"UTF8\" has no equivalent in encoding \"EUC_KR\"";
        check(to("\u{AC02}", "EUC_KR"), "22P05", alone);
        let euro = "character with byte sequence 0xe2 0x82 0xac in encoding \"UTF8\" has no equivalent in encoding \"LATIN1\"";
        check(to("€", "LATIN1"), "22P05", euro);
    }
}
