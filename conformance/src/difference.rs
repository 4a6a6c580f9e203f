//! Classifies how two responses to a statement differ, so that the score can distinguish wrong rows from different
//! plans.

use crate::recording::Exchange;

/// The kinds of difference between Redoubt's and PostgreSQL's responses, most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The rows, columns or row counts differ.
    WrongRows,
    /// The rows, columns or row counts differ, in a statement that refers to a system catalog, view or function.
    WrongCatalogRows,
    /// Only PostgreSQL fails.
    MissingError,
    /// Only Redoubt fails.
    UnexpectedError,
    /// The same rows are returned in a different order.
    RowOrder,
    /// The notices differ, or both servers fail with different messages.
    MessageText,
    /// EXPLAIN shows a different plan or estimate.
    PlanText,
}

impl Difference {
    /// All kinds of difference.
    pub const ALL: [Difference; 7] = [
        Difference::WrongRows,
        Difference::WrongCatalogRows,
        Difference::MissingError,
        Difference::UnexpectedError,
        Difference::RowOrder,
        Difference::MessageText,
        Difference::PlanText,
    ];

    /// Classifies two responses that are known to differ.
    pub fn classify(theirs: &Exchange, ours: &Exchange) -> Difference {
        match (theirs.errors.is_empty(), ours.errors.is_empty()) {
            (true, false) => return Difference::UnexpectedError,
            (false, true) => return Difference::MissingError,
            _ => {}
        }
        let (mut their_results, mut our_results) = (result_lines(theirs), result_lines(ours));
        if their_results == our_results {
            return Difference::MessageText;
        }
        let statement = theirs.statement.to_lowercase();
        // The suites also call EXPLAIN through functions, which have these words in their names.
        if ["explain", "estimated_rows"].iter().any(|word| statement.contains(word)) {
            return Difference::PlanText;
        }
        their_results.sort_unstable();
        our_results.sort_unstable();
        if their_results == our_results {
            Difference::RowOrder
        } else if ["pg_", "information_schema"].iter().any(|word| statement.contains(word)) {
            Difference::WrongCatalogRows
        } else {
            Difference::WrongRows
        }
    }

    /// Returns the name of this kind in the score.
    pub fn name(self) -> &'static str {
        match self {
            Difference::WrongRows => "rows",
            Difference::WrongCatalogRows => "catalog_rows",
            Difference::MissingError => "missing_error",
            Difference::UnexpectedError => "error",
            Difference::RowOrder => "row_order",
            Difference::MessageText => "message",
            Difference::PlanText => "plan_text",
        }
    }
}

fn result_lines(exchange: &Exchange) -> Vec<&String> {
    exchange
        .answer
        .iter()
        .filter(|line| !line.starts_with("notice ") && !line.starts_with("error "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(statement: &str, theirs: &str, ours: &str, expect: Difference) {
        let exchange = |answer: &str| Exchange {
            statement: statement.into(),
            answer: answer.split(", ").map(str::to_string).collect(),
            errors: answer.matches("error").map(|_| Default::default()).collect(),
            ..Exchange::default()
        };
        assert_eq!(Difference::classify(&exchange(theirs), &exchange(ours)), expect, "{theirs} / {ours}");
    }

    #[test]
    fn wrong_rows_are_distinguished_from_other_differences() {
        check("TABLE t", "row 1, row 2", "row 2, row 1", Difference::RowOrder);
        check("TABLE t", "row 1, row 1, row 2", "row 2, row 2, row 1", Difference::WrongRows);
        check("TABLE t", "notice a, row 1", "notice b, row 2", Difference::WrongRows);
        check("DELETE FROM t", "tag DELETE 1", "tag DELETE 2", Difference::WrongRows);
        check("TABLE pg_am", "row 1", "row 2", Difference::WrongCatalogRows);
        check("TABLE t", "notice a, row 1", "row 1", Difference::MessageText);
        check("TABLE t", "error a", "error b", Difference::MessageText);
        check("TABLE t", "error a", "row 1", Difference::MissingError);
        check("EXPLAIN TABLE t", "row Seq Scan", "error a", Difference::UnexpectedError);
        check("EXPLAIN TABLE t", "row Seq Scan", "row Result", Difference::PlanText);
    }
}
