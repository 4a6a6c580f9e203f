//! Generates random queries over small tables with many NULLs: joins, subqueries of every kind, WITH, grouping sets,
//! windows and set operations. No result depends on the order of rows, so two servers can be compared. The same seed
//! gives the same queries.

mod conditions;
mod documents;
mod expressions;
mod hiding;
mod merged;
mod nesting;
mod ordered;
mod queries;
mod repeated;
mod varied;
mod views;

use crate::dice::Dice;

pub use hiding::HIDING_TABLES;

/// SQL that creates the tables for the queries, in an empty database.
pub const TABLES: &str = concat!(
    include_str!("random_queries/tables.sql"),
    include_str!("random_queries/documents.sql"),
    include_str!("random_queries/merged.sql")
);

/// The tables that nested queries read.
pub const NESTED_TABLES: &[&str] = &["s1", "s2", "s3", "parts", "elder"];

/// A marker before a parenthesized condition that tests the planner's reasoning about NULL.
pub const NULL_TEST: &str = "/* null test */";

/// The data type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Int,
    Bigint,
    Numeric,
    Float,
    Text,
    Bool,
    Date,
    Timestamp,
    Ints,
    Json,
}

/// The types that can be compared with `<`.
const ORDERED: &[Kind] =
    &[Kind::Int, Kind::Numeric, Kind::Text, Kind::Date, Kind::Bigint, Kind::Float, Kind::Timestamp];

/// The tables with their columns.
const COLUMNS: &[(&str, &[(&str, Kind)])] = &[
    (
        "t1",
        &[
            ("a", Kind::Int),
            ("b", Kind::Int),
            ("c", Kind::Text),
            ("d", Kind::Numeric),
            ("e", Kind::Bool),
            ("f", Kind::Date),
        ],
    ),
    (
        "t2",
        &[
            ("a", Kind::Int),
            ("b", Kind::Bigint),
            ("c", Kind::Text),
            ("d", Kind::Float),
            ("g", Kind::Timestamp),
            ("h", Kind::Ints),
        ],
    ),
    ("t3", &[("k", Kind::Int), ("a", Kind::Int), ("c", Kind::Text), ("d", Kind::Numeric), ("j", Kind::Json)]),
];

/// An endless iterator over the random queries of one seed.
pub struct RandomQueries {
    dice: Dice,
    names: u32,
    /// Statements to return before generating new ones, in reverse order.
    pending: Vec<String>,
    /// Whether nested queries also use parameters and the constructs of `varied`.
    is_varied: bool,
}

/// The columns that an expression may refer to.
#[derive(Clone, Default)]
struct Scope {
    own: Vec<(String, Kind)>,
    outer: Vec<(String, Kind)>,
}

impl Scope {
    fn inside(&self, own: Vec<(String, Kind)>) -> Scope {
        Scope { own, outer: [&self.own[..], &self.outer].concat() }
    }
}

impl RandomQueries {
    /// Creates the generator for a seed.
    pub fn new(seed: u64) -> RandomQueries {
        RandomQueries { dice: Dice::new(seed), names: 0, pending: Vec::new(), is_varied: false }
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("r{}", self.names)
    }
}

impl Iterator for RandomQueries {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        const RESULTS: &[Kind] = &[
            Kind::Int,
            Kind::Text,
            Kind::Numeric,
            Kind::Bool,
            Kind::Date,
            Kind::Int,
            Kind::Text,
            Kind::Ints,
            Kind::Timestamp,
            Kind::Float,
        ];
        if self.pending.is_empty() && self.dice.in_hundred(5) {
            self.pending = self.repeated();
        }
        if let Some(statement) = self.pending.pop() {
            return Some(statement);
        }
        if self.dice.in_hundred(15) {
            return Some(self.over_merged_columns());
        }
        if self.dice.in_hundred(30) {
            return Some(self.on_documents());
        }
        if self.dice.in_hundred(10) {
            return Some(self.join_chain());
        }
        if self.dice.in_hundred(50) {
            return Some(self.nested());
        }
        let kinds: Vec<Kind> = (0..=self.dice.roll(4)).map(|_| *self.dice.pick(RESULTS)).collect();
        // PostgreSQL accepts the unknown setting as a placeholder.
        let setting = *self.dice.pick(&["", "SET LOCAL redoubt.datafusion_above_cost = 0; "]);
        Some(format!("{setting}{}", self.select(&Scope::default(), 0, &kinds)))
    }
}
