//! Parsing of the format pictures (template strings) of `to_char` and related functions into fields and literal text
//! (PostgreSQL's src/backend/utils/adt/formatting.c).

use redoubt_error::PgResult;
use std::cell::RefCell;
use std::rc::Rc;

/// A `to_char` format string longer than this is not cached, and interrupts are checked while it is parsed.
const MAX_CACHED_PICTURE_BYTES: usize = 4096;

/// A `to_char` template pattern for dates and times. Each variant is named after the pattern's keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each is named as in the documentation's table.
pub(crate) enum Field {
    AdDots,
    AmDots,
    Ad,
    Am,
    Cc,
    Ddd,
    Dd,
    Dy,
    Day,
    D,
    Ff(u32),
    Fx,
    Hh24,
    Hh12,
    Iddd,
    Id,
    Iw,
    Iyyy,
    Iyy,
    Iy,
    I,
    J,
    Mi,
    Mm,
    Month,
    Mon,
    Ms,
    Of,
    Q,
    Rm,
    Ssss,
    Ss,
    Tzh,
    Tzm,
    Tz,
    Us,
    Ww,
    W,
    YCommaYyy,
    Yyyy,
    Yyy,
    Yy,
    Y,
}

/// The letter case in which a name is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LetterCase {
    /// All upper case, as in `MONTH`.
    Upper,
    /// Only the first letter in upper case, as in `Month`.
    Title,
    /// All lower case, as in `month`.
    Lower,
}

/// One element of a date and time format picture (a `to_char` template): a field or a literal character.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PictureElement {
    /// A template pattern such as `YYYY`, with its modifiers.
    Field(FieldPiece),
    /// A whitespace character.
    Space(char),
    /// An ASCII punctuation character.
    Separator(char),
    /// A literal character that is neither whitespace nor a separator.
    Literal(char),
}

/// A field with its modifiers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct FieldPiece {
    pub(crate) field: Field,
    /// The keyword, for error messages.
    pub(crate) name: &'static str,
    pub(crate) case: LetterCase,
    /// Whether the field is numeric.
    pub(crate) is_numeric: bool,
    /// Whether the field has the `FM` (fill mode) prefix, which suppresses padding.
    pub(crate) is_fill_mode: bool,
    /// Whether the field has the `TM` prefix, which selects names in the language of `lc_time`, without padding.
    pub(crate) is_localized: bool,
    /// The letter case of the ordinal suffix, if the field has one: upper case for `TH`, lower case for `th`.
    pub(crate) ordinal_suffix_case: Option<LetterCase>,
}

type KeywordEntry = (&'static str, Field, LetterCase, bool);

/// The pattern keywords. Each is listed before any keyword that is a prefix of it.
#[rustfmt::skip]
static KEYWORDS: &[KeywordEntry] = {
    use LetterCase::{Lower, Title, Upper};
    use Field::*;
    &[
        ("A.D.", AdDots, Upper, false), ("A.M.", AmDots, Upper, false), ("AD", Ad, Upper, false),
        ("AM", Am, Upper, false), ("B.C.", AdDots, Upper, false), ("BC", Ad, Upper, false),
        ("CC", Cc, Upper, true), ("DAY", Day, Upper, false), ("DDD", Ddd, Upper, true), ("DD", Dd, Upper, true),
        ("DY", Dy, Upper, false), ("Day", Day, Title, false), ("Dy", Dy, Title, false), ("D", D, Upper, true),
        ("FF1", Ff(1), Upper, true), ("FF2", Ff(2), Upper, true), ("FF3", Ff(3), Upper, true),
        ("FF4", Ff(4), Upper, true), ("FF5", Ff(5), Upper, true), ("FF6", Ff(6), Upper, true),
        ("FX", Fx, Upper, false), ("HH24", Hh24, Upper, true), ("HH12", Hh12, Upper, true), ("HH", Hh12, Upper, true),
        ("IDDD", Iddd, Upper, true), ("ID", Id, Upper, true), ("IW", Iw, Upper, true), ("IYYY", Iyyy, Upper, true),
        ("IYY", Iyy, Upper, true), ("IY", Iy, Upper, true), ("I", I, Upper, true), ("J", J, Upper, true),
        ("MI", Mi, Upper, true), ("MM", Mm, Upper, true), ("MONTH", Month, Upper, false), ("MON", Mon, Upper, false),
        ("MS", Ms, Upper, true), ("Month", Month, Title, false), ("Mon", Mon, Title, false), ("OF", Of, Upper, false),
        ("P.M.", AmDots, Upper, false), ("PM", Am, Upper, false), ("Q", Q, Upper, true), ("RM", Rm, Upper, false),
        ("SSSSS", Ssss, Upper, true), ("SSSS", Ssss, Upper, true), ("SS", Ss, Upper, true),
        ("TZH", Tzh, Upper, false), ("TZM", Tzm, Upper, true), ("TZ", Tz, Upper, false), ("US", Us, Upper, true),
        ("WW", Ww, Upper, true), ("W", W, Upper, true), ("Y,YYY", YCommaYyy, Upper, true),
        ("YYYY", Yyyy, Upper, true), ("YYY", Yyy, Upper, true), ("YY", Yy, Upper, true), ("Y", Y, Upper, true),
        ("a.d.", AdDots, Lower, false), ("a.m.", AmDots, Lower, false), ("ad", Ad, Lower, false),
        ("am", Am, Lower, false), ("b.c.", AdDots, Lower, false), ("bc", Ad, Lower, false), ("cc", Cc, Lower, true),
        ("day", Day, Lower, false), ("ddd", Ddd, Lower, true), ("dd", Dd, Lower, true), ("dy", Dy, Lower, false),
        ("d", D, Lower, true), ("ff1", Ff(1), Lower, true), ("ff2", Ff(2), Lower, true),
        ("ff3", Ff(3), Lower, true), ("ff4", Ff(4), Lower, true), ("ff5", Ff(5), Lower, true),
        ("ff6", Ff(6), Lower, true), ("fx", Fx, Lower, false), ("hh24", Hh24, Lower, true),
        ("hh12", Hh12, Lower, true), ("hh", Hh12, Lower, true), ("iddd", Iddd, Lower, true), ("id", Id, Lower, true),
        ("iw", Iw, Lower, true), ("iyyy", Iyyy, Lower, true), ("iyy", Iyy, Lower, true), ("iy", Iy, Lower, true),
        ("i", I, Lower, true), ("j", J, Lower, true), ("mi", Mi, Lower, true), ("mm", Mm, Lower, true),
        ("month", Month, Lower, false), ("mon", Mon, Lower, false), ("ms", Ms, Lower, true), ("of", Of, Lower, false),
        ("p.m.", AmDots, Lower, false), ("pm", Am, Lower, false), ("q", Q, Lower, true), ("rm", Rm, Lower, false),
        ("sssss", Ssss, Lower, true), ("ssss", Ssss, Lower, true), ("ss", Ss, Lower, true),
        ("tzh", Tzh, Lower, false), ("tzm", Tzm, Lower, true), ("tz", Tz, Lower, false), ("us", Us, Lower, true),
        ("ww", Ww, Lower, true), ("w", W, Lower, true), ("y,yyy", YCommaYyy, Lower, true),
        ("yyyy", Yyyy, Lower, true), ("yyy", Yyy, Lower, true), ("yy", Yy, Lower, true), ("y", Y, Lower, true),
    ]
};

/// Checks for interrupts if `rest`, the unparsed part of a `to_char` format string, is long. Called once per parsed
/// field or literal.
pub(crate) fn check_interrupts_if_long(rest: &str) -> PgResult<()> {
    if rest.len() > MAX_CACHED_PICTURE_BYTES { crate::interrupts::check() } else { Ok(()) }
}

/// Parses a date and time picture into pieces.
fn parse_datetime_picture(picture: &str) -> PgResult<Vec<PictureElement>> {
    if picture.len() > MAX_CACHED_PICTURE_BYTES {
        crate::memory::check_allocation(2 * picture.len() * size_of::<PictureElement>())?;
    }
    let mut pieces = Vec::new();
    let mut rest = picture;
    while !rest.is_empty() {
        check_interrupts_if_long(rest)?;
        let (mut is_fill_mode, mut is_localized) = (false, false);
        // Only one prefix is recognized. A second one is literal text.
        match rest.get(..2) {
            Some("FM" | "fm") => is_fill_mode = true,
            Some("TM" | "tm") => is_localized = true,
            _ => {}
        }
        let after = if is_fill_mode || is_localized { &rest[2..] } else { rest };
        if let Some((name, field, case, digits)) = KEYWORDS.iter().find(|key| after.starts_with(key.0)) {
            rest = &after[name.len()..];
            let mut ordinal_suffix_case = None;
            match rest.get(..2) {
                Some("TH") => ordinal_suffix_case = Some(LetterCase::Upper),
                Some("th") => ordinal_suffix_case = Some(LetterCase::Lower),
                _ => {}
            }
            if ordinal_suffix_case.is_some() || rest.starts_with("SP") {
                rest = &rest[2..];
            }
            pieces.push(PictureElement::Field(FieldPiece {
                field: *field,
                name,
                case: *case,
                is_numeric: *digits,
                is_fill_mode,
                is_localized,
                ordinal_suffix_case,
            }));
            continue;
        }
        rest = parse_literal(after, &mut pieces);
    }
    Ok(pieces)
}

/// Parses a quoted string or a single character, and returns the remaining text.
fn parse_literal<'a>(text: &'a str, pieces: &mut Vec<PictureElement>) -> &'a str {
    let mut chars = text.chars();
    match chars.next() {
        None => "",
        Some('"') => {
            while let Some(c) = chars.next() {
                match c {
                    '"' => break,
                    '\\' => pieces.extend(chars.next().map(PictureElement::Literal)),
                    c => pieces.push(PictureElement::Literal(c)),
                }
            }
            chars.as_str()
        }
        // Outside quotes, a backslash is special only before a double quote.
        Some('\\') if chars.as_str().starts_with('"') => {
            chars.next();
            pieces.push(PictureElement::Separator('"'));
            chars.as_str()
        }
        Some(c) => {
            pieces.push(if is_separator(c) {
                PictureElement::Separator(c)
            } else if c.is_ascii_whitespace() || c == '\u{b}' {
                PictureElement::Space(c)
            } else {
                PictureElement::Literal(c)
            });
            chars.as_str()
        }
    }
}

/// Whether a character is printable ASCII and neither a letter nor a digit.
pub(crate) fn is_separator(c: char) -> bool {
    c.is_ascii_graphic() && !c.is_ascii_alphanumeric()
}

/// Returns a number's English ordinal suffix, which depends on its last two digits.
pub(crate) fn ordinal_suffix(digits: &str, case: LetterCase) -> &'static str {
    let last = digits.as_bytes().last().copied().unwrap_or(b'0');
    let before = digits.len().checked_sub(2).map(|at| digits.as_bytes()[at]);
    let upper = match last {
        _ if before == Some(b'1') => "TH",
        b'1' => "ST",
        b'2' => "ND",
        b'3' => "RD",
        _ => "TH",
    };
    match (case, upper) {
        (LetterCase::Upper, upper) => upper,
        (_, "ST") => "st",
        (_, "ND") => "nd",
        (_, "RD") => "rd",
        _ => "th",
    }
}

/// Like [`parse_datetime_picture`], but caches the result.
pub(crate) fn parse_datetime_picture_cached(picture: &str) -> PgResult<Rc<[PictureElement]>> {
    thread_local! {
        static CACHE: PictureCache<Rc<[PictureElement]>> = const { PictureCache::new() };
    }
    CACHE.with(|cache| cache.get_or_parse(picture, |picture| parse_datetime_picture(picture).map(Rc::from)))
}

/// The most recently parsed pictures. A query usually uses the same one for all its rows.
pub(super) struct PictureCache<T>(RefCell<Vec<(String, T)>>);

impl<T: Clone> PictureCache<T> {
    /// The number of pictures that are cached, the same as in PostgreSQL.
    const MAX_ENTRIES: usize = 20;

    pub(super) const fn new() -> Self {
        PictureCache(RefCell::new(Vec::new()))
    }

    pub(super) fn get_or_parse(&self, picture: &str, parse: impl FnOnce(&str) -> PgResult<T>) -> PgResult<T> {
        if picture.len() > MAX_CACHED_PICTURE_BYTES {
            return parse(picture);
        }
        let mut entries = self.0.borrow_mut();
        if let Some((_, parsed)) = entries.iter().rfind(|(known, _)| known == picture) {
            return Ok(parsed.clone());
        }
        let parsed = parse(picture)?;
        if entries.len() == Self::MAX_ENTRIES {
            entries.remove(0);
        }
        entries.push((picture.to_string(), parsed.clone()));
        Ok(parsed)
    }
}
