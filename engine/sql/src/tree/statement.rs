//! A whole statement.

use super::*;
use redoubt_error::PgError;
use std::ops::Range;

/// One statement of a query string.
#[derive(Clone, Debug)]
pub struct Statement {
    /// Byte range of the statement in the query string, without the semicolon.
    pub text_range: Range<usize>,
    /// The statement's parse tree.
    pub kind: StatementKind,
    /// Notices raised while lexing the statement, such as "identifier ... will be truncated".
    pub notices: Vec<PgError>,
}

/// The kinds of statement.
#[derive(Clone, Debug)]
pub enum StatementKind {
    /// SELECT, VALUES or TABLE, optionally with WITH. `SELECT INTO` is [`UtilityStatement::CreateTableAs`].
    Query(Box<Query>),
    /// An INSERT statement.
    Insert(Box<Insert>),
    /// An UPDATE statement.
    Update(Box<Update>),
    /// A DELETE statement.
    Delete(Box<Delete>),
    /// A MERGE statement.
    Merge(Box<Merge>),
    /// A utility statement: any statement that is not planned.
    Utility(Box<UtilityStatement>),
}

impl StatementKind {
    /// The statement as a [`DmlStatement`], or `None` for a utility statement.
    pub fn as_dml(&self) -> Option<DmlStatement> {
        Some(match self {
            StatementKind::Query(q) => DmlStatement::Select(q.clone()),
            StatementKind::Insert(i) => DmlStatement::Insert(i.clone()),
            StatementKind::Update(u) => DmlStatement::Update(u.clone()),
            StatementKind::Delete(d) => DmlStatement::Delete(d.clone()),
            StatementKind::Merge(m) => DmlStatement::Merge(m.clone()),
            StatementKind::Utility(_) => return None,
        })
    }
}

impl From<DmlStatement> for StatementKind {
    fn from(dml: DmlStatement) -> Self {
        match dml {
            DmlStatement::Select(q) => StatementKind::Query(q),
            DmlStatement::Insert(i) => StatementKind::Insert(i),
            DmlStatement::Update(u) => StatementKind::Update(u),
            DmlStatement::Delete(d) => StatementKind::Delete(d),
            DmlStatement::Merge(m) => StatementKind::Merge(m),
            DmlStatement::Stored(_) => unreachable!("a query string has no stored statements"),
        }
    }
}
