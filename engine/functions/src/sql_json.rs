//! SQL/JSON syntax, implemented as internal functions that have no catalog entries.
//!
//! Clauses are passed as constant arguments. Stored definitions contain such calls, so the function names, the argument
//! order and the keywords in the arguments are part of the on-disk format.

pub(crate) mod construct;
pub(crate) mod query;
pub(crate) mod table;

pub use query::fallback_needed;

/// `(value, text of its FORMAT clause)`: parses the value as JSON.
pub const FORMAT: &str = "sql_json_format";
/// `(value)`: casts the result of a constructor or an aggregate to the type of its RETURNING clause.
pub const RETURNING: &str = "sql_json_returning";
/// `(ABSENT ON NULL, WITH UNIQUE KEYS, key, value, ...)`: JSON_OBJECT().
pub const OBJECT: &str = "sql_json_object";
/// `(ABSENT ON NULL, value, ...)`: JSON_ARRAY().
pub const ARRAY: &str = "sql_json_array";
/// `(value, WITH UNIQUE KEYS)`: JSON().
pub const PARSE: &str = "sql_json_parse";
/// `(value)`: JSON_SCALAR().
pub const SCALAR: &str = "sql_json_scalar";
/// `(value)`: JSON_SERIALIZE().
pub const SERIALIZE: &str = "sql_json_serialize";
/// `(value, "value" | "scalar" | "array" | "object", WITH UNIQUE KEYS)`: IS JSON.
pub const PREDICATE: &str = "sql_json_predicate";
/// [`Arguments`] with one clause: JSON_EXISTS, JSON_QUERY and JSON_VALUE.
pub const QUERY: &str = "sql_json_query";
/// JSON_TABLE. Its [`Arguments`] have one clause for each row path, followed by that path's columns and then its nested
/// paths.
pub const TABLE: &str = "json_table";

/// The values of [`Clause::kind`].
pub mod kind {
    /// JSON_EXISTS, or an EXISTS column.
    pub const EXISTS: &str = "JSON_EXISTS";
    /// JSON_QUERY, or a formatted column.
    pub const QUERY: &str = "JSON_QUERY";
    /// JSON_VALUE, or a scalar column.
    pub const VALUE: &str = "JSON_VALUE";
    /// FOR ORDINALITY.
    pub const ORDINALITY: &str = "ORDINALITY";
    /// A row path, whose items become rows.
    pub const ROWS: &str = "ROWS";
}

/// The number of arguments that one [`Clause`] occupies.
const CLAUSE_ARGS: usize = 12;

/// The argument positions of the DEFAULT expressions of ON EMPTY and ON ERROR in a call of [`QUERY`].
pub const DEFAULT_ARGS: [usize; 2] = [11, 13];

/// A path expression, with the options that determine how its items become a result.
pub struct Clause<T> {
    /// One of [`kind`].
    pub kind: T,
    /// The name of the column or path; NULL outside of JSON_TABLE.
    pub name: T,
    /// The number of row paths that the clause is nested in.
    pub depth: T,
    /// A `jsonpath`.
    pub path: T,
    /// A NULL constant that carries the result's type.
    pub typed: T,
    /// The result's type modifier.
    pub typmod: T,
    /// Whether the wrapper is unconditional; NULL for none.
    pub wrapper: T,
    /// OMIT QUOTES.
    pub omits_quotes: T,
    /// The ON EMPTY behavior: its keywords in upper case, and the value of its DEFAULT expression.
    pub on_empty: [T; 2],
    /// The ON ERROR behavior, in the same form as `on_empty`.
    pub on_error: [T; 2],
}

/// The arguments of a query function or of JSON_TABLE. `T` is an expression, a type or a value.
pub struct Arguments<T> {
    /// The input document, a `jsonb`.
    pub document: T,
    /// The clauses. There is at least one.
    pub clauses: Vec<Clause<T>>,
    /// The names and values of the variables.
    pub passing: Vec<[T; 2]>,
}

impl<T> Arguments<T> {
    /// Flattens the arguments into call order. `count`, the number of clauses, comes first.
    pub fn into_list(self, count: T) -> Vec<T> {
        let mut list = vec![count, self.document];
        for clause in self.clauses {
            let Clause { kind, name, depth, path, typed, typmod, wrapper, omits_quotes, on_empty, on_error } =
                clause;
            list.extend([kind, name, depth, path, typed, typmod, wrapper, omits_quotes]);
            list.extend(on_empty.into_iter().chain(on_error));
        }
        list.extend(self.passing.into_iter().flatten());
        list
    }
}

impl<'a, T> Arguments<&'a T> {
    /// The reverse of [`Arguments::into_list`].
    pub fn from_list(list: &'a [T], count: i32) -> Self {
        let (clauses, passing) = list[2..].split_at(count as usize * CLAUSE_ARGS);
        let clause = |args: &'a [T; CLAUSE_ARGS]| {
            let [kind, name, depth, path, typed, typmod, wrapper, omits_quotes, rest @ ..] = args;
            let (on_empty, on_error) = ([&rest[0], &rest[1]], [&rest[2], &rest[3]]);
            Clause { kind, name, depth, path, typed, typmod, wrapper, omits_quotes, on_empty, on_error }
        };
        Arguments {
            document: &list[1],
            clauses: clauses.as_chunks().0.iter().map(clause).collect(),
            passing: passing.as_chunks::<2>().0.iter().map(|pair| pair.each_ref()).collect(),
        }
    }
}
