//! Writing JSON: escaped strings, `jsonb` on one line and indented.

use crate::numeric::Numeric;
use crate::{Jsonb, JsonbRef};

/// Appends a JSON string literal (PostgreSQL's `escape_json`).
pub(crate) fn write_string(text: &str, out: &mut String) {
    out.reserve(text.len() + 2);
    out.push('"');
    write_json_escaped(text, |piece| out.push_str(piece));
    out.push('"');
}

/// Like [`write_string`], for bytes that are known to be valid UTF-8.
#[inline(always)]
pub(crate) fn write_utf8(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    if unescaped_prefix_len(text) == text.len() {
        out.extend_from_slice(text);
    } else {
        write_escaped(text, out);
    }
    out.push(b'"');
}

/// Returns the number of leading bytes that need no escaping in a string literal.
#[inline]
pub(super) fn unescaped_prefix_len(text: &[u8]) -> usize {
    static NEEDS_ESCAPE: [bool; 256] = {
        let (mut table, mut at) = ([false; 256], 0);
        while at < 256 {
            table[at] = matches!(at as u8, ..b' ' | b'"' | b'\\');
            at += 1;
        }
        table
    };
    text.iter().position(|byte| NEEDS_ESCAPE[usize::from(*byte)]).unwrap_or(text.len())
}

#[inline(never)]
fn write_escaped(text: &[u8], out: &mut Vec<u8>) {
    write_json_escaped(&String::from_utf8_lossy(text), |piece| out.extend_from_slice(piece.as_bytes()));
}

fn write_json_escaped(mut text: &str, mut write: impl FnMut(&str)) {
    loop {
        let (plain, rest) = text.split_at(unescaped_prefix_len(text.as_bytes()));
        write(plain);
        match rest.bytes().next() {
            None => return,
            Some(0x08) => write("\\b"),
            Some(0x0C) => write("\\f"),
            Some(b'\n') => write("\\n"),
            Some(b'\r') => write("\\r"),
            Some(b'\t') => write("\\t"),
            Some(b'"') => write("\\\""),
            Some(b'\\') => write("\\\\"),
            Some(control) => write(&format!("\\u{control:04x}")),
        }
        text = &rest[1..];
    }
}

/// Appends a `jsonb` on one line.
pub(crate) fn write_jsonb(value: JsonbRef<'_>, out: &mut Vec<u8>) {
    write_value(value, None, out);
}

/// Appends a `jsonb` with one member or element on each line (`jsonb_pretty`).
pub(crate) fn write_pretty(value: JsonbRef<'_>, out: &mut Vec<u8>) {
    write_value(value, Some(0), out);
}

/// Returns the bytes of line breaks and indentation that [`write_pretty`] adds to a value at a level. This grows with
/// the number of elements times their depth.
pub(crate) fn indentation_bytes(value: JsonbRef<'_>, level: usize) -> usize {
    let line_bytes = |level| 1 + 4 * level;
    let of_part = |part| line_bytes(level + 1) + indentation_bytes(part, level + 1);
    if value.is_scalar() { 0 } else { line_bytes(level) + value.children().map(of_part).sum::<usize>() }
}

/// Writes a line break and the indentation for a level, or nothing if `level` is `None`.
#[inline]
fn write_newline_and_indent(level: Option<usize>, out: &mut Vec<u8>) {
    if let Some(level) = level {
        out.push(b'\n');
        (0..level).for_each(|_| out.extend_from_slice(b"    "));
    }
}

#[inline(always)]
fn write_value(value: JsonbRef<'_>, level: Option<usize>, out: &mut Vec<u8>) {
    if let Some(text) = value.string_bytes() {
        write_utf8(text, out);
    } else if let Some((weight, sign, scale, digits)) = value.numeric_fields() {
        Numeric::write_text_from_fields(weight, sign, scale, digits, out);
    } else {
        write_literal_or_container(value, level, out);
    }
}

fn write_literal_or_container(value: JsonbRef<'_>, level: Option<usize>, out: &mut Vec<u8>) {
    let inner = level.map(|level| level + 1);
    let begin_part = |at: usize, out: &mut Vec<u8>| {
        match (at, level) {
            (0, _) => {}
            (_, None) => out.extend_from_slice(b", "),
            (_, Some(_)) => out.push(b','),
        }
        write_newline_and_indent(inner, out);
    };
    match value.view() {
        Jsonb::Bool(value) => out.extend_from_slice(if value { b"true" } else { b"false" }),
        Jsonb::Array(items) => {
            out.push(b'[');
            for (at, item) in items.children().enumerate() {
                begin_part(at, out);
                write_value(item, inner, out);
            }
            write_newline_and_indent(level, out);
            out.push(b']');
        }
        Jsonb::Object(members) => {
            out.push(b'{');
            for (at, (key, item)) in members.members().enumerate() {
                begin_part(at, out);
                write_utf8(key.string_bytes().unwrap_or_default(), out);
                out.extend_from_slice(b": ");
                write_value(item, inner, out);
            }
            write_newline_and_indent(level, out);
            out.push(b'}');
        }
        _ => out.extend_from_slice(b"null"),
    }
}
