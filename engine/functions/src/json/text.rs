//! Writing JSON: escaped strings, `jsonb` on one line and indented.

use crate::Jsonb;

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
pub(crate) fn write_jsonb(value: &Jsonb, out: &mut Vec<u8>) {
    write_value(value, None, out);
}

/// Appends a `jsonb` with one member or element on each line (`jsonb_pretty`).
pub(crate) fn write_pretty(value: &Jsonb, out: &mut Vec<u8>) {
    write_value(value, Some(0), out);
}

/// Returns the bytes of line breaks and indentation that [`write_pretty`] adds to a value at a level. This grows with
/// the number of elements times their depth.
pub(crate) fn indentation_bytes(value: &Jsonb, level: usize) -> usize {
    let line_bytes = |level| 1 + 4 * level;
    let of_part = |part| line_bytes(level + 1) + indentation_bytes(part, level + 1);
    match value {
        Jsonb::Array(items) => line_bytes(level) + items.iter().map(of_part).sum::<usize>(),
        Jsonb::Object(members) => {
            line_bytes(level) + members.iter().map(|(_, part)| of_part(part)).sum::<usize>()
        }
        _ => 0,
    }
}

/// Writes a line break and the indentation for a level, or nothing if `level` is `None`.
fn write_newline_and_indent(level: Option<usize>, out: &mut Vec<u8>) {
    if let Some(level) = level {
        out.push(b'\n');
        (0..level).for_each(|_| out.extend_from_slice(b"    "));
    }
}

fn write_value(value: &Jsonb, level: Option<usize>, out: &mut Vec<u8>) {
    let inner = level.map(|level| level + 1);
    let separator = if level.is_some() { "," } else { ", " };
    match value {
        Jsonb::Null => out.extend_from_slice(b"null"),
        Jsonb::Bool(value) => out.extend_from_slice(if *value { b"true" } else { b"false" }),
        Jsonb::Number(number) => number.write(out),
        Jsonb::String(text) => write_utf8(text.as_bytes(), out),
        Jsonb::Array(items) => {
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.extend_from_slice(separator.as_bytes());
                }
                write_newline_and_indent(inner, out);
                write_value(item, inner, out);
            }
            write_newline_and_indent(level, out);
            out.push(b']');
        }
        Jsonb::Object(members) => {
            out.push(b'{');
            for (at, (key, item)) in members.iter().enumerate() {
                if at > 0 {
                    out.extend_from_slice(separator.as_bytes());
                }
                write_newline_and_indent(inner, out);
                write_utf8(key.as_bytes(), out);
                out.extend_from_slice(b": ");
                write_value(item, inner, out);
            }
            write_newline_and_indent(level, out);
            out.push(b'}');
        }
    }
}
