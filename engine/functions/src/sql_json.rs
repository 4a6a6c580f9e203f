//! SQL/JSON syntax, implemented as internal functions that have no catalog entries.
//!
//! Clauses are passed as constant arguments. Stored definitions contain such calls, so the function names, the argument
//! order and the keywords in the arguments are part of the on-disk format.

pub(crate) mod construct;
pub(crate) mod query;
pub(crate) mod table;

pub use query::applicable_on_clause;

/// The name of the internal function that implements a FORMAT clause by parsing a value as JSON. Its arguments are the
/// value and the text of the clause.
pub const FORMAT_FN_NAME: &str = "sql_json_format";
/// The name of the internal function that casts the result of a JSON constructor or aggregate, its only argument, to
/// the type of the RETURNING clause.
pub const RETURNING_FN_NAME: &str = "sql_json_returning";
/// The name of the internal function that implements `JSON_OBJECT()`. Its arguments are flags for ABSENT ON NULL and
/// WITH UNIQUE KEYS, followed by alternating keys and values.
pub const OBJECT_FN_NAME: &str = "sql_json_object";
/// The name of the internal function that implements `JSON_ARRAY()`. Its arguments are a flag for ABSENT ON NULL,
/// followed by the values.
pub const ARRAY_FN_NAME: &str = "sql_json_array";
/// The name of the internal function that implements `JSON()`. Its arguments are the value and a flag for WITH UNIQUE
/// KEYS.
pub const PARSE_FN_NAME: &str = "sql_json_parse";
/// The name of the internal function that implements `JSON_SCALAR()`. Its only argument is the value.
pub const SCALAR_FN_NAME: &str = "sql_json_scalar";
/// The name of the internal function that implements `JSON_SERIALIZE()`. Its only argument is the value.
pub const SERIALIZE_FN_NAME: &str = "sql_json_serialize";
/// The name of the internal function that implements `IS JSON`. Its arguments are the value, the required kind
/// (`"value"`, `"scalar"`, `"array"` or `"object"`), and a flag for WITH UNIQUE KEYS.
pub const IS_JSON_FN_NAME: &str = "sql_json_predicate";
/// The name of the internal function that implements JSON_EXISTS, JSON_QUERY and JSON_VALUE. It takes [`JsonQueryArgs`]
/// with one clause.
pub const QUERY_FN_NAME: &str = "sql_json_query";
/// The name of the internal function that implements JSON_TABLE. In its [`JsonQueryArgs`], each row path has one
/// clause. That clause is followed by the clauses of the path's columns, and then by those of its nested paths.
pub const TABLE_FN_NAME: &str = "json_table";

/// The values of [`PathClause::kind`].
pub mod kind {
    /// The `kind` value that identifies a JSON_EXISTS call or an EXISTS column of JSON_TABLE.
    pub const JSON_EXISTS: &str = "JSON_EXISTS";
    /// The `kind` value that identifies a JSON_QUERY call or a FORMAT JSON column of JSON_TABLE.
    pub const JSON_QUERY: &str = "JSON_QUERY";
    /// The `kind` value that identifies a JSON_VALUE call or a scalar column of JSON_TABLE.
    pub const JSON_VALUE: &str = "JSON_VALUE";
    /// The `kind` value that identifies a FOR ORDINALITY column of JSON_TABLE.
    pub const FOR_ORDINALITY: &str = "ORDINALITY";
    /// The `kind` value that identifies a JSON_TABLE path whose items become rows.
    pub const ROW_PATH_KIND: &str = "ROWS";
}

/// The number of function arguments that one [`PathClause`] occupies.
const ARGS_PER_CLAUSE: usize = 12;

/// The argument positions of the DEFAULT expressions of ON EMPTY and ON ERROR, in a call of the function named by
/// [`QUERY_FN_NAME`].
pub const DEFAULT_EXPR_ARG_INDEXES: [usize; 2] = [11, 13];

/// A path expression, with the options that determine how its items become a result.
pub struct PathClause<T> {
    /// The kind of clause: one of the constants in [`kind`].
    pub kind: T,
    /// The name of the column or path; NULL outside of JSON_TABLE.
    pub name: T,
    /// The number of JSON_TABLE row paths that the clause is nested in.
    pub nesting_depth: T,
    /// The path expression, a `jsonpath`.
    pub path: T,
    /// A NULL constant that carries the result's type.
    pub null_of_result_type: T,
    /// The result's type modifier.
    pub typmod: T,
    /// The WITH WRAPPER option: true for UNCONDITIONAL, false for CONDITIONAL, and NULL for no wrapper.
    pub is_wrapper_unconditional: T,
    /// Whether OMIT QUOTES was specified.
    pub omits_quotes: T,
    /// The ON EMPTY behavior: its keywords in upper case, and the value of its DEFAULT expression.
    pub on_empty: [T; 2],
    /// The ON ERROR behavior: its keywords in upper case, and the value of its DEFAULT expression.
    pub on_error: [T; 2],
}

/// The arguments of JSON_EXISTS, JSON_QUERY, JSON_VALUE or JSON_TABLE. `T` is an expression, a type or a value.
pub struct JsonQueryArgs<T> {
    /// The input document, a `jsonb`.
    pub document: T,
    /// The path expressions with their options. There is at least one.
    pub clauses: Vec<PathClause<T>>,
    /// The names and values of the variables of the PASSING clause.
    pub passing_variables: Vec<[T; 2]>,
}

impl<T> JsonQueryArgs<T> {
    /// Flattens the arguments into the list that the function call takes. The list starts with `count`, the number of
    /// path clauses.
    pub fn into_list(self, count: T) -> Vec<T> {
        let mut list = vec![count, self.document];
        for clause in self.clauses {
            let PathClause {
                kind,
                name,
                nesting_depth,
                path,
                null_of_result_type: result_type_null,
                typmod,
                is_wrapper_unconditional,
                omits_quotes,
                on_empty,
                on_error,
            } = clause;
            list.extend([
                kind,
                name,
                nesting_depth,
                path,
                result_type_null,
                typmod,
                is_wrapper_unconditional,
                omits_quotes,
            ]);
            list.extend(on_empty.into_iter().chain(on_error));
        }
        list.extend(self.passing_variables.into_iter().flatten());
        list
    }
}

impl<'a, T> JsonQueryArgs<&'a T> {
    /// Builds the arguments from a flat list that holds `count` path clauses. This is the inverse of
    /// [`JsonQueryArgs::into_list`].
    pub fn from_list(list: &'a [T], count: i32) -> Self {
        let (clauses, passing) = list[2..].split_at(count as usize * ARGS_PER_CLAUSE);
        let clause = |args: &'a [T; ARGS_PER_CLAUSE]| {
            let [
                kind,
                name,
                nesting_depth,
                path,
                result_type_null,
                typmod,
                is_wrapper_unconditional,
                omits_quotes,
                rest @ ..,
            ] = args;
            let (on_empty, on_error) = ([&rest[0], &rest[1]], [&rest[2], &rest[3]]);
            PathClause {
                kind,
                name,
                nesting_depth,
                path,
                null_of_result_type: result_type_null,
                typmod,
                is_wrapper_unconditional,
                omits_quotes,
                on_empty,
                on_error,
            }
        };
        JsonQueryArgs {
            document: &list[1],
            clauses: clauses.as_chunks().0.iter().map(clause).collect(),
            passing_variables: passing.as_chunks::<2>().0.iter().map(|pair| pair.each_ref()).collect(),
        }
    }
}
