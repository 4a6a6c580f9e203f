//! Parsing of operands: names, literals, calls and parenthesized expressions (gram.y's c_expr).

use super::expr::{ExprMode, ParenContents};
use super::operator::Precedence;
use crate::cursor::Cursor;
use crate::keywords::{self, KeywordCategory};
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::{Token, Word};

impl Cursor<'_> {
    pub(super) fn parse_primary(&mut self, mode: ExprMode) -> PgResult<Expr> {
        let pos = self.pos();
        match self.peek() {
            Token::Word(_) => self.parse_word_primary(mode),
            Token::Placeholder(_) => self.parse_param(),
            Token::LParen => self.parse_paren_primary(mode, pos),
            _ => match self.parse_literal()? {
                Some(literal) => Ok(literal),
                None => self.fail_unexpected(),
            },
        }
    }

    /// Parses a parameter `$n` with any field selections and subscripts.
    fn parse_param(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        let Token::Placeholder(text) = self.peek() else { return self.fail_unexpected() };
        let Ok(number) = text[1..].parse::<u32>() else {
            let error = PgError::new(code::UNDEFINED_PARAMETER, format!("there is no parameter {text}"));
            return Err(error.at(Some(pos)));
        };
        self.advance();
        self.parse_trailing_indirection(Expr::Param { number, pos })
    }

    fn parse_paren_primary(&mut self, mode: ExprMode, pos: usize) -> PgResult<Expr> {
        match self.parse_parenthesized()? {
            ParenContents::Query(query) => {
                let link = SubLink { kind: SubLinkKind::Scalar, query, pos };
                self.parse_trailing_indirection(Expr::SubLink(Box::new(link)))
            }
            ParenContents::Expr(expr) => self.parse_trailing_indirection(expr),
            ParenContents::Row(fields) => {
                self.parse_overlaps(Expr::Row { fields, explicit: false, pos }, mode)
            }
        }
    }

    /// Parses a parenthesized query. Anything else is a syntax error.
    pub(super) fn parse_query_in_parens(&mut self) -> PgResult<Query> {
        if *self.peek() != Token::LParen || !self.at_query_after_parens() {
            return self.fail_unexpected_nth(self.count_leading_parens());
        }
        match self.parse_parenthesized()? {
            ParenContents::Query(query) => Ok(query),
            _ => self.fail_unexpected(),
        }
    }

    /// Parses a parenthesized query, expression or list of expressions.
    pub(crate) fn parse_parenthesized(&mut self) -> PgResult<ParenContents> {
        self.parse_paren_contents(true)
    }

    /// Parses a parenthesized query or expression, or a list of expressions if `list` is true.
    pub(super) fn parse_paren_contents(&mut self, list: bool) -> PgResult<ParenContents> {
        self.with_nesting(|c| {
            c.expect_lparen()?;
            if c.at_query_start() {
                let query = c.parse_query()?;
                c.expect_rparen()?;
                return Ok(ParenContents::Query(query));
            }
            let first = if *c.peek() == Token::LParen && c.at_query_after_parens() {
                let pos = c.pos();
                match c.parse_parenthesized()? {
                    ParenContents::Query(inner)
                        if *c.peek() == Token::RParen || c.at_query_continuation() =>
                    {
                        let query = c.parse_query_rest(inner, None, pos)?;
                        c.expect_rparen()?;
                        return Ok(ParenContents::Query(query));
                    }
                    inner => c.parse_expr_after_parens(inner, pos)?,
                }
            } else {
                c.parse_expr()?
            };
            if !list {
                c.expect_rparen()?;
                return Ok(ParenContents::Expr(first));
            }
            c.parse_rest_of_list(first)
        })
    }

    /// Continues an expression whose first operand is the parenthesized `inner`, which started at `pos`.
    fn parse_expr_after_parens(&mut self, inner: ParenContents, pos: usize) -> PgResult<Expr> {
        let operand = match inner {
            ParenContents::Query(query) => {
                let link = SubLink { kind: SubLinkKind::Scalar, query, pos };
                self.parse_trailing_indirection(Expr::SubLink(Box::new(link)))?
            }
            ParenContents::Expr(expr) => self.parse_trailing_indirection(expr)?,
            ParenContents::Row(fields) => {
                self.parse_overlaps(Expr::Row { fields, explicit: false, pos }, ExprMode::Full)?
            }
        };
        self.parse_infix_rest(operand, Precedence::Or, ExprMode::Full)
    }

    fn parse_rest_of_list(&mut self, first: Expr) -> PgResult<ParenContents> {
        if self.eat_token(&Token::RParen) {
            return Ok(ParenContents::Expr(first));
        }
        let mut items = vec![first];
        while self.eat_token(&Token::Comma) {
            items.push(self.parse_expr()?);
        }
        self.expect_rparen()?;
        match items.len() {
            1 => self.fail_unexpected(),
            _ => Ok(ParenContents::Row(items)),
        }
    }

    /// Whether the next tokens are any number of opening parentheses followed by the start of a query.
    pub(super) fn at_query_after_parens(&self) -> bool {
        self.at_query_start_nth(self.count_leading_parens())
    }

    /// Parses `OVERLAPS row` after `row` if it follows, and otherwise returns `row` unchanged.
    fn parse_overlaps(&mut self, row: Expr, mode: ExprMode) -> PgResult<Expr> {
        if mode == ExprMode::Restricted || !self.at("overlaps") {
            return Ok(row);
        }
        let pos = self.pos();
        self.advance();
        let left_pos = row.location();
        let left = overlaps_operand_fields(row, "left", left_pos)?;
        let right_pos = self.pos();
        let right = if self.at("row") {
            self.parse_explicit_row()?
        } else {
            match self.parse_parenthesized()? {
                ParenContents::Row(fields) => Expr::Row { fields, explicit: false, pos: right_pos },
                _ => return self.fail_unexpected(),
            }
        };
        let mut args = left;
        args.extend(overlaps_operand_fields(right, "right", right_pos)?);
        Ok(Expr::Call(Box::new(FuncCall::in_pg_catalog("overlaps", args, pos))))
    }

    /// Parses a `ROW(...)` constructor.
    fn parse_explicit_row(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("row")?;
        self.expect_lparen()?;
        let fields = match self.peek() {
            Token::RParen => Vec::new(),
            _ => self.parse_expr_list()?,
        };
        self.expect_rparen()?;
        Ok(Expr::Row { fields, explicit: true, pos })
    }

    /// Parses an operand that starts with an identifier or keyword.
    fn parse_word_primary(&mut self, mode: ExprMode) -> PgResult<Expr> {
        let Token::Word(Word { value, quote_style, .. }) = self.peek() else { return self.fail_unexpected() };
        let category = match quote_style {
            Some(_) => None,
            None => keywords::category(value),
        };
        match category {
            None | Some(KeywordCategory::Unreserved) => self.parse_name_primary(),
            Some(KeywordCategory::Reserved) => self.parse_reserved_primary(),
            Some(KeywordCategory::ColumnName) => self.parse_column_keyword_primary(mode),
            Some(KeywordCategory::TypeOrFunction) => self.parse_function_keyword_primary(),
        }
    }

    fn parse_reserved_primary(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        match self.peek_word().unwrap_or_default() {
            "null" | "true" | "false" => {
                let value = match self.peek_word() {
                    Some("null") => Literal::Null,
                    word => Literal::Boolean(word == Some("true")),
                };
                self.advance();
                Ok(Expr::Literal { value, pos })
            }
            "case" => self.parse_case(),
            "cast" => self.parse_cast(),
            "array" => self.parse_array(),
            "collate" | "select" | "default" => self.fail_unexpected(),
            "unique" => {
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "UNIQUE predicate is not yet implemented")
                    .at(Some(pos)))
            }
            _ => match self.parse_sql_value()? {
                Some(value) => Ok(value),
                None => self.fail_unexpected(),
            },
        }
    }

    /// Parses an operand that starts with a keyword that can name a function or type but not a column, such as LEFT or
    /// AUTHORIZATION.
    fn parse_function_keyword_primary(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        match self.peek_word().unwrap_or_default() {
            "collation" if self.at_nth(1, "for") => self.parse_collation_for(),
            "current_schema" if *self.peek_nth(1) != Token::LParen => {
                self.advance();
                Ok(Expr::SqlValue { function: SqlValue::CurrentSchema, precision: None, pos })
            }
            _ => {
                let name = self.parse_type_function_name()?;
                self.parse_function_or_typed_literal(ObjectName { parts: vec![name] })
            }
        }
    }

    fn parse_column_keyword_primary(&mut self, mode: ExprMode) -> PgResult<Expr> {
        if let Some(special) = self.parse_special_syntax()? {
            return Ok(special);
        }
        if self.at("row") && *self.peek_nth(1) == Token::LParen {
            let row = self.parse_explicit_row()?;
            return self.parse_overlaps(row, mode);
        }
        if let Some(literal) = self.parse_typed_literal()? {
            return Ok(literal);
        }
        let name = self.parse_col_id()?;
        if *self.peek() == Token::LParen {
            return self.fail_unexpected();
        }
        self.parse_column_ref(name)
    }

    /// Parses an operand that starts with a name: a column reference, a function call or a typed literal.
    fn parse_name_primary(&mut self) -> PgResult<Expr> {
        if self.at("nulls") && matches!(self.peek_word_nth(1), Some("first" | "last")) {
            return self.fail_unexpected();
        }
        if let Some(literal) = self.parse_typed_literal()? {
            return Ok(literal);
        }
        // `a.b.c(` is a call of a qualified function; any other dotted name is a column reference.
        let mut n = 1;
        while *self.peek_nth(n) == Token::Period && matches!(self.peek_nth(n + 1), Token::Word(_)) {
            n += 2;
        }
        if *self.peek_nth(n) == Token::LParen || self.at_string_nth(n) {
            let mut parts = vec![self.parse_col_id()?];
            while self.eat_token(&Token::Period) {
                parts.push(self.parse_col_label()?);
            }
            return self.parse_function_or_typed_literal(ObjectName { parts });
        }
        let name = self.parse_col_id()?;
        self.parse_column_ref(name)
    }

    /// Parses what follows a function or type name: arguments, or the string of a typed literal.
    fn parse_function_or_typed_literal(&mut self, name: ObjectName) -> PgResult<Expr> {
        if self.peek_string().is_some() {
            return self.parse_typed_literal_rest(TypeName::from_name(name, Vec::new()));
        }
        if *self.peek() != Token::LParen {
            return self.fail_unexpected();
        }
        self.parse_call(name)
    }

    /// Parses the rest of a column reference, after its first name.
    fn parse_column_ref(&mut self, name: Ident) -> PgResult<Expr> {
        let pos = name.pos;
        let mut parts = vec![name];
        let mut path = Vec::new();
        let mut star = false;
        for step in self.parse_indirection()? {
            match step {
                Indirection::Field(field) if path.is_empty() => parts.push(field),
                Indirection::Star if path.is_empty() => star = true,
                step => path.push(step),
            }
        }
        let column = Expr::Column(ColumnRef { parts, star, pos });
        Ok(match path.is_empty() {
            true => column,
            false => Expr::Indirection { arg: Box::new(column), path },
        })
    }

    /// Parses any field selections and subscripts after the operand `arg`.
    pub(super) fn parse_trailing_indirection(&mut self, arg: Expr) -> PgResult<Expr> {
        let path = self.parse_indirection()?;
        Ok(match path.is_empty() {
            true => arg,
            false => Expr::Indirection { arg: Box::new(arg), path },
        })
    }

    /// Parses any number of field selections and subscripts: `.name`, `.*`, `[i]` and `[i:j]`.
    pub(crate) fn parse_indirection(&mut self) -> PgResult<Vec<Indirection>> {
        let mut path = Vec::new();
        loop {
            if self.eat_token(&Token::Period) {
                path.push(match self.peek() {
                    Token::Mul => {
                        self.advance();
                        Indirection::Star
                    }
                    _ => Indirection::Field(self.parse_col_label()?),
                });
            } else if *self.peek() == Token::LBracket {
                path.push(self.parse_subscript()?);
            } else {
                break;
            }
        }
        let leading = path.len().saturating_sub(1);
        if path[..leading].iter().any(|step| matches!(step, Indirection::Star)) {
            return Err(self.error_near_next_token("improper use of \"*\""));
        }
        Ok(path)
    }

    fn parse_subscript(&mut self) -> PgResult<Indirection> {
        self.expect_token(&Token::LBracket)?;
        let lower = match self.peek() {
            Token::Colon => None,
            _ => Some(self.parse_expr()?),
        };
        let lower = match lower {
            Some(index) if self.eat_token(&Token::RBracket) => return Ok(Indirection::Index(index)),
            other => other,
        };
        self.expect_token(&Token::Colon)?;
        let upper = match self.peek() {
            Token::RBracket => None,
            _ => Some(self.parse_expr()?),
        };
        self.expect_token(&Token::RBracket)?;
        Ok(Indirection::Slice(lower, upper))
    }

    fn parse_case(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("case")?;
        let arg = if self.at("when") { None } else { Some(self.parse_expr()?) };
        let mut whens = Vec::new();
        while whens.is_empty() || self.at("when") {
            let pos = self.pos();
            self.expect("when")?;
            let condition = self.parse_expr()?;
            self.expect("then")?;
            let result = self.parse_expr()?;
            whens.push(CaseWhen { condition, result, pos });
        }
        let otherwise = if self.eat("else") { Some(self.parse_expr()?) } else { None };
        self.expect("end")?;
        Ok(Expr::Case(Box::new(Case { arg, whens, otherwise, pos })))
    }

    pub(super) fn parse_cast(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("cast")?;
        self.expect_lparen()?;
        let arg = Box::new(self.parse_expr()?);
        self.expect("as")?;
        let type_name = Box::new(self.parse_type_name()?);
        self.expect_rparen()?;
        Ok(Expr::Cast { arg, type_name, pos })
    }

    fn parse_array(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect("array")?;
        if *self.peek() == Token::LParen {
            let query = self.parse_query_in_parens()?;
            return Ok(Expr::SubLink(Box::new(SubLink { kind: SubLinkKind::Array, query, pos })));
        }
        self.parse_array_elements(pos)
    }

    /// Parses the bracketed elements of an array constructor, such as `[a, b]`, `[[a], [b]]` or `[]`.
    fn parse_array_elements(&mut self, pos: usize) -> PgResult<Expr> {
        self.expect_token(&Token::LBracket)?;
        let elements = match self.peek() {
            Token::RBracket => Vec::new(),
            Token::LBracket => self.parse_comma_list(|c| {
                let pos = c.pos();
                c.with_nesting(|c| c.parse_array_elements(pos))
            })?,
            _ => self.parse_expr_list()?,
        };
        self.expect_token(&Token::RBracket)?;
        Ok(Expr::Array { elements, pos })
    }
}

fn overlaps_operand_fields(row: Expr, side: &str, pos: usize) -> PgResult<Vec<Expr>> {
    match row {
        Expr::Row { fields, .. } if fields.len() == 2 => Ok(fields),
        _ => {
            let message = format!("wrong number of parameters on {side} side of OVERLAPS expression");
            Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)))
        }
    }
}
