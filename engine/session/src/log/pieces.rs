//! Writes a log entry without building it in memory. A client chooses the size of a message, and escapes can multiply
//! it by six.

use std::borrow::Cow;
use std::io::{self, BufWriter, Write};

/// An entry of up to this size takes one write, so that other processes' entries do not get into it.
const MAX_WRITE_BYTES: usize = 256 << 10;

/// A part of a log entry, and how it is escaped.
pub(super) enum Piece<'a> {
    Plain(Cow<'a, str>),
    /// Text whose further lines are indented, so that a client cannot forge a log line.
    Indented(Cow<'a, str>),
    CsvString(Cow<'a, str>),
    JsonString(Cow<'a, str>),
}

pub(super) fn write_pieces(destination: impl Write, pieces: &[Piece<'_>]) -> io::Result<()> {
    let most_bytes = pieces.iter().map(Piece::max_escaped_bytes).sum::<usize>();
    let mut out = BufWriter::with_capacity(most_bytes.min(MAX_WRITE_BYTES), destination);
    let written = pieces.iter().try_for_each(|piece| piece.write(&mut out)).and_then(|()| out.flush());
    // Dropping the buffer would try again to write what is left after an error.
    drop(out.into_parts());
    written
}

impl Piece<'_> {
    fn max_escaped_bytes(&self) -> usize {
        match self {
            Piece::Plain(text) => text.len(),
            Piece::Indented(text) | Piece::CsvString(text) => 2 * text.len() + 2,
            Piece::JsonString(text) => 6 * text.len() + 2,
        }
    }

    fn write(&self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Piece::Plain(text) => out.write_all(text.as_bytes()),
            Piece::Indented(text) => write_with_addition(out, text, '\n', b"\t"),
            Piece::CsvString(text) => {
                out.write_all(b"\"")?;
                write_with_addition(out, text, '"', b"\"")?;
                out.write_all(b"\"")
            }
            Piece::JsonString(text) => Ok(serde_json::to_writer(out, text)?),
        }
    }
}

/// Writes a text, with `addition` after each `special` character.
fn write_with_addition(out: &mut impl Write, text: &str, special: char, addition: &[u8]) -> io::Result<()> {
    text.split_inclusive(special).try_for_each(|part| {
        out.write_all(part.as_bytes())?;
        if part.ends_with(special) { out.write_all(addition) } else { Ok(()) }
    })
}
