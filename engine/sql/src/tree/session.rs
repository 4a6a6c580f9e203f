//! Transactions and settings.
#![allow(missing_docs)] // Fields bear the grammar's own names; types and variants are documented.

use super::expr::*;

/// A transaction control statement, such as BEGIN or COMMIT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStatement {
    /// A BEGIN statement.
    Begin(TransactionModes),
    /// A START TRANSACTION statement.
    Start(TransactionModes),
    /// A COMMIT or END statement, optionally with AND CHAIN.
    Commit {
        chain: bool,
    },
    /// A ROLLBACK or ABORT statement, optionally with AND CHAIN.
    Rollback {
        chain: bool,
    },
    Savepoint(Ident),
    Release(Ident),
    RollbackTo(Ident),
    /// A PREPARE TRANSACTION statement, with the transaction's global identifier.
    PrepareTransaction(String),
    CommitPrepared(String),
    RollbackPrepared(String),
}

/// The modes requested for a transaction: ISOLATION LEVEL, READ ONLY and DEFERRABLE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionModes {
    pub isolation: Option<IsolationLevel>,
    pub read_only: Option<bool>,
    pub deferrable: Option<bool>,
}

/// A transaction isolation level. READ UNCOMMITTED behaves as READ COMMITTED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl IsolationLevel {
    /// The level's name as shown by the `transaction_isolation` setting.
    pub fn as_str(self) -> &'static str {
        match self {
            IsolationLevel::ReadUncommitted => "read uncommitted",
            IsolationLevel::ReadCommitted => "read committed",
            IsolationLevel::RepeatableRead => "repeatable read",
            IsolationLevel::Serializable => "serializable",
        }
    }
}

/// A SET or RESET statement.
#[derive(Clone, Debug)]
pub struct SetStatement {
    /// Whether this is SET LOCAL, which lasts only until the end of the transaction.
    pub local: bool,
    pub action: SetAction,
}

/// The action of a SET or RESET statement.
#[derive(Clone, Debug)]
pub enum SetAction {
    /// A `SET name = values` statement. Special forms such as SET TIME ZONE, NAMES and ROLE are represented with the
    /// name of the setting that they change.
    Value {
        name: String,
        values: Vec<SetValue>,
    },
    /// A `SET name TO DEFAULT` statement.
    Default {
        name: String,
    },
    /// The `SET name FROM CURRENT` clause of CREATE FUNCTION.
    FromCurrent {
        name: String,
    },
    /// A `RESET name` statement.
    Reset {
        name: String,
    },
    ResetAll,
    /// A SET TRANSACTION statement.
    Transaction(TransactionModes),
    /// A SET SESSION CHARACTERISTICS AS TRANSACTION statement.
    SessionCharacteristics(TransactionModes),
    /// A SET TRANSACTION SNAPSHOT statement, with the snapshot's ID.
    TransactionSnapshot(String),
}

/// One value of SET.
#[derive(Clone, Debug)]
pub enum SetValue {
    /// A string or a bare word.
    String(String),
    Integer(i32),
    /// A number that is not a 32-bit integer, as written.
    Number(String),
    /// The value of `SET TIME ZONE INTERVAL '...'`: the interval type with its modifier, and the string.
    Interval {
        type_name: TypeName,
        text: String,
    },
}

impl SetValue {
    /// The value as text.
    pub fn text(&self) -> String {
        match self {
            SetValue::String(s) | SetValue::Number(s) => s.clone(),
            SetValue::Integer(i) => i.to_string(),
            SetValue::Interval { text, .. } => text.clone(),
        }
    }
}
