//! The forms of SQL/JSON, as functions that no catalog has.
//!
//! Their clauses are constants among the arguments. Definitions store such calls, so the names of the functions, the
//! order of the arguments and the words in them are a format on disk.

pub(crate) mod construct;
pub(crate) mod query;
pub(crate) mod table;

pub use query::fallback_needed;

/// `(value, text of its FORMAT clause)`: the value read as JSON.
pub const FORMAT: &str = "sql_json_format";
/// `(value)`: a constructor or an aggregate, cast to the type of its RETURNING clause.
pub const RETURNING: &str = "sql_json_returning";
/// `(ABSENT ON NULL, WITH UNIQUE KEYS, key, value, ...)`
pub const OBJECT: &str = "sql_json_object";
/// `(ABSENT ON NULL, value, ...)`
pub const ARRAY: &str = "sql_json_array";
/// `(value, WITH UNIQUE KEYS)`: JSON().
pub const PARSE: &str = "sql_json_parse";
/// `(value)`
pub const SCALAR: &str = "sql_json_scalar";
/// `(value)`
pub const SERIALIZE: &str = "sql_json_serialize";
/// `(value, "value" | "scalar" | "array" | "object", WITH UNIQUE KEYS)`: IS JSON.
pub const PREDICATE: &str = "sql_json_predicate";
/// [`Arguments`] with one clause: JSON_EXISTS, JSON_QUERY and JSON_VALUE.
pub const QUERY: &str = "sql_json_query";
/// [`Arguments`] with a clause for each path of rows, followed by its columns and then its nested paths.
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
    /// A path whose items are rows.
    pub const ROWS: &str = "ROWS";
}

/// How many arguments a [`Clause`] takes.
const CLAUSE_ARGS: usize = 12;

/// Where the DEFAULT expressions of ON EMPTY and ON ERROR are in a call of [`QUERY`].
pub const DEFAULT_ARGS: [usize; 2] = [11, 13];

/// A path, and what becomes of its items.
pub struct Clause<T> {
    /// One of [`kind`].
    pub kind: T,
    /// The name of the column or path; NULL outside of JSON_TABLE.
    pub name: T,
    /// How many paths of rows it is within.
    pub depth: T,
    /// A `jsonpath`.
    pub path: T,
    /// A NULL of the result's type.
    pub typed: T,
    /// That type's modifier.
    pub typmod: T,
    /// Whether the wrapper is unconditional; NULL for none.
    pub wrapper: T,
    /// OMIT QUOTES.
    pub omits_quotes: T,
    /// The key words before ON EMPTY, in capitals, and the value behind DEFAULT.
    pub on_empty: [T; 2],
    /// The same for ON ERROR.
    pub on_error: [T; 2],
}

/// The arguments of a query function or of JSON_TABLE: as expressions, their types or their values.
pub struct Arguments<T> {
    /// A `jsonb`.
    pub document: T,
    /// At least one.
    pub clauses: Vec<Clause<T>>,
    /// The names and values of the variables.
    pub passing: Vec<[T; 2]>,
}

impl<T> Arguments<T> {
    /// In the order of a call. `count` is the number of clauses, and comes first.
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
    pub fn of(list: &'a [T], count: i32) -> Self {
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
