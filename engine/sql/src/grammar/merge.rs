//! Parsing of MERGE.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use redoubt_version::Behavior;

impl Cursor<'_> {
    pub(super) fn parse_merge(&mut self, with: Option<With>) -> PgResult<Merge> {
        let pos = self.pos();
        self.expect_seq(&["merge", "into"])?;
        let mut relation = self.parse_relation_expr()?;
        if self.eat("as") || (self.at_col_id() && !self.at("using")) {
            relation.alias = Some(Alias { name: self.parse_col_id()?, columns: Vec::new() });
        }
        self.expect("using")?;
        let source = self.parse_table_ref()?;
        self.expect("on")?;
        let condition = self.parse_expr()?;
        let mut whens = Vec::new();
        while whens.is_empty() || self.at("when") {
            whens.push(self.parse_merge_when()?);
        }
        let returning =
            if Behavior::ExtendedMerge.is_enabled() { self.parse_returning()? } else { Returning::default() };
        Ok(Merge { with, relation, source, condition, whens, returning, hints: None, pos })
    }

    fn parse_merge_when(&mut self) -> PgResult<MergeWhen> {
        let pos = self.pos();
        self.expect("when")?;
        let matched = !self.eat("not");
        self.expect("matched")?;
        let kind = if matched {
            MatchKind::Matched
        } else if Behavior::ExtendedMerge.is_enabled()
            && self.eat("by")
            && self.expect_one_of(&["source", "target"])? == "source"
        {
            MatchKind::NotMatchedBySource
        } else {
            MatchKind::NotMatchedByTarget
        };
        let condition = if self.eat("and") { Some(self.parse_expr()?) } else { None };
        self.expect("then")?;
        let action = if self.eat("do") {
            self.expect("nothing")?;
            MergeAction::Nothing
        } else if kind != MatchKind::NotMatchedByTarget {
            match self.expect_one_of(&["update", "delete"])? {
                "update" => {
                    self.expect("set")?;
                    MergeAction::Update { set: self.parse_comma_list(Self::parse_assignment)? }
                }
                _ => MergeAction::Delete,
            }
        } else {
            self.expect("insert")?;
            self.parse_merge_insert()?
        };
        Ok(MergeWhen { kind, condition, action, pos })
    }

    fn parse_merge_insert(&mut self) -> PgResult<MergeAction> {
        if self.eat_seq(&["default", "values"]) {
            return Ok(MergeAction::Insert { columns: Vec::new(), overriding_system: None, values: None });
        }
        let mut columns = Vec::new();
        if self.eat_token(&sqlparser::tokenizer::Token::LParen) {
            columns = self.parse_comma_list(Self::parse_assign_target)?;
            self.expect_rparen()?;
        }
        let mut overriding_system = None;
        if self.eat("overriding") {
            overriding_system = Some(self.expect_one_of(&["system", "user"])? == "system");
            self.expect("value")?;
        }
        self.expect("values")?;
        self.expect_lparen()?;
        let values = Some(self.parse_comma_list(Self::parse_expr)?);
        self.expect_rparen()?;
        Ok(MergeAction::Insert { columns, overriding_system, values })
    }
}
