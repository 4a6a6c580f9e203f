//! SQL/JSON expression nodes.

use super::{Expr, FuncCall, Ident, SubLink, TypeName};

/// A constructor, predicate or query function of SQL/JSON, or JSON_TABLE.
#[derive(Clone, Debug)]
pub struct JsonExpr {
    /// The leading keyword, which names the output column. `None` for a predicate.
    pub name: Option<Ident>,
    /// The kind of expression, with its arguments.
    pub kind: JsonExprKind,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}

/// The kinds of [`JsonExpr`].
#[derive(Clone, Debug)]
pub enum JsonExprKind {
    /// JSON_OBJECT, JSON_ARRAY and their aggregates.
    Constructor(Box<JsonConstructor>),
    /// JSON_ARRAY(query), as the subquery that aggregates it.
    ArrayOfQuery(Box<SubLink>),
    /// JSON(), with a flag for WITH UNIQUE KEYS.
    Parse(JsonValue, bool),
    /// JSON_SCALAR.
    Scalar(Expr),
    /// JSON_SERIALIZE.
    Serialize(JsonValue, Option<Box<JsonReturning>>),
    /// IS JSON, with the item type keyword and a flag for WITH UNIQUE KEYS.
    Predicate(Expr, &'static str, bool),
    /// JSON_EXISTS, JSON_QUERY, JSON_VALUE or JSON_TABLE.
    Query(Box<JsonQuery>),
}

/// JSON_OBJECT, JSON_ARRAY, JSON_OBJECTAGG or JSON_ARRAYAGG.
#[derive(Clone, Debug, Default)]
pub struct JsonConstructor {
    /// Whether it builds an object rather than an array.
    pub is_object: bool,
    /// The values, with their keys in an object.
    pub members: Vec<(Option<Expr>, JsonValue)>,
    /// ABSENT ON NULL.
    pub absent_on_null: bool,
    /// WITH UNIQUE KEYS.
    pub unique_keys: bool,
    /// RETURNING.
    pub returning: Option<JsonReturning>,
    /// ORDER BY, FILTER and OVER of an aggregate.
    pub aggregate: Option<FuncCall>,
}

/// A value that may be JSON text.
#[derive(Clone, Debug)]
pub struct JsonValue {
    /// The value.
    pub expr: Expr,
    /// FORMAT JSON.
    pub format: Option<JsonFormat>,
}

/// FORMAT JSON.
#[derive(Clone, Copy, Debug)]
pub struct JsonFormat {
    /// The ENCODING name, in upper case.
    pub encoding: Option<&'static str>,
    /// Byte offset of the start of the construct in the query string.
    pub pos: usize,
}

/// RETURNING, or the type of a column.
#[derive(Clone, Debug)]
pub struct JsonReturning {
    /// The type.
    pub type_name: TypeName,
    /// FORMAT JSON.
    pub format: Option<JsonFormat>,
}

/// A JSON document and the path query to run on it.
#[derive(Clone, Debug)]
pub struct JsonQuery {
    /// The context item.
    pub document: JsonValue,
    /// PASSING.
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
    /// WITH WRAPPER, and whether it is unconditional.
    pub wrapper: Option<bool>,
    /// OMIT QUOTES.
    pub omits_quotes: bool,
    /// ON EMPTY.
    pub on_empty: Option<JsonBehavior>,
    /// ON ERROR.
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
    /// A scalar; for a column whose type is not scalar, JSON.
    Value,
    /// FOR ORDINALITY.
    Ordinality,
    /// Rows with these columns and nested paths.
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
