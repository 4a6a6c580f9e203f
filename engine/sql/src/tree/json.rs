//! The forms of SQL/JSON.

use super::{Expr, FuncCall, Ident, SubLink, TypeName};

/// A constructor, predicate or query function of SQL/JSON, or JSON_TABLE.
#[derive(Clone, Debug)]
pub struct JsonExpr {
    /// Its first word, which names the output column. A predicate has none.
    pub name: Option<Ident>,
    /// What it is.
    pub form: JsonForm,
    /// Where it starts.
    pub pos: usize,
}

/// What a [`JsonExpr`] is.
#[derive(Clone, Debug)]
pub enum JsonForm {
    /// JSON_OBJECT, JSON_ARRAY and their aggregates.
    Constructor(Box<JsonConstructor>),
    /// JSON_ARRAY(query), as the subquery that aggregates it.
    ArrayOfQuery(Box<SubLink>),
    /// JSON(), and whether WITH UNIQUE KEYS.
    Parse(JsonValue, bool),
    /// JSON_SCALAR.
    Scalar(Expr),
    /// JSON_SERIALIZE.
    Serialize(JsonValue, Option<Box<JsonReturning>>),
    /// IS JSON, the word behind it, and whether WITH UNIQUE KEYS.
    Predicate(Expr, &'static str, bool),
    /// JSON_EXISTS, JSON_QUERY, JSON_VALUE or JSON_TABLE.
    Query(Box<JsonQuery>),
}

/// JSON_OBJECT, JSON_ARRAY, JSON_OBJECTAGG or JSON_ARRAYAGG.
#[derive(Clone, Debug, Default)]
pub struct JsonConstructor {
    /// Else it makes an array.
    pub is_object: bool,
    /// The values, with their keys in an object.
    pub members: Vec<(Option<Expr>, JsonValue)>,
    /// ABSENT ON NULL.
    pub absent: bool,
    /// WITH UNIQUE KEYS.
    pub unique: bool,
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
    /// ENCODING, in capitals.
    pub encoding: Option<&'static str>,
    /// Where it starts.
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

/// A document and what is asked of it.
#[derive(Clone, Debug)]
pub struct JsonQuery {
    /// The context item.
    pub document: JsonValue,
    /// PASSING.
    pub passing: Vec<(JsonValue, Ident)>,
    /// The path and the clauses behind it.
    pub search: JsonSearch,
}

/// A path and what becomes of its items.
#[derive(Clone, Debug)]
pub struct JsonSearch {
    /// What it yields.
    pub kind: JsonSearchKind,
    /// The name of a column or path of JSON_TABLE.
    pub name: Option<Ident>,
    /// A column may do without.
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
    /// Where it starts.
    pub pos: usize,
}

/// What a [`JsonSearch`] yields.
#[derive(Clone, Debug)]
pub enum JsonSearchKind {
    /// Whether there is an item.
    Exists,
    /// JSON.
    Query,
    /// A scalar; for a column whose type is not scalar, JSON.
    Value,
    /// FOR ORDINALITY.
    Ordinality,
    /// Rows with these columns and nested paths.
    Rows(Vec<JsonSearch>),
}

/// What stands before ON EMPTY or ON ERROR.
#[derive(Clone, Debug)]
pub struct JsonBehavior {
    /// Its key words, in capitals.
    pub words: &'static str,
    /// The value behind DEFAULT.
    pub default: Option<Expr>,
    /// Where it starts.
    pub pos: usize,
}
