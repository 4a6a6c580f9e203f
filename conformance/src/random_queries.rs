//! Generates random queries over small tables with many NULLs: joins, subqueries of every kind, WITH, grouping sets,
//! windows and set operations. No result depends on the order of rows, so two servers can be compared. The same seed
//! gives the same queries.

mod conditions;
mod documents;
mod expressions;
mod merged;
mod nesting;
mod ordered;
mod pushdown_hazards;
mod queries;
mod repeated;
mod varied;
mod views;

use crate::rng::SeededRng;

pub use pushdown_hazards::PUSHDOWN_TABLES;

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
enum ValueType {
    Int,
    Bigint,
    Numeric,
    Float,
    Text,
    Bool,
    Date,
    Timestamp,
    IntArray,
    Json,
}

/// The types that can be compared with `<`.
const ORDERED: &[ValueType] = &[
    ValueType::Int,
    ValueType::Numeric,
    ValueType::Text,
    ValueType::Date,
    ValueType::Bigint,
    ValueType::Float,
    ValueType::Timestamp,
];

/// The tables with their columns.
const COLUMNS: &[(&str, &[(&str, ValueType)])] = &[
    (
        "t1",
        &[
            ("a", ValueType::Int),
            ("b", ValueType::Int),
            ("c", ValueType::Text),
            ("d", ValueType::Numeric),
            ("e", ValueType::Bool),
            ("f", ValueType::Date),
        ],
    ),
    (
        "t2",
        &[
            ("a", ValueType::Int),
            ("b", ValueType::Bigint),
            ("c", ValueType::Text),
            ("d", ValueType::Float),
            ("g", ValueType::Timestamp),
            ("h", ValueType::IntArray),
        ],
    ),
    (
        "t3",
        &[
            ("k", ValueType::Int),
            ("a", ValueType::Int),
            ("c", ValueType::Text),
            ("d", ValueType::Numeric),
            ("j", ValueType::Json),
        ],
    ),
];

/// An endless iterator over the random queries of one seed.
pub struct RandomQueries {
    dice: SeededRng,
    alias_count: u32,
    /// Statements to return before generating new ones, in reverse order.
    pending: Vec<String>,
    /// Whether nested queries also use parameters, and the error-prone constructs from the `varied` module.
    is_varied: bool,
}

/// The columns that an expression may refer to.
#[derive(Clone, Default)]
struct Scope {
    own: Vec<(String, ValueType)>,
    outer: Vec<(String, ValueType)>,
}

impl Scope {
    fn nested(&self, own: Vec<(String, ValueType)>) -> Scope {
        Scope { own, outer: [&self.own[..], &self.outer].concat() }
    }
}

impl RandomQueries {
    /// Creates the generator for a seed.
    pub fn new(seed: u64) -> RandomQueries {
        RandomQueries { dice: SeededRng::new(seed), alias_count: 0, pending: Vec::new(), is_varied: false }
    }

    fn next_alias(&mut self) -> String {
        self.alias_count += 1;
        format!("r{}", self.alias_count)
    }
}

impl Iterator for RandomQueries {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        const RESULTS: &[ValueType] = &[
            ValueType::Int,
            ValueType::Text,
            ValueType::Numeric,
            ValueType::Bool,
            ValueType::Date,
            ValueType::Int,
            ValueType::Text,
            ValueType::IntArray,
            ValueType::Timestamp,
            ValueType::Float,
        ];
        if self.pending.is_empty() && self.dice.chance(5) {
            self.pending = self.repeated_statements();
        }
        if let Some(statement) = self.pending.pop() {
            return Some(statement);
        }
        if self.dice.chance(15) {
            return Some(self.merged_columns_query());
        }
        if self.dice.chance(30) {
            return Some(self.document_statement());
        }
        if self.dice.chance(10) {
            return Some(self.join_chain());
        }
        if self.dice.chance(50) {
            return Some(self.nested_statement());
        }
        let kinds: Vec<ValueType> = (0..=self.dice.below(4)).map(|_| *self.dice.pick(RESULTS)).collect();
        // PostgreSQL accepts the unknown setting as a placeholder.
        let setting = *self.dice.pick(&["", "SET LOCAL redoubt.datafusion_above_cost = 0; "]);
        Some(format!("{setting}{}", self.select(&Scope::default(), 0, &kinds)))
    }
}
