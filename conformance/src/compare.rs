//! Determines which statements of a file returned the same result in Redoubt as in PostgreSQL.
//!
//! PostgreSQL's run is recorded twice, in clusters whose OIDs and transaction IDs start at different values. Where the
//! two recordings agree, Redoubt's output must match exactly. A number in which they differ (an OID, a process ID, a
//! time) is not reproducible, so any number is accepted there. A line in which they differ in any other way only has to
//! be of the same kind.

use crate::recording::{Exchange, ExchangeEnd};

/// One statement of the reference run, with the responses from both recorded runs of PostgreSQL.
pub struct ExpectedExchange {
    /// The statement and its response in the first of the two recordings of PostgreSQL.
    pub first_recording: Exchange,
    /// The statement and its response in PostgreSQL's second recorded run, or `None` if that run has no such statement.
    pub second_recording: Option<Exchange>,
}

/// The result of comparing one statement of the reference run with Redoubt's run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementMatch {
    /// Redoubt's exchange at this index has the same statement and the same response.
    Same(usize),
    /// The statement matches Redoubt's exchange at this index, but the responses differ.
    Differs(usize),
    /// The statement was not sent to Redoubt: Redoubt's run ended before it, or psql sent a different statement.
    Missing,
}

/// Pairs up the statements of the two recorded runs of PostgreSQL.
pub fn pair_recordings(first: Vec<Exchange>, second: &[Exchange]) -> Vec<ExpectedExchange> {
    let partners = align_exchanges(&first, second);
    first
        .into_iter()
        .zip(partners)
        .map(|(first_recording, partner)| ExpectedExchange {
            first_recording,
            second_recording: partner.map(|at| second[at].clone()),
        })
        .collect()
}

/// Compares every statement of the reference run with Redoubt's run, in order. Statements are aligned by their text, so
/// that an extra or missing statement (as `\d` causes after an error) does not affect the others.
pub fn compare_runs(expected: &[ExpectedExchange], ours: &[Exchange]) -> Vec<StatementMatch> {
    let first: Vec<&Exchange> = expected.iter().map(|expected| &expected.first_recording).collect();
    let partners = align_exchanges(&first, ours);
    expected
        .iter()
        .zip(partners)
        .map(|(expected, partner)| match partner {
            None => StatementMatch::Missing,
            Some(at) if exchange_matches(expected, &ours[at]) => StatementMatch::Same(at),
            Some(at) => StatementMatch::Differs(at),
        })
        .collect()
}

fn exchange_matches(expected: &ExpectedExchange, ours: &Exchange) -> bool {
    let first = &expected.first_recording;
    let second = expected.second_recording.as_ref().unwrap_or(first);
    if ours.ended != first.ended && ours.ended != ExchangeEnd::Answered {
        return false;
    }
    if !matches_where_recordings_agree(&first.statement, &second.statement, &ours.statement) {
        return false;
    }
    if first.answer.len() != second.answer.len() {
        // Even the number of rows is not reproducible, so only the kinds of lines can be compared.
        return line_kinds(&first.answer) == line_kinds(&ours.answer);
    }
    first.answer.len() == ours.answer.len()
        && first
            .answer
            .iter()
            .zip(&second.answer)
            .zip(&ours.answer)
            .all(|((a, b), c)| matches_where_recordings_agree(a, b, c))
}

/// Returns the kinds of a response's lines, with consecutive duplicates removed.
fn line_kinds(answer: &[String]) -> Vec<&str> {
    let mut kinds: Vec<&str> = answer.iter().map(|line| line_kind(line)).collect();
    kinds.dedup();
    kinds
}

fn line_kind(line: &str) -> &str {
    line.split(' ').next().unwrap_or_default()
}

/// Whether Redoubt's text `ours` matches PostgreSQL's in all parts where its two recordings, `first` and `second`,
/// agree.
fn matches_where_recordings_agree(first: &str, second: &str, ours: &str) -> bool {
    if first == second {
        return first == ours;
    }
    let (a, b, c) = (split_at_digits(first), split_at_digits(second), split_at_digits(ours));
    let only_numbers_differ =
        a.len() == b.len() && a.iter().zip(&b).all(|(a, b)| a == b || (is_number(a) && is_number(b)));
    if only_numbers_differ {
        return a.len() == c.len()
            && a.iter().zip(&b).zip(&c).all(|((a, b), c)| if a == b { a == c } else { is_number(c) });
    }
    line_kind(first) == line_kind(ours) && first.matches('\u{1f}').count() == ours.matches('\u{1f}').count()
}

/// Splits a text into runs of digits and runs of other characters.
fn split_at_digits(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text;
    while let Some(&byte) = rest.as_bytes().first() {
        let digits = byte.is_ascii_digit();
        let end = rest.bytes().position(|byte| byte.is_ascii_digit() != digits).unwrap_or(rest.len());
        let (word, tail) = rest.split_at(end);
        words.push(word);
        rest = tail;
    }
    words
}

fn is_number(word: &str) -> bool {
    word.as_bytes().first().is_some_and(u8::is_ascii_digit)
}

/// Returns the text by which the statements of two runs are matched up. Long numbers, which may be OIDs, are masked in
/// it; they are compared after the matching.
fn statement_matching_key(statement: &str) -> String {
    split_at_digits(statement)
        .into_iter()
        .map(|word| if is_number(word) && word.len() >= 4 { "#" } else { word })
        .collect()
}

/// Aligns two runs by the longest common subsequence of their statements. Returns the index in `right` that matches
/// each exchange of `left`.
fn align_exchanges<E: std::borrow::Borrow<Exchange>>(left: &[E], right: &[Exchange]) -> Vec<Option<usize>> {
    let a: Vec<String> =
        left.iter().map(|exchange| statement_matching_key(&exchange.borrow().statement)).collect();
    let b: Vec<String> = right.iter().map(|exchange| statement_matching_key(&exchange.statement)).collect();
    let width = b.len() + 1;
    // lengths[i][j] is the length of the longest common subsequence of a[i..] and b[j..].
    let mut lengths = vec![0u32; (a.len() + 1) * width];
    for i in (0..a.len()).rev() {
        for j in (0..b.len()).rev() {
            lengths[i * width + j] = if a[i] == b[j] {
                lengths[(i + 1) * width + j + 1] + 1
            } else {
                lengths[(i + 1) * width + j].max(lengths[i * width + j + 1])
            };
        }
    }
    let mut partners = vec![None; a.len()];
    let (mut i, mut j) = (0, 0);
    while i < a.len() && j < b.len() {
        if a[i] == b[j] {
            partners[i] = Some(j);
            i += 1;
            j += 1;
        } else if lengths[(i + 1) * width + j] >= lengths[i * width + j + 1] {
            i += 1;
        } else {
            j += 1;
        }
    }
    partners
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_exchange(statement: &str, answer: &str) -> Exchange {
        Exchange {
            statement: statement.into(),
            answer: answer.lines().map(str::to_string).collect(),
            ..Exchange::default()
        }
    }

    fn check_matches(
        first: &[(&str, &str)],
        second: &[(&str, &str)],
        ours: &[(&str, &str)],
        expect: &[StatementMatch],
    ) {
        let list = |of: &[(&str, &str)]| of.iter().map(|(s, a)| make_exchange(s, a)).collect::<Vec<_>>();
        assert_eq!(
            compare_runs(&pair_recordings(list(first), &list(second)), &list(ours)),
            expect,
            "{ours:?}"
        );
    }

    #[test]
    fn reproducible_output_must_match_exactly() {
        use StatementMatch::{Differs, Missing, Same};
        let first = [("SELECT 1", "row 1\ntag SELECT 1"), ("SELECT 2", "row 2")];
        check_matches(&first, &first, &first, &[Same(0), Same(1)]);
        check_matches(
            &first,
            &first,
            &[("SELECT 1", "row 1"), ("SELECT 2", "row 3")],
            &[Differs(0), Differs(1)],
        );
        check_matches(&first, &first, &[("SELECT 2", "row 2")], &[Missing, Same(0)]);
        check_matches(&first, &first, &[("x", ""), ("SELECT 1", "row 1\ntag SELECT 1")], &[Same(1), Missing]);
        check_matches(&first, &first, &[], &[Missing, Missing]);
    }

    #[test]
    fn irreproducible_numbers_match_any_number() {
        use StatementMatch::{Differs, Same};
        let first = [("SELECT 16390", "row t16390 a"), ("b", "error x")];
        let second = [("SELECT 40010", "row t40010 a"), ("b", "row 12:01")];
        check_matches(
            &first,
            &second,
            &[("SELECT 99999", "row t7 a"), ("b", "error z")],
            &[Same(0), Same(1)],
        );
        check_matches(
            &first,
            &second,
            &[("SELECT 99999", "row t7 b"), ("b", "tag")],
            &[Differs(0), Differs(1)],
        );
        check_matches(
            &first,
            &second,
            &[("SELECT 99999", "row tx a"), ("b", "error")],
            &[Differs(0), Same(1)],
        );
    }
}
