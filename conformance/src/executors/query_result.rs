//! A server's result for one query, and the rules for comparing two results.

use super::statement::RequiredOrder;
use crate::messages::{Message, error_fields};
use std::cmp::Ordering;

/// The allowed difference between two floats, relative to the larger one. Float sums depend on the order of their
/// terms.
const FLOAT_TOLERANCE: f64 = 1e-12;
/// `pg_type.oid` of `float4` and `float8`.
const FLOAT_TYPE_OIDS: [u32; 2] = [700, 701];

type Row = Vec<Option<String>>;

/// The result of one simple query.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryResult {
    /// The names and type OIDs of the columns.
    columns: Vec<(String, u32)>,
    rows: Vec<Row>,
    command_tag: String,
    /// The SQLSTATE and message, if the query failed.
    pub error: Option<(String, String)>,
}

impl QueryResult {
    /// Adds one server message to the result. Returns `None` if the message is malformed.
    pub(super) fn add_message(&mut self, message: &Message<'_>) -> Option<()> {
        match message.kind {
            b'T' => self.columns = parse_columns(message.body)?,
            b'D' => self.rows.push(parse_row(message.body)?),
            b'C' => {
                self.command_tag = String::from_utf8_lossy(message.body).trim_end_matches('\0').to_string()
            }
            b'E' => {
                let fields = error_fields(message.body);
                let field =
                    |code: u8| fields.iter().find(|f| f.0 == code).map_or_else(String::new, |f| f.1.clone());
                self.error = Some((field(b'C'), field(b'M')));
            }
            _ => {}
        }
        Some(())
    }

    /// Whether two results are equal, ignoring any row order that the query does not specify.
    pub(super) fn agrees_with(&self, other: &QueryResult, order: &RequiredOrder) -> bool {
        if self.error.is_some() || other.error.is_some() {
            return self.error == other.error;
        }
        if self.columns != other.columns
            || self.command_tag != other.command_tag
            || self.rows.len() != other.rows.len()
        {
            return false;
        }
        let same = |a: &[Row], b: &[Row]| a.iter().zip(b).all(|(a, b)| self.rows_match(a, b));
        let keys = match order {
            RequiredOrder::Any => Some(Vec::new()),
            RequiredOrder::ByColumns(names) => names.iter().map(|name| self.find_column(name)).collect(),
            RequiredOrder::Exact => None,
        };
        let Some(keys) = keys else { return same(&self.rows, &other.rows) };
        let same_keys = |(a, b): (&Row, &Row)| keys.iter().all(|&key| self.same_cell(key, &a[key], &b[key]));
        if !self.rows.iter().zip(&other.rows).all(same_keys) {
            return false;
        }
        let (mut mine, mut theirs) = (self.rows.clone(), other.rows.clone());
        mine.sort_by(|a, b| self.compare_rows(a, b));
        theirs.sort_by(|a, b| self.compare_rows(a, b));
        same(&mine, &theirs)
    }

    fn is_float_column(&self, column: usize) -> bool {
        self.columns.get(column).is_some_and(|(_, type_oid)| FLOAT_TYPE_OIDS.contains(type_oid))
    }

    /// Returns the index of the column with this unique name or this 1-based number.
    fn find_column(&self, name: &str) -> Option<usize> {
        if let Ok(number) = name.parse::<usize>() {
            return number.checked_sub(1).filter(|at| *at < self.columns.len());
        }
        let mut named = self.columns.iter().enumerate().filter(|(_, (known, _))| known == name);
        let (at, _) = named.next()?;
        named.next().is_none().then_some(at)
    }

    fn rows_match(&self, a: &Row, b: &Row) -> bool {
        a.len() == b.len() && a.iter().zip(b).enumerate().all(|(column, (a, b))| self.same_cell(column, a, b))
    }

    fn same_cell(&self, column: usize, a: &Option<String>, b: &Option<String>) -> bool {
        a == b || (self.is_float_column(column) && are_floats_close(a.as_deref(), b.as_deref()))
    }

    /// Orders two rows by their non-float columns first, so that rows with slightly different floats still pair up.
    fn compare_rows(&self, a: &Row, b: &Row) -> Ordering {
        let exact = |row: &Row| -> Vec<Option<String>> {
            row.iter()
                .enumerate()
                .filter(|(at, _)| !self.is_float_column(*at))
                .map(|(_, cell)| cell.clone())
                .collect()
        };
        let floats = |row: &Row| -> Vec<f64> {
            let cells = row.iter().enumerate().filter(|(at, _)| self.is_float_column(*at));
            cells.map(|(_, cell)| cell.as_deref().and_then(|c| c.parse().ok()).unwrap_or(f64::NAN)).collect()
        };
        exact(a).cmp(&exact(b)).then_with(|| {
            let pairs = floats(a).into_iter().zip(floats(b));
            pairs.map(|(a, b)| a.total_cmp(&b)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        })
    }

    /// Formats the result for a report.
    pub(super) fn to_text(&self) -> String {
        const MAX_ROWS_SHOWN: usize = 12;
        if let Some((state, message)) = &self.error {
            return format!("ERROR {state}: {message}\n");
        }
        let cell = |cell: &Option<String>| cell.clone().unwrap_or_else(|| "NULL".into());
        let line = |row: &Row| row.iter().map(cell).collect::<Vec<_>>().join(" | ");
        let mut out: String = self.rows.iter().take(MAX_ROWS_SHOWN).map(|row| line(row) + "\n").collect();
        if self.rows.len() > MAX_ROWS_SHOWN {
            out.push_str(&format!("and {} rows more\n", self.rows.len() - MAX_ROWS_SHOWN));
        }
        out + &self.command_tag + "\n"
    }
}

fn are_floats_close(a: Option<&str>, b: Option<&str>) -> bool {
    let parse = |text: Option<&str>| text.and_then(|text| text.parse::<f64>().ok());
    let (Some(a), Some(b)) = (parse(a), parse(b)) else { return false };
    let finite = a.is_finite() && b.is_finite();
    a == b || (finite && (a - b).abs() <= FLOAT_TOLERANCE * a.abs().max(b.abs()))
}

/// Parses a RowDescription. Each column has a name, table, attribute, type, length, modifier and format.
fn parse_columns(body: &[u8]) -> Option<Vec<(String, u32)>> {
    let (count, mut rest) = (u16::from_be_bytes(body.get(..2)?.try_into().ok()?), body.get(2..)?);
    let mut columns = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        let end = rest.iter().position(|byte| *byte == 0)?;
        let name = String::from_utf8_lossy(&rest[..end]).into_owned();
        let type_oid = rest.get(end + 7..end + 11)?.try_into().ok()?;
        columns.push((name, u32::from_be_bytes(type_oid)));
        rest = rest.get(end + 19..)?;
    }
    Some(columns)
}

/// Parses a DataRow. Each value is preceded by its length, which is -1 for NULL.
fn parse_row(body: &[u8]) -> Option<Row> {
    let (count, mut rest) = (u16::from_be_bytes(body.get(..2)?.try_into().ok()?), body.get(2..)?);
    let mut row = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        let length = i32::from_be_bytes(rest.get(..4)?.try_into().ok()?);
        rest = &rest[4..];
        row.push(match usize::try_from(length) {
            Err(_) => None,
            Ok(length) => {
                let cell = String::from_utf8_lossy(rest.get(..length)?).into_owned();
                rest = &rest[length..];
                Some(cell)
            }
        });
    }
    Some(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query_result(rows: &[&[&str]]) -> QueryResult {
        let rows = rows.iter().map(|row| row.iter().map(|cell| Some(cell.to_string())).collect());
        QueryResult {
            columns: vec![("a".into(), 25), ("b".into(), 701)],
            rows: rows.collect(),
            command_tag: "SELECT".into(),
            error: None,
        }
    }

    #[test]
    fn results_are_compared_as_multisets_with_a_float_tolerance() {
        let check = |a: &[&[&str]], b: &[&[&str]], ordered: bool, expect: bool| {
            let order = if ordered { RequiredOrder::Exact } else { RequiredOrder::Any };
            assert_eq!(query_result(a).agrees_with(&query_result(b), &order), expect, "{a:?} {b:?}");
        };
        check(&[&["x", "1"], &["y", "2"]], &[&["x", "1"], &["y", "2"]], true, true);
        check(&[&["x", "1"], &["y", "2"]], &[&["y", "2"], &["x", "1"]], true, false);
        check(&[&["x", "1"], &["y", "2"]], &[&["y", "2"], &["x", "1"]], false, true);
        check(&[&["x", "1"], &["x", "1"]], &[&["x", "1"], &["x", "2"]], false, false);
        check(&[&["x", "1"]], &[&["x", "1"], &["x", "1"]], false, false);
        check(&[&["x", "0.1"]], &[&["x", "0.10000000000000002"]], true, true);
        check(&[&["x", "0.1"]], &[&["x", "0.1000000001"]], true, false);
        check(&[&["x", "NaN"]], &[&["x", "NaN"]], true, true);
        check(&[&["x", "Infinity"]], &[&["x", "1e308"]], true, false);
        check(&[&["1", "1"]], &[&["1.0", "1"]], true, false);
        let failed = |message: &str| QueryResult {
            error: Some(("22012".into(), message.into())),
            ..QueryResult::default()
        };
        assert!(failed("division by zero").agrees_with(&failed("division by zero"), &RequiredOrder::Exact));
        assert!(!failed("division by zero").agrees_with(&failed("out of range"), &RequiredOrder::Exact));
        assert!(!failed("division by zero").agrees_with(&query_result(&[]), &RequiredOrder::Exact));
    }

    #[test]
    fn rows_with_equal_keys_may_come_in_any_order() {
        let check = |a: &[&[&str]], b: &[&[&str]], key: &str, expect: bool| {
            let order = RequiredOrder::ByColumns(vec![key.to_string()]);
            assert_eq!(query_result(a).agrees_with(&query_result(b), &order), expect, "{a:?} {b:?} {key}");
        };
        let rows: &[&[&str]] = &[&["x", "1"], &["x", "2"], &["y", "3"]];
        check(rows, &[&["x", "2"], &["x", "1"], &["y", "3"]], "a", true);
        check(rows, &[&["x", "2"], &["x", "1"], &["y", "3"]], "2", false);
        check(rows, &[&["y", "3"], &["x", "1"], &["x", "2"]], "a", false);
        check(rows, &[&["x", "1"], &["x", "1"], &["y", "3"]], "a", false);
        // The sort key is not a column of the result, so the rows must be in exactly the same order.
        check(rows, &[&["x", "2"], &["x", "1"], &["y", "3"]], "c", false);
    }
}
