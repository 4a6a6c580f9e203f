//! The encodings there are, and their characters.
//!
//! The characters are `encoding_rs`'s. Its tables are the web's, which differ from PostgreSQL's in places. The
//! differences here were found by asking both for every code; `conformance/scripts/encodings.sql` asks again.

use rustc_hash::FxHashMap;
use std::ops::RangeInclusive;

/// One of PostgreSQL's encodings.
pub(super) struct Known {
    pub name: &'static str,
    /// Its other names, in lower case and without punctuation.
    pub aliases: &'static [&'static str],
    pub longest_bytes: u8,
    pub form: Form,
}

/// Where an encoding's characters come from.
pub(super) enum Form {
    /// The bytes are taken for UTF-8.
    Unconverted,
    /// A part of ISO 8859, by its label on the web: 0x80 to 0x9F are control characters.
    Iso(&'static str),
    /// The web's table of this label, without control characters and those for private use.
    Web(&'static str, &'static Differences),
    /// There is no table.
    Missing,
}

/// How many bytes a character has, and which.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    /// Two bytes from 0xA1 to 0xFE.
    Euc,
    /// The same, or 0x8E and one, or 0x8F and two.
    EucJp,
    /// Any two bytes, but for the one of a half-width kana.
    ShiftJis,
    /// Any two bytes.
    Double,
}

/// What PostgreSQL has otherwise than the web. A code is a character's bytes as a big-endian number.
pub(super) struct Differences {
    shape: Shape,
    unassigned: &'static [RangeInclusive<u32>],
    /// Runs of codes, each with its first character.
    assigned: &'static [(RangeInclusive<u32>, char)],
    /// Runs of characters that are written as these codes, whatever those are read as.
    written: &'static [(RangeInclusive<char>, u32)],
}

const PLAIN: Differences = Differences { shape: Shape::Single, unassigned: &[], assigned: &[], written: &[] };
const WIN1255: Differences = Differences { unassigned: &[0xCA..=0xCA], ..PLAIN };
const KOI8U: Differences =
    Differences { assigned: &[(0xAE..=0xAE, '\u{255D}'), (0xBE..=0xBE, '\u{256C}')], ..PLAIN };
const EUC_KR: Differences =
    Differences { shape: Shape::Euc, assigned: &[(0xA2E8..=0xA2E8, '\u{327E}')], ..PLAIN };
const UHC: Differences = Differences {
    shape: Shape::Double,
    assigned: &[(0xA2E8..=0xA2E8, '\u{327E}'), (0xC9A1..=0xC9FE, '\u{E000}'), (0xFEA1..=0xFEFE, '\u{E05E}')],
    ..PLAIN
};
const EUC_CN: Differences = Differences {
    shape: Shape::Euc,
    unassigned: &[0xA2A1..=0xA2AA, 0xA2E3..=0xA2E3, 0xA6D9..=0xA6F5, 0xA8BB..=0xA8C0],
    assigned: &[(0xA1A4..=0xA1A4, '\u{30FB}'), (0xA1AA..=0xA1AA, '\u{2015}')],
    written: &[],
};
const GBK: Differences = Differences {
    shape: Shape::Double,
    unassigned: &[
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
    assigned: &[],
    written: &[('€'..='€', 0x80)],
};
/// IBM's 106 additions from 0x8FF3F3 on are not in the web's table, and so not here.
const EUC_JP: Differences = Differences {
    shape: Shape::EucJp,
    unassigned: &[0xF9A1..=0xFCFE, 0x8FA2B7..=0x8FA2B7],
    assigned: &[(0x8FA2C3..=0x8FA2C3, '\u{FFE4}')],
    written: &[('¦'..='¦', 0x8FA2C3)],
};
const SJIS: Differences = Differences {
    shape: Shape::ShiftJis,
    written: &[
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
    ..PLAIN
};

const fn known(name: &'static str, aliases: &'static [&'static str], longest_bytes: u8, form: Form) -> Known {
    Known { name, aliases, longest_bytes, form }
}

/// By the numbers that `pg_database.encoding` has.
pub(super) static KNOWN: [Known; 42] = [
    known("SQL_ASCII", &[], 1, Form::Unconverted),
    known("EUC_JP", &[], 3, Form::Web("euc-jp", &EUC_JP)),
    known("EUC_CN", &[], 2, Form::Web("gbk", &EUC_CN)),
    known("EUC_KR", &[], 3, Form::Web("euc-kr", &EUC_KR)),
    known("EUC_TW", &[], 4, Form::Missing),
    known("EUC_JIS_2004", &[], 3, Form::Missing),
    known("UTF8", &["unicode"], 4, Form::Unconverted),
    known("MULE_INTERNAL", &[], 4, Form::Missing),
    known("LATIN1", &["iso88591"], 1, Form::Iso("iso-8859-1")),
    known("LATIN2", &["iso88592"], 1, Form::Iso("iso-8859-2")),
    known("LATIN3", &["iso88593"], 1, Form::Iso("iso-8859-3")),
    known("LATIN4", &["iso88594"], 1, Form::Iso("iso-8859-4")),
    known("LATIN5", &["iso88599"], 1, Form::Iso("iso-8859-9")),
    known("LATIN6", &["iso885910"], 1, Form::Iso("iso-8859-10")),
    known("LATIN7", &["iso885913"], 1, Form::Iso("iso-8859-13")),
    known("LATIN8", &["iso885914"], 1, Form::Iso("iso-8859-14")),
    known("LATIN9", &["iso885915"], 1, Form::Iso("iso-8859-15")),
    known("LATIN10", &["iso885916"], 1, Form::Iso("iso-8859-16")),
    known("WIN1256", &["windows1256"], 1, Form::Web("windows-1256", &PLAIN)),
    known(
        "WIN1258",
        &["abc", "tcvn", "tcvn5712", "vscii", "windows1258"],
        1,
        Form::Web("windows-1258", &PLAIN),
    ),
    known("WIN866", &["alt", "windows866"], 1, Form::Web("ibm866", &PLAIN)),
    known("WIN874", &["windows874"], 1, Form::Web("windows-874", &PLAIN)),
    known("KOI8R", &["koi8"], 1, Form::Web("koi8-r", &PLAIN)),
    known("WIN1251", &["win", "windows1251"], 1, Form::Web("windows-1251", &PLAIN)),
    known("WIN1252", &["windows1252"], 1, Form::Web("windows-1252", &PLAIN)),
    known("ISO_8859_5", &[], 1, Form::Iso("iso-8859-5")),
    known("ISO_8859_6", &[], 1, Form::Iso("iso-8859-6")),
    known("ISO_8859_7", &[], 1, Form::Iso("iso-8859-7")),
    known("ISO_8859_8", &[], 1, Form::Iso("iso-8859-8")),
    known("WIN1250", &["windows1250"], 1, Form::Web("windows-1250", &PLAIN)),
    known("WIN1253", &["windows1253"], 1, Form::Web("windows-1253", &PLAIN)),
    known("WIN1254", &["windows1254"], 1, Form::Web("windows-1254", &PLAIN)),
    known("WIN1255", &["windows1255"], 1, Form::Web("windows-1255", &WIN1255)),
    known("WIN1257", &["windows1257"], 1, Form::Web("windows-1257", &PLAIN)),
    known("KOI8U", &[], 1, Form::Web("koi8-u", &KOI8U)),
    known("SJIS", &["shiftjis", "mskanji", "win932", "windows932"], 2, Form::Web("shift_jis", &SJIS)),
    known("BIG5", &["win950", "windows950"], 2, Form::Missing),
    known("GBK", &["win936", "windows936"], 2, Form::Web("gbk", &GBK)),
    known("UHC", &["win949", "windows949"], 2, Form::Web("euc-kr", &UHC)),
    known("GB18030", &[], 4, Form::Missing),
    known("JOHAB", &[], 3, Form::Missing),
    known("SHIFT_JIS_2004", &[], 2, Form::Missing),
];

impl Shape {
    /// The length of a character that begins with a byte beyond ASCII.
    pub(super) fn length(self, first: u8) -> usize {
        match (self, first) {
            (Shape::Single, _) | (Shape::ShiftJis, 0xA1..=0xDF) => 1,
            (Shape::EucJp, 0x8F) => 3,
            _ => 2,
        }
    }

    /// Whether the bytes could be one character beyond ASCII.
    pub(super) fn admits(self, bytes: &[u8]) -> bool {
        let are_high = |bytes: &[u8]| bytes.iter().all(|byte| (0xA1..=0xFE).contains(byte));
        match (self, bytes) {
            (_, [first, ..]) if bytes.len() != self.length(*first) => false,
            (Shape::EucJp, [0x8E, second]) => (0xA1..=0xDF).contains(second),
            (Shape::EucJp, [0x8F, rest @ ..]) => are_high(rest),
            (Shape::Euc | Shape::EucJp, _) => are_high(bytes),
            (Shape::ShiftJis, [first, second]) => {
                matches!((first, second), (0x81..=0x9F | 0xE0..=0xFC, 0x40..=0x7E | 0x80..=0xFC))
            }
            _ => !bytes.contains(&0),
        }
    }
}

/// The characters beyond ASCII of one encoding, both ways.
pub(super) struct Table {
    pub shape: Shape,
    pub characters: FxHashMap<u32, char>,
    pub codes: FxHashMap<char, u32>,
}

pub(super) fn code_of(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte))
}

pub(super) fn bytes_of(code: u32) -> impl Iterator<Item = u8> {
    code.to_be_bytes().into_iter().skip_while(|byte| *byte == 0)
}

impl Table {
    pub(super) fn of(form: &Form) -> Option<Table> {
        const ISO: Differences = Differences { assigned: &[(0x80..=0x9F, '\u{80}')], ..PLAIN };
        let (label, differences) = match form {
            Form::Iso(label) => (label, &ISO),
            Form::Web(label, differences) => (label, *differences),
            Form::Unconverted | Form::Missing => return None,
        };
        let (web, shape) = (encoding_rs::Encoding::for_label(label.as_bytes())?, differences.shape);
        let read = |code: u32| {
            let bytes = &code.to_be_bytes()[code.leading_zeros() as usize / 8..];
            if !shape.admits(bytes) || differences.unassigned.iter().any(|run| run.contains(&code)) {
                return None;
            }
            let c = web.decode_without_bom_handling_and_without_replacement(bytes)?.parse::<char>().ok()?;
            (!matches!(c, '\u{80}'..='\u{9F}' | '\u{E000}'..='\u{F8FF}')).then_some((code, c))
        };
        let all = (0x80..=0xFF).chain(0x8100..=0xFEFE).chain(0x8FA1A1..=0x8FFEFE);
        let mut characters: FxHashMap<u32, char> = all.filter_map(read).collect();
        characters.extend(differences.assigned.iter().flat_map(|(run, first)| run.clone().zip(*first..)));
        let mut codes = FxHashMap::default();
        for (&code, &c) in &characters {
            // Of several codes for one character, that one is written which the web writes.
            if !codes.contains_key(&c) || code_of(&web.encode(c.encode_utf8(&mut [0; 4])).0) == code {
                codes.insert(c, code);
            }
        }
        codes.extend(differences.written.iter().flat_map(|(run, first)| run.clone().zip(*first..)));
        Some(Table { shape, characters, codes })
    }
}
