//! CREATE POLICY and ALTER POLICY.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};

impl Cursor<'_> {
    pub(super) fn parse_create_policy(&mut self) -> PgResult<UtilityStatement> {
        self.expect("policy")?;
        let target = self.parse_name_on_relation()?;
        let permissive = !self.eat("as") || self.parse_permissive_or_restrictive()?;
        let commands = ["all", "select", "insert", "update", "delete"];
        let command = match if self.eat("for") { self.expect_one_of(&commands)? } else { "all" } {
            "select" => 'r',
            "insert" => 'a',
            "update" => 'w',
            "delete" => 'd',
            _ => '*',
        };
        let policy = self.parse_policy_clauses(target)?;
        Ok(UtilityStatement::CreatePolicy(Box::new(CreatePolicy { permissive, command, policy })))
    }

    /// Parses a policy's `[TO roles] [USING (...)] [WITH CHECK (...)]` clauses.
    pub(super) fn parse_policy_clauses(&mut self, target: ObjectRef) -> PgResult<Policy> {
        let roles = if self.eat("to") { self.parse_role_list()? } else { Vec::new() };
        let using = self.parse_policy_condition(&["using"])?;
        let with_check = self.parse_policy_condition(&["with", "check"])?;
        Ok(Policy { target, roles, using, with_check })
    }

    fn parse_permissive_or_restrictive(&mut self) -> PgResult<bool> {
        let word = self.parse_col_id()?;
        match word.as_str() {
            "permissive" => Ok(true),
            "restrictive" => Ok(false),
            other => {
                Err(PgError::new(code::SYNTAX_ERROR, format!("unrecognized row security option \"{other}\""))
                    .hint("Only PERMISSIVE or RESTRICTIVE policies are supported currently.")
                    .at(Some(word.pos)))
            }
        }
    }

    pub(super) fn parse_policy_condition(&mut self, words: &[&str]) -> PgResult<Option<Expr>> {
        if !self.eat_seq(words) {
            return Ok(None);
        }
        self.expect_lparen()?;
        let condition = self.parse_expr()?;
        self.expect_rparen()?;
        Ok(Some(condition))
    }
}
