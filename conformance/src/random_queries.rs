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

pub use pushdown_hazards::PUSHDOWN_TABLES_SQL;

/// SQL that creates the tables for the queries, in an empty database.
pub const CREATE_TABLES_SQL: &str = concat!(
    include_str!("random_queries/tables.sql"),
    include_str!("random_queries/documents.sql"),
    include_str!("random_queries/merged.sql")
);

/// The tables that nested queries read.
pub const NESTED_QUERY_TABLES: &[&str] = &["s1", "s2", "s3", "parts", "elder"];

/// An SQL comment that precedes, and so marks, each parenthesized condition generated to test the planner's reasoning
/// about NULL.
pub const NULL_TEST_MARKER: &str = "/* null test */";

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
const ORDERED_TYPES: &[ValueType] = &[
    ValueType::Int,
    ValueType::Numeric,
    ValueType::Text,
    ValueType::Date,
    ValueType::Bigint,
    ValueType::Float,
    ValueType::Timestamp,
];

/// The tables with their columns.
const TABLE_COLUMNS: &[(&str, &[(&str, ValueType)])] = &[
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
    rng: SeededRng,
    alias_count: u32,
    /// Statements to return before generating new ones, in reverse order.
    pending_statements: Vec<String>,
    /// Whether nested queries also use parameters, and the error-prone constructs from the `varied` module.
    uses_extra_constructs: bool,
}

/// The columns that an expression may refer to.
#[derive(Clone, Default)]
struct Scope {
    local_columns: Vec<(String, ValueType)>,
    outer_columns: Vec<(String, ValueType)>,
}

impl Scope {
    fn nested(&self, local_columns: Vec<(String, ValueType)>) -> Scope {
        Scope { local_columns, outer_columns: [&self.local_columns[..], &self.outer_columns].concat() }
    }
}

impl RandomQueries {
    /// Creates the generator for a seed.
    pub fn new(seed: u64) -> RandomQueries {
        RandomQueries {
            rng: SeededRng::new(seed),
            alias_count: 0,
            pending_statements: Vec::new(),
            uses_extra_constructs: false,
        }
    }

    fn next_alias(&mut self) -> String {
        self.alias_count += 1;
        format!("r{}", self.alias_count)
    }
}

impl Iterator for RandomQueries {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        const RESULT_TYPES: &[ValueType] = &[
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
        if self.pending_statements.is_empty() && self.rng.chance(5) {
            self.pending_statements = self.repeated_query_statements();
        }
        if let Some(statement) = self.pending_statements.pop() {
            return Some(statement);
        }
        if self.rng.chance(15) {
            return Some(self.join_using_query());
        }
        if self.rng.chance(30) {
            return Some(self.random_document_statement());
        }
        if self.rng.chance(10) {
            return Some(self.random_join_chain());
        }
        if self.rng.chance(50) {
            return Some(self.nested_statement());
        }
        let kinds: Vec<ValueType> =
            (0..=self.rng.next_below(4)).map(|_| *self.rng.pick(RESULT_TYPES)).collect();
        // PostgreSQL accepts the unknown setting as a placeholder.
        let setting = *self.rng.pick(&["", "SET LOCAL redoubt.datafusion_above_cost = 0; "]);
        Some(format!("{setting}{}", self.random_select(&Scope::default(), 0, &kinds)))
    }
}
