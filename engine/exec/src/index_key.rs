//! Encodes values as the memory-comparable keys that `redoubt_access`'s B-trees use, and decodes them. A hash index
//! stores hash codes instead, which cannot be decoded.

use redoubt_access::compression::pglz_compress;
use redoubt_access::value::{self, ValueReader};
use redoubt_access::{IndexEntry, LongKey, MAX_ENTRY_BYTES, VectorIndex, build_gist_key, encode_gin_keys};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation::{ValueOrder, normalize_nested_domains};
use redoubt_functions::{CallContext, Datum, Env, Oid, key, types};
use redoubt_plan::Slot;
use redoubt_plan::metadata::{IndexColumn, IndexForm, IndexInfo, SupportFunction};

/// Returns the type used to encode a column's values: that of the operator class, unless it is polymorphic.
pub(crate) fn key_type(column: &IndexColumn) -> Oid {
    match column.opclass_input_type {
        0
        | types::ANYARRAY
        | types::ANYENUM
        | types::ANYRANGE
        | types::ANYMULTIRANGE
        | types::RECORD
        | types::ANYELEMENT => column.type_oid,
        class_type => class_type,
    }
}

/// Returns the ordering of a column's values.
pub(crate) fn key_order(column: &IndexColumn) -> ValueOrder {
    ValueOrder { type_oid: key_type(column), collator: column.collator }
}

/// Appends one column's value to a key.
#[inline]
pub(crate) fn encode_column(column: &IndexColumn, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
    let order = key_order(column);
    key::encode(order.type_oid, &order.to_sort_key_form(value), column.descending, column.nulls_first, out)
}

/// Encodes a row's key columns into `out`, replacing its contents. Returns whether any of them is NULL, or `None` if
/// the index has no entry for such a row. For a GIN index, `out` gets all of the row's keys, concatenated.
///
/// # Errors
/// `42883` if a column's type has no ordering, or part of a value has no hash function.
pub fn encode_key<'v>(
    index: &IndexInfo,
    env: &dyn Env,
    values: impl Iterator<Item = &'v Datum>,
    out: &mut Vec<u8>,
) -> PgResult<Option<bool>> {
    out.clear();
    let mut has_null = false;
    match &index.form {
        IndexForm::Gist(classes) => return build_gist_key(classes, values, out).map(|()| Some(false)),
        IndexForm::Gin(classes) => return encode_gin_keys(classes, values, out).map(|()| Some(false)),
        IndexForm::Bloom(layout) => {
            return crate::bloom::encode_key(index, layout, env, values, out).map(|()| Some(false));
        }
        IndexForm::Btree | IndexForm::Hash(_) | IndexForm::Brin(_) | IndexForm::Vector { .. } => {}
    }
    for (at, (column, value)) in index.columns[..index.key_column_count].iter().zip(values).enumerate() {
        has_null |= value.is_null();
        match &index.form {
            IndexForm::Btree => encode_column(column, &*normalize_nested_domains(env, value)?, out)?,
            // A hash index supports only equality, which NULL never satisfies.
            IndexForm::Hash(_) if value.is_null() => return Ok(None),
            IndexForm::Hash(functions) => {
                let code = hash_code(functions, column, (key_type(column), value), env)?;
                out.extend_from_slice(&code.to_be_bytes());
            }
            IndexForm::Brin(layout) if value.is_null() => layout.summarize_value(at, None, out),
            IndexForm::Brin(layout) => {
                crate::brin_key::summarize_brin_value(layout, (at, column), value, out)?
            }
            IndexForm::Vector { class, .. } => {
                return Ok(VectorIndex::encode_key(class, value, out)?.then_some(false));
            }
            _ => unreachable!("its key is made at once"),
        }
    }
    Ok(Some(has_null))
}

/// Hashes a non-NULL value with its type's function in the operator family, so that equal values of different types get
/// the same code.
///
/// # Errors
/// `42883` if part of the value has no hash function.
pub(crate) fn hash_code(
    functions: &[(Oid, SupportFunction)],
    column: &IndexColumn,
    (type_oid, value): (Oid, &Datum),
    env: &dyn Env,
) -> PgResult<u32> {
    let of = |wanted: Oid| functions.iter().find(|(oid, _)| *oid == wanted);
    // Fall back to the class's own type for types that it accepts unconverted (varchar as text, any array, any enum).
    let function = of(type_oid).or_else(|| of(column.opclass_input_type));
    let (_, (function, proc_oid)) =
        function.ok_or_else(|| PgError::internal(format!("missing support function for type {type_oid}")))?;
    let types = [type_oid];
    let context = CallContext {
        collation: column.collation,
        function_oid: *proc_oid,
        ..CallContext::new(env).with_types(&types, types::INT4)
    };
    match function(&context, std::slice::from_ref(value))? {
        Datum::Int4(code) => Ok(code as u32),
        other => Err(other.type_mismatch_error("a hash code")),
    }
}

/// Returns the number of leading index columns that can be decoded from the key. The other columns' values are stored
/// in the payload.
pub(crate) fn decodable_key_column_count(index: &IndexInfo) -> usize {
    let keys = &index.columns[..if index.is_ordered() { index.key_column_count } else { 0 }];
    // An operator class for another type encodes keys as that type, as with `text_ops` on `varchar`.
    let reversible = |column: &IndexColumn| {
        key::is_decodable_from_key(key_type(column))
            && (key::is_decodable_from_key(column.type_oid) || column.type_oid == 0)
            && column.collator.is_none_or(|collator| collator.deterministic)
    };
    keys.iter().position(|column| !reversible(column)).unwrap_or(keys.len())
}

/// Encodes an entry's payload into `out`, replacing its contents: the columns that cannot be decoded from the key,
/// including INCLUDE columns. The payload is left empty if it is too long; such rows are read from the table.
///
/// # Errors
/// `54000` for a key that PostgreSQL could not store, and any error from encoding the values.
pub fn encode_payload<'v>(
    index: &IndexInfo,
    values: impl Iterator<Item = &'v Datum>,
    key: &[u8],
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.clear();
    if index.is_ordered() && LongKey::new(key).is_some() {
        return check_compressed_size(index, values);
    }
    for (_, value) in
        values.enumerate().skip(decodable_key_column_count(index)).filter(|(at, _)| index.can_return(*at))
    {
        value::encode(value, out)?;
    }
    if key.len() + out.len()
        > if index.is_ordered() {
            MAX_KEY_AND_PAYLOAD_BYTES
        } else {
            redoubt_access::MAX_GIST_ENTRY_BYTES - 16
        }
    {
        out.clear();
    }
    Ok(())
}

/// Rejects keys that PostgreSQL would certainly reject as too large, so that dumps can be restored in PostgreSQL.
/// Redoubt's own B-tree accepts keys of any length.
#[cold]
fn check_compressed_size<'v>(index: &IndexInfo, values: impl Iterator<Item = &'v Datum>) -> PgResult<()> {
    const PG_INDEX_ROW_HEADER_BYTES: usize = 8;
    const PG_MAX_INDEX_ROW_BYTES: usize = 8191;
    let (mut bytes, mut stored) = (PG_INDEX_ROW_HEADER_BYTES, Vec::new());
    for value in values.take(index.key_column_count) {
        stored.clear();
        value::encode(value, &mut stored)?;
        let packed = pglz_compress(&stored).map_or(stored.len(), |packed| packed.len().min(stored.len()));
        bytes += match value {
            Datum::Text(_) | Datum::Bytea(_) if packed == stored.len() => packed + usize::from(packed > 128),
            // PostgreSQL's compressor searches longer for matches, and it lays out other types differently.
            _ => packed / 2,
        };
    }
    let error = |message| PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message);
    match bytes.next_multiple_of(8) {
        ..=MAX_ENTRY_BYTES => Ok(()),
        bytes if bytes > PG_MAX_INDEX_ROW_BYTES => {
            Err(error(format!("index row requires {bytes} bytes, maximum size is {PG_MAX_INDEX_ROW_BYTES}")))
        }
        bytes => Err(error(format!(
            "index row size {bytes} exceeds btree version 4 maximum {MAX_ENTRY_BYTES} for index \"{}\"",
            index.name
        ))
        .hint(
            "Values larger than 1/3 of a buffer page cannot be indexed.\n\
             Consider a function index of an MD5 hash of the value, or use full text indexing.",
        )),
    }
}

/// The maximum size of key plus payload that fits in an index entry, together with the TID.
const MAX_KEY_AND_PAYLOAD_BYTES: usize = MAX_ENTRY_BYTES - 16;

/// Decodes an index entry's leading columns into their slots (positions in the executor's array of values). Columns
/// without a slot are skipped. The first `decodable_key_columns` come from the key and the rest from the payload.
/// Returns false if the entry lacks some of the values.
///
/// # Errors
/// `XX002` or `XX001` for a corrupt entry.
#[inline]
pub(crate) fn decode_entry(
    index: &IndexInfo,
    decodable_key_columns: usize,
    entry: &IndexEntry<'_>,
    slots: &[Option<Slot>],
    frame: &mut [Datum],
) -> PgResult<bool> {
    let mut key = entry.key;
    for (column, slot) in index.columns[..decodable_key_columns].iter().zip(slots) {
        let value = key_order(column).decode_key(column.descending, &mut key)?;
        if let Some(slot) = slot {
            frame[slot.index()].set(value);
        }
    }
    if slots.len() > decodable_key_columns {
        let mut stored = ValueReader::new(entry.payload);
        // A GiST entry written before its operator class stored values has fewer of them, which can be detected only at
        // its end.
        let end = if index.is_ordered() { slots.len() } else { index.columns.len() };
        for at in (decodable_key_columns..end).filter(|at| index.can_return(*at)) {
            match slots.get(at) {
                _ if stored.is_empty() => return Ok(false),
                Some(Some(slot)) => stored.read_into(&mut frame[slot.index()])?,
                _ => stored.skip()?,
            }
        }
    }
    Ok(true)
}
