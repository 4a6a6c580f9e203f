//! Formats numbers as PostGIS does: the shortest digits that round-trip, rounded half to even to a given number of
//! decimal places.

use crate::calls::count_steps_and_check_interrupts;
use std::fmt::Write;

/// The default number of decimal places for most text formats.
pub(crate) const DEFAULT_DECIMALS: i32 = 15;

pub(crate) fn push_number(out: &mut String, value: f64, decimals: i32) {
    count_steps_and_check_interrupts(1);
    if value.is_infinite() {
        return out.push_str(if value < 0.0 { "-Infinity" } else { "Infinity" });
    }
    let (start, decimals) = (out.len(), decimals.max(0) as usize);
    if value != 0.0 && (value.abs() <= 1e-8 || value.abs() >= 1e15) {
        let text = format!("{value:e}");
        let (digits, exponent) = text.split_once('e').unwrap_or_default();
        out.push_str(digits);
        round_in_place(out, start, decimals);
        return out.extend([if exponent.starts_with('-') { "e" } else { "e+" }, exponent]);
    }
    write!(out, "{value}").expect("a string takes any text");
    round_in_place(out, start, decimals);
    if &out[start..] == "-0" {
        out.remove(start);
    }
}

pub(crate) fn push_numbers(
    out: &mut String,
    values: impl IntoIterator<Item = f64>,
    separator: &str,
    decimals: i32,
) {
    write_separated(out, values, separator, |out, value| push_number(out, value, decimals));
}

/// Writes items with a separator between them.
pub(crate) fn write_separated<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    separator: &str,
    mut write: impl FnMut(&mut String, T),
) {
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.push_str(separator);
        }
        write(out, item);
    }
}

/// Rounds the number that occupies `out` from `start` to the end.
fn round_in_place(out: &mut String, start: usize, decimals: usize) {
    let Some(point) = out[start..].find('.').map(|at| start + at) else { return };
    let Some((kept, dropped)) = out.split_at_checked(point + 1 + decimals) else { return };
    let is_up =
        dropped > "5" || dropped == "5" && kept.trim_end_matches('.').ends_with(['1', '3', '5', '7', '9']);
    let kept = &kept[start..];
    if !is_up {
        return out.truncate(start + kept.trim_end_matches('0').trim_end_matches('.').len());
    }
    out.truncate(start + kept.trim_end_matches(['9', '.']).len());
    let zeros = point.saturating_sub(out.len());
    match out[start..].bytes().next_back().filter(u8::is_ascii_digit) {
        Some(digit) => {
            out.pop();
            out.push(char::from(digit + 1));
        }
        None => out.push('1'),
    }
    out.extend(std::iter::repeat_n('0', zeros));
}
