//! Transaction control statements: BEGIN, COMMIT, ROLLBACK, SAVEPOINT and so on.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_transaction(&mut self) -> PgResult<UtilityStatement> {
        use TransactionStatement as T;
        let word = self.expect_one_of(&[
            "abort",
            "begin",
            "start",
            "commit",
            "end",
            "rollback",
            "savepoint",
            "release",
        ])?;
        let statement = match word {
            "begin" => {
                self.skip_work_or_transaction();
                T::Begin(self.parse_optional_transaction_modes()?)
            }
            "start" => {
                self.expect("transaction")?;
                T::Start(self.parse_optional_transaction_modes()?)
            }
            "savepoint" => T::Savepoint(self.parse_col_id()?),
            "release" => {
                self.skip_savepoint_keyword();
                T::Release(self.parse_col_id()?)
            }
            "commit" if self.eat("prepared") => T::CommitPrepared(self.parse_string()?),
            "rollback" if self.eat("prepared") => T::RollbackPrepared(self.parse_string()?),
            "commit" | "end" => {
                self.skip_work_or_transaction();
                T::Commit { chain: self.parse_chain_clause()? }
            }
            _ => {
                self.skip_work_or_transaction();
                if word == "rollback" && self.eat("to") {
                    self.skip_savepoint_keyword();
                    T::RollbackTo(self.parse_col_id()?)
                } else {
                    T::Rollback { chain: self.parse_chain_clause()? }
                }
            }
        };
        Ok(UtilityStatement::Transaction(statement))
    }

    fn skip_work_or_transaction(&mut self) {
        if self.at_any(&["work", "transaction"]) {
            self.advance();
        }
    }

    /// Skips the noise word SAVEPOINT, unless it is the savepoint's name.
    fn skip_savepoint_keyword(&mut self) {
        if self.at("savepoint") && self.is_col_id_at_offset(1) {
            self.advance();
        }
    }

    fn parse_chain_clause(&mut self) -> PgResult<bool> {
        if !self.eat("and") {
            return Ok(false);
        }
        let no = self.eat("no");
        self.expect("chain")?;
        Ok(!no)
    }

    fn parse_optional_transaction_modes(&mut self) -> PgResult<TransactionModes> {
        match self.at_transaction_mode() {
            true => self.parse_transaction_modes(),
            false => Ok(TransactionModes::default()),
        }
    }

    fn at_transaction_mode(&self) -> bool {
        self.at_any(&["isolation", "read", "deferrable", "not"])
    }

    /// Parses one or more transaction modes. Commas between them are optional.
    pub(super) fn parse_transaction_modes(&mut self) -> PgResult<TransactionModes> {
        let mut modes = TransactionModes::default();
        loop {
            match self.expect_one_of(&["isolation", "read", "deferrable", "not"])? {
                "isolation" => {
                    self.expect("level")?;
                    modes.isolation = Some(self.parse_isolation_level()?);
                }
                "read" => modes.read_only = Some(self.expect_one_of(&["only", "write"])? == "only"),
                "deferrable" => modes.deferrable = Some(true),
                _ => {
                    self.expect("deferrable")?;
                    modes.deferrable = Some(false);
                }
            }
            if !self.eat_token(&Token::Comma) && !self.at_transaction_mode() {
                return Ok(modes);
            }
        }
    }

    fn parse_isolation_level(&mut self) -> PgResult<IsolationLevel> {
        Ok(match self.expect_one_of(&["read", "repeatable", "serializable"])? {
            "read" => match self.expect_one_of(&["uncommitted", "committed"])? {
                "committed" => IsolationLevel::ReadCommitted,
                _ => IsolationLevel::ReadUncommitted,
            },
            "repeatable" => {
                self.expect("read")?;
                IsolationLevel::RepeatableRead
            }
            _ => IsolationLevel::Serializable,
        })
    }
}
