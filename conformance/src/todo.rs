//! Builds `todo.txt`: the errors that Redoubt raises and PostgreSQL does not, by frequency.

use crate::compare::{ExpectedExchange, StatementMatch};
use crate::recording::Exchange;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// The SQLSTATEs of errors that result from an earlier error, such as a missing object or an aborted transaction.
const CASCADING_ERROR_SQLSTATES: &[&str] =
    &["42P01", "42703", "42704", "3F000", "25P02", "34000", "26000", "3B001"];

/// Counts of the error messages that only Redoubt raises.
#[derive(Default)]
pub struct ErrorCounts {
    counts: BTreeMap<(String, String), ErrorOccurrences>,
    other_error_count: usize,
}

#[derive(Default)]
struct ErrorOccurrences {
    count: usize,
    files: BTreeSet<String>,
}

impl ErrorCounts {
    /// Counts the errors that only Redoubt raised in one file.
    pub fn add(
        &mut self,
        file: &str,
        expected: &[ExpectedExchange],
        ours: &[Exchange],
        compared: &[StatementMatch],
    ) {
        for (expected, &compared) in expected.iter().zip(compared) {
            let StatementMatch::Differs(at) = compared else { continue };
            match ours[at].errors.iter().find(|error| !expected.first_recording.errors.contains(error)) {
                Some((code, message)) => {
                    let entry = self.counts.entry((code.clone(), mask_quoted_names(message))).or_default();
                    entry.count += 1;
                    entry.files.insert(file.to_string());
                }
                None => self.other_error_count += 1,
            }
        }
    }

    /// Formats the most frequent errors, with the files in which they occur.
    pub fn format_most_frequent(&self, limit: usize) -> String {
        let (mut own, mut following): (Vec<_>, Vec<_>) = self
            .counts
            .iter()
            .partition(|((code, _), _)| !CASCADING_ERROR_SQLSTATES.contains(&code.as_str()));
        let mut out = format!(
            "Errors of ours in statements that PostgreSQL answers otherwise: count, files, SQLSTATE, message.\n\
             {} more statements differ without an error of ours.\n\n",
            self.other_error_count
        );
        for (title, list) in
            [("", &mut own), ("\nThese mostly follow from the ones above:\n", &mut following)]
        {
            out.push_str(title);
            list.sort_by_key(|(name, entry)| (std::cmp::Reverse(entry.count), *name));
            for ((code, message), entry) in list.iter().take(limit) {
                let some: Vec<&str> = entry.files.iter().take(3).map(String::as_str).collect();
                // Writing to a String cannot fail.
                let _written = writeln!(
                    out,
                    "{:>6} {:>4}  {code}  {message}  ({})",
                    entry.count,
                    entry.files.len(),
                    some.join(", ")
                );
            }
        }
        out
    }
}

/// Masks the double-quoted parts of a message, so that messages that differ only in names are counted together.
fn mask_quoted_names(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    let parts = line.split('"').enumerate();
    parts.map(|(index, part)| if index % 2 == 0 { part } else { "\"…\"" }).collect()
}
