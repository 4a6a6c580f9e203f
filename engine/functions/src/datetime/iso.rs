//! A fast path for dates and times in the ISO formats that drivers send. These mean the same under every `DateStyle`.
//! `decode` parses all other formats and reports all errors.

use crate::datetime::calendar::{CivilTime, days_in_month};
use crate::integer::digits::read_digits;

/// Parses `YYYY-MM-DD`. Returns `None` for any other format or an invalid date.
pub(super) fn parse_date(text: &[u8]) -> Option<CivilTime> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text else { return None };
    let (year, month) = (parse_field(&text[..4], 9999)?, parse_field(&text[5..7], 12)?);
    let day = parse_field(&text[8..], days_in_month(year, month))?;
    (year > 0 && month > 0 && day > 0).then(|| CivilTime { year, month, day, ..CivilTime::default() })
}

/// Parses a valid `YYYY-MM-DD HH:MM:SS.ffffff`. Also returns the zone offset in seconds west of UTC, if there is one.
pub(super) fn parse_timestamp(text: &[u8]) -> Option<(CivilTime, Option<i32>)> {
    let (head, mut rest) = text.split_first_chunk::<19>()?;
    let [.., b' ' | b'T', _, _, b':', _, _, b':', _, _] = head else { return None };
    let mut civil = parse_date(&head[..10])?;
    civil.hour = parse_field(&head[11..13], 23)?;
    civil.minute = parse_field(&head[14..16], 59)?;
    civil.second = parse_field(&head[17..], 59)?;
    if let [b'.', fraction @ ..] = rest {
        let count = fraction.iter().take(6).take_while(|byte| byte.is_ascii_digit()).count();
        civil.usec = parse_field(&fraction[..count], 999_999)? * 10i32.pow(6 - count as u32);
        rest = &fraction[count..];
    }
    let offset_s = match rest {
        [] => return Some((civil, None)),
        [b'Z'] => 0,
        [b'+' | b'-', _, _] => parse_field(&rest[1..], 15)? * 3600,
        [b'+' | b'-', _, _, b':', _, _] => {
            parse_field(&rest[1..3], 15)? * 3600 + parse_field(&rest[4..], 59)? * 60
        }
        _ => return None,
    };
    Some((civil, Some(if rest[0] == b'-' { offset_s } else { -offset_s })))
}

#[inline]
fn parse_field(digits: &[u8], greatest: i32) -> Option<i32> {
    read_digits(digits).filter(|value| *value <= i64::from(greatest)).map(|value| value as i32)
}
