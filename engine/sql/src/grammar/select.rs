//! SELECT, VALUES, TABLE, set operations, WITH, and a query's trailing clauses.

use super::operator::Precedence;
use crate::cursor::{Cursor, MAX_QUERY_CHAIN_LENGTH, stack_depth_error};
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

/// Words that end an empty target list.
const TARGET_LIST_TERMINATORS: &[&str] = &[
    "into",
    "from",
    "where",
    "group",
    "having",
    "window",
    "union",
    "intersect",
    "except",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "returning",
];

impl Cursor<'_> {
    pub(crate) fn at_query_start(&self) -> bool {
        self.at_query_start_nth(0)
    }

    pub(super) fn at_query_start_nth(&self, n: usize) -> bool {
        match self.peek_word_nth(n) {
            Some("select" | "table") => true,
            Some("with") => !matches!(self.peek_word_nth(n + 1), Some("time" | "ordinality")),
            Some("values") => *self.peek_nth(n + 1) == Token::LParen,
            _ => false,
        }
    }

    /// Whether a query starts here, possibly in parentheses.
    pub(crate) fn at_query(&self) -> bool {
        self.at_query_start() || (*self.peek() == Token::LParen && self.at_query_after_parens())
    }

    /// Whether the next token continues a parenthesized query, as UNION or ORDER BY does.
    pub(super) fn at_query_continuation(&self) -> bool {
        self.at_any(&["union", "intersect", "except", "order", "limit", "offset", "fetch", "for"])
    }

    /// Parses a query, with or without surrounding parentheses (SelectStmt).
    pub(crate) fn parse_query(&mut self) -> PgResult<Query> {
        let pos = self.pos();
        let with = if self.at("with") { Some(self.parse_with_clause()?) } else { None };
        let operand = self.parse_set_operand()?;
        self.parse_query_rest(operand, with, pos)
    }

    /// Parses the rest of a query, after its first operand.
    pub(super) fn parse_query_rest(
        &mut self,
        operand: Query,
        with: Option<With>,
        pos: usize,
    ) -> PgResult<Query> {
        let mut query = self.parse_set_operations(operand, 1)?;
        self.parse_trailing_query_clauses(&mut query)?;
        if let Some(with) = with {
            if query.with.is_some() {
                return Err(syntax_error("multiple WITH clauses not allowed", with.pos));
            }
            query.with = Some(with);
            query.pos = pos;
        }
        Ok(query)
    }

    /// Parses set operators and their operands after `left`. INTERSECT (level 2) binds tighter than UNION and EXCEPT
    /// (level 1).
    fn parse_set_operations(&mut self, mut left: Query, level: u8) -> PgResult<Query> {
        for _ in 0..MAX_QUERY_CHAIN_LENGTH {
            let (op, own) = match self.peek_word() {
                Some("union") => (SetOperator::Union, 1),
                Some("except") => (SetOperator::Except, 1),
                Some("intersect") => (SetOperator::Intersect, 2),
                _ => return Ok(left),
            };
            if own < level {
                return Ok(left);
            }
            self.advance();
            let all = self.eat("all");
            if !all {
                self.eat("distinct");
            }
            let right = self.parse_set_operand()?;
            let right = self.with_nesting(|c| c.parse_set_operations(right, own + 1))?;
            let pos = left.pos;
            let body = QueryBody::SetOp(Box::new(SetOperation { op, all, left, right }));
            left = query_without_clauses(body, pos);
        }
        Err(stack_depth_error())
    }

    /// Parses one operand of a set operation: SELECT, VALUES, TABLE, or a query in parentheses.
    fn parse_set_operand(&mut self) -> PgResult<Query> {
        let pos = self.pos();
        match self.peek_word() {
            Some("select") => {
                Ok(query_without_clauses(QueryBody::Select(Box::new(self.parse_select()?)), pos))
            }
            Some("values") => {
                self.advance();
                let rows = self.parse_comma_list(|c| {
                    c.expect_lparen()?;
                    let row = c.parse_expr_list()?;
                    c.expect_rparen()?;
                    Ok(row)
                })?;
                Ok(query_without_clauses(QueryBody::Values { rows, pos }, pos))
            }
            Some("table") => {
                self.advance();
                let relation = self.parse_relation_expr()?;
                let star = Expr::Column(ColumnRef { parts: Vec::new(), star: true, pos });
                let select = Select {
                    targets: vec![Target { expr: star, alias: None, pos }],
                    from: vec![TableRef::Relation { relation, sample: None }],
                    ..empty_select(pos)
                };
                Ok(query_without_clauses(QueryBody::Select(Box::new(select)), pos))
            }
            _ if *self.peek() == Token::LParen => self.with_nesting(|c| {
                c.expect_lparen()?;
                let query = if *c.peek() == Token::LParen {
                    let pos = c.pos();
                    let operand = c.parse_set_operand()?;
                    c.parse_query_rest(operand, None, pos)?
                } else if c.at_query_start() {
                    c.parse_query()?
                } else {
                    return c.fail_unexpected();
                };
                c.expect_rparen()?;
                Ok(query)
            }),
            _ => self.fail_unexpected(),
        }
    }

    fn parse_select(&mut self) -> PgResult<Select> {
        let pos = self.pos();
        self.expect("select")?;
        let mut select = empty_select(pos);
        if self.eat("distinct") {
            select.distinct = Some(match self.eat("on") {
                true => {
                    self.expect_lparen()?;
                    let keys = self.parse_expr_list()?;
                    self.expect_rparen()?;
                    Distinct::On(keys)
                }
                false => Distinct::All,
            });
        } else {
            self.eat("all");
        }
        let empty = self.at_end()
            || matches!(self.peek(), Token::RParen | Token::SemiColon)
            || self.at_any(TARGET_LIST_TERMINATORS);
        if select.distinct.is_some() || !empty {
            select.targets = self.parse_target_list()?;
        }
        if self.eat("into") {
            select.into = Some(self.parse_select_into_table()?);
        }
        if self.eat("from") {
            select.from = self.parse_table_refs()?;
        }
        if self.eat("where") {
            select.where_clause = Some(self.parse_expr()?);
        }
        if self.eat("group") {
            self.expect("by")?;
            select.group_distinct = self.eat("distinct");
            if !select.group_distinct {
                self.eat("all");
            }
            select.group_by = self.parse_comma_list(Self::parse_group_by_item)?;
        }
        if self.eat("having") {
            select.having = Some(self.parse_expr()?);
        }
        if self.eat("window") {
            select.windows = self.parse_window_definitions()?;
        }
        Ok(select)
    }

    /// Parses the output columns of SELECT or RETURNING.
    pub(crate) fn parse_target_list(&mut self) -> PgResult<Vec<Target>> {
        self.parse_comma_list(|c| {
            let pos = c.pos();
            if c.eat_token(&Token::Mul) {
                let expr = Expr::Column(ColumnRef { parts: Vec::new(), star: true, pos });
                return Ok(Target { expr, alias: None, pos });
            }
            let expr = c.parse_expr()?;
            let alias = if c.eat("as") { Some(c.parse_col_label()?) } else { c.parse_bare_label() };
            Ok(Target { expr, alias, pos })
        })
    }

    /// Parses the target table of SELECT INTO.
    fn parse_select_into_table(&mut self) -> PgResult<IntoClause> {
        let mut persistence = Persistence::Permanent;
        if self.at_any(&["local", "global"]) && matches!(self.peek_word_nth(1), Some("temp" | "temporary")) {
            self.advance();
        }
        if self.at_any(&["temp", "temporary"]) {
            self.advance();
            persistence = Persistence::Temporary;
        } else if self.eat("unlogged") {
            persistence = Persistence::Unlogged;
        }
        self.eat("table");
        let name = self.parse_qualified_name()?;
        Ok(IntoClause {
            name,
            columns: Vec::new(),
            persistence,
            access_method: None,
            options: Vec::new(),
            on_commit: OnCommit::None,
            tablespace: None,
        })
    }

    fn parse_group_by_item(&mut self) -> PgResult<GroupBy> {
        let pos = self.pos();
        if *self.peek() == Token::LParen && *self.peek_nth(1) == Token::RParen {
            self.advance();
            self.advance();
            return Ok(GroupBy::Empty { pos });
        }
        let is_call = *self.peek_nth(1) == Token::LParen;
        if is_call && self.at_any(&["rollup", "cube"]) {
            let rollup = self.at("rollup");
            self.advance();
            self.expect_lparen()?;
            let items = self.parse_expr_list()?;
            self.expect_rparen()?;
            return Ok(if rollup { GroupBy::Rollup { items, pos } } else { GroupBy::Cube { items, pos } });
        }
        if self.at_seq(&["grouping", "sets"]) {
            self.expect_seq(&["grouping", "sets"])?;
            self.expect_lparen()?;
            let items = self.with_nesting(|c| c.parse_comma_list(Self::parse_group_by_item))?;
            self.expect_rparen()?;
            return Ok(GroupBy::Sets { items, pos });
        }
        Ok(GroupBy::Expr(self.parse_expr()?))
    }

    /// Parses the ORDER BY, LIMIT, OFFSET, FETCH and FOR clauses after a query.
    fn parse_trailing_query_clauses(&mut self, query: &mut Query) -> PgResult<()> {
        let pos = self.pos();
        let order_by = if self.at("order") { self.parse_order_by()? } else { Vec::new() };
        if !order_by.is_empty() {
            if !query.order_by.is_empty() {
                return Err(syntax_error("multiple ORDER BY clauses not allowed", pos));
            }
            query.order_by = order_by;
        }
        let locking = self.parse_locking_clauses()?;
        let limit_pos = self.pos();
        let (limit, ties_pos) = self.parse_limit_clauses()?;
        let locking = if locking.is_empty() { self.parse_locking_clauses()? } else { locking };
        query.locking.extend(locking);
        let ties_pos = ties_pos.filter(|_| redoubt_version::Behavior::WithTiesPositions.is_enabled());
        self.add_limit(query, limit, limit_pos).map_err(|error| error.at(ties_pos))
    }

    fn add_limit(&mut self, query: &mut Query, limit: Limit, pos: usize) -> PgResult<()> {
        if limit.offset.is_some() {
            if query.limit.offset.is_some() {
                return Err(syntax_error("multiple OFFSET clauses not allowed", pos));
            }
            query.limit.offset = limit.offset;
        }
        if limit.count.is_some() {
            if query.limit.count.is_some() {
                return Err(syntax_error("multiple LIMIT clauses not allowed", pos));
            }
            query.limit.count = limit.count;
            query.limit.with_ties = limit.with_ties;
        }
        if limit.with_ties {
            if query.order_by.is_empty() {
                return Err(PgError::new(
                    code::SYNTAX_ERROR,
                    "WITH TIES cannot be specified without ORDER BY clause",
                ));
            }
            if query.locking.iter().any(|l| l.wait == LockWait::Skip) {
                return Err(PgError::new(
                    code::SYNTAX_ERROR,
                    "SKIP LOCKED and WITH TIES options cannot be used together",
                ));
            }
        }
        Ok(())
    }

    /// Parses an ORDER BY clause, including the keywords.
    pub(crate) fn parse_order_by(&mut self) -> PgResult<Vec<SortBy>> {
        self.expect_seq(&["order", "by"])?;
        self.parse_comma_list(|c| {
            let expr = c.parse_expr()?;
            let mut pos = None;
            let direction = if c.eat("using") {
                pos = Some(c.pos());
                SortDirection::Using(c.parse_operator_name()?)
            } else if c.eat("asc") {
                SortDirection::Asc
            } else if c.eat("desc") {
                SortDirection::Desc
            } else {
                SortDirection::Default
            };
            let nulls_first = c.parse_nulls_order()?;
            Ok(SortBy { expr, direction, nulls_first, pos })
        })
    }

    /// Parses NULLS FIRST (true) or NULLS LAST (false), if present.
    pub(crate) fn parse_nulls_order(&mut self) -> PgResult<Option<bool>> {
        if !(self.at("nulls") && matches!(self.peek_word_nth(1), Some("first" | "last"))) {
            return Ok(None);
        }
        self.advance();
        Ok(Some(self.expect_one_of(&["first", "last"])? == "first"))
    }

    /// Parses LIMIT, OFFSET and FETCH. Also returns the position of WITH TIES, if present.
    fn parse_limit_clauses(&mut self) -> PgResult<(Limit, Option<usize>)> {
        let (mut limit, mut ties_pos) = (Limit::default(), None);
        loop {
            if limit.offset.is_none() && self.eat("offset") {
                limit.offset = Some(self.parse_expr()?);
                if self.at_any(&["row", "rows"]) {
                    self.advance();
                }
            } else if limit.count.is_none() && self.at("limit") {
                limit.count = Some(self.parse_limit_count()?);
            } else if limit.count.is_none() && self.eat("fetch") {
                (limit.count, ties_pos) = self.parse_fetch_first()?;
                limit.with_ties = ties_pos.is_some();
            } else {
                return Ok((limit, ties_pos));
            }
        }
    }

    fn parse_limit_count(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("limit")?;
        let value_pos = self.pos();
        let count = match self.eat("all") {
            true => Expr::Literal { value: Literal::Null, pos: value_pos },
            false => self.parse_expr()?,
        };
        if self.eat_token(&Token::Comma) {
            self.parse_expr()?;
            let error = syntax_error("LIMIT #,# syntax is not supported", pos);
            return Err(error.hint("Use separate LIMIT and OFFSET clauses."));
        }
        Ok(count)
    }

    /// Parses `FIRST n ROWS ONLY | WITH TIES` after FETCH.
    fn parse_fetch_first(&mut self) -> PgResult<(Option<Expr>, Option<usize>)> {
        let pos = self.pos();
        self.expect_one_of(&["first", "next"])?;
        let count = match self.at_any(&["row", "rows"]) {
            true => Expr::Literal { value: Literal::Integer(1), pos },
            false => self.parse_expr_with_precedence(Precedence::UnaryMinus, super::expr::ExprMode::Full)?,
        };
        self.expect_one_of(&["row", "rows"])?;
        if self.eat("only") {
            return Ok((Some(count), None));
        }
        let ties_pos = self.pos();
        self.expect_seq(&["with", "ties"])?;
        Ok((Some(count), Some(ties_pos)))
    }

    fn parse_locking_clauses(&mut self) -> PgResult<Vec<Locking>> {
        let mut clauses = Vec::new();
        if self.eat_seq(&["for", "read", "only"]) {
            return Ok(clauses);
        }
        while self.at("for") {
            let pos = self.pos();
            self.advance();
            let strength = match self.expect_one_of(&["update", "no", "share", "key"])? {
                "update" => LockStrength::Update,
                "share" => LockStrength::Share,
                "no" => {
                    self.expect_seq(&["key", "update"])?;
                    LockStrength::NoKeyUpdate
                }
                _ => {
                    self.expect("share")?;
                    LockStrength::KeyShare
                }
            };
            let locked_relations = match self.eat("of") {
                true => self.parse_comma_list(Self::parse_qualified_name)?,
                false => Vec::new(),
            };
            let wait = if self.eat("nowait") {
                LockWait::Error
            } else if self.eat_phrase_if_started(&["skip", "locked"])? {
                LockWait::Skip
            } else {
                LockWait::Block
            };
            clauses.push(Locking { strength, locked_relations, wait, pos });
        }
        Ok(clauses)
    }

    /// Parses a WITH clause, including the keyword.
    pub(crate) fn parse_with_clause(&mut self) -> PgResult<With> {
        let pos = self.pos();
        self.expect("with")?;
        // RECURSIVE may also be the name of the first query.
        let is_name = *self.peek_nth(1) == Token::LParen || self.at_nth(1, "as");
        let recursive = !is_name && self.eat("recursive");
        let ctes = self.parse_comma_list(|c| c.with_nesting(Self::parse_common_table_expr))?;
        Ok(With { recursive, ctes, pos })
    }

    fn parse_common_table_expr(&mut self) -> PgResult<Cte> {
        let name = self.parse_col_id()?;
        let pos = name.pos;
        let columns = self.parse_optional_column_list()?;
        self.expect("as")?;
        let materialized = if self.eat("materialized") {
            Some(true)
        } else if self.eat_phrase_if_started(&["not", "materialized"])? {
            Some(false)
        } else {
            None
        };
        self.expect_lparen()?;
        let query = self.parse_dml_statement()?;
        self.expect_rparen()?;
        let search = if self.at("search") { Some(self.parse_search_clause()?) } else { None };
        let cycle = if self.at("cycle") { Some(self.parse_cycle_clause()?) } else { None };
        Ok(Cte { name, columns, materialized, query, search, cycle, pos })
    }

    fn parse_search_clause(&mut self) -> PgResult<CteSearch> {
        let pos = self.pos();
        self.expect("search")?;
        let breadth_first = self.expect_one_of(&["depth", "breadth"])? == "breadth";
        self.expect_seq(&["first", "by"])?;
        let columns = self.parse_comma_list(Self::parse_col_id)?;
        self.expect("set")?;
        let sequence = self.parse_col_id()?;
        Ok(CteSearch { breadth_first, columns, sequence_column: sequence, pos })
    }

    /// Parses the TO or DEFAULT value of a CYCLE clause. The value must be a constant, but a cast is accepted too,
    /// because stored views are written with one.
    fn parse_cycle_mark(&mut self) -> PgResult<Expr> {
        self.parse_expr_with_precedence(Precedence::UnaryMinus, super::expr::ExprMode::Full)
    }

    fn parse_cycle_clause(&mut self) -> PgResult<CteCycle> {
        let pos = self.pos();
        self.expect("cycle")?;
        let columns = self.parse_comma_list(Self::parse_col_id)?;
        self.expect("set")?;
        let mark = self.parse_col_id()?;
        let values = match self.eat("to") {
            true => {
                let value = self.parse_cycle_mark()?;
                self.expect("default")?;
                let default = self.parse_cycle_mark()?;
                Some((value, default))
            }
            false => None,
        };
        self.expect("using")?;
        let path = self.parse_col_id()?;
        Ok(CteCycle { columns, mark_column: mark, mark_values: values, path_column: path, pos })
    }

    /// Parses SELECT, INSERT, UPDATE, DELETE or MERGE, optionally preceded by WITH (PreparableStmt).
    pub(crate) fn parse_dml_statement(&mut self) -> PgResult<DmlStatement> {
        if !self.at("with") {
            return match self.peek_word() {
                Some("insert") => Ok(DmlStatement::Insert(Box::new(self.parse_insert(None)?))),
                Some("update") => Ok(DmlStatement::Update(Box::new(self.parse_update(None)?))),
                Some("delete") => Ok(DmlStatement::Delete(Box::new(self.parse_delete(None)?))),
                Some("merge") => Ok(DmlStatement::Merge(Box::new(self.parse_merge(None)?))),
                _ => Ok(DmlStatement::Select(Box::new(self.parse_query()?))),
            };
        }
        let pos = self.pos();
        let with = Some(self.parse_with_clause()?);
        match self.peek_word() {
            Some("insert") => Ok(DmlStatement::Insert(Box::new(self.parse_insert(with)?))),
            Some("update") => Ok(DmlStatement::Update(Box::new(self.parse_update(with)?))),
            Some("delete") => Ok(DmlStatement::Delete(Box::new(self.parse_delete(with)?))),
            Some("merge") => Ok(DmlStatement::Merge(Box::new(self.parse_merge(with)?))),
            _ => {
                let operand = self.parse_set_operand()?;
                Ok(DmlStatement::Select(Box::new(self.parse_query_rest(operand, with, pos)?)))
            }
        }
    }
}

fn syntax_error(message: &str, pos: usize) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message).at(Some(pos))
}

pub(super) fn query_without_clauses(body: QueryBody, pos: usize) -> Query {
    Query {
        with: None,
        body,
        order_by: Vec::new(),
        limit: Limit::default(),
        locking: Vec::new(),
        hints: None,
        pos,
    }
}

fn empty_select(pos: usize) -> Select {
    Select {
        distinct: None,
        targets: Vec::new(),
        into: None,
        from: Vec::new(),
        where_clause: None,
        group_by: Vec::new(),
        group_distinct: false,
        having: None,
        windows: Vec::new(),
        pos,
    }
}
