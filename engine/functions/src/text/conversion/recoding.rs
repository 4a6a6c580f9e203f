//! Direct conversions between character codes, without going through Unicode: MULE_INTERNAL, and the two encodings of
//! JIS X 0213.
//!
//! MULE_INTERNAL represents BIG5 characters by their codes in CNS 11643. `tools/take-encodings` generates those
//! mappings.

use super::Encoding;
use std::sync::LazyLock;

/// The row numbers of JIS X 0213's second plane, in the order in which Shift JIS encodes them. They follow the rows of
/// the first plane.
const JIS_X_0213_PLANE_2_ROWS: [u8; 26] =
    [1, 8, 3, 4, 5, 12, 13, 14, 15, 78, 79, 80, 81, 82, 83, 84, 85, 86, 87, 88, 89, 90, 91, 92, 93, 94];
/// The number of rows in a plane of the JIS X 0213 character set, and also of cells in a row.
const ROWS_PER_PLANE: u8 = 94;

/// A range of consecutive codes: the first, the last, and the code that the first maps to in MULE_INTERNAL or BIG5.
type CodeRange = [u32; 3];

static BIG5_TO_MULE: LazyLock<Vec<CodeRange>> =
    LazyLock::new(|| parse_code_ranges(include_str!("big5_to_mule.txt")));
static MULE_TO_BIG5: LazyLock<Vec<CodeRange>> =
    LazyLock::new(|| parse_code_ranges(include_str!("mule_to_big5.txt")));

/// The character sets of MULE_INTERNAL other than those for BIG5. Each entry has an encoding's name and the range of
/// its codes that the set covers.
const MULE_CHARACTER_SETS: [(&str, CodeRange); 10] = [
    ("LATIN1", [0x80, 0xFF, 0x8180]),
    ("LATIN2", [0x80, 0xFF, 0x8280]),
    ("LATIN3", [0x80, 0xFF, 0x8380]),
    ("LATIN4", [0x80, 0xFF, 0x8480]),
    ("KOI8R", [0x80, 0xFF, 0x8B80]),
    ("EUC_CN", [0xA1A1, 0xFEFE, 0x91A1A1]),
    ("EUC_KR", [0xA1A1, 0xFEFE, 0x93A1A1]),
    ("EUC_JP", [0x8EA1, 0x8EDF, 0x89A1]),
    ("EUC_JP", [0xA1A1, 0xFEFE, 0x92A1A1]),
    ("EUC_JP", [0x8FA1A1, 0x8FFEFE, 0x94A1A1]),
];

/// Returns the encoding whose character codes MULE_INTERNAL uses to represent the characters of `encoding`. For
/// example, it represents WIN1251 characters by their KOI8R codes.
pub(super) fn mule_base_encoding(encoding: Encoding) -> Option<Encoding> {
    match encoding.name() {
        "ISO_8859_5" | "WIN1251" | "WIN866" => Encoding::from_name("KOI8R"),
        "WIN1250" => Encoding::from_name("LATIN2"),
        "SJIS" => Encoding::from_name("EUC_JP"),
        _ => (encoding == Encoding::BIG5 || mule_code_ranges(encoding).next().is_some()).then_some(encoding),
    }
}

pub(super) fn to_mule(base: Encoding, code: u32) -> Option<u32> {
    match base {
        Encoding::BIG5 => map_code(&BIG5_TO_MULE, code),
        _ => mule_code_ranges(base).find_map(|run| map_code_in_range(run, code)),
    }
}

pub(super) fn from_mule(base: Encoding, code: u32) -> Option<u32> {
    match base {
        Encoding::BIG5 => map_code(&MULE_TO_BIG5, code),
        _ => mule_code_ranges(base)
            .find_map(|[first, last, own]| map_code_in_range([own, own + last - first, first], code)),
    }
}

/// Converts a valid EUC character code to Shift JIS. In Shift JIS, each first byte covers two rows of the JIS character
/// table.
pub(super) fn euc_to_shift_jis(code: u32) -> Option<u32> {
    let (row, cell) = match code.to_be_bytes() {
        [_, 0, 0x8E, kana] => return Some(kana.into()),
        [_, 0, row, cell] => (row - 0xA1, cell - 0xA1),
        [_, _, row, cell] => (
            ROWS_PER_PLANE + JIS_X_0213_PLANE_2_ROWS.iter().position(|own| *own == row - 0xA0)? as u8,
            cell - 0xA1,
        ),
    };
    let (first, second) = (0x81 + row / 2, 0x40 + row % 2 * ROWS_PER_PLANE + cell);
    // The first byte skips the half-width kana range, and the second byte skips DEL.
    Some(u32::from_be_bytes([
        0,
        0,
        first + 0x40 * u8::from(first >= 0xA0),
        second + u8::from(second >= 0x7F),
    ]))
}

/// Converts a valid Shift JIS code to EUC.
pub(super) fn shift_jis_to_euc(code: u32) -> Option<u32> {
    let [_, _, first, second] = code.to_be_bytes();
    if first == 0 {
        return Some(0x8E00 | code);
    }
    let place = second - 0x40 - u8::from(second > 0x7F);
    let (row, cell) = (
        (first - 0x81 - 0x40 * u8::from(first >= 0xE0)) * 2 + place / ROWS_PER_PLANE,
        0xA1 + place % ROWS_PER_PLANE,
    );
    Some(u32::from_be_bytes(match row.checked_sub(ROWS_PER_PLANE) {
        None => [0, 0, 0xA1 + row, cell],
        Some(at) => [0, 0x8F, 0xA0 + *JIS_X_0213_PLANE_2_ROWS.get(usize::from(at))?, cell],
    }))
}

fn mule_code_ranges(base: Encoding) -> impl Iterator<Item = CodeRange> {
    MULE_CHARACTER_SETS.into_iter().filter(move |(name, _)| *name == base.name()).map(|(_, run)| run)
}

fn parse_code_ranges(text: &str) -> Vec<CodeRange> {
    let mut numbers = text.split_whitespace().filter_map(|word| u32::from_str_radix(word, 16).ok());
    std::iter::from_fn(|| Some([numbers.next()?, numbers.next()?, numbers.next()?])).collect()
}

fn map_code(runs: &[CodeRange], code: u32) -> Option<u32> {
    map_code_in_range(*runs.get(runs.partition_point(|[_, last, _]| *last < code))?, code)
}

fn map_code_in_range([first, last, target]: CodeRange, code: u32) -> Option<u32> {
    (first..=last).contains(&code).then(|| target + (code - first))
}
