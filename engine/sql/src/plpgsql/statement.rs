//! PL/pgSQL statements.

use super::fragment::Terminator;
use super::tree::*;
use crate::cursor::Cursor;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

/// Words that end a list of statements.
const STATEMENT_LIST_TERMINATORS: [&str; 6] = ["end", "else", "elsif", "elseif", "when", "exception"];

impl Cursor<'_> {
    /// Parses statements up to a keyword that ends the list, such as END or ELSE.
    pub(super) fn parse_plpgsql_statements(&mut self) -> PgResult<Vec<Statement>> {
        let mut statements = Vec::new();
        while !self.at_any(&STATEMENT_LIST_TERMINATORS) || self.at_assignment() {
            if self.at_end() {
                self.expect_end()?;
                return self.fail_unexpected();
            }
            statements.push(self.parse_plpgsql_statement()?);
            self.expect_token(&Token::SemiColon)?;
        }
        Ok(statements)
    }

    /// Whether an assignment to a variable comes next.
    fn at_assignment(&self) -> bool {
        matches!(self.peek(), Token::Word(_) | Token::Placeholder(_))
            && matches!(self.peek_nth(1), Token::Assignment | Token::Eq | Token::LBracket | Token::Period)
    }

    fn parse_plpgsql_statement(&mut self) -> PgResult<Statement> {
        let pos = self.pos();
        let line = self.line_number_at(pos);
        let kind = if self.at_assignment() {
            self.parse_variable_assignment()?
        } else {
            self.parse_plpgsql_statement_kind()?
        };
        Ok(Statement { line, pos, kind })
    }

    fn parse_plpgsql_statement_kind(&mut self) -> PgResult<StatementKind> {
        use StatementKind as K;
        if let Some(label) = self.parse_block_label()? {
            return self.parse_block_or_loop(Some(label));
        }
        let Some(word) = self.peek_word() else { return self.parse_sql_statement() };
        match word {
            "declare" | "begin" | "loop" | "while" | "for" | "foreach" => {
                return self.parse_block_or_loop(None);
            }
            "if" => return self.parse_if_statement(),
            "case" => return self.parse_case_statement(),
            "exit" | "continue" => return self.parse_exit_statement(),
            "return" => return self.parse_return_statement(),
            "raise" => return self.parse_raise_statement(),
            "execute" => return self.parse_dynamic_statement(),
            "get" => return self.parse_get_diagnostics(),
            "open" => return self.parse_open_statement(),
            "fetch" | "move" => return self.parse_fetch_statement(),
            "close" => {
                self.advance();
                return self.parse_variable().map(K::Close);
            }
            "commit" | "rollback" => return self.parse_commit_or_rollback(),
            _ => {}
        }
        if self.eat("null") {
            return Ok(K::Null);
        }
        if self.eat("perform") {
            return self.read_perform_fragment().map(K::Perform);
        }
        if self.eat("assert") {
            let condition = self.read_expr_fragment(&[Terminator::Comma, Terminator::Semicolon], ";")?;
            let message = match self.eat_token(&Token::Comma) {
                true => Some(self.read_expr_fragment(&[Terminator::Semicolon], ";")?),
                false => None,
            };
            return Ok(K::Assert { condition, message });
        }
        self.parse_sql_statement()
    }

    /// Parses a block or loop after its optional label.
    fn parse_block_or_loop(&mut self, label: Option<crate::tree::Ident>) -> PgResult<StatementKind> {
        match self.peek_word() {
            Some("loop" | "while" | "for" | "foreach") => {
                self.with_nesting(|c| c.parse_loop_statement(label))
            }
            _ => self.parse_block(label).map(StatementKind::Block),
        }
    }

    /// Parses an assignment: `target := value` or `target = value`.
    fn parse_variable_assignment(&mut self) -> PgResult<StatementKind> {
        let start = self.pos();
        let mut path = Vec::new();
        let variable = match self.peek() {
            Token::Placeholder(_) => self.parse_variable()?,
            _ => VariableRef { parts: vec![self.parse_any_word()?] },
        };
        loop {
            if self.eat_token(&Token::Period) {
                path.push(TargetStep::Field(self.parse_any_word()?));
            } else if self.eat_token(&Token::LBracket) {
                path.push(self.parse_target_subscript()?);
            } else {
                break;
            }
        }
        if !self.eat_token(&Token::Assignment) && !self.eat_token(&Token::Eq) {
            return self.fail_unexpected();
        }
        let value = self.read_expr_fragment(&[Terminator::Semicolon], ";")?;
        let statement = self.fragment_from_range(start, value.pos + value.text.len());
        Ok(StatementKind::Assign {
            target: Target { variable, path },
            statement,
            value_offset: value.pos - start,
        })
    }

    /// Parses a subscript after its opening bracket: `upper]` or `lower:upper]`.
    fn parse_target_subscript(&mut self) -> PgResult<TargetStep> {
        let bound = |c: &mut Self| match c.peek() {
            Token::Colon | Token::RBracket => Ok(None),
            _ => c.read_expr_fragment(&[Terminator::Colon, Terminator::Rbracket], "]").map(Some),
        };
        let first = bound(self)?;
        let step = match self.eat_token(&Token::Colon) {
            true => TargetStep::Subscript { slice: true, lower: first, upper: bound(self)? },
            false if first.is_none() => return self.fail_unexpected(),
            false => TargetStep::Subscript { slice: false, lower: None, upper: first },
        };
        self.expect_token(&Token::RBracket)?;
        Ok(step)
    }

    fn parse_if_statement(&mut self) -> PgResult<StatementKind> {
        self.with_nesting(|c| {
            let mut branches = Vec::new();
            let mut otherwise = Vec::new();
            while c.eat("if") || c.eat("elsif") || c.eat("elseif") {
                let condition = c.read_expr_fragment(&[Terminator::Word("then")], "THEN")?;
                c.expect("then")?;
                branches.push(Branch { condition, body: c.parse_plpgsql_statements()? });
                if !c.at_any(&["elsif", "elseif"]) {
                    break;
                }
            }
            if c.eat("else") {
                otherwise = c.parse_plpgsql_statements()?;
            }
            c.expect_seq(&["end", "if"])?;
            Ok(StatementKind::If { branches, otherwise })
        })
    }

    fn parse_case_statement(&mut self) -> PgResult<StatementKind> {
        self.with_nesting(|c| {
            c.expect("case")?;
            let subject = match c.at("when") {
                true => None,
                false => Some(c.read_expr_fragment(&[Terminator::Word("when")], "WHEN")?),
            };
            let mut branches = Vec::new();
            while c.eat("when") {
                let condition = c.read_expr_fragment(&[Terminator::Word("then")], "THEN")?;
                c.expect("then")?;
                branches.push(Branch { condition, body: c.parse_plpgsql_statements()? });
            }
            if branches.is_empty() {
                return c.fail_unexpected();
            }
            let otherwise = if c.eat("else") { Some(c.parse_plpgsql_statements()?) } else { None };
            c.expect_seq(&["end", "case"])?;
            Ok(StatementKind::Case { subject, branches, otherwise })
        })
    }

    fn parse_exit_statement(&mut self) -> PgResult<StatementKind> {
        let is_continue = self.expect_one_of(&["exit", "continue"])? == "continue";
        let label = match self.peek() {
            Token::SemiColon => None,
            _ if self.at("when") => None,
            _ => Some(self.parse_any_word()?),
        };
        let condition = match self.eat("when") {
            true => Some(self.read_expr_fragment(&[Terminator::Semicolon], ";")?),
            false => None,
        };
        Ok(StatementKind::Exit { is_continue, label, condition })
    }

    fn parse_return_statement(&mut self) -> PgResult<StatementKind> {
        use StatementKind as K;
        self.expect("return")?;
        let value = |c: &mut Self| match c.peek() {
            Token::SemiColon => Ok(None),
            _ => c.read_expr_fragment(&[Terminator::Semicolon], ";").map(Some),
        };
        if self.eat("next") {
            return value(self).map(K::ReturnNext);
        }
        if !self.eat("query") {
            return value(self).map(K::Return);
        }
        if !self.eat("execute") {
            return self.read_sql_fragment(&[Terminator::Semicolon], ";").map(K::ReturnQuery);
        }
        let query = self.read_expr_fragment(&[Terminator::Word("using"), Terminator::Semicolon], ";")?;
        Ok(K::ReturnQueryExecute { query, using: self.parse_using_clause()? })
    }

    /// Parses USING and its values, if present.
    pub(super) fn parse_using_clause(&mut self) -> PgResult<Vec<Fragment>> {
        match self.eat("using") {
            true => self.read_expr_fragments(&[Terminator::Semicolon, Terminator::Word("loop")], ";"),
            false => Ok(Vec::new()),
        }
    }

    fn parse_dynamic_statement(&mut self) -> PgResult<StatementKind> {
        self.expect("execute")?;
        let ends = [Terminator::Word("into"), Terminator::Word("using"), Terminator::Semicolon];
        let query = self.read_expr_fragment(&ends, "INTO or USING or ;")?;
        let (mut into, mut using) = (None, Vec::new());
        loop {
            if self.at("into") {
                if into.is_some() {
                    return self.fail_unexpected();
                }
                self.advance();
                into = Some(self.parse_into_clause()?);
            } else if self.at("using") {
                if !using.is_empty() {
                    return self.fail_unexpected();
                }
                self.advance();
                using = self.read_expr_fragments(
                    &[Terminator::Word("into"), Terminator::Semicolon],
                    ", or ; or INTO",
                )?;
            } else {
                return Ok(StatementKind::Execute { query, into, using });
            }
        }
    }

    /// Parses the optional STRICT and the targets after INTO.
    pub(super) fn parse_into_clause(&mut self) -> PgResult<IntoClause> {
        let strict = self.at("strict") && !matches!(self.peek_nth(1), Token::SemiColon | Token::Comma);
        if strict {
            self.advance();
        }
        Ok(IntoClause { strict, targets: self.parse_target_variables()? })
    }

    /// Parses a comma-separated list of target variables.
    pub(super) fn parse_target_variables(&mut self) -> PgResult<Vec<VariableRef>> {
        if !matches!(self.peek(), Token::Word(_) | Token::Placeholder(_)) {
            return self.fail_unexpected();
        }
        self.parse_comma_list(Self::parse_variable)
    }

    /// Parses a plain SQL statement in a PL/pgSQL body. INTO is taken as PL/pgSQL's INTO clause, unless it is part of
    /// INSERT INTO or MERGE INTO.
    fn parse_sql_statement(&mut self) -> PgResult<StatementKind> {
        let start = self.pos();
        if !matches!(self.peek(), Token::Word(_) | Token::LParen) {
            return self.fail_unexpected();
        }
        let imports = self.at("import");
        let (mut into, mut cut) = (None, None);
        let (mut depth, mut atomic) = (0usize, false);
        let mut before = "";
        loop {
            match self.peek() {
                Token::SemiColon if depth == 0 && !atomic => break,
                Token::EOF => {
                    self.expect_end()?;
                    return self.fail_unexpected();
                }
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                _ => {}
            }
            // Statements in an SQL-standard function body have their own semicolons, which do not end this statement.
            if self.at_seq(&["begin", "atomic"]) {
                atomic = true;
            } else if atomic && self.at("end") && *self.peek_nth(1) == Token::SemiColon {
                atomic = false;
            }
            if self.at("into") && !imports && !matches!(before, "insert" | "merge") {
                if into.is_some() {
                    let message = "INTO specified more than once";
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(self.pos())));
                }
                let from = self.pos();
                self.advance();
                into = Some(self.parse_into_clause()?);
                cut = Some(from..self.last_token_end());
                before = "";
                continue;
            }
            before = match self.peek_word() {
                Some("insert") => "insert",
                Some("merge") => "merge",
                _ => "",
            };
            self.advance();
        }
        let mut query = self.fragment_from_range(start, self.last_token_end());
        if let Some(cut) = cut {
            // Replace the INTO clause with spaces, so that positions are preserved.
            let inside = cut.start - start..cut.end - start;
            query.text.replace_range(inside, &" ".repeat(cut.len()));
            query.text.truncate(query.text.trim_end().len());
        }
        Ok(StatementKind::Sql { query, into })
    }

    fn parse_get_diagnostics(&mut self) -> PgResult<StatementKind> {
        self.expect("get")?;
        let stacked = self.eat("stacked");
        if !stacked {
            self.eat("current");
        }
        self.expect("diagnostics")?;
        let items = self.parse_comma_list(|c| {
            let target = c.parse_variable()?;
            if !c.eat_token(&Token::Assignment) {
                c.expect_token(&Token::Eq)?;
            }
            let pos = c.pos();
            let Some((item, of_error)) = c.peek_word().and_then(lookup_diagnostics_item) else {
                return Err(c.error_near_next_token("unrecognized GET DIAGNOSTICS item"));
            };
            if let Some(of_error) = of_error
                && of_error != stacked
            {
                let (word, kind) = (
                    c.peek_word().unwrap_or_default().to_uppercase(),
                    if stacked { "STACKED" } else { "CURRENT" },
                );
                let message = format!("diagnostics item {word} is not allowed in GET {kind} DIAGNOSTICS");
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
            }
            c.advance();
            Ok((target, item))
        })?;
        Ok(StatementKind::GetDiagnostics { stacked, items })
    }

    fn parse_commit_or_rollback(&mut self) -> PgResult<StatementKind> {
        let commit = self.expect_one_of(&["commit", "rollback"])? == "commit";
        let chain = match self.eat("and") {
            true => {
                let chain = !self.eat("no");
                self.expect("chain")?;
                chain
            }
            false => false,
        };
        Ok(if commit { StatementKind::Commit { chain } } else { StatementKind::Rollback { chain } })
    }
}

/// Looks up a GET DIAGNOSTICS item. The returned flag is true for an item that describes an error and so needs GET
/// STACKED DIAGNOSTICS. It is `None` for an item that is valid with or without STACKED.
fn lookup_diagnostics_item(word: &str) -> Option<(DiagnosticsItem, Option<bool>)> {
    use DiagnosticsItem as I;
    Some(match word {
        "row_count" => (I::RowCount, Some(false)),
        "pg_routine_oid" if Behavior::RoutineOidDiagnostic.is_enabled() => (I::RoutineOid, Some(false)),
        "pg_context" => (I::Context, None),
        "pg_exception_context" => (I::ErrorContext, Some(true)),
        "pg_exception_detail" => (I::ErrorDetail, Some(true)),
        "pg_exception_hint" => (I::ErrorHint, Some(true)),
        "returned_sqlstate" => (I::ReturnedSqlstate, Some(true)),
        "column_name" => (I::ColumnName, Some(true)),
        "constraint_name" => (I::ConstraintName, Some(true)),
        "pg_datatype_name" => (I::DatatypeName, Some(true)),
        "message_text" => (I::MessageText, Some(true)),
        "table_name" => (I::TableName, Some(true)),
        "schema_name" => (I::SchemaName, Some(true)),
        _ => return None,
    })
}
