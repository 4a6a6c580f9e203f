//! Foreign data wrappers, servers, user mappings and foreign tables.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};

impl Cursor<'_> {
    pub(super) fn parse_create_foreign(&mut self) -> PgResult<UtilityStatement> {
        self.expect("foreign")?;
        if self.eat_phrase_if_started(&["data", "wrapper"])? {
            let name = self.parse_col_id()?;
            return Ok(ObjectStatement::CreateWrapper(self.parse_foreign_data_wrapper(name, false)?).into());
        }
        let UtilityStatement::CreateTable(table) = self.parse_create_table(Persistence::Permanent)? else {
            return self.fail_unexpected();
        };
        let is_stored =
            table.tablespace.is_some() || table.access_method.is_some() || !table.options.is_empty();
        if is_stored || table.partition_by.is_some() || table.of_type.is_some() {
            return self.fail_unexpected();
        }
        self.expect("server")?;
        let (server, options) = (self.parse_col_id()?, self.parse_foreign_options(false)?);
        Ok(ObjectStatement::CreateForeignTable { table: Box::new(table), server, options }.into())
    }

    pub(super) fn parse_foreign_data_wrapper(
        &mut self,
        name: Ident,
        alters: bool,
    ) -> PgResult<ForeignDataWrapper> {
        if alters && !self.at_any(&["handler", "validator", "no", "options"]) {
            return self.fail_unexpected();
        }
        let (mut handler, mut validator) = (None, None);
        while self.at_any(&["handler", "validator", "no"]) {
            let (pos, none) = (self.pos(), self.eat("no"));
            let slot = if self.expect_one_of(&["handler", "validator"])? == "handler" {
                &mut handler
            } else {
                &mut validator
            };
            if slot.replace(if none { None } else { Some(self.parse_any_name()?) }).is_some() {
                return Err(
                    PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options").at(Some(pos))
                );
            }
        }
        Ok(ForeignDataWrapper { name, handler, validator, options: self.parse_foreign_options(alters)? })
    }

    pub(super) fn parse_create_server(&mut self) -> PgResult<UtilityStatement> {
        self.expect("server")?;
        let (if_not_exists, name) = (self.parse_if_not_exists()?, self.parse_col_id()?);
        let kind = if self.eat("type") { Some(self.parse_string()?) } else { None };
        let version = self.parse_server_version()?;
        self.expect_seq(&["foreign", "data", "wrapper"])?;
        let wrapper = self.parse_col_id()?;
        let server = ForeignServer { name, version, options: self.parse_foreign_options(false)? };
        Ok(ObjectStatement::CreateServer { if_not_exists, kind, wrapper, server }.into())
    }

    pub(super) fn parse_alter_server(&mut self, name: Ident) -> PgResult<ObjectStatement> {
        if !self.at_any(&["version", "options"]) {
            return self.fail_unexpected();
        }
        Ok(ObjectStatement::AlterServer(ForeignServer {
            name,
            version: self.parse_server_version()?,
            options: self.parse_foreign_options(true)?,
        }))
    }

    fn parse_server_version(&mut self) -> PgResult<Option<Option<String>>> {
        if !self.eat("version") {
            return Ok(None);
        }
        Ok(Some(if self.eat("null") { None } else { Some(self.parse_string()?) }))
    }

    pub(super) fn parse_user_mapping(&mut self, action: ListAction) -> PgResult<UtilityStatement> {
        self.expect_seq(&["user", "mapping"])?;
        let has_existence_clause = match action {
            ListAction::Add => self.parse_if_not_exists()?,
            ListAction::Set => false,
            ListAction::Drop => self.parse_if_exists()?,
        };
        self.expect("for")?;
        let user = if self.eat("user") { RoleSpec::CurrentUser } else { self.parse_role_spec()? };
        self.expect("server")?;
        let server = self.parse_col_id()?;
        let options = match action {
            ListAction::Set if !self.at("options") => return self.fail_unexpected(),
            ListAction::Drop => Vec::new(),
            _ => self.parse_foreign_options(action == ListAction::Set)?,
        };
        Ok(ObjectStatement::UserMapping(UserMapping {
            action,
            has_if_exists_or_not_exists: has_existence_clause,
            user,
            server,
            options,
        })
        .into())
    }

    pub(super) fn parse_import_foreign_schema(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["import", "foreign", "schema"])?;
        let (schema, is_limit_to) = (self.parse_col_id()?, self.eat_phrase_if_started(&["limit", "to"])?);
        let tables = if is_limit_to || self.eat("except") { self.parse_column_list()? } else { Vec::new() };
        self.expect_seq(&["from", "server"])?;
        let server = self.parse_col_id()?;
        self.expect("into")?;
        let into = self.parse_col_id()?;
        let options = self.parse_foreign_options(false)?;
        Ok(ObjectStatement::ImportForeignSchema(ImportForeignSchema {
            schema,
            is_limit_to,
            tables,
            server,
            into,
            options,
        })
        .into())
    }

    /// Parses `OPTIONS (name 'value', ...)`, if present. In ALTER, each option may have ADD, SET or DROP.
    pub(super) fn parse_foreign_options(&mut self, alters: bool) -> PgResult<Vec<ForeignOption>> {
        if !self.eat("options") {
            return Ok(Vec::new());
        }
        self.expect_lparen()?;
        let options = self.parse_comma_list(|c| {
            let has_action = alters && c.at_any(&["add", "set", "drop"]) && !c.at_string_nth(1);
            let action = if has_action { c.parse_add_set_or_drop()? } else { ListAction::Add };
            let name = c.parse_col_label()?;
            let value = if action == ListAction::Drop { String::new() } else { c.parse_string()? };
            Ok(ForeignOption { action, name, value })
        })?;
        self.expect_rparen().map(|()| options)
    }

    pub(super) fn parse_add_set_or_drop(&mut self) -> PgResult<ListAction> {
        Ok(match self.expect_one_of(&["add", "set", "drop"])? {
            "add" => ListAction::Add,
            "set" => ListAction::Set,
            _ => ListAction::Drop,
        })
    }
}
