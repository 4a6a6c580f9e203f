//! Parsing of function calls: gram.y's func_application and the clauses that may follow it.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses a function's argument list and any WITHIN GROUP, FILTER and OVER clauses. If a string follows the
    /// parentheses, this is instead a typed literal with modifiers: `numeric(3) '1.5'`.
    pub(super) fn parse_call(&mut self, name: ObjectName) -> PgResult<Expr> {
        let pos = name.pos();
        let mut call = self.parse_func_application(name)?;
        if self.peek_string().is_some() {
            return self.call_as_typed_literal(call);
        }
        self.parse_within_group(&mut call)?;
        self.parse_filter_and_over(&mut call)?;
        call.pos = pos;
        Ok(Expr::Call(Box::new(call)))
    }

    pub(super) fn parse_filter_and_over(&mut self, call: &mut FuncCall) -> PgResult<()> {
        if self.eat("filter") {
            self.expect_lparen()?;
            self.expect("where")?;
            call.filter = Some(self.parse_expr()?);
            self.expect_rparen()?;
        }
        if self.at("over") {
            call.over = Some(self.parse_over()?);
        }
        Ok(())
    }

    /// Parses a function's possibly qualified name (gram.y's func_name).
    pub(crate) fn parse_function_name(&mut self) -> PgResult<ObjectName> {
        let first = if *self.peek_nth(1) == Token::Period {
            self.parse_col_id()?
        } else if self.at_col_id() && !self.at_type_function_name() {
            // For a keyword that can name a column but not a function, report the error at the following token.
            return self.fail_unexpected_nth(1);
        } else {
            self.parse_type_function_name()?
        };
        let mut parts = vec![first];
        while self.eat_token(&Token::Period) {
            parts.push(self.parse_col_label()?);
        }
        Ok(ObjectName { parts })
    }

    /// Parses a call's argument list, without the clauses that may follow it (func_application).
    pub(crate) fn parse_func_application(&mut self, name: ObjectName) -> PgResult<FuncCall> {
        let pos = name.pos();
        let mut call = FuncCall { name, sql_syntax: false, ..FuncCall::in_pg_catalog("", Vec::new(), pos) };
        self.expect_lparen()?;
        if self.eat_token(&Token::RParen) {
            return Ok(call);
        }
        if *self.peek() == Token::Mul {
            self.advance();
            self.expect_rparen()?;
            call.star = true;
            return Ok(call);
        }
        if self.eat("distinct") {
            call.distinct = true;
        } else {
            self.eat("all");
        }
        loop {
            call.variadic = !call.distinct && self.eat("variadic");
            call.args.push(self.parse_argument()?);
            if call.variadic || !self.eat_token(&Token::Comma) {
                break;
            }
        }
        if self.at("order") {
            call.order_by = self.parse_order_by()?;
        }
        self.expect_rparen()?;
        Ok(call)
    }

    /// Parses a call argument: `value`, `name => value` or `name := value`.
    pub(super) fn parse_argument(&mut self) -> PgResult<FuncArg> {
        let named = matches!(self.peek(), Token::Word(_))
            && matches!(self.peek_nth(1), Token::RArrow | Token::Assignment);
        let name = if named { Some(self.parse_type_function_name()?) } else { None };
        if named {
            self.advance();
        }
        Ok(FuncArg { name, value: self.parse_expr()? })
    }

    /// Reinterprets an already parsed function call as the type name of the typed literal `typename(modifiers)
    /// 'string'`.
    fn call_as_typed_literal(&mut self, call: FuncCall) -> PgResult<Expr> {
        let pos = call.pos;
        let refuse = |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
        if call.args.iter().any(|a| a.name.is_some()) {
            return refuse("type modifier cannot have parameter name");
        }
        if !call.order_by.is_empty() {
            return refuse("type modifier cannot have ORDER BY");
        }
        if call.star || call.distinct || call.variadic || call.args.is_empty() {
            return self.fail_unexpected();
        }
        let typmods = call.args.into_iter().map(|a| a.value).collect();
        self.parse_typed_literal_rest(TypeName::from_name(call.name, typmods))
    }

    fn parse_within_group(&mut self, call: &mut FuncCall) -> PgResult<()> {
        if !self.at("within") {
            return Ok(());
        }
        let pos = self.pos();
        self.expect_seq(&["within", "group"])?;
        self.expect_lparen()?;
        let order_by = self.parse_order_by()?;
        self.expect_rparen()?;
        let refuse = |what: &str| {
            Err(PgError::new(code::SYNTAX_ERROR, format!("cannot use {what} with WITHIN GROUP"))
                .at(Some(pos)))
        };
        if !call.order_by.is_empty() {
            return refuse("multiple ORDER BY clauses");
        }
        if call.distinct {
            return refuse("DISTINCT");
        }
        if call.variadic {
            return refuse("VARIADIC");
        }
        call.order_by = order_by;
        call.within_group = true;
        Ok(())
    }
}
