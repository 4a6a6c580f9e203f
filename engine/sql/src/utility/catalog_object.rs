//! Rules, event triggers, statistics objects, large objects and tablespaces.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_rule(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        self.expect("rule")?;
        let name = self.parse_col_id()?;
        self.expect_seq(&["as", "on"])?;
        let event = match self.expect_one_of(&["select", "update", "insert", "delete"])? {
            "select" => '1',
            "update" => '2',
            "insert" => '3',
            _ => '4',
        };
        self.expect("to")?;
        let relation = self.parse_qualified_name()?;
        let condition = if self.eat("where") { Some(self.parse_expr()?) } else { None };
        self.expect("do")?;
        let instead = !self.eat("also") && self.eat("instead");
        let actions = self.parse_rule_actions()?;
        let rule = CreateRule { or_replace, name, event, relation, condition, instead, actions };
        Ok(ObjectStatement::CreateRule(Box::new(rule)).into())
    }

    fn parse_rule_actions(&mut self) -> PgResult<Vec<Statement>> {
        if self.eat("nothing") {
            return Ok(Vec::new());
        }
        if !self.eat_token(&Token::LParen) {
            return Ok(vec![self.parse_rule_action()?]);
        }
        let mut actions = Vec::new();
        loop {
            if !matches!(self.peek(), Token::SemiColon | Token::RParen) {
                actions.push(self.parse_rule_action()?);
            }
            if !self.eat_token(&Token::SemiColon) {
                return self.expect_rparen().map(|()| actions);
            }
        }
    }

    fn parse_rule_action(&mut self) -> PgResult<Statement> {
        const RULE_ACTION_KEYWORDS: &[&str] =
            &["select", "values", "table", "with", "insert", "update", "delete", "notify"];
        if self.at_any(RULE_ACTION_KEYWORDS) || *self.peek() == Token::LParen {
            self.parse_statement()
        } else {
            self.fail_unexpected()
        }
    }

    pub(super) fn parse_create_event_trigger(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["event", "trigger"])?;
        let name = self.parse_col_id()?;
        self.expect("on")?;
        let event = self.parse_col_label()?;
        let mut filters = Vec::new();
        while self.eat(if filters.is_empty() { "when" } else { "and" }) {
            let variable = self.parse_col_id()?;
            self.expect("in")?;
            self.expect_lparen()?;
            filters.push((variable, self.parse_comma_list(Self::parse_string)?));
            self.expect_rparen()?;
        }
        self.expect("execute")?;
        self.expect_one_of(&["function", "procedure"])?;
        let function = self.parse_function_name()?;
        self.expect_lparen()?;
        self.expect_rparen()?;
        Ok(ObjectStatement::CreateEventTrigger { name, event, filters, function }.into())
    }

    pub(super) fn parse_create_statistics(&mut self) -> PgResult<UtilityStatement> {
        self.expect("statistics")?;
        let is_unnamed = Behavior::StatisticsWithoutName.is_enabled()
            && (self.at("on") || *self.peek() == sqlparser::tokenizer::Token::LParen);
        let if_not_exists = self.parse_if_not_exists()?;
        let name = if is_unnamed { None } else { Some(self.parse_any_name()?) };
        let kinds = self.parse_optional_column_list()?;
        self.expect("on")?;
        let keys = self.parse_comma_list(|c| {
            let key = c.parse_index_element()?;
            let is_plain = key.collation.is_none()
                && key.opclass.is_none()
                && key.nulls_first.is_none()
                && key.direction == SortDirection::Default;
            if !is_plain {
                c.step_back();
                return c.fail_unexpected();
            }
            Ok(key.expr)
        })?;
        self.expect("from")?;
        let message = match self.parse_table_refs()?.as_slice() {
            [TableRef::Relation { relation, sample: None }] => {
                let create =
                    CreateStatistics { name, if_not_exists, kinds, keys, table: relation.name.clone() };
                return Ok(ObjectStatement::CreateStatistics(create).into());
            }
            [_] => "CREATE STATISTICS only supports relation names in the FROM clause",
            _ => "only a single relation is allowed in CREATE STATISTICS",
        };
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    pub(super) fn parse_alter_statistics(
        &mut self,
        name: ObjectName,
        if_exists: bool,
    ) -> PgResult<UtilityStatement> {
        self.expect_seq(&["set", "statistics"])?;
        Ok(ObjectStatement::AlterStatistics { name, if_exists, target: self.parse_statistics_target()? }
            .into())
    }

    /// Parses the rest of an ALTER after the object name, for forms specific to the object type.
    pub(super) fn parse_alter_catalog_object(
        &mut self,
        object: ObjectType,
        full: ObjectName,
        what: &'static str,
    ) -> PgResult<UtilityStatement> {
        let name = full.last_part().clone();
        let statement = match object {
            ObjectType::Statistics => return self.parse_alter_statistics(full, false),
            ObjectType::Subscription => self.parse_alter_subscription(name)?,
            ObjectType::Publication => self.parse_alter_publication(name)?,
            ObjectType::ForeignDataWrapper => {
                ObjectStatement::AlterWrapper(self.parse_foreign_data_wrapper(name, true)?)
            }
            ObjectType::ForeignServer => self.parse_alter_server(name)?,
            ObjectType::EventTrigger => {
                let enable = self.expect_one_of(&["enable", "disable"])? == "enable";
                ObjectStatement::AlterEventTrigger { name, state: self.parse_trigger_state(enable) }
            }
            ObjectType::Tablespace => {
                let reset = self.expect_one_of(&["set", "reset"])? == "reset";
                ObjectStatement::AlterTablespace { name, options: self.parse_reloptions()?, reset }
            }
            _ => return self.skip_unimplemented(what),
        };
        Ok(statement.into())
    }

    pub(super) fn parse_alter_large_object(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["large", "object"])?;
        let number = Ident { pos: self.pos(), name: self.parse_numeric_only()?.into() };
        self.expect_seq(&["owner", "to"])?;
        let target = ObjectRef::from_name(ObjectName { parts: vec![number] });
        Ok(UtilityStatement::AlterOwner {
            object: ObjectType::LargeObject,
            target,
            new_owner: self.parse_role_spec()?,
        })
    }

    pub(super) fn parse_move_all_in_tablespace(&mut self, object: ObjectType) -> PgResult<UtilityStatement> {
        if !matches!(object, ObjectType::Table | ObjectType::Index | ObjectType::MaterializedView) {
            return self.fail_unexpected();
        }
        self.expect_seq(&["all", "in", "tablespace"])?;
        let from = self.parse_col_id()?;
        let owners =
            if self.eat_phrase_if_started(&["owned", "by"])? { self.parse_role_list()? } else { Vec::new() };
        self.expect_seq(&["set", "tablespace"])?;
        Ok(ObjectStatement::MoveAllInTablespace {
            object,
            from,
            owners,
            to: self.parse_col_id()?,
            nowait: self.eat("nowait"),
        }
        .into())
    }
}
