//! VACUUM, ANALYZE, LOCK, TRUNCATE and other maintenance statements.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_vacuum(&mut self) -> PgResult<UtilityStatement> {
        self.expect("vacuum")?;
        let mut options = Vec::new();
        if *self.peek() == Token::LParen {
            options = self.parse_utility_options()?;
        } else {
            for words in
                [["full", "full"], ["freeze", "freeze"], ["verbose", "verbose"], ["analyze", "analyse"]]
            {
                let pos = self.pos();
                if self.at_any(&words) {
                    self.advance();
                    options.push(Self::make_option(words[0], None, pos));
                }
            }
        }
        let relations = self.parse_vacuum_relations()?;
        Ok(UtilityStatement::Vacuum(Vacuum { is_vacuum: true, options, relations }))
    }

    pub(super) fn parse_analyze(&mut self) -> PgResult<UtilityStatement> {
        self.expect_one_of(&["analyze", "analyse"])?;
        let pos = self.pos();
        let options = if *self.peek() == Token::LParen {
            self.parse_utility_options()?
        } else if self.eat("verbose") {
            vec![Self::make_option("verbose", None, pos)]
        } else {
            Vec::new()
        };
        let relations = self.parse_vacuum_relations()?;
        Ok(UtilityStatement::Vacuum(Vacuum { is_vacuum: false, options, relations }))
    }

    fn parse_vacuum_relations(&mut self) -> PgResult<Vec<VacuumRelation>> {
        let takes_only = Behavior::VacuumInheritanceChildren.is_enabled();
        if !(self.at_col_id() || takes_only && self.at("only")) {
            return Ok(Vec::new());
        }
        self.parse_comma_list(|c| {
            let only = takes_only && c.at("only");
            let name = if takes_only { c.parse_relation_expr()?.name } else { c.parse_qualified_name()? };
            Ok(VacuumRelation { only, name, columns: c.parse_optional_column_list()? })
        })
    }

    pub(super) fn parse_cluster(&mut self) -> PgResult<UtilityStatement> {
        self.expect("cluster")?;
        let mut verbose = self.eat("verbose");
        if *self.peek() == Token::LParen {
            let options = self.parse_utility_options()?;
            verbose = options.iter().any(|o| {
                o.name.as_str() == "verbose"
                    && !matches!(o.value_text().as_deref(), Some("false" | "off" | "0"))
            });
        }
        if !self.at_col_id() {
            return Ok(UtilityStatement::Cluster { verbose, relation: None, index: None });
        }
        let first = self.parse_qualified_name()?;
        if self.eat("on") {
            // The pre-8.4 syntax: index ON table.
            let index = first.last_part().clone();
            let relation = Some(self.parse_qualified_name()?);
            return Ok(UtilityStatement::Cluster { verbose, relation, index: Some(index) });
        }
        let index = if self.eat("using") { Some(self.parse_col_id()?) } else { None };
        Ok(UtilityStatement::Cluster { verbose, relation: Some(first), index })
    }

    pub(super) fn parse_repack(&mut self) -> PgResult<UtilityStatement> {
        self.expect("repack")?;
        let options = if *self.peek() == Token::LParen { self.parse_utility_options()? } else { Vec::new() };
        let mut relation = None;
        if self.at_col_id() {
            let name = self.parse_qualified_name()?;
            relation =
                Some(VacuumRelation { only: false, name, columns: self.parse_optional_column_list()? });
        }
        let using_index = self.eat_phrase_if_started(&["using", "index"])?;
        let names_index = using_index && relation.is_some() && self.at_col_id();
        let index = names_index.then(|| self.parse_col_id()).transpose()?;
        Ok(UtilityStatement::Repack(Repack { options, relation, using_index, index }))
    }

    pub(super) fn parse_reindex(&mut self) -> PgResult<UtilityStatement> {
        self.expect("reindex")?;
        let mut options =
            if *self.peek() == Token::LParen { self.parse_utility_options()? } else { Vec::new() };
        let kind = match self.expect_one_of(&["index", "table", "schema", "system", "database"])? {
            "index" => ReindexKind::Index,
            "table" => ReindexKind::Table,
            "schema" => ReindexKind::Schema,
            "system" => ReindexKind::System,
            _ => ReindexKind::Database,
        };
        let pos = self.pos();
        if self.eat("concurrently") {
            options.push(Self::make_option("concurrently", None, pos));
        }
        let is_optional = matches!(kind, ReindexKind::System | ReindexKind::Database)
            && Behavior::ReindexWithoutName.is_enabled();
        let name = (!is_optional || self.at_col_id()).then(|| self.parse_qualified_name()).transpose()?;
        Ok(UtilityStatement::Reindex { kind, options, name })
    }

    pub(super) fn parse_refresh(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["refresh", "materialized", "view"])?;
        let concurrently = self.eat("concurrently");
        let name = self.parse_qualified_name()?;
        let with_data = self.parse_with_data()?;
        Ok(UtilityStatement::RefreshMaterializedView { concurrently, name, with_data })
    }

    /// Parses `WITH [NO] DATA`. The default is WITH DATA.
    pub(super) fn parse_with_data(&mut self) -> PgResult<bool> {
        if !self.eat("with") {
            return Ok(true);
        }
        let no = self.eat("no");
        self.expect("data")?;
        Ok(!no)
    }

    pub(super) fn parse_lock(&mut self) -> PgResult<UtilityStatement> {
        self.expect("lock")?;
        self.eat("table");
        let relations = self.parse_comma_list(Self::parse_relation_expr)?;
        let mode = match self.eat("in") {
            true => {
                let mode = self.parse_lock_mode()?;
                self.expect("mode")?;
                mode
            }
            false => LockMode::AccessExclusive,
        };
        let nowait = self.eat("nowait");
        Ok(UtilityStatement::Lock { relations, mode, nowait })
    }

    fn parse_lock_mode(&mut self) -> PgResult<LockMode> {
        Ok(match self.expect_one_of(&["access", "row", "share", "exclusive"])? {
            "access" => match self.expect_one_of(&["share", "exclusive"])? {
                "share" => LockMode::AccessShare,
                _ => LockMode::AccessExclusive,
            },
            "row" => match self.expect_one_of(&["share", "exclusive"])? {
                "share" => LockMode::RowShare,
                _ => LockMode::RowExclusive,
            },
            "exclusive" => LockMode::Exclusive,
            _ => {
                if self.eat("update") {
                    self.expect("exclusive")?;
                    LockMode::ShareUpdateExclusive
                } else if self.eat("row") {
                    self.expect("exclusive")?;
                    LockMode::ShareRowExclusive
                } else {
                    LockMode::Share
                }
            }
        })
    }

    pub(super) fn parse_truncate(&mut self) -> PgResult<UtilityStatement> {
        self.expect("truncate")?;
        self.eat("table");
        let relations = self.parse_comma_list(Self::parse_relation_expr)?;
        let restart_identity = match self.at_any(&["continue", "restart"]) {
            true => {
                let word = self.expect_one_of(&["continue", "restart"])?;
                self.expect("identity")?;
                word == "restart"
            }
            false => false,
        };
        let behavior = self.parse_drop_behavior();
        Ok(UtilityStatement::Truncate { relations, restart_identity, behavior })
    }

    pub(super) fn parse_discard(&mut self) -> PgResult<UtilityStatement> {
        self.expect("discard")?;
        let target = match self.expect_one_of(&["all", "plans", "sequences", "temp", "temporary"])? {
            "all" => DiscardTarget::All,
            "plans" => DiscardTarget::Plans,
            "sequences" => DiscardTarget::Sequences,
            _ => DiscardTarget::Temp,
        };
        Ok(UtilityStatement::Discard(target))
    }

    pub(super) fn parse_checkpoint(&mut self) -> PgResult<UtilityStatement> {
        self.expect("checkpoint")?;
        Ok(UtilityStatement::Checkpoint)
    }

    pub(super) fn parse_load(&mut self) -> PgResult<UtilityStatement> {
        self.expect("load")?;
        Ok(UtilityStatement::Load { file: self.parse_string()? })
    }

    pub(super) fn parse_wait_for_lsn(&mut self) -> PgResult<UtilityStatement> {
        for word in ["wait", "for", "lsn"] {
            self.expect(word)?;
        }
        let lsn = self.parse_string()?;
        let timeout_ms = if self.eat("timeout") { self.parse_integer()?.unsigned_abs() } else { 0 };
        Ok(UtilityStatement::WaitForLsn { lsn, timeout_ms })
    }

    pub(super) fn parse_listen(&mut self) -> PgResult<UtilityStatement> {
        self.expect("listen")?;
        Ok(UtilityStatement::Listen { channel: self.parse_col_id()? })
    }

    pub(super) fn parse_unlisten(&mut self) -> PgResult<UtilityStatement> {
        self.expect("unlisten")?;
        let channel = if self.eat_token(&Token::Mul) { None } else { Some(self.parse_col_id()?) };
        Ok(UtilityStatement::Unlisten { channel })
    }

    pub(super) fn parse_notify(&mut self) -> PgResult<UtilityStatement> {
        self.expect("notify")?;
        let channel = self.parse_col_id()?;
        let payload = if self.eat_token(&Token::Comma) { Some(self.parse_string()?) } else { None };
        Ok(UtilityStatement::Notify { channel, payload })
    }
}
