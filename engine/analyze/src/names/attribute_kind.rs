//! Classification of the attribute number of a [`Var`].

use crate::query::{Position, Var};

/// The kind of value that an attribute number refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeKind {
    /// The column with this 0-based index.
    Column(usize),
    /// A whole-row reference: all columns as one composite value.
    WholeRow,
    /// A system column, produced by a table scan.
    System,
    /// A pseudo-column that is true in every row of its relation, and NULL where an outer join has no matching row. It
    /// is not stored in any table. Only an `Expr::Placeholder` (a subquery's computed column below an outer join) reads
    /// it.
    RowPresence,
}

const ROW_PRESENCE_ATTNO: i16 = i16::MIN / 2;

impl AttributeKind {
    /// The kind of an attribute number.
    #[inline]
    pub fn from_attno(attno: i16) -> AttributeKind {
        match attno {
            1.. => AttributeKind::Column(attno as usize - 1),
            0 => AttributeKind::WholeRow,
            ROW_PRESENCE_ATTNO => AttributeKind::RowPresence,
            _ => AttributeKind::System,
        }
    }
}

impl Var {
    /// Builds a reference to the [pseudo-column](AttributeKind::RowPresence) that is true if range-table entry `rt` has
    /// a row, and NULL where an outer join found no match.
    pub fn row_presence(rt: usize) -> Var {
        let (type_oid, position) = (redoubt_functions::types::BOOL, Position::default());
        Var { rt, attno: ROW_PRESENCE_ATTNO, type_oid, typmod: -1, collation: 0, levels_up: 0, position }
    }

    /// The kind of attribute that this variable refers to.
    #[inline]
    pub fn kind(&self) -> AttributeKind {
        AttributeKind::from_attno(self.attno)
    }
}
