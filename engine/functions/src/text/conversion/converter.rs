//! Conversion from one encoding to another, character by character.

use super::recoding::{euc_to_shift_jis, from_mule, mule_base_encoding, shift_jis_to_euc, to_mule};
use super::tables::{ByteStructure, bytes_to_code, code_to_bytes};
use super::{Encoding, no_equivalent_error};
use redoubt_error::{PgError, PgResult, code};

/// A conversion between two encodings. If they are the same, it only validates the input.
pub struct Converter {
    from: Encoding,
    to: Encoding,
    byte_structure: ByteStructure,
    method: ConversionMethod,
}

#[derive(Clone, Copy)]
enum ConversionMethod {
    DirectMapping(fn(u32) -> Option<u32>),
    ViaUnicode,
    /// Converts to the given encoding first, and from there to MULE_INTERNAL.
    ToMule(Encoding),
    FromMule(Encoding),
}

impl Converter {
    /// Creates the conversion between two encodings.
    ///
    /// # Errors
    /// `42883` if there is none; `0A000` for an encoding without a conversion table.
    pub fn new(from: Encoding, to: Encoding) -> PgResult<Converter> {
        let byte_structure = from.byte_structure()?;
        to.byte_structure()?;
        let route = match (from, to) {
            _ if from == to => Some(ConversionMethod::DirectMapping(Some)),
            (Encoding::EUC_JIS_2004, Encoding::SHIFT_JIS_2004) => {
                Some(ConversionMethod::DirectMapping(euc_to_shift_jis))
            }
            (Encoding::SHIFT_JIS_2004, Encoding::EUC_JIS_2004) => {
                Some(ConversionMethod::DirectMapping(shift_jis_to_euc))
            }
            (_, Encoding::MULE_INTERNAL) => mule_base_encoding(from).map(ConversionMethod::ToMule),
            (Encoding::MULE_INTERNAL, _) => mule_base_encoding(to).map(ConversionMethod::FromMule),
            _ => Some(ConversionMethod::ViaUnicode),
        };
        route.map(|method| Converter { from, to, byte_structure, method }).ok_or_else(|| {
            let (from, to) = (from.name(), to.name());
            let message =
                format!("default conversion function for encoding \"{from}\" to \"{to}\" does not exist");
            PgError::new(code::UNDEFINED_FUNCTION, message)
        })
    }

    /// Converts characters from the front of `bytes` into `out`.
    ///
    /// # Errors
    /// `22021` for an invalid byte sequence; `22P05` for a character that the destination lacks. The characters before
    /// the error have been consumed.
    pub fn convert(&self, bytes: &mut &[u8], out: &mut Vec<u8>) -> PgResult<()> {
        let mut text = String::new();
        while !bytes.is_empty() {
            let rest = *bytes;
            let own = self.next_source_chars(rest)?;
            match own {
                [ascii @ 1..=0x7F] => out.push(*ascii),
                _ => self
                    .convert_non_ascii(own, &mut text, out)
                    .ok_or_else(|| no_equivalent_error(own, self.from, self.to))?,
            }
            *bytes = &rest[own.len()..];
        }
        Ok(())
    }

    /// Returns the bytes to convert next: the first character, together with the second if the destination encoding has
    /// a single code for both.
    fn next_source_chars<'b>(&self, bytes: &'b [u8]) -> PgResult<&'b [u8]> {
        // When converting MULE_INTERNAL to a single-byte encoding, anything outside that character set is reported as
        // having no equivalent, without being validated first.
        if matches!(self.method, ConversionMethod::FromMule(base) if base.max_char_bytes() == 1)
            && let Some(own @ [0x80..=0xFF, ..]) = bytes.get(..self.byte_structure.char_len(bytes))
        {
            return Ok(own);
        }
        let own = self.from.first_character(self.byte_structure, bytes)?;
        if self.byte_structure == ByteStructure::Utf8
            && self.to.needs_conversion()
            && !own.is_ascii()
            && own.len() < bytes.len()
        {
            let pairs = self.to.code_table()?.two_char_codes.iter().map(|(_, pair)| pair.as_bytes());
            for pair in pairs.filter(|pair| pair.starts_with(own)) {
                if pair[own.len()..]
                    == *self.from.first_character(self.byte_structure, &bytes[own.len()..])?
                {
                    return Ok(pair);
                }
            }
        }
        Ok(own)
    }

    /// Converts one non-ASCII character, or two characters that share a single code in the destination encoding, and
    /// appends the result. `text` is a scratch buffer.
    fn convert_non_ascii(&self, own: &[u8], text: &mut String, out: &mut Vec<u8>) -> Option<()> {
        let code = match self.method {
            ConversionMethod::DirectMapping(recode) => recode(bytes_to_code(own))?,
            ConversionMethod::ViaUnicode => return convert_via_unicode((self.from, self.to), own, text, out),
            ConversionMethod::ToMule(base) => {
                let mut in_base = Vec::new();
                convert_via_unicode((self.from, base), own, text, &mut in_base)?;
                to_mule(base, bytes_to_code(&in_base))?
            }
            ConversionMethod::FromMule(base) => {
                let in_base = Vec::from_iter(code_to_bytes(from_mule(base, bytes_to_code(own))?));
                return convert_via_unicode((base, self.to), &in_base, text, out);
            }
        };
        out.extend(code_to_bytes(code));
        Some(())
    }
}

/// Converts one character by way of Unicode, or two characters if the destination encoding has a single code for the
/// pair. Returns `None`, and writes nothing, if there is no equivalent.
fn convert_via_unicode(
    (from, to): (Encoding, Encoding),
    own: &[u8],
    text: &mut String,
    out: &mut Vec<u8>,
) -> Option<()> {
    if from == to {
        out.extend_from_slice(own);
        return Some(());
    }
    text.clear();
    match from.needs_conversion() {
        true => from.code_table().ok()?.decode_char(own, text)?,
        false => text.push_str(std::str::from_utf8(own).ok()?),
    }
    let start = out.len();
    to.encode_prefix(&mut text.as_str(), out).inspect_err(|_| out.truncate(start)).ok()
}
