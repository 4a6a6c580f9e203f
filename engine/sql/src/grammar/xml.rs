//! SQL/XML constructs. Each is parsed into a special-syntax call, with its keywords passed as literal arguments.

use super::expr::ExprMode;
use super::special::make_pg_catalog_call;
use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses XMLELEMENT. The call's arguments are the name, the attributes (as an `xmlforest` call) and the content.
    pub(super) fn parse_xml_element(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = vec![self.parse_xml_name()?, make_call_with_named_args("xmlforest", Vec::new(), pos)];
        if self.at_nth(1, "xmlattributes")
            && *self.peek_nth(2) == Token::LParen
            && self.eat_token(&Token::Comma)
        {
            self.advance();
            self.expect_lparen()?;
            args[1] = self.parse_xml_forest(pos)?;
            self.expect_rparen()?;
        }
        if self.eat_token(&Token::Comma) {
            args.extend(self.parse_expr_list()?);
        }
        Ok(make_pg_catalog_call("xmlelement", args, pos))
    }

    pub(super) fn parse_xml_forest(&mut self, pos: usize) -> PgResult<Expr> {
        let args = self.parse_comma_list(|c| {
            Ok(FuncArg {
                value: c.parse_expr()?,
                name: c.eat("as").then(|| c.parse_col_label()).transpose()?,
            })
        })?;
        Ok(make_call_with_named_args("xmlforest", args, pos))
    }

    pub(super) fn parse_xml_pi(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = vec![self.parse_xml_name()?];
        if self.eat_token(&Token::Comma) {
            args.push(self.parse_expr()?);
        }
        Ok(make_pg_catalog_call("xmlpi", args, pos))
    }

    pub(super) fn parse_xml_parse(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = self.parse_document_or_content(pos)?;
        let preserves = !self.eat_seq(&["strip", "whitespace"]) && self.eat_seq(&["preserve", "whitespace"]);
        args.push(bool_literal(Some(preserves), pos));
        Ok(make_pg_catalog_call("xmlparse", args, pos))
    }

    pub(super) fn parse_xml_root(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = vec![self.parse_expr()?];
        self.expect_token(&Token::Comma)?;
        self.expect("version")?;
        args.push(if self.eat_seq(&["no", "value"]) { bool_literal(None, pos) } else { self.parse_expr()? });
        if self.eat_token(&Token::Comma) {
            self.expect("standalone")?;
            let yes = self.expect_one_of(&["yes", "no"])? == "yes";
            args.push(bool_literal((yes || !self.eat("value")).then_some(yes), pos));
        }
        Ok(make_pg_catalog_call("xmlroot", args, pos))
    }

    pub(super) fn parse_xml_serialize(&mut self, pos: usize) -> PgResult<Expr> {
        let mut args = self.parse_document_or_content(pos)?;
        self.expect("as")?;
        args.push(typed_null(self.parse_type_name()?));
        if Behavior::XmlSerializeIndent.is_enabled() && !self.eat_seq(&["no", "indent"]) && self.eat("indent")
        {
            args.push(bool_literal(Some(true), pos));
        }
        Ok(make_pg_catalog_call("xmlserialize", args, pos))
    }

    /// Parses `path PASSING document`.
    pub(super) fn parse_xml_passing(&mut self) -> PgResult<Vec<Expr>> {
        let path = self.parse_primary(ExprMode::Full)?;
        self.expect("passing")?;
        let mechanism = |c: &mut Self| c.eat_seq(&["by", "ref"]) || c.eat_seq(&["by", "value"]);
        mechanism(self);
        let document = self.parse_primary(ExprMode::Full)?;
        mechanism(self);
        Ok(vec![path, document])
    }

    /// Parses XMLTABLE. The call's arguments are the row path, the document, the namespaces (as an `xmlforest` call)
    /// and the values that `parse_xml_column` returns for each column.
    pub(super) fn parse_xml_table(&mut self) -> PgResult<Expr> {
        let pos = self.pos();
        self.advance();
        self.expect_lparen()?;
        let mut namespaces = Vec::new();
        if *self.peek_nth(1) == Token::LParen && self.eat("xmlnamespaces") {
            self.expect_lparen()?;
            namespaces = self.parse_comma_list(|c| {
                if c.at("default") {
                    return Err(PgError::new(
                        code::FEATURE_NOT_SUPPORTED,
                        "DEFAULT namespace is not supported",
                    ));
                }
                let value = c.parse_restricted_expr()?;
                c.expect("as")?;
                Ok(FuncArg { name: Some(c.parse_col_label()?), value })
            })?;
            self.expect_rparen()?;
            self.expect_token(&Token::Comma)?;
        }
        let mut args = self.parse_xml_passing()?;
        args.push(make_call_with_named_args("xmlforest", namespaces, pos));
        self.expect("columns")?;
        args.extend(self.parse_comma_list(Self::parse_xml_column)?.into_iter().flatten());
        self.expect_rparen()?;
        Ok(make_pg_catalog_call("xmltable", args, pos))
    }

    /// Parses an XMLTABLE column into six values: its name, its type, its NOT NULL flag (NULL for a FOR ORDINALITY
    /// column), whether it has a path, the path, and the default.
    fn parse_xml_column(&mut self) -> PgResult<[Expr; 6]> {
        let (pos, name) = (self.pos(), string_literal(self.parse_col_id()?));
        let counts = self.eat_seq(&["for", "ordinality"]);
        let type_name =
            if counts { TypeName::in_pg_catalog("int4", Vec::new(), pos) } else { self.parse_type_name()? };
        let (mut not_null, mut path, mut default) = (None, None, None);
        while !counts && matches!(self.peek(), Token::Word(_)) {
            let option = self.parse_col_label()?;
            let twice = |what: &str| format!("only one {what} is allowed");
            let flaw = match option.as_str() {
                "path" => path.replace(self.parse_restricted_expr()?).map(|_| twice("PATH value per column")),
                "default" => default.replace(self.parse_restricted_expr()?).map(|_| twice("DEFAULT value")),
                word @ ("null" | "not") if word == "null" || self.eat("null") => {
                    not_null.replace(word == "not").map(|_| twice("NULL / NOT NULL declaration"))
                }
                word if word.starts_with("__pg__") => {
                    Some(format!("option name \"{word}\" cannot be used in XMLTABLE"))
                }
                word => Some(format!("unrecognized column option \"{word}\"")),
            };
            if let Some(flaw) = flaw {
                return Err(PgError::new(code::SYNTAX_ERROR, flaw).at(Some(option.pos)));
            }
        }
        let (not_null, has_path) = (
            bool_literal((!counts).then_some(not_null == Some(true)), pos),
            bool_literal(Some(path.is_some()), pos),
        );
        Ok([
            name.clone(),
            typed_null(type_name),
            not_null,
            has_path,
            path.unwrap_or(name),
            default.unwrap_or(bool_literal(None, pos)),
        ])
    }

    fn parse_xml_name(&mut self) -> PgResult<Expr> {
        self.expect("name")?;
        self.parse_col_label().map(string_literal)
    }

    fn parse_document_or_content(&mut self, pos: usize) -> PgResult<Vec<Expr>> {
        let is_document = self.expect_one_of(&["document", "content"])? == "document";
        Ok(vec![self.parse_expr()?, bool_literal(Some(is_document), pos)])
    }
}

fn make_call_with_named_args(name: &str, args: Vec<FuncArg>, pos: usize) -> Expr {
    Expr::Call(Box::new(FuncCall { args, ..FuncCall::in_pg_catalog(name, Vec::new(), pos) }))
}

fn string_literal(name: Ident) -> Expr {
    Expr::Literal { value: Literal::String(name.name), pos: name.pos }
}

fn bool_literal(value: Option<bool>, pos: usize) -> Expr {
    Expr::Literal { value: value.map_or(Literal::Null, Literal::Boolean), pos }
}

fn typed_null(type_name: TypeName) -> Expr {
    Expr::Cast {
        arg: bool_literal(None, type_name.pos).into(),
        pos: type_name.pos,
        type_name: type_name.into(),
    }
}
