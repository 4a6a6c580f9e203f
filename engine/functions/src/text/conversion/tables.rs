//! The list of encodings, and their character tables.
//!
//! The tables come from `encoding_rs`, which implements the WHATWG (web) encodings. These differ from PostgreSQL's in
//! places. The differences listed here were found by comparing both on every code, and
//! `conformance/scripts/encodings.sql` repeats that comparison. The web encodings lack JIS X 0213, whose table
//! `tools/take-encodings` generates.

use super::recoding::euc_to_shift_jis;
use rustc_hash::FxHashMap;
use std::ops::RangeInclusive;

/// The description of one of PostgreSQL's encodings.
pub(super) struct EncodingInfo {
    pub name: &'static str,
    /// Alternative names, in lower case and without punctuation.
    pub aliases: &'static [&'static str],
    pub max_char_bytes: u8,
    pub table_source: CodeTableSource,
}

/// The source of an encoding's character table.
pub(super) enum CodeTableSource {
    /// The bytes are treated as UTF-8, without conversion.
    Unconverted,
    /// One of the ISO 8859 encodings, identified by its label in the WHATWG Encoding Standard. 0x80 to 0x9F are control
    /// characters.
    Iso8859(&'static str),
    /// The code table that the WHATWG Encoding Standard defines under this label. Control characters and private use
    /// characters are left out, except in GB18030.
    Whatwg(&'static str, &'static WhatwgDifferences),
    /// The table of the Japanese character set JIS X 0213.
    Jis2004(&'static WhatwgDifferences),
    /// MULE_INTERNAL, which consists of the codes of other encodings, each preceded by a byte that identifies its
    /// character set. It cannot be converted to Unicode.
    Mule,
    /// No table is available for the encoding.
    Missing,
}

/// The byte structure of an encoding's characters: their length and the allowed bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ByteStructure {
    SingleByte,
    /// A non-ASCII character is two bytes, each from 0xA1 to 0xFE.
    Euc,
    /// A non-ASCII character is two bytes as in `Euc`, or 0x8E followed by one byte, or 0x8F followed by two.
    EucJp,
    /// A non-ASCII character is two bytes, except for half-width kana, which are one byte each.
    ShiftJis,
    /// A non-ASCII character is any two bytes.
    DoubleByte,
    /// A non-ASCII character is two bytes, or four of which the second and the last are digits.
    Gb18030,
    /// The byte structure of MULE_INTERNAL: a character's first byte determines its length, and its other bytes are
    /// non-ASCII.
    Mule,
    Utf8,
}

/// The differences between PostgreSQL's table for an encoding and the table in the WHATWG Encoding Standard. A code is
/// a character's bytes as a big-endian number.
pub(super) struct WhatwgDifferences {
    byte_structure: ByteStructure,
    unassigned_codes: &'static [RangeInclusive<u32>],
    /// Ranges of codes that are mapped differently than in the WHATWG encoding. Each range comes with the character
    /// that its first code maps to.
    remapped_codes: &'static [(RangeInclusive<u32>, char)],
    /// Overrides that apply only to encoding: each is a range of characters and the code of its first character. Those
    /// codes may decode to other characters.
    encode_overrides: &'static [(RangeInclusive<char>, u32)],
}

const NO_DIFFERENCES: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::SingleByte,
    unassigned_codes: &[],
    remapped_codes: &[],
    encode_overrides: &[],
};
#[expect(clippy::single_range_in_vec_init)]
const WIN1255: WhatwgDifferences = WhatwgDifferences { unassigned_codes: &[0xCA..=0xCA], ..NO_DIFFERENCES };
const KOI8U: WhatwgDifferences = WhatwgDifferences {
    remapped_codes: &[(0xAE..=0xAE, '\u{255D}'), (0xBE..=0xBE, '\u{256C}')],
    ..NO_DIFFERENCES
};
const EUC_KR: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::Euc,
    remapped_codes: &[(0xA2E8..=0xA2E8, '\u{327E}')],
    ..NO_DIFFERENCES
};
const UHC: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::DoubleByte,
    remapped_codes: &[
        (0xA2E8..=0xA2E8, '\u{327E}'),
        (0xC9A1..=0xC9FE, '\u{E000}'),
        (0xFEA1..=0xFEFE, '\u{E05E}'),
    ],
    ..NO_DIFFERENCES
};
const EUC_CN: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::Euc,
    unassigned_codes: &[0xA2A1..=0xA2AA, 0xA2E3..=0xA2E3, 0xA6D9..=0xA6F5, 0xA8BB..=0xA8C0],
    remapped_codes: &[(0xA1A4..=0xA1A4, '\u{30FB}'), (0xA1AA..=0xA1AA, '\u{2015}')],
    encode_overrides: &[],
};
const GBK: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::DoubleByte,
    unassigned_codes: &[
        0xA2E3..=0xA2E3,
        0xA3A0..=0xA3A0,
        0xA6D9..=0xA6DF,
        0xA6EC..=0xA6ED,
        0xA6F3..=0xA6F3,
        0xA8BC..=0xA8BC,
        0xA8BF..=0xA8BF,
        0xA989..=0xA995,
        0xFE50..=0xFEA0,
    ],
    remapped_codes: &[],
    encode_overrides: &[('€'..='€', 0x80)],
};
/// How PostgreSQL's EUC_JP differs from the table in the WHATWG Encoding Standard. The 106 characters that IBM added,
/// with codes from 0x8FF3F3 up, are not in the WHATWG table, and so are not supported.
const EUC_JP: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::EucJp,
    unassigned_codes: &[0xF9A1..=0xFCFE, 0x8FA2B7..=0x8FA2B7],
    remapped_codes: &[(0x8FA2C3..=0x8FA2C3, '\u{FFE4}')],
    encode_overrides: &[('¦'..='¦', 0x8FA2C3)],
};
const SJIS: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::ShiftJis,
    encode_overrides: &[
        ('¢'..='£', 0x8191),
        ('¥'..='¥', 0x5C),
        ('¬'..='¬', 0x81CA),
        ('‖'..='‖', 0x8161),
        ('‾'..='‾', 0x7E),
        ('№'..='№', 0xFA59),
        ('℡'..='℡', 0xFA5A),
        ('Ⅰ'..='Ⅹ', 0xFA4A),
        ('\u{2212}'..='\u{2212}', 0x817C),
        ('\u{301C}'..='\u{301C}', 0x8160),
        ('㈱'..='㈱', 0xFA58),
    ],
    ..NO_DIFFERENCES
};
const BIG5: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::DoubleByte,
    unassigned_codes: &[0x8740..=0xA0FE, 0xA3C0..=0xA3E1, 0xC7FD..=0xC8FE, 0xF9DD..=0xFEFE],
    remapped_codes: &[
        (0xA145..=0xA145, '\u{2022}'),
        (0xA14E..=0xA14E, '\u{FF64}'),
        (0xA15A..=0xA15A, '\u{FFFD}'),
        (0xA1C2..=0xA1C2, '\u{203E}'),
        (0xA1C3..=0xA1C3, '\u{FFFD}'),
        (0xA1C5..=0xA1C5, '\u{FFFD}'),
        (0xA1E3..=0xA1E3, '\u{223C}'),
        (0xA1F2..=0xA1F2, '\u{2641}'),
        (0xA1F3..=0xA1F3, '\u{2609}'),
        (0xA1FE..=0xA1FE, '\u{FFFD}'),
        (0xA240..=0xA240, '\u{FFFD}'),
        (0xA241..=0xA241, '\u{FF0F}'),
        (0xA242..=0xA242, '\u{FF3C}'),
        (0xA244..=0xA244, '\u{A5}'),
        (0xA246..=0xA247, '\u{A2}'),
        (0xA2CC..=0xA2CC, '\u{FFFD}'),
        (0xA2CE..=0xA2CE, '\u{FFFD}'),
        (0xC6A1..=0xC6A1, '\u{30FE}'),
        (0xC6A2..=0xC6A3, '\u{309D}'),
        (0xC6A4..=0xC6A4, '\u{3005}'),
        (0xC6A5..=0xC6F7, '\u{3041}'),
        (0xC6F8..=0xC6FE, '\u{30A1}'),
        (0xC740..=0xC77E, '\u{30A8}'),
        (0xC7A1..=0xC7B0, '\u{30E7}'),
        (0xC7B1..=0xC7B2, '\u{414}'),
        (0xC7B3..=0xC7B3, '\u{401}'),
        (0xC7B4..=0xC7BA, '\u{416}'),
        (0xC7BB..=0xC7CD, '\u{423}'),
        (0xC7CE..=0xC7CE, '\u{451}'),
        (0xC7CF..=0xC7E8, '\u{436}'),
        (0xC7E9..=0xC7F2, '\u{2460}'),
        (0xC7F3..=0xC7FC, '\u{2474}'),
    ],
    encode_overrides: &[('\u{FFFD}'..='\u{FFFD}', 0xA15A)],
};
/// How PostgreSQL's GB18030 differs from the WHATWG table. PostgreSQL implements the 2000 version of the standard, and
/// WHATWG the 2022 version.
const GB18030: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::Gb18030,
    remapped_codes: &[
        (0xA3A0..=0xA3A0, '\u{E5E5}'),
        (0xA6D9..=0xA6DF, '\u{E78D}'),
        (0xA6EC..=0xA6ED, '\u{E794}'),
        (0xA6F3..=0xA6F3, '\u{E796}'),
        (0xA8BC..=0xA8BC, '\u{E7C7}'),
        (0xFE59..=0xFE59, '\u{E81E}'),
        (0xFE61..=0xFE61, '\u{E826}'),
        (0xFE66..=0xFE67, '\u{E82B}'),
        (0xFE6D..=0xFE6D, '\u{E832}'),
        (0xFE7E..=0xFE7E, '\u{E843}'),
        (0xFE90..=0xFE90, '\u{E854}'),
        (0xFEA0..=0xFEA0, '\u{E864}'),
        (0x8135F437..=0x8135F437, '\u{1E3F}'),
    ],
    ..NO_DIFFERENCES
};
const EUC_JIS_2004: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::EucJp,
    encode_overrides: &[('\u{80}'..='\u{9F}', 0x80)],
    ..NO_DIFFERENCES
};
const SHIFT_JIS_2004: WhatwgDifferences = WhatwgDifferences {
    byte_structure: ByteStructure::ShiftJis,
    unassigned_codes: &[],
    remapped_codes: &[
        (0x8150..=0x8150, '\u{FFE3}'),
        (0x815F..=0x815F, '\\'),
        (0x818F..=0x818F, '\u{FFE5}'),
        (0x81B0..=0x81B0, '~'),
    ],
    encode_overrides: &[('¥'..='¥', 0x5C), ('‾'..='‾', 0x7E)],
};

/// A byte pair that is invalid in every multibyte encoding.
const INVALID_BYTE_PAIR: [u8; 2] = [0x8D, b' '];
/// The number of GB18030's four-byte codes that map to the Basic Multilingual Plane.
const GB18030_BMP_CODE_COUNT: u32 = 39_420;
/// The index, among GB18030's four-byte codes, of the code for U+10000. The codes of all higher characters follow it
/// without a gap.
const GB18030_FIRST_SUPPLEMENTARY: u32 = 189_000;

const fn encoding_info(
    name: &'static str,
    aliases: &'static [&'static str],
    max_char_bytes: u8,
    table_source: CodeTableSource,
) -> EncodingInfo {
    EncodingInfo { name, aliases, max_char_bytes, table_source }
}

/// All encodings, indexed by their number in `pg_database.encoding`.
pub(super) static ENCODINGS: [EncodingInfo; 42] = [
    encoding_info("SQL_ASCII", &[], 1, CodeTableSource::Unconverted),
    encoding_info("EUC_JP", &[], 3, CodeTableSource::Whatwg("euc-jp", &EUC_JP)),
    encoding_info("EUC_CN", &[], 2, CodeTableSource::Whatwg("gbk", &EUC_CN)),
    encoding_info("EUC_KR", &[], 3, CodeTableSource::Whatwg("euc-kr", &EUC_KR)),
    encoding_info("EUC_TW", &[], 4, CodeTableSource::Missing),
    encoding_info("EUC_JIS_2004", &[], 3, CodeTableSource::Jis2004(&EUC_JIS_2004)),
    encoding_info("UTF8", &["unicode"], 4, CodeTableSource::Unconverted),
    encoding_info("MULE_INTERNAL", &[], 4, CodeTableSource::Mule),
    encoding_info("LATIN1", &["iso88591"], 1, CodeTableSource::Iso8859("iso-8859-1")),
    encoding_info("LATIN2", &["iso88592"], 1, CodeTableSource::Iso8859("iso-8859-2")),
    encoding_info("LATIN3", &["iso88593"], 1, CodeTableSource::Iso8859("iso-8859-3")),
    encoding_info("LATIN4", &["iso88594"], 1, CodeTableSource::Iso8859("iso-8859-4")),
    encoding_info("LATIN5", &["iso88599"], 1, CodeTableSource::Iso8859("iso-8859-9")),
    encoding_info("LATIN6", &["iso885910"], 1, CodeTableSource::Iso8859("iso-8859-10")),
    encoding_info("LATIN7", &["iso885913"], 1, CodeTableSource::Iso8859("iso-8859-13")),
    encoding_info("LATIN8", &["iso885914"], 1, CodeTableSource::Iso8859("iso-8859-14")),
    encoding_info("LATIN9", &["iso885915"], 1, CodeTableSource::Iso8859("iso-8859-15")),
    encoding_info("LATIN10", &["iso885916"], 1, CodeTableSource::Iso8859("iso-8859-16")),
    encoding_info("WIN1256", &["windows1256"], 1, CodeTableSource::Whatwg("windows-1256", &NO_DIFFERENCES)),
    encoding_info(
        "WIN1258",
        &["abc", "tcvn", "tcvn5712", "vscii", "windows1258"],
        1,
        CodeTableSource::Whatwg("windows-1258", &NO_DIFFERENCES),
    ),
    encoding_info("WIN866", &["alt", "windows866"], 1, CodeTableSource::Whatwg("ibm866", &NO_DIFFERENCES)),
    encoding_info("WIN874", &["windows874"], 1, CodeTableSource::Whatwg("windows-874", &NO_DIFFERENCES)),
    encoding_info("KOI8R", &["koi8"], 1, CodeTableSource::Whatwg("koi8-r", &NO_DIFFERENCES)),
    encoding_info(
        "WIN1251",
        &["win", "windows1251"],
        1,
        CodeTableSource::Whatwg("windows-1251", &NO_DIFFERENCES),
    ),
    encoding_info("WIN1252", &["windows1252"], 1, CodeTableSource::Whatwg("windows-1252", &NO_DIFFERENCES)),
    encoding_info("ISO_8859_5", &[], 1, CodeTableSource::Iso8859("iso-8859-5")),
    encoding_info("ISO_8859_6", &[], 1, CodeTableSource::Iso8859("iso-8859-6")),
    encoding_info("ISO_8859_7", &[], 1, CodeTableSource::Iso8859("iso-8859-7")),
    encoding_info("ISO_8859_8", &[], 1, CodeTableSource::Iso8859("iso-8859-8")),
    encoding_info("WIN1250", &["windows1250"], 1, CodeTableSource::Whatwg("windows-1250", &NO_DIFFERENCES)),
    encoding_info("WIN1253", &["windows1253"], 1, CodeTableSource::Whatwg("windows-1253", &NO_DIFFERENCES)),
    encoding_info("WIN1254", &["windows1254"], 1, CodeTableSource::Whatwg("windows-1254", &NO_DIFFERENCES)),
    encoding_info("WIN1255", &["windows1255"], 1, CodeTableSource::Whatwg("windows-1255", &WIN1255)),
    encoding_info("WIN1257", &["windows1257"], 1, CodeTableSource::Whatwg("windows-1257", &NO_DIFFERENCES)),
    encoding_info("KOI8U", &[], 1, CodeTableSource::Whatwg("koi8-u", &KOI8U)),
    encoding_info(
        "SJIS",
        &["shiftjis", "mskanji", "win932", "windows932"],
        2,
        CodeTableSource::Whatwg("shift_jis", &SJIS),
    ),
    encoding_info("BIG5", &["win950", "windows950"], 2, CodeTableSource::Whatwg("big5", &BIG5)),
    encoding_info("GBK", &["win936", "windows936"], 2, CodeTableSource::Whatwg("gbk", &GBK)),
    encoding_info("UHC", &["win949", "windows949"], 2, CodeTableSource::Whatwg("euc-kr", &UHC)),
    encoding_info("GB18030", &[], 4, CodeTableSource::Whatwg("gb18030", &GB18030)),
    encoding_info("JOHAB", &[], 3, CodeTableSource::Missing),
    encoding_info("SHIFT_JIS_2004", &[], 2, CodeTableSource::Jis2004(&SHIFT_JIS_2004)),
];

impl CodeTableSource {
    pub(super) fn ascii_replacements(&self) -> Vec<(char, char)> {
        let (CodeTableSource::Whatwg(_, differences) | CodeTableSource::Jis2004(differences)) = self else {
            return Vec::new();
        };
        let written = differences.encode_overrides.iter().flat_map(|(run, first)| run.clone().zip(*first..));
        written.filter_map(|(c, code)| Some((c, char::from_u32(code).filter(char::is_ascii)?))).collect()
    }

    pub(super) fn byte_structure(&self) -> Option<ByteStructure> {
        match self {
            CodeTableSource::Unconverted => Some(ByteStructure::Utf8),
            CodeTableSource::Iso8859(_) => Some(ByteStructure::SingleByte),
            CodeTableSource::Whatwg(_, differences) | CodeTableSource::Jis2004(differences) => {
                Some(differences.byte_structure)
            }
            CodeTableSource::Mule => Some(ByteStructure::Mule),
            CodeTableSource::Missing => None,
        }
    }
}

impl ByteStructure {
    /// Returns the length of the character that these bytes begin with, which may exceed the bytes available.
    pub(super) fn char_len(self, bytes: &[u8]) -> usize {
        match (self, bytes) {
            (_, [0..=0x7F, ..])
            | (ByteStructure::SingleByte, _)
            | (ByteStructure::ShiftJis, [0xA1..=0xDF, ..]) => 1,
            (ByteStructure::Utf8, [first, ..]) => crate::io::binary::utf8_sequence_len(*first),
            (ByteStructure::EucJp, [0x8F, ..]) | (ByteStructure::Mule, [0x90..=0x9B, ..]) => 3,
            (ByteStructure::Gb18030, [_, b'0'..=b'9', ..]) | (ByteStructure::Mule, [0x9C | 0x9D, ..]) => 4,
            (ByteStructure::Mule, [0x80 | 0x8E..=0xFF, ..]) => 1,
            _ => 2,
        }
    }

    /// Whether the bytes are one well-formed non-ASCII character.
    pub(super) fn is_well_formed(self, bytes: &[u8]) -> bool {
        let are_high = |bytes: &[u8]| bytes.iter().all(|byte| (0xA1..=0xFE).contains(byte));
        match (self, bytes) {
            _ if bytes.len() != self.char_len(bytes) => false,
            (ByteStructure::Utf8, [0x80..=0xFF, ..]) => std::str::from_utf8(bytes).is_ok(),
            (ByteStructure::Mule, _) => !bytes.iter().any(u8::is_ascii),
            (ByteStructure::Gb18030, _) => matches!(
                bytes,
                [0x81..=0xFE, 0x40..=0x7E | 0x80..=0xFE] | [0x81..=0xFE, _, 0x81..=0xFE, b'0'..=b'9']
            ),
            (ByteStructure::EucJp, [0x8E, second]) => (0xA1..=0xDF).contains(second),
            (ByteStructure::EucJp, [0x8F, rest @ ..]) => are_high(rest),
            (ByteStructure::Euc | ByteStructure::EucJp, _) => are_high(bytes),
            (ByteStructure::ShiftJis, [first, second]) => {
                matches!((first, second), (0x81..=0x9F | 0xE0..=0xFC, 0x40..=0x7E | 0x80..=0xFC))
            }
            _ => !bytes.contains(&0) && *bytes != INVALID_BYTE_PAIR,
        }
    }
}

/// The mappings between one encoding's non-ASCII codes and Unicode, in both directions.
pub(super) struct CodeTable {
    pub byte_structure: ByteStructure,
    char_by_code: FxHashMap<u32, char>,
    code_by_char: FxHashMap<char, u32>,
    /// Codes that map to two Unicode characters, such as a letter and its accent.
    pub two_char_codes: Vec<(u32, &'static str)>,
}

pub(super) fn bytes_to_code(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte))
}

pub(super) fn code_to_bytes(code: u32) -> impl Iterator<Item = u8> {
    code.to_be_bytes().into_iter().skip_while(|byte| *byte == 0)
}

impl CodeTable {
    pub(super) fn from_source(form: &CodeTableSource) -> Option<CodeTable> {
        const ISO_8859_DIFFERENCES: WhatwgDifferences =
            WhatwgDifferences { remapped_codes: &[(0x80..=0x9F, '\u{80}')], ..NO_DIFFERENCES };
        let of_web = |label: &str| encoding_rs::Encoding::for_label(label.as_bytes());
        let (web, differences) = match form {
            CodeTableSource::Iso8859(label) => (Some(of_web(label)?), &ISO_8859_DIFFERENCES),
            CodeTableSource::Whatwg(label, differences) => (Some(of_web(label)?), *differences),
            CodeTableSource::Jis2004(differences) => (None, *differences),
            CodeTableSource::Unconverted | CodeTableSource::Mule | CodeTableSource::Missing => return None,
        };
        let (byte_structure, mut two_char_codes) = (differences.byte_structure, Vec::new());
        let mut char_by_code = match web {
            Some(web) => whatwg_characters(web, differences),
            None => jis_2004_characters(byte_structure, &mut two_char_codes)?,
        };
        char_by_code
            .extend(differences.remapped_codes.iter().flat_map(|(run, first)| run.clone().zip(*first..)));
        let mut code_by_char = FxHashMap::default();
        for (&code, &c) in &char_by_code {
            // If several codes map to one character, encode it as the WHATWG encoder does.
            if !code_by_char.contains_key(&c)
                || web.is_some_and(|web| bytes_to_code(&web.encode(&c.to_string()).0) == code)
            {
                code_by_char.insert(c, code);
            }
        }
        code_by_char
            .extend(differences.encode_overrides.iter().flat_map(|(run, first)| run.clone().zip(*first..)));
        Some(CodeTable { byte_structure, char_by_code, code_by_char, two_char_codes })
    }

    /// Decodes one well-formed character and appends it to `text`.
    pub(super) fn decode_char(&self, bytes: &[u8], text: &mut String) -> Option<()> {
        let code = bytes_to_code(bytes);
        match self.char_by_code.get(&code) {
            Some(c) => text.push(*c),
            None if bytes.len() == 4 => {
                let [a, b, c, d] = code.checked_sub(gb18030_four_byte_code(0))?.to_be_bytes().map(u32::from);
                let number = ((a * 10 + b) * 126 + c) * 10 + d;
                text.push(char::from_u32(number.checked_sub(GB18030_FIRST_SUPPLEMENTARY)? + 0x10000)?);
            }
            None => text.push_str(self.two_char_codes.iter().find(|(own, _)| *own == code)?.1),
        }
        Some(())
    }

    /// Returns this encoding's code for the first character of a text (or for its first two, if they share one code),
    /// and how many bytes of the text the code stands for.
    pub(super) fn code_for_prefix(&self, text: &str) -> Option<(u32, usize)> {
        if let Some((code, pair)) = self.two_char_codes.iter().find(|(_, pair)| text.starts_with(*pair)) {
            return Some((*code, pair.len()));
        }
        let c = text.chars().next()?;
        let code = match u32::from(c).checked_sub(0x10000) {
            Some(offset) if self.byte_structure == ByteStructure::Gb18030 => {
                gb18030_four_byte_code(GB18030_FIRST_SUPPLEMENTARY + offset)
            }
            _ => *self.code_by_char.get(&c)?,
        };
        Some((code, c.len_utf8()))
    }
}

/// Returns the four-byte GB18030 code with the given index.
fn gb18030_four_byte_code(number: u32) -> u32 {
    let digits = [number / 12_600, number / 1260 % 10, number / 10 % 126, number % 10];
    0x8130_8130 + u32::from_be_bytes(digits.map(|digit| digit as u8))
}

fn whatwg_characters(
    web: &'static encoding_rs::Encoding,
    differences: &WhatwgDifferences,
) -> FxHashMap<u32, char> {
    let is_gb18030 = differences.byte_structure == ByteStructure::Gb18030;
    let read = |code: u32| {
        let bytes = &code.to_be_bytes()[code.leading_zeros() as usize / 8..];
        if !differences.byte_structure.is_well_formed(bytes)
            || differences.unassigned_codes.iter().any(|run| run.contains(&code))
        {
            return None;
        }
        let c = web.decode_without_bom_handling_and_without_replacement(bytes)?.parse::<char>().ok()?;
        (is_gb18030 || !matches!(c, '\u{80}'..='\u{9F}' | '\u{E000}'..='\u{F8FF}')).then_some((code, c))
    };
    let long = (0..GB18030_BMP_CODE_COUNT).take_while(|_| is_gb18030).map(gb18030_four_byte_code);
    (0x80..=0xFF).chain(0x8100..=0xFEFE).chain(0x8FA1A1..=0x8FFEFE).chain(long).filter_map(read).collect()
}

fn jis_2004_characters(
    shape: ByteStructure,
    pairs: &mut Vec<(u32, &'static str)>,
) -> Option<FxHashMap<u32, char>> {
    let own = |code: u32| if shape == ByteStructure::ShiftJis { euc_to_shift_jis(code) } else { Some(code) };
    let mut characters = FxHashMap::default();
    for line in include_str!("euc_jis_2004.txt").lines() {
        let (first, text) = line.split_once([' ', '+'])?;
        let first = u32::from_str_radix(first, 16).ok()?;
        if line.contains('+') {
            pairs.push((own(first)?, text));
            continue;
        }
        for (code, c) in (first..).zip(text.chars()) {
            characters.insert(own(code)?, c);
        }
    }
    Some(characters)
}
