//! SQL/JSON: constructors, IS JSON, query functions and JSON_TABLE.

use super::select::query_without_clauses;
use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

/// The ON EMPTY and ON ERROR behaviors. Longer phrases are listed before their prefixes.
const BEHAVIOR_KEYWORDS: [(&[&str], &str); 9] = [
    (&["default"], "DEFAULT"),
    (&["error"], "ERROR"),
    (&["null"], "NULL"),
    (&["true"], "TRUE"),
    (&["false"], "FALSE"),
    (&["unknown"], "UNKNOWN"),
    (&["empty", "object"], "EMPTY OBJECT"),
    (&["empty", "array"], "EMPTY ARRAY"),
    (&["empty"], "EMPTY ARRAY"),
];

impl Cursor<'_> {
    /// Parses an SQL/JSON construct if its keyword and opening parenthesis are next.
    pub(super) fn parse_json_construct(&mut self) -> PgResult<Option<Expr>> {
        let rule: fn(&mut Self, usize) -> PgResult<JsonExprKind> = match self.peek_word().unwrap_or_default()
        {
            "json" => |c, _| Ok(JsonExprKind::Parse(c.parse_json_value()?, c.parse_unique_keys())),
            "json_scalar" => |c, _| c.parse_expr().map(JsonExprKind::Scalar),
            "json_serialize" => |c, _| {
                Ok(JsonExprKind::Serialize(c.parse_json_value()?, c.parse_json_returning()?.map(Box::new)))
            },
            "json_array" => Self::parse_json_array,
            "json_arrayagg" => |c, pos| c.parse_json_aggregate(false, pos),
            "json_objectagg" => |c, pos| c.parse_json_aggregate(true, pos),
            "json_exists" => |c, pos| c.parse_json_query(JsonPathQueryKind::Exists, pos),
            "json_query" => |c, pos| c.parse_json_query(JsonPathQueryKind::Query, pos),
            "json_value" => |c, pos| c.parse_json_query(JsonPathQueryKind::Value, pos),
            "json_object" => return self.parse_json_object().map(Some),
            _ => return Ok(None),
        };
        let name = self.parse_col_label()?;
        self.expect_lparen()?;
        let mut form = rule(self, name.pos)?;
        self.expect_rparen()?;
        if let JsonExprKind::Constructor(constructor) = &mut form
            && let Some(call) = &mut constructor.aggregate
        {
            self.parse_filter_and_over(call)?;
        }
        Ok(Some(make_json_expr(name, form)))
    }

    /// Parses the JSON predicate after IS \[NOT\].
    pub(super) fn parse_json_predicate(&mut self, arg: Expr, negated: bool) -> PgResult<Expr> {
        self.expect("json")?;
        let kind = ["value", "scalar", "array", "object"].into_iter().find(|word| self.eat(word));
        let pos = arg.location();
        let form = JsonExprKind::Predicate(arg, kind.unwrap_or("value"), self.parse_unique_keys());
        let test = Expr::Json(Box::new(JsonExpr { name: None, kind: form, pos }));
        Ok(if negated { Expr::Not { arg: Box::new(test), pos } } else { test })
    }

    pub(super) fn parse_json_table(&mut self) -> PgResult<Expr> {
        let name = self.parse_col_label()?;
        self.expect_lparen()?;
        let document = self.parse_json_value()?;
        self.expect_token(&Token::Comma)?;
        let path = self.parse_expr()?;
        if !matches!(path, Expr::Literal { value: Literal::String(_), .. }) {
            let message = "only string constants are supported in JSON_TABLE path specification";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(path.location())));
        }
        let path_name = self.eat("as").then(|| self.parse_col_id()).transpose()?;
        let passing = self.parse_json_passing()?;
        let mut path_query = make_path_query(self.parse_json_columns()?, path_name, Some(path), name.pos);
        self.parse_json_behaviors(&mut path_query)?;
        self.expect_rparen()?;
        Ok(make_json_expr(name, JsonExprKind::Query(Box::new(JsonQuery { document, passing, path_query }))))
    }

    /// Whether FORMAT JSON is next, in which case FORMAT is not an alias.
    pub(crate) fn at_json_format(&self) -> bool {
        self.at_seq(&["format", "json"]) && Behavior::SqlJson.is_enabled()
    }

    /// Parses the JSON_OBJECT constructor, or a call of the older `json_object` function.
    fn parse_json_object(&mut self) -> PgResult<Expr> {
        let name = self.parse_col_label()?;
        self.expect_lparen()?;
        let mut members = Vec::new();
        if !self.at("returning") && *self.peek() != Token::RParen {
            let first = self.parse_argument()?;
            if first.name.is_some() || matches!(self.peek(), Token::Comma | Token::RParen) {
                let mut args = vec![first];
                while self.eat_token(&Token::Comma) {
                    args.push(self.parse_argument()?);
                }
                self.expect_rparen()?;
                let call = FuncCall::in_pg_catalog("json_object", Vec::new(), name.pos);
                return Ok(Expr::Call(Box::new(FuncCall { args, sql_syntax: false, ..call })));
            }
            members.push(self.parse_json_member_rest(first.value, true)?);
        }
        let form = self.parse_json_constructor(true, members, None)?;
        self.expect_rparen()?;
        Ok(make_json_expr(name, form))
    }

    fn parse_json_array(&mut self, pos: usize) -> PgResult<JsonExprKind> {
        if self.at("returning") || *self.peek() == Token::RParen {
            return self.parse_json_constructor(false, Vec::new(), None);
        }
        let query = match (!self.at_query_start()).then(|| self.parse_expr()).transpose()? {
            None => self.parse_query()?,
            Some(Expr::SubLink(link))
                if matches!(link.kind, SubLinkKind::Scalar) && self.at_query_continuation() =>
            {
                self.parse_query_rest(link.query, None, link.pos)?
            }
            Some(first) => {
                let members = vec![self.parse_json_member_rest(first, false)?];
                return self.parse_json_constructor(false, members, None);
            }
        };
        Ok(make_json_array_subquery(query, self.parse_json_format()?, self.parse_json_returning()?, pos))
    }

    fn parse_json_aggregate(&mut self, is_object: bool, pos: usize) -> PgResult<JsonExprKind> {
        let first = self.parse_expr()?;
        let members = vec![self.parse_json_member_rest(first, is_object)?];
        let mut call = FuncCall::in_pg_catalog("", Vec::new(), pos);
        if !is_object && self.at("order") {
            call.order_by = self.parse_order_by()?;
        }
        self.parse_json_constructor(is_object, members, Some(call))
    }

    /// Parses the rest of an object member or array element after its first expression.
    fn parse_json_member_rest(&mut self, first: Expr, has_key: bool) -> PgResult<(Option<Expr>, JsonValue)> {
        if !has_key {
            return Ok((None, JsonValue { expr: first, format: self.parse_json_format()? }));
        }
        if !self.eat("value") {
            self.expect_token(&Token::Colon)?;
        }
        Ok((Some(first), self.parse_json_value()?))
    }

    /// Parses the rest of a JSON constructor after its first member.
    fn parse_json_constructor(
        &mut self,
        is_object: bool,
        mut members: Vec<(Option<Expr>, JsonValue)>,
        aggregate: Option<FuncCall>,
    ) -> PgResult<JsonExprKind> {
        while aggregate.is_none() && self.eat_token(&Token::Comma) {
            let first = self.parse_expr()?;
            members.push(self.parse_json_member_rest(first, is_object)?);
        }
        let absent_on_null = !self.eat_phrase_if_started(&["null", "on", "null"])?
            && (self.eat_phrase_if_started(&["absent", "on", "null"])? || !is_object);
        let (unique_keys, returning) = (is_object && self.parse_unique_keys(), self.parse_json_returning()?);
        let constructor =
            JsonConstructor { is_object, members, absent_on_null, unique_keys, returning, aggregate };
        Ok(JsonExprKind::Constructor(Box::new(constructor)))
    }

    fn parse_unique_keys(&mut self) -> bool {
        let unique = self.eat_seq(&["with", "unique"]);
        if unique || self.eat_seq(&["without", "unique"]) {
            self.eat("keys");
        }
        unique
    }

    fn parse_json_value(&mut self) -> PgResult<JsonValue> {
        Ok(JsonValue { expr: self.parse_expr()?, format: self.parse_json_format()? })
    }

    fn parse_json_format(&mut self) -> PgResult<Option<JsonFormat>> {
        let pos = self.pos();
        if !self.eat_seq(&["format", "json"]) {
            return Ok(None);
        }
        if !self.eat("encoding") {
            return Ok(Some(JsonFormat { encoding: None, pos }));
        }
        let name = self.parse_col_id()?;
        let encoding =
            ["UTF8", "UTF16", "UTF32"].into_iter().find(|known| known.eq_ignore_ascii_case(&name.name));
        if encoding.is_none() {
            let message = format!("unrecognized JSON encoding: {}", name.name);
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(name.pos)));
        }
        Ok(Some(JsonFormat { encoding, pos }))
    }

    fn parse_json_returning(&mut self) -> PgResult<Option<JsonReturning>> {
        self.eat("returning").then(|| self.parse_json_type()).transpose()
    }

    fn parse_json_type(&mut self) -> PgResult<JsonReturning> {
        Ok(JsonReturning { type_name: self.parse_type_name()?, format: self.parse_json_format()? })
    }

    fn parse_json_query(&mut self, kind: JsonPathQueryKind, pos: usize) -> PgResult<JsonExprKind> {
        let document = self.parse_json_value()?;
        self.expect_token(&Token::Comma)?;
        let mut path_query = make_path_query(kind, None, Some(self.parse_expr()?), pos);
        let passing = self.parse_json_passing()?;
        if !matches!(path_query.kind, JsonPathQueryKind::Exists) {
            path_query.returning = self.parse_json_returning()?;
        }
        if matches!(path_query.kind, JsonPathQueryKind::Query) {
            self.parse_wrapper_and_quotes(&mut path_query)?;
        }
        self.parse_json_behaviors(&mut path_query)?;
        Ok(JsonExprKind::Query(Box::new(JsonQuery { document, passing, path_query })))
    }

    fn parse_json_passing(&mut self) -> PgResult<Vec<(JsonValue, Ident)>> {
        if !self.eat("passing") {
            return Ok(Vec::new());
        }
        self.parse_comma_list(|c| {
            let value = c.parse_json_value()?;
            c.expect("as")?;
            Ok((value, c.parse_col_label()?))
        })
    }

    /// Parses the WRAPPER and QUOTES clauses. A JSON_TABLE column with either clause behaves like JSON_QUERY.
    fn parse_wrapper_and_quotes(&mut self, search: &mut JsonPathQuery) -> PgResult<()> {
        if self.eat("with") {
            search.is_wrapper_unconditional = Some(self.eat("unconditional") || !self.eat("conditional"));
        }
        if search.is_wrapper_unconditional.is_some() || self.eat("without") {
            self.eat("array");
            self.expect("wrapper")?;
            search.kind = JsonPathQueryKind::Query;
        }
        search.omits_quotes = self.eat("omit");
        if search.omits_quotes || self.eat("keep") {
            self.expect("quotes")?;
            self.eat_phrase_if_started(&["on", "scalar", "string"])?;
            search.kind = JsonPathQueryKind::Query;
        }
        Ok(())
    }

    fn parse_json_behaviors(&mut self, search: &mut JsonPathQuery) -> PgResult<()> {
        let may_be_empty = matches!(search.kind, JsonPathQueryKind::Query | JsonPathQueryKind::Value);
        while search.on_error.is_none() {
            let pos = self.pos();
            let Some((_, keywords)) = BEHAVIOR_KEYWORDS.into_iter().find(|(phrase, _)| self.eat_seq(phrase))
            else {
                break;
            };
            let default = (keywords == "DEFAULT").then(|| self.parse_expr()).transpose()?;
            let behavior = Some(JsonBehavior { keywords, default, pos });
            self.expect("on")?;
            if may_be_empty && search.on_empty.is_none() && self.eat("empty") {
                search.on_empty = behavior;
            } else {
                self.expect("error")?;
                search.on_error = behavior;
            }
        }
        Ok(())
    }

    fn parse_json_columns(&mut self) -> PgResult<JsonPathQueryKind> {
        self.expect("columns")?;
        self.expect_lparen()?;
        let columns = self.with_nesting(|c| c.parse_comma_list(Self::parse_json_column))?;
        self.expect_rparen()?;
        Ok(JsonPathQueryKind::Rows(columns))
    }

    fn parse_json_column(&mut self) -> PgResult<JsonPathQuery> {
        let pos = self.pos();
        if self.eat_seq(&["nested", "path"]) || self.at_string_nth(1) && self.eat("nested") {
            let path = self.parse_json_path()?;
            let name = self.eat("as").then(|| self.parse_col_id()).transpose()?;
            return Ok(make_path_query(self.parse_json_columns()?, name, Some(path), pos));
        }
        let name = Some(self.parse_col_id()?);
        if self.eat_phrase_if_started(&["for", "ordinality"])? {
            return Ok(make_path_query(JsonPathQueryKind::Ordinality, name, None, pos));
        }
        let returning = self.parse_json_type()?;
        let kind = match returning.format {
            Some(_) => JsonPathQueryKind::Query,
            None if self.eat("exists") => JsonPathQueryKind::Exists,
            None => JsonPathQueryKind::Value,
        };
        let path = self.eat("path").then(|| self.parse_json_path()).transpose()?;
        let mut column =
            JsonPathQuery { returning: Some(returning), ..make_path_query(kind, name, path, pos) };
        if !matches!(column.kind, JsonPathQueryKind::Exists) {
            self.parse_wrapper_and_quotes(&mut column)?;
        }
        self.parse_json_behaviors(&mut column)?;
        Ok(column)
    }

    fn parse_json_path(&mut self) -> PgResult<Expr> {
        Ok(Expr::Literal { pos: self.pos(), value: Literal::String(self.parse_string()?.into()) })
    }
}

fn make_json_expr(name: Ident, kind: JsonExprKind) -> Expr {
    Expr::Json(Box::new(JsonExpr { pos: name.pos, name: Some(name), kind }))
}

fn make_path_query(
    kind: JsonPathQueryKind,
    name: Option<Ident>,
    path: Option<Expr>,
    pos: usize,
) -> JsonPathQuery {
    JsonPathQuery {
        kind,
        name,
        path,
        returning: None,
        is_wrapper_unconditional: None,
        omits_quotes: false,
        on_empty: None,
        on_error: None,
        pos,
    }
}

/// Rewrites `JSON_ARRAY(query)` as `(SELECT JSON_ARRAYAGG(a) FROM (query) q(a))`.
fn make_json_array_subquery(
    query: Query,
    format: Option<JsonFormat>,
    returning: Option<JsonReturning>,
    pos: usize,
) -> JsonExprKind {
    let ident = |name: &str| Ident { name: name.into(), pos };
    let aggregate = JsonConstructor {
        members: vec![(None, JsonValue { expr: Expr::column(ident("a")), format })],
        absent_on_null: true,
        returning,
        aggregate: Some(FuncCall::in_pg_catalog("", Vec::new(), pos)),
        ..JsonConstructor::default()
    };
    let expr = make_json_expr(ident("json_arrayagg"), JsonExprKind::Constructor(Box::new(aggregate)));
    let alias = Some(Alias { name: ident("q"), columns: vec![ident("a")] });
    let select = Select {
        targets: vec![Target { expr, alias: None, pos }],
        from: vec![TableRef::Subquery { lateral: false, query: Box::new(query), alias, pos }],
        pos,
        ..Select::default()
    };
    let query = query_without_clauses(QueryBody::Select(Box::new(select)), pos);
    JsonExprKind::ArrayOfQuery(Box::new(SubLink { kind: SubLinkKind::Scalar, query, pos }))
}
