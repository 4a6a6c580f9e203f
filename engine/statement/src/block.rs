//! The transaction block state machine: the effect of BEGIN, COMMIT, SAVEPOINT and related commands in each state.
//!
//! These are PostgreSQL's rules (src/backend/access/transam/xact.c), without side effects. The input is a command, and
//! the output is an action on the transaction, an optional warning and the command tag.

use redoubt_error::{PgError, PgResult, Severity, code};
use std::cell::Cell;

/// The session's transaction block state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum BlockState {
    /// No transaction is in progress.
    #[default]
    Idle,
    /// An implicit transaction is in progress. It covers the statements of one query message, and ends with that
    /// message.
    Implicit,
    /// An explicit transaction block (BEGIN ... COMMIT) is in progress.
    InProgress,
    /// An explicit transaction block has had an error. Only ending the block or rolling back to a savepoint is allowed.
    Failed,
}

/// A transaction control statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlStatement<'a> {
    /// A BEGIN or START TRANSACTION statement.
    Begin {
        /// Whether the command was written as START TRANSACTION.
        is_start_transaction: bool,
    },
    /// A COMMIT or END statement.
    Commit {
        /// Whether AND CHAIN was specified.
        chain: bool,
    },
    /// A ROLLBACK or ABORT statement.
    Rollback {
        /// Whether AND CHAIN was specified.
        chain: bool,
    },
    /// A SAVEPOINT statement, with the savepoint's name.
    Savepoint(&'a str),
    /// A RELEASE SAVEPOINT statement, with the savepoint's name.
    Release(&'a str),
    /// A ROLLBACK TO SAVEPOINT statement, with the savepoint's name.
    RollbackTo(&'a str),
}

/// The action that the caller must perform on the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionAction {
    /// No action.
    Nothing,
    /// Start a transaction if none is running.
    Start,
    /// Commit the transaction. With AND CHAIN, start a new one with the same characteristics.
    Commit {
        /// Whether to start a new transaction (AND CHAIN).
        chain: bool,
    },
    /// Abort the transaction. With AND CHAIN, start a new one with the same characteristics.
    Abort {
        /// Whether to start a new transaction (AND CHAIN).
        chain: bool,
    },
    /// Start a subtransaction at this nesting level (1 is the outermost).
    StartSubtransaction(usize),
    /// Commit the subtransactions at this level and deeper.
    Release(usize),
    /// Abort the subtransactions at this level and deeper, then restart this level.
    RollbackTo(usize),
}

/// The result of a control statement.
#[derive(Debug)]
pub struct TransactionControlOutcome {
    /// The action to perform on the transaction.
    pub action: TransactionAction,
    /// A warning to send to the client.
    pub warning: Option<PgError>,
    /// The command tag.
    pub tag: &'static str,
}

/// A transaction block's state, and the names of its open savepoints.
#[derive(Debug, Default)]
pub struct TransactionBlock {
    state: BlockState,
    savepoints: Vec<String>,
    /// Whether the implicit transaction spans extended-protocol messages up to a Sync, rather than the statements of
    /// one query message.
    is_pipeline: bool,
    /// Whether the running statement cannot run in a transaction block (it called
    /// [`TransactionBlock::check_outside_block`]), and so must be committed on its own.
    needs_commit: Cell<bool>,
}

impl TransactionBlock {
    /// Returns the current block state.
    pub fn state(&self) -> BlockState {
        self.state
    }

    /// How many subtransactions are open.
    pub fn savepoint_depth(&self) -> usize {
        self.savepoints.len()
    }

    /// The status byte of ReadyForQuery.
    pub fn status_byte(&self) -> u8 {
        match self.state {
            BlockState::Idle | BlockState::Implicit => b'I',
            BlockState::InProgress => b'T',
            BlockState::Failed => b'E',
        }
    }

    /// Starts the implicit transaction of a statement outside a block. It ends with the query message.
    pub fn begin_implicit(&mut self) {
        if self.state == BlockState::Idle {
            self.state = BlockState::Implicit;
        }
        self.is_pipeline = false;
    }

    /// Starts the implicit transaction for an Execute message outside a transaction block. The transaction ends at the
    /// next Sync message.
    pub fn begin_pipeline(&mut self) {
        self.begin_implicit();
        self.is_pipeline = true;
    }

    /// Whether the client grouped statements into one transaction, with BEGIN or by sending them in one message.
    pub fn is_client_transaction(&self) -> bool {
        self.state != BlockState::Idle && !(self.state == BlockState::Implicit && self.is_pipeline)
    }

    /// Whether a statement such as DECLARE, which needs a transaction block, is inside one.
    pub fn is_inside_block(&self) -> bool {
        self.is_client_transaction()
            || self.state == BlockState::Implicit && redoubt_version::Behavior::PipelineIsBlock.is_enabled()
    }

    /// Returns whether, since the last call, a statement has run that cannot be part of a longer transaction and so
    /// must be committed at once. Clears that record.
    pub fn take_needs_commit(&self) -> bool {
        self.needs_commit.take()
    }

    /// Records the end of the implicit transaction.
    pub fn end_implicit(&mut self) {
        if self.state == BlockState::Implicit {
            self.state = BlockState::Idle;
        }
    }

    /// Records that a statement failed, and returns the previous state, which determines what to abort. Outside a block
    /// that is the whole transaction. Inside one it is the innermost subtransaction, or the transaction if there is
    /// none.
    pub fn record_failure(&mut self) -> BlockState {
        let before = self.state;
        self.state = match before {
            BlockState::Idle | BlockState::Implicit => BlockState::Idle,
            BlockState::InProgress | BlockState::Failed => BlockState::Failed,
        };
        before
    }

    /// Returns to the idle state after the whole transaction has ended, whatever the block's state was.
    pub fn reset(&mut self) {
        *self = TransactionBlock::default();
    }

    /// Fails if the block is in the aborted state.
    #[inline]
    pub fn check_not_failed(&self) -> PgResult<()> {
        if self.state != BlockState::Failed {
            return Ok(());
        }
        Err(PgError::new(
            code::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    /// Fails inside a transaction block. Called for statements that cannot run in one (`VACUUM`, `CREATE DATABASE`).
    pub fn check_outside_block(&self, statement: &str) -> PgResult<()> {
        if self.state == BlockState::Idle {
            self.needs_commit.set(true);
            return Ok(());
        }
        Err(PgError::new(
            code::ACTIVE_SQL_TRANSACTION,
            format!("{statement} cannot run inside a transaction block"),
        ))
    }

    /// Applies a transaction control statement to the state, and returns the resulting action.
    pub fn apply_control_statement(
        &mut self,
        control: ControlStatement<'_>,
    ) -> PgResult<TransactionControlOutcome> {
        match control {
            ControlStatement::Begin { is_start_transaction } => {
                self.begin(if is_start_transaction { "START TRANSACTION" } else { "BEGIN" })
            }
            ControlStatement::Commit { chain } => self.end_block(true, chain),
            ControlStatement::Rollback { chain } => self.end_block(false, chain),
            ControlStatement::Savepoint(name) => {
                self.check_not_failed()?;
                self.require_block("SAVEPOINT")?;
                self.savepoints.push(name.to_string());
                Ok(outcome_without_warning(
                    TransactionAction::StartSubtransaction(self.savepoints.len()),
                    "SAVEPOINT",
                ))
            }
            ControlStatement::Release(name) => {
                self.check_not_failed()?;
                self.require_block("RELEASE SAVEPOINT")?;
                let index = self.find_savepoint(name)?;
                self.savepoints.truncate(index);
                Ok(outcome_without_warning(TransactionAction::Release(index + 1), "RELEASE"))
            }
            ControlStatement::RollbackTo(name) => {
                self.require_block("ROLLBACK TO SAVEPOINT")?;
                let index = self.find_savepoint(name)?;
                self.savepoints.truncate(index + 1);
                self.state = BlockState::InProgress;
                Ok(outcome_without_warning(TransactionAction::RollbackTo(index + 1), "ROLLBACK"))
            }
        }
    }

    fn begin(&mut self, tag: &'static str) -> PgResult<TransactionControlOutcome> {
        self.check_not_failed()?;
        if self.state == BlockState::InProgress {
            let warning = warning(code::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
            return Ok(TransactionControlOutcome {
                action: TransactionAction::Nothing,
                warning: Some(warning),
                tag,
            });
        }
        self.state = BlockState::InProgress;
        Ok(outcome_without_warning(TransactionAction::Start, tag))
    }

    fn end_block(&mut self, commit: bool, chain: bool) -> PgResult<TransactionControlOutcome> {
        let tag = if commit { "COMMIT" } else { "ROLLBACK" };
        let in_block = matches!(self.state, BlockState::InProgress | BlockState::Failed);
        if chain && !in_block {
            return Err(PgError::new(
                code::NO_ACTIVE_SQL_TRANSACTION,
                format!("{tag} AND CHAIN can only be used in transaction blocks"),
            ));
        }
        let commits = commit && self.state != BlockState::Failed;
        // This applies outside a block too, since a pipeline's earlier statements may have started a transaction.
        let action =
            if commits { TransactionAction::Commit { chain } } else { TransactionAction::Abort { chain } };
        self.savepoints.clear();
        self.state = if chain { BlockState::InProgress } else { BlockState::Idle };
        let warning = (!in_block)
            .then(|| warning(code::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress"));
        let tag = if commit && commits { "COMMIT" } else { "ROLLBACK" };
        Ok(TransactionControlOutcome { action, warning, tag })
    }

    fn require_block(&self, statement: &str) -> PgResult<()> {
        match self.state {
            BlockState::InProgress | BlockState::Failed => Ok(()),
            BlockState::Idle | BlockState::Implicit => Err(PgError::new(
                code::NO_ACTIVE_SQL_TRANSACTION,
                format!("{statement} can only be used in transaction blocks"),
            )),
        }
    }

    /// Returns the index of the innermost savepoint with this name.
    fn find_savepoint(&self, name: &str) -> PgResult<usize> {
        self.savepoints.iter().rposition(|savepoint| savepoint == name).ok_or_else(|| {
            PgError::new(code::S_E_INVALID_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }
}

fn outcome_without_warning(action: TransactionAction, tag: &'static str) -> TransactionControlOutcome {
    TransactionControlOutcome { action, warning: None, tag }
}

fn warning(code: redoubt_error::SqlState, message: &str) -> PgError {
    PgError::report(Severity::Warning, code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs commands and describes, for each, its tag, action, warning or error, and the resulting state.
    fn run_commands(commands: &[&str]) -> Vec<String> {
        let mut block = TransactionBlock::default();
        let mut lines = Vec::new();
        for command in commands {
            let (verb, name) = command.split_once(' ').unwrap_or((command, ""));
            let control = match verb {
                "begin" => ControlStatement::Begin { is_start_transaction: false },
                "commit" => ControlStatement::Commit { chain: name == "chain" },
                "rollback" => ControlStatement::Rollback { chain: name == "chain" },
                "savepoint" => ControlStatement::Savepoint(name),
                "release" => ControlStatement::Release(name),
                "to" => ControlStatement::RollbackTo(name),
                "implicit" => {
                    block.begin_implicit();
                    continue;
                }
                _ => {
                    block.record_failure();
                    continue;
                }
            };
            let line = match block.apply_control_statement(control) {
                Ok(TransactionControlOutcome { action, warning, tag }) => {
                    let warning = warning.map(|w| format!(" ({})", w.message())).unwrap_or_default();
                    format!("{tag} {action:?}{warning} {}", block.status_byte() as char)
                }
                Err(error) => format!("{} {}", error.code(), error.message()),
            };
            lines.push(line);
        }
        lines
    }

    fn check_commands(commands: &[&str], expect: &[&str]) {
        assert_eq!(run_commands(commands), expect, "{commands:?}");
    }

    /// The expected tags, warnings and errors are those of PostgreSQL 15.18.
    #[test]
    fn transaction_blocks_match_postgresql() {
        check_commands(
            &["begin", "begin", "commit", "commit"],
            &[
                "BEGIN Start T",
                "BEGIN Nothing (there is already a transaction in progress) T",
                "COMMIT Commit { chain: false } I",
                "COMMIT Commit { chain: false } (there is no transaction in progress) I",
            ],
        );
        check_commands(
            &["begin", "error", "begin", "commit"],
            &[
                "BEGIN Start T",
                "25P02 current transaction is aborted, commands ignored until end of transaction block",
                "ROLLBACK Abort { chain: false } I",
            ],
        );
        check_commands(
            &["rollback"],
            &["ROLLBACK Abort { chain: false } (there is no transaction in progress) I"],
        );
        check_commands(&["commit chain"], &["25P01 COMMIT AND CHAIN can only be used in transaction blocks"]);
        check_commands(
            &["begin", "commit chain", "error", "rollback chain"],
            &["BEGIN Start T", "COMMIT Commit { chain: true } T", "ROLLBACK Abort { chain: true } T"],
        );
        check_commands(&["implicit", "begin"], &["BEGIN Start T"]);
        check_commands(
            &["implicit", "commit"],
            &["COMMIT Commit { chain: false } (there is no transaction in progress) I"],
        );
        check_commands(
            &["implicit", "rollback"],
            &["ROLLBACK Abort { chain: false } (there is no transaction in progress) I"],
        );
    }

    #[test]
    fn savepoints() {
        check_commands(&["savepoint a"], &["25P01 SAVEPOINT can only be used in transaction blocks"]);
        check_commands(
            &["implicit", "savepoint a"],
            &["25P01 SAVEPOINT can only be used in transaction blocks"],
        );
        check_commands(&["release a"], &["25P01 RELEASE SAVEPOINT can only be used in transaction blocks"]);
        check_commands(
            &["begin", "savepoint a", "savepoint b", "savepoint a", "to b", "release a", "to b", "release x"],
            &[
                "BEGIN Start T",
                "SAVEPOINT StartSubtransaction(1) T",
                "SAVEPOINT StartSubtransaction(2) T",
                "SAVEPOINT StartSubtransaction(3) T",
                "ROLLBACK RollbackTo(2) T",
                "RELEASE Release(1) T",
                "3B001 savepoint \"b\" does not exist",
                "3B001 savepoint \"x\" does not exist",
            ],
        );
        check_commands(
            &["begin", "savepoint a", "error", "savepoint b", "release a", "to a", "commit"],
            &[
                "BEGIN Start T",
                "SAVEPOINT StartSubtransaction(1) T",
                "25P02 current transaction is aborted, commands ignored until end of transaction block",
                "25P02 current transaction is aborted, commands ignored until end of transaction block",
                "ROLLBACK RollbackTo(1) T",
                "COMMIT Commit { chain: false } I",
            ],
        );
    }
}
