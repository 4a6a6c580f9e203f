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
    pub(super) fn statements(&mut self) -> PgResult<Vec<Statement>> {
        let mut statements = Vec::new();
        while !self.at_any(&STATEMENT_LIST_TERMINATORS) || self.at_assignment() {
            if self.at_end() {
                self.expect_end()?;
                return self.unexpected();
            }
            statements.push(self.plpgsql_statement()?);
            self.expect_token(&Token::SemiColon)?;
        }
        Ok(statements)
    }

    /// Whether an assignment to a variable comes next.
    fn at_assignment(&self) -> bool {
        matches!(self.peek(), Token::Word(_) | Token::Placeholder(_))
            && matches!(self.peek_nth(1), Token::Assignment | Token::Eq | Token::LBracket | Token::Period)
    }

    fn plpgsql_statement(&mut self) -> PgResult<Statement> {
        let pos = self.pos();
        let line = self.line_of(pos);
        let kind =
            if self.at_assignment() { self.variable_assignment()? } else { self.plpgsql_statement_kind()? };
        Ok(Statement { line, pos, kind })
    }

    fn plpgsql_statement_kind(&mut self) -> PgResult<StatementKind> {
        use StatementKind as K;
        if let Some(label) = self.block_label()? {
            return self.block_or_loop(Some(label));
        }
        let Some(word) = self.word() else { return self.sql_statement() };
        match word {
            "declare" | "begin" | "loop" | "while" | "for" | "foreach" => return self.block_or_loop(None),
            "if" => return self.if_statement(),
            "case" => return self.case_statement(),
            "exit" | "continue" => return self.exit_statement(),
            "return" => return self.return_statement(),
            "raise" => return self.raise_statement(),
            "execute" => return self.dynamic_statement(),
            "get" => return self.get_diagnostics(),
            "open" => return self.open_statement(),
            "fetch" | "move" => return self.fetch_statement(),
            "close" => {
                self.advance();
                return self.variable().map(K::Close);
            }
            "commit" | "rollback" => return self.transaction_end(),
            _ => {}
        }
        if self.eat("null") {
            return Ok(K::Null);
        }
        if self.eat("perform") {
            return self.perform_fragment().map(K::Perform);
        }
        if self.eat("assert") {
            let condition = self.fragment(&[Terminator::Comma, Terminator::Semicolon], ";")?;
            let message = match self.eat_token(&Token::Comma) {
                true => Some(self.fragment(&[Terminator::Semicolon], ";")?),
                false => None,
            };
            return Ok(K::Assert { condition, message });
        }
        self.sql_statement()
    }

    /// Parses a block or loop after its optional label.
    fn block_or_loop(&mut self, label: Option<crate::tree::Ident>) -> PgResult<StatementKind> {
        match self.word() {
            Some("loop" | "while" | "for" | "foreach") => self.nested(|c| c.loop_statement(label)),
            _ => self.block(label).map(StatementKind::Block),
        }
    }

    /// Parses an assignment: `target := value` or `target = value`.
    fn variable_assignment(&mut self) -> PgResult<StatementKind> {
        let start = self.pos();
        let mut path = Vec::new();
        let variable = match self.peek() {
            Token::Placeholder(_) => self.variable()?,
            _ => VariableRef { parts: vec![self.any_word()?] },
        };
        loop {
            if self.eat_token(&Token::Period) {
                path.push(TargetStep::Field(self.any_word()?));
            } else if self.eat_token(&Token::LBracket) {
                path.push(self.target_subscript()?);
            } else {
                break;
            }
        }
        if !self.eat_token(&Token::Assignment) && !self.eat_token(&Token::Eq) {
            return self.unexpected();
        }
        let value = self.fragment(&[Terminator::Semicolon], ";")?;
        let statement = self.fragment_from_range(start, value.pos + value.text.len());
        Ok(StatementKind::Assign {
            target: Target { variable, path },
            statement,
            value_offset: value.pos - start,
        })
    }

    /// Parses a subscript after its opening bracket: `upper]` or `lower:upper]`.
    fn target_subscript(&mut self) -> PgResult<TargetStep> {
        let bound = |c: &mut Self| match c.peek() {
            Token::Colon | Token::RBracket => Ok(None),
            _ => c.fragment(&[Terminator::Colon, Terminator::Rbracket], "]").map(Some),
        };
        let first = bound(self)?;
        let step = match self.eat_token(&Token::Colon) {
            true => TargetStep::Subscript { slice: true, lower: first, upper: bound(self)? },
            false if first.is_none() => return self.unexpected(),
            false => TargetStep::Subscript { slice: false, lower: None, upper: first },
        };
        self.expect_token(&Token::RBracket)?;
        Ok(step)
    }

    fn if_statement(&mut self) -> PgResult<StatementKind> {
        self.nested(|c| {
            let mut branches = Vec::new();
            let mut otherwise = Vec::new();
            while c.eat("if") || c.eat("elsif") || c.eat("elseif") {
                let condition = c.fragment(&[Terminator::Word("then")], "THEN")?;
                c.expect("then")?;
                branches.push(Branch { condition, body: c.statements()? });
                if !c.at_any(&["elsif", "elseif"]) {
                    break;
                }
            }
            if c.eat("else") {
                otherwise = c.statements()?;
            }
            c.expect_seq(&["end", "if"])?;
            Ok(StatementKind::If { branches, otherwise })
        })
    }

    fn case_statement(&mut self) -> PgResult<StatementKind> {
        self.nested(|c| {
            c.expect("case")?;
            let subject = match c.at("when") {
                true => None,
                false => Some(c.fragment(&[Terminator::Word("when")], "WHEN")?),
            };
            let mut branches = Vec::new();
            while c.eat("when") {
                let condition = c.fragment(&[Terminator::Word("then")], "THEN")?;
                c.expect("then")?;
                branches.push(Branch { condition, body: c.statements()? });
            }
            if branches.is_empty() {
                return c.unexpected();
            }
            let otherwise = if c.eat("else") { Some(c.statements()?) } else { None };
            c.expect_seq(&["end", "case"])?;
            Ok(StatementKind::Case { subject, branches, otherwise })
        })
    }

    fn exit_statement(&mut self) -> PgResult<StatementKind> {
        let is_continue = self.expect_one(&["exit", "continue"])? == "continue";
        let label = match self.peek() {
            Token::SemiColon => None,
            _ if self.at("when") => None,
            _ => Some(self.any_word()?),
        };
        let condition = match self.eat("when") {
            true => Some(self.fragment(&[Terminator::Semicolon], ";")?),
            false => None,
        };
        Ok(StatementKind::Exit { is_continue, label, condition })
    }

    fn return_statement(&mut self) -> PgResult<StatementKind> {
        use StatementKind as K;
        self.expect("return")?;
        let value = |c: &mut Self| match c.peek() {
            Token::SemiColon => Ok(None),
            _ => c.fragment(&[Terminator::Semicolon], ";").map(Some),
        };
        if self.eat("next") {
            return value(self).map(K::ReturnNext);
        }
        if !self.eat("query") {
            return value(self).map(K::Return);
        }
        if !self.eat("execute") {
            return self.sql_fragment(&[Terminator::Semicolon], ";").map(K::ReturnQuery);
        }
        let query = self.fragment(&[Terminator::Word("using"), Terminator::Semicolon], ";")?;
        Ok(K::ReturnQueryExecute { query, using: self.using_clause()? })
    }

    /// Parses USING and its values, if present.
    pub(super) fn using_clause(&mut self) -> PgResult<Vec<Fragment>> {
        match self.eat("using") {
            true => self.fragments(&[Terminator::Semicolon, Terminator::Word("loop")], ";"),
            false => Ok(Vec::new()),
        }
    }

    fn dynamic_statement(&mut self) -> PgResult<StatementKind> {
        self.expect("execute")?;
        let ends = [Terminator::Word("into"), Terminator::Word("using"), Terminator::Semicolon];
        let query = self.fragment(&ends, "INTO or USING or ;")?;
        let (mut into, mut using) = (None, Vec::new());
        loop {
            if self.at("into") {
                if into.is_some() {
                    return self.unexpected();
                }
                self.advance();
                into = Some(self.parse_into_clause()?);
            } else if self.at("using") {
                if !using.is_empty() {
                    return self.unexpected();
                }
                self.advance();
                using =
                    self.fragments(&[Terminator::Word("into"), Terminator::Semicolon], ", or ; or INTO")?;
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
        Ok(IntoClause { strict, targets: self.targets()? })
    }

    /// Parses a comma-separated list of target variables.
    pub(super) fn targets(&mut self) -> PgResult<Vec<VariableRef>> {
        if !matches!(self.peek(), Token::Word(_) | Token::Placeholder(_)) {
            return self.unexpected();
        }
        self.comma_list(Self::variable)
    }

    /// Parses a plain SQL statement in a PL/pgSQL body. INTO is taken as PL/pgSQL's INTO clause, unless it belongs to
    /// INSERT or MERGE.
    fn sql_statement(&mut self) -> PgResult<StatementKind> {
        let start = self.pos();
        if !matches!(self.peek(), Token::Word(_) | Token::LParen) {
            return self.unexpected();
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
                    return self.unexpected();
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
            before = match self.word() {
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

    fn get_diagnostics(&mut self) -> PgResult<StatementKind> {
        self.expect("get")?;
        let stacked = self.eat("stacked");
        if !stacked {
            self.eat("current");
        }
        self.expect("diagnostics")?;
        let items = self.comma_list(|c| {
            let target = c.variable()?;
            if !c.eat_token(&Token::Assignment) {
                c.expect_token(&Token::Eq)?;
            }
            let pos = c.pos();
            let Some((item, of_error)) = c.word().and_then(diagnostics_item) else {
                return Err(c.error_near("unrecognized GET DIAGNOSTICS item"));
            };
            if let Some(of_error) = of_error
                && of_error != stacked
            {
                let (word, kind) = (
                    c.word().unwrap_or_default().to_uppercase(),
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

    fn transaction_end(&mut self) -> PgResult<StatementKind> {
        let commit = self.expect_one(&["commit", "rollback"])? == "commit";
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

/// Looks up a GET DIAGNOSTICS item. The flag is whether it describes an error (STACKED), or `None` if it is valid
/// either way.
fn diagnostics_item(word: &str) -> Option<(DiagnosticsItem, Option<bool>)> {
    use DiagnosticsItem as I;
    Some(match word {
        "row_count" => (I::RowCount, Some(false)),
        "pg_routine_oid" if Behavior::RoutineOidDiagnostic.is_on() => (I::RoutineOid, Some(false)),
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
