//! Standard output, and progress bars on standard error.

use crate::cli::escaping;
use crate::error::{Context, Result};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use std::fmt::Display;
use std::io::Write;

/// Prints text with control characters escaped. If the reader has closed the pipe, this returns an error, where
/// `print!` would panic.
pub(super) fn print(text: &str) -> Result<()> {
    std::io::stdout().write_all(escaping::escape_multiline(text).as_bytes()).context("standard output")
}

pub(super) fn print_line(text: impl Display) -> Result<()> {
    print(&format!("{text}\n"))
}

/// Prints `document` as JSON if `json` is set, and `text` otherwise.
pub(super) fn print_json_or_text(json: bool, document: &impl Serialize, text: &str) -> Result<()> {
    if json { print_line(format!("{:#}", serde_json::to_value(document)?)) } else { print(text) }
}

/// Formats a text table in which each column is as wide as its longest cell.
pub(super) fn format_table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let rows = rows.map(|row| row.map(|cell| escaping::escape_single_line(&cell)));
    let rows = Vec::from_iter([header.map(String::from)].into_iter().chain(rows));
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  "));
        format!("{}\n", String::from_iter(cells).trim_end())
    };
    rows.iter().map(line).collect()
}

pub(super) fn format_size(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}

/// Creates a progress bar and returns the callback that updates it. It is drawn only on a terminal.
pub(super) fn progress_bar(label: &str) -> Box<dyn FnMut(u64, u64)> {
    let style =
        ProgressStyle::with_template("{msg} [{bar:40}] {percent}%, {eta} left").expect("a valid template");
    let bar = ProgressBar::no_length()
        .with_style(style.progress_chars("# "))
        .with_message(escaping::escape_single_line(label))
        .with_finish(ProgressFinish::AndClear);
    Box::new(move |done, total| {
        if bar.length() != Some(total) {
            bar.set_length(total);
        }
        bar.set_position(done);
    })
}
