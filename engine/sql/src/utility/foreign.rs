//! Foreign data wrappers, servers, user mappings and foreign tables.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};

impl Cursor<'_> {
    pub(super) fn create_foreign(&mut self) -> PgResult<UtilityStatement> {
        self.expect("foreign")?;
        if self.eat_phrase(&["data", "wrapper"])? {
            let name = self.col_id()?;
            return Ok(ObjectStatement::CreateWrapper(self.foreign_data_wrapper(name, false)?).into());
        }
        let UtilityStatement::CreateTable(table) = self.create_table(Persistence::Permanent)? else {
            return self.unexpected();
        };
        let is_stored =
            table.tablespace.is_some() || table.access_method.is_some() || !table.options.is_empty();
        if is_stored || table.partition_by.is_some() || table.of_type.is_some() {
            return self.unexpected();
        }
        self.expect("server")?;
        let (server, options) = (self.col_id()?, self.foreign_options(false)?);
        Ok(ObjectStatement::CreateForeignTable { table: Box::new(table), server, options }.into())
    }

    pub(super) fn foreign_data_wrapper(&mut self, name: Ident, alters: bool) -> PgResult<ForeignDataWrapper> {
        if alters && !self.at_any(&["handler", "validator", "no", "options"]) {
            return self.unexpected();
        }
        let (mut handler, mut validator) = (None, None);
        while self.at_any(&["handler", "validator", "no"]) {
            let (pos, none) = (self.pos(), self.eat("no"));
            let slot = if self.expect_one(&["handler", "validator"])? == "handler" {
                &mut handler
            } else {
                &mut validator
            };
            if slot.replace(if none { None } else { Some(self.any_name()?) }).is_some() {
                return Err(
                    PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options").at(Some(pos))
                );
            }
        }
        Ok(ForeignDataWrapper { name, handler, validator, options: self.foreign_options(alters)? })
    }

    pub(super) fn create_server(&mut self) -> PgResult<UtilityStatement> {
        self.expect("server")?;
        let (if_not_exists, name) = (self.if_not_exists()?, self.col_id()?);
        let kind = if self.eat("type") { Some(self.string()?) } else { None };
        let version = self.server_version()?;
        self.expect_seq(&["foreign", "data", "wrapper"])?;
        let wrapper = self.col_id()?;
        let server = ForeignServer { name, version, options: self.foreign_options(false)? };
        Ok(ObjectStatement::CreateServer { if_not_exists, kind, wrapper, server }.into())
    }

    pub(super) fn alter_server(&mut self, name: Ident) -> PgResult<ObjectStatement> {
        if !self.at_any(&["version", "options"]) {
            return self.unexpected();
        }
        Ok(ObjectStatement::AlterServer(ForeignServer {
            name,
            version: self.server_version()?,
            options: self.foreign_options(true)?,
        }))
    }

    fn server_version(&mut self) -> PgResult<Option<Option<String>>> {
        if !self.eat("version") {
            return Ok(None);
        }
        Ok(Some(if self.eat("null") { None } else { Some(self.string()?) }))
    }

    pub(super) fn user_mapping(&mut self, action: ListAction) -> PgResult<UtilityStatement> {
        self.expect_seq(&["user", "mapping"])?;
        let has_existence_clause = match action {
            ListAction::Add => self.if_not_exists()?,
            ListAction::Set => false,
            ListAction::Drop => self.if_exists()?,
        };
        self.expect("for")?;
        let user = if self.eat("user") { RoleSpec::CurrentUser } else { self.role_spec()? };
        self.expect("server")?;
        let server = self.col_id()?;
        let options = match action {
            ListAction::Set if !self.at("options") => return self.unexpected(),
            ListAction::Drop => Vec::new(),
            _ => self.foreign_options(action == ListAction::Set)?,
        };
        Ok(ObjectStatement::UserMapping(UserMapping { action, has_existence_clause, user, server, options })
            .into())
    }

    pub(super) fn import_foreign_schema(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["import", "foreign", "schema"])?;
        let (schema, is_limit_to) = (self.col_id()?, self.eat_phrase(&["limit", "to"])?);
        let tables = if is_limit_to || self.eat("except") { self.column_list()? } else { Vec::new() };
        self.expect_seq(&["from", "server"])?;
        let server = self.col_id()?;
        self.expect("into")?;
        let into = self.col_id()?;
        let options = self.foreign_options(false)?;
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
    pub(super) fn foreign_options(&mut self, alters: bool) -> PgResult<Vec<ForeignOption>> {
        if !self.eat("options") {
            return Ok(Vec::new());
        }
        self.expect_lparen()?;
        let options = self.comma_list(|c| {
            let has_action = alters && c.at_any(&["add", "set", "drop"]) && !c.at_string_nth(1);
            let action = if has_action { c.list_action()? } else { ListAction::Add };
            let name = c.col_label()?;
            let value = if action == ListAction::Drop { String::new() } else { c.string()? };
            Ok(ForeignOption { action, name, value })
        })?;
        self.expect_rparen().map(|()| options)
    }

    pub(super) fn list_action(&mut self) -> PgResult<ListAction> {
        Ok(match self.expect_one(&["add", "set", "drop"])? {
            "add" => ListAction::Add,
            "set" => ListAction::Set,
            _ => ListAction::Drop,
        })
    }
}
