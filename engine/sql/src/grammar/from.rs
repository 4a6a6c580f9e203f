//! Parsing of FROM items: relations, functions, subqueries and joins (gram.y's table_ref).

use crate::cursor::{Cursor, MAX_QUERY_CHAIN_LENGTH, stack_depth_error};
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

/// The contents of a pair of parentheses in FROM.
enum FromParenContents {
    Query(Query),
    Table(TableRef),
}

impl Cursor<'_> {
    pub(crate) fn parse_table_refs(&mut self) -> PgResult<Vec<TableRef>> {
        self.parse_comma_list(Self::parse_table_ref)
    }

    /// Parses a FROM item and the joins that follow it.
    pub(super) fn parse_table_ref(&mut self) -> PgResult<TableRef> {
        let first = self.parse_table_primary()?;
        self.parse_joins(first, false)
    }

    /// Parses the joins that follow `left`. `until_condition` is set while parsing the right side of an enclosing join
    /// whose ON clause is still to come. Joins before that ON clause become part of the right side.
    fn parse_joins(&mut self, mut left: TableRef, until_condition: bool) -> PgResult<TableRef> {
        for _ in 0..MAX_QUERY_CHAIN_LENGTH {
            let pos = self.pos();
            if self.eat("cross") {
                self.expect("join")?;
                let right = self.parse_table_primary()?;
                left = make_join(JoinKind::Inner, false, left, right, pos);
                continue;
            }
            if self.eat("natural") {
                let kind = self.parse_join_kind()?;
                let right = self.parse_table_primary()?;
                left = make_join(kind, true, left, right, pos);
                continue;
            }
            if !self.at_any(&["join", "inner", "left", "right", "full"]) {
                return Ok(left);
            }
            let kind = self.parse_join_kind()?;
            let first = self.parse_table_primary()?;
            let right = self.with_nesting(|c| c.parse_joins(first, true))?;
            let TableRef::Join(mut joined) = make_join(kind, false, left, right, pos) else { unreachable!() };
            self.parse_join_condition(&mut joined)?;
            left = TableRef::Join(joined);
            if until_condition && self.at_any(&["on", "using"]) {
                return Ok(left);
            }
        }
        Err(stack_depth_error())
    }

    /// Parses the join type: `[INNER | LEFT [OUTER] | ...] JOIN`.
    fn parse_join_kind(&mut self) -> PgResult<JoinKind> {
        let kind = match self.expect_one_of(&["join", "inner", "left", "right", "full"])? {
            "join" => return Ok(JoinKind::Inner),
            "inner" => JoinKind::Inner,
            "left" => JoinKind::Left,
            "right" => JoinKind::Right,
            _ => JoinKind::Full,
        };
        if kind != JoinKind::Inner {
            self.eat("outer");
        }
        self.expect("join")?;
        Ok(kind)
    }

    fn parse_join_condition(&mut self, join: &mut Join) -> PgResult<()> {
        if self.eat("using") {
            join.using = self.parse_column_list()?;
            if self.eat("as") {
                join.using_alias = Some(self.parse_col_id()?);
            }
            return Ok(());
        }
        self.expect("on")?;
        join.on = Some(self.parse_expr()?);
        Ok(())
    }

    fn parse_table_primary(&mut self) -> PgResult<TableRef> {
        let pos = self.pos();
        if *self.peek() == Token::LParen {
            return match self.parse_parenthesized_from_item()? {
                FromParenContents::Query(query) => self.parse_subquery(query, false, pos),
                FromParenContents::Table(table) => self.parse_aliased_join(table),
            };
        }
        let lateral = self.eat("lateral");
        if lateral && *self.peek() == Token::LParen {
            let pos = self.pos();
            let query = self.parse_query_in_parens()?;
            return self.parse_subquery(query, true, pos);
        }
        if self.at_seq(&["rows", "from"]) && *self.peek_nth(2) == Token::LParen {
            return self.parse_rows_from(lateral, pos);
        }
        let is_json = self.at("json_table") && redoubt_version::Behavior::SqlJson.is_enabled();
        if (is_json || self.at("xmltable")) && *self.peek_nth(1) == Token::LParen {
            let form = if is_json { Self::parse_json_table } else { Self::parse_xml_table };
            let (calls, alias) = (vec![(self.with_nesting(form)?, Vec::new())], self.parse_optional_alias()?);
            let table = TableFunction {
                lateral,
                calls,
                rows_from: false,
                ordinality: false,
                alias,
                columns: Vec::new(),
                pos,
            };
            return Ok(TableRef::Function(Box::new(table)));
        }
        if lateral || self.at_table_function() {
            return self.parse_table_function(lateral, pos);
        }
        if self.at_type_function_name() && !self.at_col_id() {
            return self.fail_unexpected_nth(1);
        }
        let mut relation = self.parse_relation_expr()?;
        // In PostgreSQL only a locking clause or READ ONLY can follow this FOR, so no valid statement is affected.
        if self.at_seq(&["for", "system_time", "as", "of"]) {
            return self.parse_past_relation(relation);
        }
        relation.alias = self.parse_optional_alias()?;
        let sample = match self.at("tablesample") {
            true => Some(Box::new(self.parse_table_sample()?)),
            false => None,
        };
        Ok(TableRef::Relation { relation, sample })
    }

    /// Parses `FOR SYSTEM_TIME AS OF moment [alias]`.
    fn parse_past_relation(&mut self, mut relation: RelationName) -> PgResult<TableRef> {
        let pos = self.pos();
        ["for", "system_time", "as", "of"].into_iter().try_for_each(|word| self.expect(word))?;
        let moment = self.parse_expr()?;
        relation.alias = self.parse_optional_alias()?;
        if self.at("tablesample") {
            return Err(PgError::unsupported("TABLESAMPLE with FOR SYSTEM_TIME AS OF").at(Some(self.pos())));
        }
        Ok(TableRef::Past(Box::new(PastRelation { relation, moment, pos })))
    }

    fn parse_subquery(&mut self, query: Query, lateral: bool, pos: usize) -> PgResult<TableRef> {
        let alias = self.parse_optional_alias()?;
        if alias.is_none() && !redoubt_version::Behavior::SubqueriesWithoutAlias.is_enabled() {
            let (what, example) = match query.body {
                QueryBody::Values { .. } => ("VALUES", "VALUES"),
                _ => ("subquery", "SELECT"),
            };
            let error = PgError::new(code::SYNTAX_ERROR, format!("{what} in FROM must have an alias"));
            return Err(error.hint(format!("For example, FROM ({example} ...) [AS] foo.")).at(Some(pos)));
        }
        Ok(TableRef::Subquery { lateral, query: Box::new(query), alias, pos })
    }

    /// Parses the optional alias of a parenthesized join.
    fn parse_aliased_join(&mut self, table: TableRef) -> PgResult<TableRef> {
        let TableRef::Join(mut join) = table else { return Ok(table) };
        if join.alias.is_none() {
            join.alias = self.parse_optional_alias()?;
        }
        Ok(TableRef::Join(join))
    }

    /// Parses a query or a join in parentheses.
    fn parse_parenthesized_from_item(&mut self) -> PgResult<FromParenContents> {
        self.with_nesting(|c| {
            c.expect_lparen()?;
            if c.at_query_start() {
                let query = c.parse_query()?;
                c.expect_rparen()?;
                return Ok(FromParenContents::Query(query));
            }
            let pos = c.pos();
            let first = if *c.peek() == Token::LParen {
                match c.parse_parenthesized_from_item()? {
                    FromParenContents::Query(inner)
                        if *c.peek() == Token::RParen || c.at_query_continuation() =>
                    {
                        let query = c.parse_query_rest(inner, None, pos)?;
                        c.expect_rparen()?;
                        return Ok(FromParenContents::Query(query));
                    }
                    FromParenContents::Query(inner) => c.parse_subquery(inner, false, pos)?,
                    FromParenContents::Table(inner) => c.parse_aliased_join(inner)?,
                }
            } else {
                c.parse_table_primary()?
            };
            let table = c.parse_joins(first, false)?;
            if !matches!(table, TableRef::Join(_)) {
                return c.fail_unexpected();
            }
            c.expect_rparen()?;
            Ok(FromParenContents::Table(table))
        })
    }

    /// Parses a relation reference: `[ONLY] name [*]`.
    pub(crate) fn parse_relation_expr(&mut self) -> PgResult<RelationName> {
        if self.eat("only") {
            let parenthesised = self.eat_token(&Token::LParen);
            let name = self.parse_qualified_name()?;
            if parenthesised {
                self.expect_rparen()?;
            }
            return Ok(RelationName { name, inherit: false, alias: None });
        }
        let name = self.parse_qualified_name()?;
        self.eat_token(&Token::Mul);
        Ok(RelationName { name, inherit: true, alias: None })
    }

    /// Parses `[AS] name [(columns)]`, if an alias is next.
    fn parse_optional_alias(&mut self) -> PgResult<Option<Alias>> {
        if self.at_json_format() || !self.eat("as") && !self.at_col_id() {
            return Ok(None);
        }
        let name = self.parse_col_id()?;
        let columns = self.parse_optional_column_list()?;
        Ok(Some(Alias { name, columns }))
    }

    /// Whether a function call comes next, as opposed to a relation.
    fn at_table_function(&self) -> bool {
        if self.at_any(&["only"]) {
            return false;
        }
        let mut n = 1;
        while *self.peek_nth(n) == Token::Period && matches!(self.peek_nth(n + 1), Token::Word(_)) {
            n += 2;
        }
        let is_call = matches!(self.peek(), Token::Word(_)) && *self.peek_nth(n) == Token::LParen;
        is_call || self.at_sql_value() || self.at("cast") || self.at_seq(&["collation", "for"])
    }

    fn at_sql_value(&self) -> bool {
        self.at_any(&[
            "current_date",
            "current_time",
            "current_timestamp",
            "localtime",
            "localtimestamp",
            "current_role",
            "current_user",
            "session_user",
            "user",
            "current_catalog",
            "current_schema",
        ]) || self.at_system_user()
    }

    fn parse_table_function(&mut self, lateral: bool, pos: usize) -> PgResult<TableRef> {
        let call = self.parse_windowless_call()?;
        let ordinality = self.eat_seq(&["with", "ordinality"]);
        let mut function = TableFunction {
            lateral,
            calls: vec![(call, Vec::new())],
            rows_from: false,
            ordinality,
            alias: None,
            columns: Vec::new(),
            pos,
        };
        self.parse_function_alias(&mut function)?;
        Ok(TableRef::Function(Box::new(function)))
    }

    /// Parses a function call that cannot have OVER, FILTER or WITHIN GROUP (gram.y's func_expr_windowless).
    pub(crate) fn parse_windowless_call(&mut self) -> PgResult<Expr> {
        if let Some(value) = self.parse_sql_value()? {
            return Ok(value);
        }
        let pos = self.pos();
        if self.at("current_schema") && *self.peek_nth(1) != Token::LParen {
            self.advance();
            return Ok(Expr::SqlValue { function: SqlValue::CurrentSchema, precision: None, pos });
        }
        if self.at("cast") {
            return self.parse_cast();
        }
        if self.at_seq(&["collation", "for"]) {
            return self.parse_collation_for();
        }
        if !self.at("exists")
            && !self.at("grouping")
            && let Some(special) = self.parse_special_syntax()?
        {
            return Ok(special);
        }
        let name = self.parse_function_name()?;
        Ok(Expr::Call(Box::new(self.parse_func_application(name)?)))
    }

    fn parse_rows_from(&mut self, lateral: bool, pos: usize) -> PgResult<TableRef> {
        self.expect_seq(&["rows", "from"])?;
        self.expect_lparen()?;
        let calls = self.parse_comma_list(|c| {
            let call = c.parse_windowless_call()?;
            let columns = match c.eat("as") {
                true => {
                    c.expect_lparen()?;
                    let columns = c.parse_comma_list(Self::parse_column_definition)?;
                    c.expect_rparen()?;
                    columns
                }
                false => Vec::new(),
            };
            Ok((call, columns))
        })?;
        self.expect_rparen()?;
        let ordinality = self.eat_seq(&["with", "ordinality"]);
        let mut function = TableFunction {
            lateral,
            calls,
            rows_from: true,
            ordinality,
            alias: None,
            columns: Vec::new(),
            pos,
        };
        self.parse_function_alias(&mut function)?;
        Ok(TableRef::Function(Box::new(function)))
    }

    /// Parses the alias of a function in FROM, with its column names or column definition list.
    fn parse_function_alias(&mut self, function: &mut TableFunction) -> PgResult<()> {
        let with_as = self.eat("as");
        if with_as && *self.peek() == Token::LParen {
            self.advance();
            function.columns = self.parse_comma_list(Self::parse_column_definition)?;
            return self.expect_rparen();
        }
        if !with_as && !self.at_col_id() {
            return Ok(());
        }
        let name = self.parse_col_id()?;
        let mut alias = Alias { name, columns: Vec::new() };
        if self.eat_token(&Token::LParen) {
            // A name followed by a comma or parenthesis is a plain list of names.
            let plain = self.at_col_id() && matches!(self.peek_nth(1), Token::Comma | Token::RParen);
            if plain {
                alias.columns = self.parse_comma_list(Self::parse_col_id)?;
            } else {
                function.columns = self.parse_comma_list(Self::parse_column_definition)?;
            }
            self.expect_rparen()?;
        }
        function.alias = Some(alias);
        Ok(())
    }

    fn parse_column_definition(&mut self) -> PgResult<ColumnDefinition> {
        let name = self.parse_col_id()?;
        let type_name = self.parse_type_name()?;
        let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
        Ok(ColumnDefinition { name, type_name, collation })
    }

    fn parse_table_sample(&mut self) -> PgResult<TableSample> {
        self.expect("tablesample")?;
        let pos = self.pos();
        let method = self.parse_function_name()?;
        self.expect_lparen()?;
        let args = self.parse_expr_list()?;
        self.expect_rparen()?;
        let repeatable = match self.eat("repeatable") {
            true => {
                self.expect_lparen()?;
                let seed = self.parse_expr()?;
                self.expect_rparen()?;
                Some(seed)
            }
            false => None,
        };
        Ok(TableSample { method, args, repeatable, pos })
    }
}

fn make_join(kind: JoinKind, natural: bool, left: TableRef, right: TableRef, pos: usize) -> TableRef {
    TableRef::Join(Box::new(Join {
        kind,
        natural,
        left,
        right,
        using: Vec::new(),
        using_alias: None,
        on: None,
        alias: None,
        pos,
    }))
}
