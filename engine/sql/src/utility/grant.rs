//! GRANT, REVOKE, ALTER DEFAULT PRIVILEGES.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_grant(&mut self) -> PgResult<UtilityStatement> {
        let is_grant = self.expect_one_of(&["grant", "revoke"])? == "grant";
        let option = self.parse_revoked_option(is_grant)?;
        let privileges = self.parse_privileges()?;
        if self.at("on") && !matches!(option, Some("inherit" | "set")) {
            let (object, target) = self.parse_grant_object()?;
            return self
                .parse_grant_rest(is_grant, privileges, object, target, option.is_some())
                .map(UtilityStatement::Grant);
        }
        self.parse_grant_role(is_grant, privileges, option)
    }

    /// Parses REVOKE's GRANT OPTION FOR, or ADMIN, INHERIT or SET OPTION FOR of a role membership.
    fn parse_revoked_option(&mut self, is_grant: bool) -> PgResult<Option<&'static str>> {
        if is_grant || !self.at_any(&["grant", "admin", "inherit", "set"]) || !self.at_nth(1, "option") {
            return Ok(None);
        }
        let word = self.expect_one_of(&["grant", "admin", "inherit", "set"])?;
        self.expect_seq(&["option", "for"])?;
        Ok(Some(word))
    }

    /// Parses `ALL [PRIVILEGES] [(columns)]` or a list of privileges. An empty result means ALL without columns.
    fn parse_privileges(&mut self) -> PgResult<Vec<Privilege>> {
        if self.eat("all") {
            self.eat("privileges");
            let columns = self.parse_optional_column_list()?;
            return Ok(if columns.is_empty() { Vec::new() } else { vec![Privilege { name: None, columns }] });
        }
        self.parse_comma_list(|c| {
            let reserved = c.at_any(&["select", "references", "create"]);
            let name = if reserved { c.parse_col_label()? } else { c.parse_col_id()? };
            if name.as_str() == "alter" && c.at("system") {
                c.advance();
                return Ok(Privilege {
                    name: Some(Ident { name: "alter system".into(), ..name }),
                    columns: Vec::new(),
                });
            }
            Ok(Privilege { name: Some(name), columns: c.parse_optional_column_list()? })
        })
    }

    /// Parses the ON clause: the object type and the object names.
    fn parse_grant_object(&mut self) -> PgResult<(ObjectType, GrantTarget)> {
        use ObjectType as O;
        self.expect("on")?;
        if self.at("all") {
            self.advance();
            let object =
                match self.expect_one_of(&["tables", "sequences", "functions", "procedures", "routines"])? {
                    "tables" => O::Table,
                    "sequences" => O::Sequence,
                    "functions" => O::Function,
                    "procedures" => O::Procedure,
                    _ => O::Routine,
                };
            self.expect_seq(&["in", "schema"])?;
            return Ok((object, GrantTarget::AllInSchema(self.parse_comma_list(Self::parse_col_id)?)));
        }
        let kinds: &[(&[&str], ObjectType)] = &[
            (&["table"], O::Table),
            (&["sequence"], O::Sequence),
            (&["foreign", "data", "wrapper"], O::ForeignDataWrapper),
            (&["foreign", "server"], O::ForeignServer),
            (&["function"], O::Function),
            (&["procedure"], O::Procedure),
            (&["routine"], O::Routine),
            (&["database"], O::Database),
            (&["domain"], O::Domain),
            (&["language"], O::Language),
            (&["large", "object"], O::LargeObject),
            (&["parameter"], O::Parameter),
            (&["schema"], O::Schema),
            (&["tablespace"], O::Tablespace),
            (&["type"], O::Type),
        ];
        let names_follow = |n: usize| {
            !matches!(self.peek_nth(n), Token::Comma | Token::Period)
                && !self.at_nth(n, "to")
                && !self.at_nth(n, "from")
        };
        let kind = kinds.iter().find(|(words, _)| self.at_seq(words) && names_follow(words.len()));
        let object = kind.map_or(O::Table, |(_, object)| *object);
        if let Some((words, _)) = kind {
            words.iter().for_each(|_| self.advance());
        }
        let target = match object {
            O::Function | O::Procedure | O::Routine => {
                self.parse_comma_list(Self::parse_function_with_args)?
            }
            O::LargeObject => self.parse_comma_list(|c| {
                let pos = c.pos();
                let name = c.parse_numeric_only()?.as_str().into();
                Ok(ObjectRef::from_name(ObjectName { parts: vec![Ident { name, pos }] }))
            })?,
            _ => self.parse_comma_list(|c| Ok(ObjectRef::from_name(c.parse_any_name()?)))?,
        };
        Ok((object, GrantTarget::Objects(target)))
    }

    fn parse_grant_rest(
        &mut self,
        is_grant: bool,
        privileges: Vec<Privilege>,
        object: ObjectType,
        target: GrantTarget,
        mut grant_option: bool,
    ) -> PgResult<Grant> {
        self.expect(if is_grant { "to" } else { "from" })?;
        let grantees = self.parse_grantees()?;
        if is_grant {
            grant_option = self.eat("with");
            if grant_option {
                self.expect_seq(&["grant", "option"])?;
            }
        }
        let granted_by = self.parse_granted_by_clause()?;
        let behavior = if is_grant { DropBehavior::Restrict } else { self.parse_drop_behavior() };
        Ok(Grant { is_grant, privileges, object, target, grantees, grant_option, granted_by, behavior })
    }

    fn parse_grantees(&mut self) -> PgResult<Vec<RoleSpec>> {
        self.parse_comma_list(|c| {
            if c.at("group") {
                c.advance();
            }
            c.parse_role_spec()
        })
    }

    fn parse_granted_by_clause(&mut self) -> PgResult<Option<RoleSpec>> {
        if !self.eat_phrase_if_started(&["granted", "by"])? {
            return Ok(None);
        }
        self.parse_role_spec().map(Some)
    }

    fn parse_grant_role(
        &mut self,
        is_grant: bool,
        privileges: Vec<Privilege>,
        option: Option<&'static str>,
    ) -> PgResult<UtilityStatement> {
        if privileges.is_empty()
            || option == Some("grant")
            || privileges.iter().any(|p| !p.columns.is_empty())
        {
            return self.fail_unexpected();
        }
        let roles = privileges.into_iter().filter_map(|p| p.name).collect();
        self.expect(if is_grant { "to" } else { "from" })?;
        let grantees = self.parse_role_list()?;
        let options = match is_grant && self.eat("with") {
            true => self.parse_comma_list(|c| {
                Ok((
                    c.expect_one_of(&["admin", "inherit", "set"])?,
                    c.expect_one_of(&["option", "true", "false"])? != "false",
                ))
            })?,
            false => Vec::from_iter(option.map(|name| (name, false))),
        };
        let [admin_option, inherit_option, set_option] = ["admin", "inherit", "set"]
            .map(|wanted| options.iter().rfind(|(name, _)| *name == wanted).map(|(_, value)| *value));
        let granted_by = self.parse_granted_by_clause()?;
        let behavior = if is_grant { DropBehavior::Restrict } else { self.parse_drop_behavior() };
        let grant = GrantRole {
            is_grant,
            roles,
            grantees,
            admin_option,
            inherit_option,
            set_option,
            granted_by,
            behavior,
        };
        Ok(UtilityStatement::GrantRole(grant))
    }

    /// Parses ALTER DEFAULT PRIVILEGES, after ALTER.
    pub(super) fn parse_alter_default_privileges(&mut self) -> PgResult<UtilityStatement> {
        use ObjectType as O;
        self.expect_seq(&["default", "privileges"])?;
        let (mut schemas, mut roles) = (Vec::new(), Vec::new());
        loop {
            if self.eat_phrase_if_started(&["in", "schema"])? {
                schemas = self.parse_comma_list(Self::parse_col_id)?;
            } else if self.eat("for") {
                self.expect_one_of(&["role", "user"])?;
                roles = self.parse_role_list()?;
            } else {
                break;
            }
        }
        let is_grant = self.expect_one_of(&["grant", "revoke"])? == "grant";
        let option = self.parse_revoked_option(is_grant)?;
        let privileges = self.parse_privileges()?;
        self.expect("on")?;
        let object = if Behavior::LargeObjectDefaultPrivileges.is_enabled()
            && self.eat_phrase_if_started(&["large", "objects"])?
        {
            O::LargeObject
        } else {
            match self.expect_one_of(&["tables", "functions", "routines", "sequences", "types", "schemas"])? {
                "tables" => O::Table,
                "functions" | "routines" => O::Function,
                "sequences" => O::Sequence,
                "types" => O::Type,
                _ => O::Schema,
            }
        };
        let target = GrantTarget::Objects(Vec::new());
        let action = self.parse_grant_rest(is_grant, privileges, object, target, option.is_some())?;
        Ok(UtilityStatement::AlterDefaultPrivileges(AlterDefaultPrivileges { schemas, roles, action }))
    }
}
