//! Looks up a foreign key's value in the referenced table.

use super::AfterEventProcessor;
use super::actions::{column_types, referenced_types};
use crate::context::OpenTable;
use crate::index_key::{encode_column, encode_key, key_type};
use redoubt_access::{BTreeScan, Direction, FetchBuf, KeyRange, Tid, TmResult, deform};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, io, types};
use redoubt_plan::metadata::ForeignKey;
use redoubt_txn::{Isolation, LockWait, RowLockMode};

/// The initial capacity of a key buffer, enough for most keys.
const INITIAL_KEY_CAPACITY: usize = 64;

impl AfterEventProcessor<'_> {
    /// Checks that the referenced table contains the key of the referencing row at `tid`. Does nothing if that row
    /// version is no longer visible.
    pub(super) fn check_referencing_row(
        &mut self,
        key: &ForeignKey,
        tid: Tid,
        values: &[Datum],
    ) -> PgResult<()> {
        let has_null = values.iter().any(Datum::is_null);
        if !has_null && self.find_referenced_row(key, values)? {
            return Ok(());
        }
        let heap = self.ctx.storage.session_interface.open(key.table)?.heap;
        if !heap.fetch(tid, &self.ctx.storage.txn.statement_snapshot()?, &mut FetchBuf::default())? {
            return Ok(());
        }
        if has_null {
            return Err(foreign_key_violation(key)
                .detail("MATCH FULL does not allow mixing of null and nonnull key values."));
        }
        let text = self.key_text(key.table, &key.referencing_relation.desc, &key.columns, values)?;
        Err(foreign_key_violation(key)
            .detail(format!("Key {text}is not present in table \"{}\".", key.referenced_name)))
    }

    /// Whether the referenced table has a row with these values, which have the referencing columns' types. Locks that
    /// row FOR KEY SHARE.
    fn find_referenced_row(&mut self, key: &ForeignKey, values: &[Datum]) -> PgResult<bool> {
        match &key.condition_by_referencing_key {
            Some(condition) => self.find_and_lock_referenced_row(
                key,
                condition,
                &column_types(&key.referencing_relation.desc, &key.columns),
                values,
            ),
            None => self.find_in_index(key, values),
        }
    }

    /// Whether another row of the referenced table now has the key that was removed.
    pub(super) fn key_still_exists(&mut self, key: &ForeignKey, old: &[Datum]) -> PgResult<bool> {
        match &key.lookup_sql_by_referenced_key {
            Some(condition) => self.find_and_lock_referenced_row(key, condition, &referenced_types(key), old),
            None => self.find_in_index(key, old),
        }
    }

    fn find_in_index(&mut self, key: &ForeignKey, values: &[Datum]) -> PgResult<bool> {
        let Some(search) = self.build_search_key(key, values)? else { return Ok(false) };
        let storage = self.ctx.storage;
        let table = storage.session_interface.open(key.referenced_table)?;
        let snapshot = self.ctx.storage.txn.statement_snapshot()?;
        let tree = storage.open_btree(key.index.file_number)?;
        let range = KeyRange::prefix(&search);
        storage.index_predicate_locker(key.referenced_table, &key.index)?.lock_range(&range);
        let mut scan = BTreeScan::new(tree, range);
        let mut buf = FetchBuf::default();
        while let Some(entry) = scan.next(Direction::Forward)? {
            let Some(tid) = table.heap.fetch_from_index(entry.tid, &snapshot, &mut buf)? else {
                scan.report_invisible_row(&table.heap)?;
                continue;
            };
            // An index entry remains after its row's key has changed.
            if !self.row_has_key(key, &buf, &search)? {
                continue;
            }
            if self.lock_referenced_row(key, &table, tid, &search)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Locks the referenced row. Returns false if it has been deleted or its key has changed.
    fn lock_referenced_row(
        &self,
        key: &ForeignKey,
        table: &OpenTable,
        tid: Tid,
        search: &[u8],
    ) -> PgResult<bool> {
        let txn = self.ctx.storage.txn;
        let mut buf = FetchBuf::default();
        let mode = RowLockMode::KeyShare;
        if txn.isolation() == Isolation::ReadCommitted {
            let locked = table.heap.lock_latest_version(txn, tid, mode, LockWait::Block, &mut buf)?;
            return match locked.result {
                TmResult::Ok if locked.is_later_version => self.row_has_key(key, &buf, search),
                TmResult::Ok => Ok(true),
                _ => Ok(false),
            };
        }
        match table.heap.lock_tuple(txn, tid, mode, LockWait::Block, &mut buf)? {
            TmResult::Ok => Ok(true),
            TmResult::Updated { .. } | TmResult::Deleted { .. } => Err(concurrent_update_error()),
            _ => Ok(false),
        }
    }

    /// Returns the index key for these values, or `None` if no value of the referenced column's type can be equal.
    pub(super) fn build_search_key(&self, key: &ForeignKey, values: &[Datum]) -> PgResult<Option<Vec<u8>>> {
        let mut search = Vec::with_capacity(INITIAL_KEY_CAPACITY);
        for column in &key.index.columns[..key.index.key_column_count] {
            let at = key.referenced_columns.iter().position(|attno| *attno == column.attno);
            let at = at.ok_or_else(|| PgError::internal("a foreign key's index has other columns"))?;
            let Some(value) = convert_integer_width(key_type(column), &values[at]) else { return Ok(None) };
            let value = redoubt_functions::collation::normalize_nested_domains(self.ctx.env, &value)?;
            encode_column(column, &value, &mut search)?;
        }
        Ok(Some(search))
    }

    /// Whether a referenced row has the key being searched for.
    fn row_has_key(&self, key: &ForeignKey, buf: &FetchBuf, search: &[u8]) -> PgResult<bool> {
        let desc = &key.referenced_definition.desc;
        let needed = key.index.columns.iter().map(|column| column.attno as usize).max().unwrap_or(0);
        let mut row = Vec::with_capacity(needed);
        deform(buf.tuple(), desc, needed, &mut row)?;
        let mut own = Vec::with_capacity(search.len());
        let values = key.index.columns.iter().map(|column| &row[column.attno as usize - 1]);
        encode_key(&key.index, self.ctx.env, values, &mut own)?;
        Ok(own == search)
    }

    /// Formats a key as `(a, b)=(1, 2) `. Returns an empty string if the user may not read these columns.
    pub(super) fn key_text(
        &self,
        table: Oid,
        desc: &TupleDesc,
        columns: &[i16],
        values: &[Datum],
    ) -> PgResult<String> {
        if !self.ctx.storage.session_interface.may_read(table, columns)? {
            return Ok(String::new());
        }
        let attrs = || columns.iter().map(|attno| &desc.attrs[*attno as usize - 1]);
        let names: Vec<&str> = attrs().map(|attr| &*attr.name).collect();
        let shown = |(attr, value): (&Attribute, &Datum)| match value {
            Datum::Null => "null".to_owned(),
            value => io::output_string(value, attr.type_oid, self.ctx.env).unwrap_or_else(|_| "?".to_owned()),
        };
        let texts: Vec<String> = attrs().zip(values).map(shown).collect();
        Ok(format!("({})=({}) ", names.join(", "), texts.join(", ")))
    }
}

/// Converts an integer to this integer type, or returns `None` if it is out of range. Other values are returned
/// unchanged.
fn convert_integer_width(type_oid: Oid, value: &Datum) -> Option<Datum> {
    let number = match *value {
        Datum::Int2(number) => i64::from(number),
        Datum::Int4(number) => i64::from(number),
        Datum::Int8(number) => number,
        _ => return Some(value.clone()),
    };
    match type_oid {
        types::INT2 => number.try_into().ok().map(Datum::Int2),
        types::INT4 => number.try_into().ok().map(Datum::Int4),
        types::INT8 => Some(Datum::Int8(number)),
        _ => Some(value.clone()),
    }
}

fn foreign_key_violation(key: &ForeignKey) -> PgError {
    let message = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
        key.table_name, key.name
    );
    PgError::new(code::FOREIGN_KEY_VIOLATION, message)
        .table(&*key.table_schema, &*key.table_name)
        .constraint(&*key.name)
}

fn concurrent_update_error() -> PgError {
    PgError::new(code::T_R_SERIALIZATION_FAILURE, "could not serialize access due to concurrent update")
}
