//! SQL/JSON expression nodes.

use super::{Expr, FuncCall, Ident, SubLink, TypeName};

/// A constructor, predicate or query function of SQL/JSON, or JSON_TABLE.
#[derive(Clone, Debug)]
pub struct JsonExpr {
    /// The keyword that the construct starts with, which becomes the name of the output column. `None` for an IS JSON
    /// predicate.
    pub name: Option<Ident>,
    /// The kind of expression, with its arguments.
    pub kind: JsonExprKind,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}

/// The kinds of [`JsonExpr`].
#[derive(Clone, Debug)]
pub enum JsonExprKind {
    /// A JSON_OBJECT, JSON_ARRAY, JSON_OBJECTAGG or JSON_ARRAYAGG constructor.
    Constructor(Box<JsonConstructor>),
    /// A `JSON_ARRAY(query)` constructor, rewritten as a subquery that aggregates the query's rows.
    ArrayOfQuery(Box<SubLink>),
    /// JSON(), with a flag for WITH UNIQUE KEYS.
    Parse(JsonValue, bool),
    /// A JSON_SCALAR call.
    Scalar(Expr),
    /// A JSON_SERIALIZE call, with its optional RETURNING clause.
    Serialize(JsonValue, Option<Box<JsonReturning>>),
    /// IS JSON, with the item type keyword and a flag for WITH UNIQUE KEYS.
    Predicate(Expr, &'static str, bool),
    /// A JSON_EXISTS, JSON_QUERY, JSON_VALUE or JSON_TABLE call.
    Query(Box<JsonQuery>),
}

/// A JSON_OBJECT, JSON_ARRAY, JSON_OBJECTAGG or JSON_ARRAYAGG constructor.
#[derive(Clone, Debug, Default)]
pub struct JsonConstructor {
    /// Whether it builds an object rather than an array.
    pub is_object: bool,
    /// The member values. For an object, each is paired with its key.
    pub members: Vec<(Option<Expr>, JsonValue)>,
    /// Whether NULL values are omitted (ABSENT ON NULL).
    pub absent_on_null: bool,
    /// Whether duplicate keys are an error (WITH UNIQUE KEYS).
    pub unique_keys: bool,
    /// The RETURNING clause, if any.
    pub returning: Option<JsonReturning>,
    /// For an aggregate constructor, a call node that holds its ORDER BY, FILTER and OVER clauses.
    pub aggregate: Option<FuncCall>,
}

/// A value passed to an SQL/JSON construct, with an optional FORMAT JSON clause.
#[derive(Clone, Debug)]
pub struct JsonValue {
    /// The expression that gives the value.
    pub expr: Expr,
    /// The FORMAT JSON clause, if any.
    pub format: Option<JsonFormat>,
}

/// A FORMAT JSON clause.
#[derive(Clone, Copy, Debug)]
pub struct JsonFormat {
    /// The ENCODING name, in upper case.
    pub encoding: Option<&'static str>,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}

/// The result type of an SQL/JSON construct: a RETURNING clause, or the type of a JSON_TABLE column.
#[derive(Clone, Debug)]
pub struct JsonReturning {
    /// The name of the result type.
    pub type_name: TypeName,
    /// The FORMAT JSON clause, if any.
    pub format: Option<JsonFormat>,
}

/// A JSON document and the path query to run on it.
#[derive(Clone, Debug)]
pub struct JsonQuery {
    /// The JSON document that the path is evaluated against.
    pub document: JsonValue,
    /// The values and names of the path variables in the PASSING clause.
    pub passing: Vec<(JsonValue, Ident)>,
    /// The path and the clauses that follow it.
    pub path_query: JsonPathQuery,
}

/// A JSON path, with the clauses that turn its matches into a result.
#[derive(Clone, Debug)]
pub struct JsonPathQuery {
    /// The kind of result.
    pub kind: JsonPathQueryKind,
    /// The name of a column or path of JSON_TABLE.
    pub name: Option<Ident>,
    /// The path expression, which is optional for a JSON_TABLE column.
    pub path: Option<Expr>,
    /// The result's type.
    pub returning: Option<JsonReturning>,
    /// The WITH WRAPPER option: true for UNCONDITIONAL, false for CONDITIONAL, and `None` for no wrapper.
    pub is_wrapper_unconditional: Option<bool>,
    /// Whether OMIT QUOTES was specified.
    pub omits_quotes: bool,
    /// The ON EMPTY behavior, if specified.
    pub on_empty: Option<JsonBehavior>,
    /// The ON ERROR behavior, if specified.
    pub on_error: Option<JsonBehavior>,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}

/// The kind of result that a [`JsonPathQuery`] produces.
#[derive(Clone, Debug)]
pub enum JsonPathQueryKind {
    /// Whether the path matches any item.
    Exists,
    /// A JSON value, as from JSON_QUERY.
    Query,
    /// A scalar result, as from JSON_VALUE. If a JSON_TABLE column of this kind has a non-scalar type, it receives a
    /// JSON value instead.
    Value,
    /// The row number, for a FOR ORDINALITY column of JSON_TABLE.
    Ordinality,
    /// The rows of JSON_TABLE or of a NESTED PATH, with these columns and nested paths.
    Rows(Vec<JsonPathQuery>),
}

/// The behavior in an ON EMPTY or ON ERROR clause.
#[derive(Clone, Debug)]
pub struct JsonBehavior {
    /// The behavior's keywords, in upper case.
    pub keywords: &'static str,
    /// The expression after DEFAULT.
    pub default: Option<Expr>,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}
