//! Exclusion constraints: no two live rows of a table may satisfy all of a constraint's operators.
//!
//! A row is inserted into the constraint's index before the search for conflicting rows. So of two rows inserted
//! concurrently, at least one is seen by the other's transaction, which then waits (PostgreSQL's
//! `check_exclusion_or_unique_constraint`).

use crate::context::ExecContext;
use crate::index_key::encode_key;
use redoubt_access::{
    BTreeScan, Direction, FetchBuf, GistCondition, GistSearch, GistTest, Heap, KeyRange, Liveness, Tid,
    TupleRef,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, TupleDesc, types};
use redoubt_plan::metadata::{IndexColumn, IndexForm, IndexInfo};
use redoubt_txn::Xid;

/// An existing row that conflicts with a new one.
pub struct ConflictingRow {
    /// The TID of the conflicting row's live version.
    pub tid: Tid,
    /// The conflicting row's values for the index's columns.
    pub values: Vec<Datum>,
    /// The in-progress transaction, if any, whose outcome decides whether the row is live.
    pub in_progress_xid: Option<Xid>,
}

/// Searches for a row, other than the one at `new_row_tid`, that conflicts with these values of the index's columns.
/// `read` extracts the same columns from a candidate row.
///
/// # Errors
/// Fails if reading rows fails or an operator raises an error.
pub fn find_conflicting_row(
    ctx: &ExecContext<'_>,
    index: &IndexInfo,
    heap: &Heap,
    values: &[Datum],
    new_row_tid: Tid,
    read: &mut dyn FnMut(TupleRef<'_>) -> PgResult<Vec<Datum>>,
) -> PgResult<Option<ConflictingRow>> {
    let keys = &values[..index.key_column_count];
    // An empty period overlaps nothing, so it would let duplicates in.
    if let Some((column, table)) = &index.period_column_and_table_names
        && let Some(Datum::Range(period) | Datum::Multirange(period)) = keys.last()
        && period.spans.is_empty()
    {
        let message =
            format!("empty WITHOUT OVERLAPS value found in column \"{column}\" in relation \"{table}\"");
        return Err(PgError::new(code::CHECK_VIOLATION, message));
    }
    // The operators are strict, so a row with a NULL key conflicts with nothing.
    if keys.iter().any(Datum::is_null) {
        return Ok(None);
    }
    let mut search = ConflictSearch::new(ctx, index, keys)?;
    let mut buf = FetchBuf::default();
    while let Some(root) = search.next_tid()? {
        ctx.check_for_interrupts()?;
        if root == new_row_tid {
            continue;
        }
        let (tid, in_progress_xid) = match heap.row_liveness(ctx.storage.txn, root)? {
            Liveness::Dead => continue,
            Liveness::Live(tid) => (tid, None),
            Liveness::InProgress(xid, tid) => (tid, Some(xid)),
        };
        // A row that has been removed in the meantime cannot conflict.
        if !heap.fetch_ignoring_visibility(tid, &mut buf)? {
            continue;
        }
        let found = read(buf.tuple())?;
        if rows_conflict(ctx, index, keys, &found)? {
            return Ok(Some(ConflictingRow { tid, values: found, in_progress_xid }));
        }
    }
    Ok(None)
}

/// An index search for the rows that may conflict with a new one.
pub enum ConflictSearch {
    /// A GiST search with the constraint's operators.
    Gist(Box<GistSearch>),
    /// An equality search in a B-tree or hash index. No other operator needs support there, since an exclusion operator
    /// must be its own commutator.
    BTreeEquality(Box<BTreeScan>),
}

impl ConflictSearch {
    /// Starts a search for a row with these key values, none of which may be NULL.
    pub fn new(ctx: &ExecContext<'_>, index: &IndexInfo, keys: &[Datum]) -> PgResult<ConflictSearch> {
        let IndexForm::Gist(columns) = &index.form else {
            let mut key = Vec::new();
            encode_key(index, ctx.env, keys.iter(), &mut key)?;
            let tree = ctx.storage.open_btree(index.file_number)?;
            return Ok(ConflictSearch::BTreeEquality(Box::new(BTreeScan::new(tree, KeyRange::prefix(&key)))));
        };
        let mut conditions = Vec::with_capacity(keys.len());
        for (column, (operator, value)) in index.exclusion_operators.iter().zip(keys).enumerate() {
            let Some(strategy) = operator.strategy else {
                conditions.push(GistCondition { column, test: GistTest::NotNull });
                continue;
            };
            let mut query = Vec::new();
            columns[column].encode_query(value, strategy, ctx.env, &mut query)?;
            let test = GistTest::Operator { strategy, query };
            conditions.push(GistCondition { column, test });
        }
        let tree = ctx.storage.open_gist(index.file_number)?;
        Ok(ConflictSearch::Gist(Box::new(GistSearch::new(tree, columns.clone(), conditions))))
    }

    /// Returns the root TID of the next candidate row's HOT chain.
    pub fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        match self {
            ConflictSearch::Gist(search) => search.next_tid(),
            ConflictSearch::BTreeEquality(scan) => Ok(scan.next(Direction::Forward)?.map(|entry| entry.tid)),
        }
    }
}

/// Whether all of the constraint's operators are true for the two rows.
pub fn rows_conflict(
    ctx: &ExecContext<'_>,
    index: &IndexInfo,
    new: &[Datum],
    old: &[Datum],
) -> PgResult<bool> {
    for (at, (operator, (new, old))) in index.exclusion_operators.iter().zip(new.iter().zip(old)).enumerate()
    {
        let arg_types = [operator.type_oid; 2];
        let collation = index.columns[at].collation;
        let (call, function_oid) = operator.function;
        let context = CallContext {
            collation,
            function_oid,
            ..CallContext::new(ctx.env).with_types(&arg_types, types::BOOL)
        };
        if !matches!(call(&context, &[new.clone(), old.clone()])?, Datum::Bool(true)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the type of the values that an index column is built from. The column's own type may be that of a hash code.
pub fn value_type(column: &IndexColumn, table: &TupleDesc) -> Oid {
    match &column.expr {
        Some(expr) => expr.ty().type_oid,
        None => table.attrs[column.attno as usize - 1].type_oid,
    }
}
