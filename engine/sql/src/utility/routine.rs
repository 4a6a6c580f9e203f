//! Functions, types and domains.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_function(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        let is_procedure = self.expect_one_of(&["function", "procedure"])? == "procedure";
        let name = self.parse_function_name()?;
        self.expect_lparen()?;
        let mut params = match self.peek() {
            Token::RParen => Vec::new(),
            _ => self.parse_comma_list(|c| c.parse_function_parameter(true))?,
        };
        self.expect_rparen()?;
        let (mut returns, mut returns_table) = (None, false);
        if !is_procedure && self.eat("returns") {
            if self.eat("table") {
                self.expect_lparen()?;
                params.extend(self.parse_comma_list(|c| {
                    let pos = c.pos();
                    let name = Some(c.parse_type_function_name()?);
                    let type_name = c.parse_function_type()?;
                    Ok(FunctionParameter { name, mode: ParameterMode::Table, type_name, default: None, pos })
                })?);
                self.expect_rparen()?;
                returns_table = true;
            } else {
                returns = Some(self.parse_function_type()?);
            }
        }
        let mut options = Vec::new();
        while let Some(option) = self.parse_function_option()? {
            options.push(option);
        }
        let sql_body = self.parse_sql_body()?;
        Ok(UtilityStatement::CreateFunction(Box::new(CreateFunction {
            or_replace,
            is_procedure,
            name,
            params,
            returns,
            returns_table,
            options,
            sql_body,
        })))
    }

    /// Parses an SQL-standard routine body, if present: `RETURN expr` or `BEGIN ATOMIC ... END`.
    fn parse_sql_body(&mut self) -> PgResult<Option<SqlBody>> {
        let start = self.pos();
        let mut body = SqlBody {
            range: start..start,
            is_atomic: false,
            statements: Vec::new(),
            is_return_statement: Vec::new(),
        };
        if self.at("return") {
            self.parse_body_statement(&mut body)?;
        } else {
            if !self.eat_phrase_if_started(&["begin", "atomic"])? {
                return Ok(None);
            }
            body.is_atomic = true;
            while !self.at("end") {
                if self.eat_token(&Token::SemiColon) {
                    continue;
                }
                self.parse_body_statement(&mut body)?;
                self.expect_token(&Token::SemiColon)?;
            }
            self.expect("end")?;
        }
        body.range.end = self.last_token_end();
        Ok(Some(body))
    }

    /// Parses one statement of an SQL-standard body. RETURN is parsed as the equivalent SELECT, with positions
    /// preserved.
    fn parse_body_statement(&mut self, body: &mut SqlBody) -> PgResult<()> {
        let is_return = self.eat("return");
        let statement = match is_return {
            false => self.parse_statement()?,
            true => {
                let from = self.pos();
                self.parse_expr()?;
                let text = format!(
                    "{}SELECT {}",
                    " ".repeat(from.saturating_sub(7)),
                    &self.text[from..self.last_token_end()]
                );
                let mut parsed = crate::parse(&text)?;
                parsed.pop().expect("an expression makes a statement")
            }
        };
        body.is_return_statement.push(is_return);
        body.statements.push(statement);
        Ok(())
    }

    /// Parses a function parameter: `[mode] [name] type [DEFAULT expr]`.
    pub(super) fn parse_function_parameter(&mut self, with_default: bool) -> PgResult<FunctionParameter> {
        let pos = self.pos();
        let mode = self.parse_parameter_mode();
        let mut name = None;
        if self.at_parameter_name() {
            name = Some(self.parse_type_function_name()?);
        }
        // The mode may also follow the name.
        let mode = if mode == ParameterMode::Default { self.parse_parameter_mode() } else { mode };
        let type_name = self.parse_function_type()?;
        let default = match with_default && (self.at("default") || *self.peek() == Token::Eq) {
            true => {
                self.advance();
                Some(self.parse_expr()?)
            }
            false => None,
        };
        Ok(FunctionParameter { name, mode, type_name, default, pos })
    }

    fn parse_parameter_mode(&mut self) -> ParameterMode {
        let mode = match self.peek_word() {
            Some("in") => ParameterMode::In,
            Some("out") => ParameterMode::Out,
            Some("inout") => ParameterMode::InOut,
            Some("variadic") => ParameterMode::Variadic,
            _ => return ParameterMode::Default,
        };
        self.advance();
        if mode == ParameterMode::In && self.eat("out") { ParameterMode::InOut } else { mode }
    }

    /// Whether the next word is a parameter's name rather than its type. It is a name if a type or a mode can start
    /// after it.
    fn at_parameter_name(&self) -> bool {
        if !self.at_type_function_name() || !matches!(self.peek_nth(1), Token::Word(_)) {
            return false;
        }
        let two_word_type = matches!(
            (self.peek_word(), self.peek_word_nth(1)),
            (Some("double"), Some("precision"))
                | (Some("bit" | "char" | "character" | "nchar" | "national"), Some("varying"))
                | (Some("national"), Some("char" | "character"))
                | (Some("time" | "timestamp"), Some("with" | "without"))
                | (Some("interval"), Some("year" | "month" | "day" | "hour" | "minute" | "second"))
        );
        !two_word_type
            && !self.at_nth(1, "default")
            && !self.at_nth(1, "array")
            && !self.at_nth(1, "order")
            && !self.at("setof")
    }

    /// Parses the options of ALTER FUNCTION, after the function's signature.
    pub(super) fn parse_alter_function_options(
        &mut self,
        object: ObjectType,
        target: ObjectRef,
    ) -> PgResult<UtilityStatement> {
        let mut options = Vec::new();
        while let Some(option) = self.parse_function_option()? {
            if let FunctionOptionKind::As(..)
            | FunctionOptionKind::Language(_)
            | FunctionOptionKind::Window
            | FunctionOptionKind::Transform(_) = option.kind
            {
                return self.fail_unexpected();
            }
            options.push(option);
        }
        if options.is_empty() {
            return self.fail_unexpected();
        }
        self.eat("restrict");
        Ok(UtilityStatement::AlterFunction(AlterFunction { object, target, options }))
    }

    fn parse_function_option(&mut self) -> PgResult<Option<FunctionOption>> {
        use FunctionOptionKind as K;
        let pos = self.pos();
        let Some(word) = self.peek_word() else { return Ok(None) };
        let simple = match word {
            "immutable" => Some(K::Volatility('i')),
            "stable" => Some(K::Volatility('s')),
            "volatile" => Some(K::Volatility('v')),
            "strict" => Some(K::Strict(true)),
            "leakproof" => Some(K::Leakproof(true)),
            "window" => Some(K::Window),
            _ => None,
        };
        if let Some(kind) = simple {
            self.advance();
            return Ok(Some(FunctionOption { kind, pos }));
        }
        let kind = match word {
            "as" => {
                self.advance();
                let at = self.pos();
                let mut parts = vec![self.parse_string()?];
                let begins = literal_contents_offset(&self.text[at..], &parts[0]).map(|offset| at + offset);
                if self.eat_token(&Token::Comma) {
                    parts.push(self.parse_string()?);
                }
                K::As(parts, begins)
            }
            "language" => {
                self.advance();
                K::Language(self.parse_boolean_or_string()?)
            }
            "called" => {
                self.expect_seq(&["called", "on", "null", "input"])?;
                K::Strict(false)
            }
            "returns" => {
                self.expect_seq(&["returns", "null", "on", "null", "input"])?;
                K::Strict(true)
            }
            "not" => {
                self.expect_seq(&["not", "leakproof"])?;
                K::Leakproof(false)
            }
            "external" | "security" => {
                self.eat("external");
                self.expect("security")?;
                K::SecurityDefiner(self.expect_one_of(&["definer", "invoker"])? == "definer")
            }
            "cost" => {
                self.advance();
                K::Cost(self.parse_numeric_only()?)
            }
            "rows" => {
                self.advance();
                K::Rows(self.parse_numeric_only()?)
            }
            "support" => {
                self.advance();
                K::Support(self.parse_any_name()?)
            }
            "parallel" => {
                self.advance();
                K::Parallel(self.parse_col_id()?.name.to_string())
            }
            "set" => {
                self.advance();
                K::Set(SetStatement { local: false, action: self.parse_set_name_and_value()? })
            }
            "reset" => K::Set(SetStatement { local: false, action: self.parse_reset_action()? }),
            "transform" => {
                self.advance();
                K::Transform(self.parse_comma_list(|c| {
                    c.expect_seq(&["for", "type"])?;
                    c.parse_type_name()
                })?)
            }
            _ => return Ok(None),
        };
        Ok(Some(FunctionOption { kind, pos }))
    }

    pub(super) fn parse_create_type(&mut self) -> PgResult<UtilityStatement> {
        self.expect("type")?;
        let name = self.parse_any_name()?;
        if self.eat("as") {
            if self.eat("enum") {
                self.expect_lparen()?;
                let labels = match self.peek() {
                    Token::RParen => Vec::new(),
                    _ => self.parse_comma_list(Self::parse_string)?,
                };
                self.expect_rparen()?;
                return Ok(UtilityStatement::CreateType(CreateType::Enum { name, labels }));
            }
            if self.eat("range") {
                let options = self.parse_definition_list()?;
                return Ok(UtilityStatement::CreateType(CreateType::Range { name, options }));
            }
            self.expect_lparen()?;
            let columns = match self.peek() {
                Token::RParen => Vec::new(),
                _ => self.parse_comma_list(Self::parse_type_attribute)?,
            };
            self.expect_rparen()?;
            return Ok(UtilityStatement::CreateType(CreateType::Composite { name, columns }));
        }
        let options = match self.peek() {
            Token::LParen => Some(self.parse_definition_list()?),
            _ => None,
        };
        Ok(UtilityStatement::CreateType(CreateType::Base { name, options }))
    }

    /// Parses an attribute of a composite type: `name type [COLLATE c]`.
    pub(super) fn parse_type_attribute(&mut self) -> PgResult<ColumnDef> {
        let name = self.parse_col_id()?;
        let pos = name.pos;
        let type_name = Some(self.parse_type_name()?);
        let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
        Ok(ColumnDef {
            name,
            type_name,
            storage: None,
            compression: None,
            options: Vec::new(),
            collation,
            constraints: Vec::new(),
            pos,
        })
    }

    pub(super) fn parse_create_domain(&mut self) -> PgResult<UtilityStatement> {
        self.expect("domain")?;
        let name = self.parse_any_name()?;
        self.eat("as");
        let type_name = self.parse_type_name()?;
        let (collation, constraints) = self.parse_collation_and_constraints(true)?;
        Ok(UtilityStatement::CreateDomain(CreateDomain { name, type_name, collation, constraints }))
    }

    /// Parses the action of ALTER DOMAIN. RENAME, OWNER and SET SCHEMA are handled by the caller.
    pub(super) fn parse_alter_domain_command(&mut self) -> PgResult<AlterDomainCommand> {
        use AlterDomainCommand as C;
        Ok(match self.expect_one_of(&["set", "drop", "add", "validate"])? {
            "set" => match self.expect_one_of(&["default", "not"])? {
                "default" => C::SetDefault(self.parse_expr()?),
                _ => {
                    self.expect("null")?;
                    C::SetNotNull
                }
            },
            "drop" => match self.expect_one_of(&["default", "not", "constraint"])? {
                "default" => C::DropDefault,
                "not" => {
                    self.expect("null")?;
                    C::DropNotNull
                }
                _ => {
                    let if_exists = self.parse_if_exists()?;
                    let name = self.parse_col_id()?;
                    C::DropConstraint { name, if_exists, behavior: self.parse_drop_behavior() }
                }
            },
            "add" => self.parse_domain_constraint()?,
            _ => {
                self.expect("constraint")?;
                C::ValidateConstraint { name: self.parse_col_id()? }
            }
        })
    }
}

/// Offset of a string's contents within its literal, or `None` if they do not appear there verbatim.
pub(super) fn literal_contents_offset(literal: &str, value: &str) -> Option<usize> {
    let start = match literal.as_bytes().first()? {
        b'\'' => 1,
        b'$' => literal[1..].find('$')? + 2,
        _ => return None,
    };
    literal[start..].starts_with(value).then_some(start)
}
