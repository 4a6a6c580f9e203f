//! Functions with special SQL syntax: EXTRACT, OVERLAY, TRIM, COALESCE, CURRENT_DATE and so on
//! (func_expr_common_subexpr).

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

/// The keywords of functions that are called without parentheses, each with a flag for whether it accepts a precision.
const SQL_VALUE_FUNCTIONS: &[(&str, SqlValue, bool)] = &[
    ("current_date", SqlValue::CurrentDate, false),
    ("current_time", SqlValue::CurrentTime, true),
    ("current_timestamp", SqlValue::CurrentTimestamp, true),
    ("localtime", SqlValue::LocalTime, true),
    ("localtimestamp", SqlValue::LocalTimestamp, true),
    ("current_role", SqlValue::CurrentRole, false),
    ("current_user", SqlValue::CurrentUser, false),
    ("session_user", SqlValue::SessionUser, false),
    ("user", SqlValue::User, false),
    ("current_catalog", SqlValue::CurrentCatalog, false),
];

impl Cursor<'_> {
    /// Parses an SQL value function such as CURRENT_DATE, if one is next.
    pub(super) fn parse_sql_value(&mut self) -> PgResult<Option<Expr>> {
        let pos = self.pos();
        if self.at_system_user() {
            self.advance();
            return Ok(Some(make_pg_catalog_call("system_user", Vec::new(), pos)));
        }
        let Some((_, function, with_precision)) = SQL_VALUE_FUNCTIONS.iter().find(|(word, ..)| self.at(word))
        else {
            return Ok(None);
        };
        self.advance();
        let precision = if *with_precision { self.parse_optional_precision()? } else { None };
        Ok(Some(Expr::SqlValue { function: *function, precision, pos }))
    }

    pub(super) fn at_system_user(&self) -> bool {
        self.at("system_user") && redoubt_version::Behavior::SystemUser.is_enabled()
    }

    /// Parses `COLLATION FOR (x)`.
    pub(super) fn parse_collation_for(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.expect_seq(&["collation", "for"])?;
        self.expect_lparen()?;
        let arg = self.parse_expr()?;
        self.expect_rparen()?;
        Ok(make_pg_catalog_call("pg_collation_for", vec![arg], pos))
    }

    /// Parses a keyword function with special syntax, such as EXISTS or COALESCE, if one is next.
    pub(super) fn parse_special_syntax(&mut self) -> PgResult<Option<Expr>> {
        if *self.peek_nth(1) != Token::LParen {
            return Ok(None);
        }
        let pos = self.pos();
        let word = self.peek_word().unwrap_or_default();
        if word == "exists" {
            self.advance();
            let query = self.parse_query_in_parens()?;
            return Ok(Some(Expr::SubLink(Box::new(SubLink { kind: SubLinkKind::Exists, query, pos }))));
        }
        let rule: fn(&mut Self, usize) -> PgResult<Expr> = match word {
            "coalesce" => |c, pos| Ok(Expr::Coalesce { args: c.parse_expr_list()?, pos }),
            "greatest" => |c, pos| Ok(Expr::MinMax { greatest: true, args: c.parse_expr_list()?, pos }),
            "least" => |c, pos| Ok(Expr::MinMax { greatest: false, args: c.parse_expr_list()?, pos }),
            "grouping" => |c, pos| Ok(Expr::Grouping { args: c.parse_expr_list()?, pos }),
            "merge_action" => {
                |_, pos| Ok(Expr::SqlValue { function: SqlValue::MergeAction, precision: None, pos })
            }
            "nullif" => Self::parse_nullif,
            "extract" => Self::parse_extract,
            "normalize" => Self::parse_normalize,
            "overlay" => Self::parse_overlay,
            "position" => Self::parse_position,
            "substring" => Self::parse_substring,
            "treat" => Self::parse_treat,
            "trim" => Self::parse_trim,
            "xmlconcat" => |c, pos| Ok(make_pg_catalog_call("xmlconcat", c.parse_expr_list()?, pos)),
            "xmlexists" => |c, pos| Ok(make_pg_catalog_call("xmlexists", c.parse_xml_passing()?, pos)),
            "xmlelement" => Self::parse_xml_element,
            "xmlforest" => Self::parse_xml_forest,
            "xmlparse" => Self::parse_xml_parse,
            "xmlpi" => Self::parse_xml_pi,
            "xmlroot" => Self::parse_xml_root,
            "xmlserialize" => Self::parse_xml_serialize,
            _ => return self.parse_json_construct(),
        };
        self.advance();
        self.expect_lparen()?;
        let expr = rule(self, pos)?;
        self.expect_rparen()?;
        Ok(Some(expr))
    }

    fn parse_nullif(&mut self, pos: usize) -> PgResult<Expr> {
        let left = Box::new(self.parse_expr()?);
        self.expect_token(&Token::Comma)?;
        let right = Box::new(self.parse_expr()?);
        Ok(Expr::NullIf { left, right, pos })
    }

    fn parse_extract(&mut self, pos: usize) -> PgResult<Expr> {
        let field_pos = self.pos();
        let field = match self.peek_string().map(str::to_string) {
            Some(field) => {
                self.advance();
                field
            }
            None => {
                // An identifier, or one of the six field names that are keywords.
                let fields = ["year", "month", "day", "hour", "minute", "second"];
                let is_keyword = self.peek_word().is_some_and(|w| crate::keywords::category(w).is_some());
                if is_keyword && !self.at_any(&fields) {
                    return self.fail_unexpected();
                }
                self.parse_col_label()?.name.to_string()
            }
        };
        self.expect("from")?;
        let source = self.parse_expr()?;
        let field = Expr::Literal { value: Literal::String(field.into()), pos: field_pos };
        Ok(make_pg_catalog_call("extract", vec![field, source], pos))
    }

    /// Parses a Unicode normal form (NFC, NFD, NFKC or NFKD) into a string literal.
    pub(super) fn parse_normal_form(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        let form = self.expect_one_of(&["nfc", "nfd", "nfkc", "nfkd"])?;
        Ok(Expr::Literal { value: Literal::String(form.to_uppercase().into()), pos })
    }

    fn parse_normalize(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = vec![self.parse_expr()?];
        if self.eat_token(&Token::Comma) {
            args.push(self.parse_normal_form()?);
        }
        Ok(make_pg_catalog_call("normalize", args, pos))
    }

    fn parse_overlay(&mut self, pos: usize) -> PgResult<Expr> {
        if *self.peek() == Token::RParen {
            return Ok(make_plain_call("overlay", Vec::new(), pos));
        }
        let first = self.parse_argument()?;
        if first.name.is_some() || !self.eat("placing") {
            return self.parse_plain_call_rest("overlay", first, pos);
        }
        let mut args = vec![first.value, self.parse_expr()?];
        self.expect("from")?;
        args.push(self.parse_expr()?);
        if self.eat("for") {
            args.push(self.parse_expr()?);
        }
        Ok(make_pg_catalog_call("overlay", args, pos))
    }

    fn parse_position(&mut self, pos: usize) -> PgResult<Expr> {
        let what = self.parse_restricted_expr()?;
        self.expect("in")?;
        let within = self.parse_restricted_expr()?;
        Ok(make_pg_catalog_call("position", vec![within, what], pos))
    }

    fn parse_substring(&mut self, pos: usize) -> PgResult<Expr> {
        if *self.peek() == Token::RParen {
            return Ok(make_plain_call("substring", Vec::new(), pos));
        }
        let first = self.parse_argument()?;
        if first.name.is_some() || !self.at_any(&["from", "for", "similar"]) {
            return self.parse_plain_call_rest("substring", first, pos);
        }
        let source = first.value;
        if self.eat("from") {
            let mut args = vec![source, self.parse_expr()?];
            if self.eat("for") {
                args.push(self.parse_expr()?);
            }
            return Ok(make_pg_catalog_call("substring", args, pos));
        }
        if self.eat("for") {
            let length = self.parse_expr()?;
            if self.eat("from") {
                let start = self.parse_expr()?;
                return Ok(make_pg_catalog_call("substring", vec![source, start, length], pos));
            }
            // Cast the length to int4, because substring(text, text, text) is a different function.
            let one = Expr::Literal { value: Literal::Integer(1), pos };
            let type_name = Box::new(TypeName::in_pg_catalog("int4", Vec::new(), length.location()));
            let at = length.location();
            let length = Expr::Cast { arg: Box::new(length), type_name, pos: at };
            return Ok(make_pg_catalog_call("substring", vec![source, one, length], pos));
        }
        self.expect("similar")?;
        let pattern = self.parse_expr()?;
        self.expect("escape")?;
        let escape = self.parse_expr()?;
        Ok(make_pg_catalog_call("substring", vec![source, pattern, escape], pos))
    }

    fn parse_treat(&mut self, pos: usize) -> PgResult<Expr> {
        let arg = self.parse_expr()?;
        self.expect("as")?;
        let type_name = self.parse_type_name()?;
        let call = FuncCall {
            sql_syntax: false,
            ..FuncCall::in_pg_catalog(type_name.name.last_part().as_str(), vec![arg], pos)
        };
        Ok(Expr::Call(Box::new(call)))
    }

    fn parse_trim(&mut self, pos: usize) -> PgResult<Expr> {
        let name = match self.peek_word() {
            Some("leading") => "ltrim",
            Some("trailing") => "rtrim",
            _ => "btrim",
        };
        if self.at_any(&["leading", "trailing", "both"]) {
            self.advance();
        }
        if self.eat("from") {
            return Ok(make_pg_catalog_call(name, self.parse_expr_list()?, pos));
        }
        let first = self.parse_expr()?;
        if self.eat("from") {
            let mut args = self.parse_expr_list()?;
            args.push(first);
            return Ok(make_pg_catalog_call(name, args, pos));
        }
        let mut args = vec![first];
        while self.eat_token(&Token::Comma) {
            args.push(self.parse_expr()?);
        }
        Ok(make_pg_catalog_call(name, args, pos))
    }

    /// Parses the rest of an ordinary argument list, up to the closing parenthesis.
    fn parse_plain_call_rest(&mut self, name: &str, first: FuncArg, pos: usize) -> PgResult<Expr> {
        let mut args = vec![first];
        while self.eat_token(&Token::Comma) {
            args.push(self.parse_argument()?);
        }
        Ok(make_plain_call(name, args, pos))
    }
}

pub(super) fn make_pg_catalog_call(name: &str, args: Vec<Expr>, pos: usize) -> Expr {
    Expr::Call(Box::new(FuncCall::in_pg_catalog(name, args, pos)))
}

/// Builds an ordinary call, which is resolved through the search path.
fn make_plain_call(name: &str, args: Vec<FuncArg>, pos: usize) -> Expr {
    let name = ObjectName { parts: vec![Ident { name: name.into(), pos }] };
    Expr::Call(Box::new(FuncCall {
        name,
        args,
        sql_syntax: false,
        ..FuncCall::in_pg_catalog("", Vec::new(), pos)
    }))
}
