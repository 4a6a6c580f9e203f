//! Parsing of DROP statements.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

/// The object types that DROP identifies by a qualified name, with their keywords.
const NAMED_OBJECT_TYPES: &[(&[&str], ObjectType)] = &[
    (&["access", "method"], ObjectType::AccessMethod),
    (&["collation"], ObjectType::Collation),
    (&["conversion"], ObjectType::Conversion),
    (&["domain"], ObjectType::Domain),
    (&["event", "trigger"], ObjectType::EventTrigger),
    (&["extension"], ObjectType::Extension),
    (&["foreign", "data", "wrapper"], ObjectType::ForeignDataWrapper),
    (&["foreign", "table"], ObjectType::ForeignTable),
    (&["index"], ObjectType::Index),
    (&["language"], ObjectType::Language),
    (&["materialized", "view"], ObjectType::MaterializedView),
    (&["procedural", "language"], ObjectType::Language),
    (&["publication"], ObjectType::Publication),
    (&["schema"], ObjectType::Schema),
    (&["sequence"], ObjectType::Sequence),
    (&["server"], ObjectType::ForeignServer),
    (&["statistics"], ObjectType::Statistics),
    (&["table"], ObjectType::Table),
    (&["text", "search", "configuration"], ObjectType::TextSearchConfiguration),
    (&["text", "search", "dictionary"], ObjectType::TextSearchDictionary),
    (&["text", "search", "parser"], ObjectType::TextSearchParser),
    (&["text", "search", "template"], ObjectType::TextSearchTemplate),
    (&["type"], ObjectType::Type),
    (&["view"], ObjectType::View),
];

impl Cursor<'_> {
    pub(super) fn parse_drop(&mut self) -> PgResult<UtilityStatement> {
        self.expect("drop")?;
        if let Some(object) = self.parse_object_type_keywords(NAMED_OBJECT_TYPES)? {
            let concurrently = object == ObjectType::Index && self.eat("concurrently");
            let if_exists = self.parse_if_exists()?;
            let targets = match object {
                ObjectType::Type | ObjectType::Domain => self.parse_comma_list(Self::parse_type_as_object)?,
                _ => self.parse_comma_list(|c| Ok(ObjectRef::from_name(c.parse_any_name()?)))?,
            };
            let behavior = self.parse_drop_behavior();
            return Ok(UtilityStatement::Drop(Drop { object, targets, if_exists, behavior, concurrently }));
        }
        match self.peek_word() {
            Some("database") => self.parse_drop_database(),
            Some("tablespace") => {
                self.advance();
                let if_exists = self.parse_if_exists()?;
                Ok(ObjectStatement::DropTablespace { name: self.parse_col_id()?, if_exists }.into())
            }
            Some("owned") => {
                self.expect_seq(&["owned", "by"])?;
                let roles = self.parse_role_list()?;
                Ok(UtilityStatement::DropOwned { roles, behavior: self.parse_drop_behavior() })
            }
            Some("user") if self.at_nth(1, "mapping") => self.parse_user_mapping(ListAction::Drop),
            Some("role" | "user" | "group") => {
                self.advance();
                let if_exists = self.parse_if_exists()?;
                Ok(UtilityStatement::DropRole { roles: self.parse_role_list()?, if_exists })
            }
            Some("function" | "procedure" | "routine" | "aggregate") => self.parse_drop_functions(),
            Some("operator") => self.parse_drop_operator(),
            Some("trigger" | "rule" | "policy") => self.parse_drop_trigger_rule_or_policy(),
            Some("cast") => self.parse_drop_cast(),
            Some("transform") => self.parse_drop_transform(),
            Some("subscription") => self.parse_drop_subscription(),
            _ => self.fail_unexpected(),
        }
    }

    /// Parses a type name as an object reference, using the type grammar: `integer` becomes `pg_catalog.int4`.
    fn parse_type_as_object(&mut self) -> PgResult<ObjectRef> {
        let type_name = self.parse_type_name()?;
        if !type_name.array_bounds.is_empty() {
            return Err(PgError::unsupported("an array type as an object's name").at(Some(type_name.pos)));
        }
        Ok(ObjectRef::from_name(type_name.name))
    }

    fn parse_drop_database(&mut self) -> PgResult<UtilityStatement> {
        self.expect("database")?;
        let if_exists = self.parse_if_exists()?;
        let name = self.parse_col_id()?;
        self.eat("with");
        let mut force = false;
        if self.eat_token(&Token::LParen) {
            self.parse_comma_list(|c| c.expect("force"))?;
            self.expect_rparen()?;
            force = true;
        }
        Ok(UtilityStatement::DropDatabase { name, if_exists, force })
    }

    fn parse_drop_functions(&mut self) -> PgResult<UtilityStatement> {
        let word = self.expect_one_of(&["function", "procedure", "routine", "aggregate"])?;
        let object = match word {
            "function" => ObjectType::Function,
            "procedure" => ObjectType::Procedure,
            "routine" => ObjectType::Routine,
            _ => ObjectType::Aggregate,
        };
        let if_exists = self.parse_if_exists()?;
        let targets = match object {
            ObjectType::Aggregate => self.parse_comma_list(Self::parse_aggregate_with_args)?,
            _ => self.parse_comma_list(Self::parse_function_with_args)?,
        };
        let behavior = self.parse_drop_behavior();
        Ok(UtilityStatement::Drop(Drop { object, targets, if_exists, behavior, concurrently: false }))
    }

    fn parse_drop_operator(&mut self) -> PgResult<UtilityStatement> {
        self.expect("operator")?;
        let object = if self.eat("class") {
            ObjectType::OperatorClass
        } else if self.eat("family") {
            ObjectType::OperatorFamily
        } else {
            ObjectType::Operator
        };
        let if_exists = self.parse_if_exists()?;
        let targets = match object {
            ObjectType::Operator => self.parse_comma_list(Self::parse_operator_with_args)?,
            _ => {
                let name = self.parse_any_name()?;
                vec![self.parse_using_access_method(name)?]
            }
        };
        let behavior = self.parse_drop_behavior();
        Ok(UtilityStatement::Drop(Drop { object, targets, if_exists, behavior, concurrently: false }))
    }

    fn parse_drop_trigger_rule_or_policy(&mut self) -> PgResult<UtilityStatement> {
        let object = match self.expect_one_of(&["trigger", "rule", "policy"])? {
            "trigger" => ObjectType::Trigger,
            "rule" => ObjectType::Rule,
            _ => ObjectType::Policy,
        };
        let if_exists = self.parse_if_exists()?;
        let target = self.parse_name_on_relation()?;
        let behavior = self.parse_drop_behavior();
        Ok(UtilityStatement::Drop(Drop {
            object,
            targets: vec![target],
            if_exists,
            behavior,
            concurrently: false,
        }))
    }

    /// Parses `name ON relation`, which identifies a trigger, rule or policy.
    pub(super) fn parse_name_on_relation(&mut self) -> PgResult<ObjectRef> {
        let name = ObjectName { parts: vec![self.parse_col_id()?] };
        self.expect("on")?;
        Ok(ObjectRef { name, args: None, parent: Some(self.parse_any_name()?) })
    }

    /// Parses a function reference: `f(types)` or just `f`.
    pub(super) fn parse_function_with_args(&mut self) -> PgResult<ObjectRef> {
        let name = self.parse_function_name()?;
        let args = match self.eat_token(&Token::LParen) {
            true => {
                let args = match self.peek() {
                    Token::RParen => Vec::new(),
                    _ => self.parse_comma_list(|c| c.parse_function_parameter(false))?,
                };
                self.expect_rparen()?;
                Some(args)
            }
            false => None,
        };
        Ok(ObjectRef { name, args, parent: None })
    }

    /// Parses an aggregate reference: `a(types)`, `a(*)` or `a(direct ORDER BY types)`.
    pub(super) fn parse_aggregate_with_args(&mut self) -> PgResult<ObjectRef> {
        let name = self.parse_function_name()?;
        Ok(ObjectRef { name, args: self.parse_aggregate_parameters()?.0, parent: None })
    }

    /// Parses `op (left, right)`, where either type may be NONE.
    pub(super) fn parse_operator_with_args(&mut self) -> PgResult<ObjectRef> {
        let pos = self.pos();
        let op = self.parse_any_operator()?;
        let mut parts = op.schema;
        parts.push(Ident { name: op.symbol, pos });
        self.expect_lparen()?;
        let mut args = Vec::new();
        for side in 0..2 {
            if side == 1 && *self.peek() == Token::RParen {
                let error = PgError::new(code::SYNTAX_ERROR, "missing argument");
                let hint = "Use NONE to denote the missing argument of a unary operator.";
                return Err(error.hint(hint).at(Some(self.pos())));
            }
            if side == 1 {
                self.expect_token(&Token::Comma)?;
            }
            let type_name = match self.at("none") {
                true => TypeName::from_name(ObjectName { parts: vec![self.parse_col_label()?] }, Vec::new()),
                false => self.parse_type_name()?,
            };
            args.push(FunctionParameter {
                pos: type_name.pos,
                name: None,
                mode: ParameterMode::Default,
                type_name,
                default: None,
            });
        }
        self.expect_rparen()?;
        Ok(ObjectRef { name: ObjectName { parts }, args: Some(args), parent: None })
    }
}
