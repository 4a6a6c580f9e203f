//! Functions that describe types and the structure of the catalogs, and the functions of the regression suite's
//! `regress` library.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_access::compression::{pglz_compress, pglz_decompress};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{ArrayValue, CallContext, Datum, Rows, types};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_column_size": column_size;
    "pg_column_compression": column_compression;
    "test_pglz_compress": |_, _, args| Ok(pglz_compress(args[0].as_bytes()?).map_or(Datum::Null, |bytes| Datum::Bytea(bytes.into())));
    "test_pglz_decompress": test_pglz_decompress;
    "binary_coercible": binary_coercible;
    "get_columns_length": aligned_columns_length;
    "overpaid": overpaid;
    "set_ttdummy"(&Session): |session, _, _, args| Ok(Datum::Int4((!session.routine_caller().routines.is_ttdummy_disabled.replace(args[0].as_int4()? == 0)).into()));
    // This function declares that the operator class has no options.
    "test_opclass_options_func": |_, _, _| Ok(Datum::Null);
    "reverse_name": |_, _, args| Ok(Datum::text(args[0].as_str()?.chars().rev().collect::<String>()));
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_get_catalog_foreign_keys": catalog_foreign_keys;
};

/// `pg_column_size`: returns the length of a fixed-length type, or otherwise the size of the value as Redoubt stores it
/// in a row.
fn column_size(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let len = env.catalog.require_type_info(context.arg_type(0)?)?.len;
    if len > 0 {
        return Ok(Datum::Int4(len.into()));
    }
    let mut stored = Vec::new();
    redoubt_access::value::encode(&args[0], &mut stored)?;
    Ok(Datum::Int4(stored.len() as i32))
}

fn binary_coercible(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    env.catalog.is_binary_coercible(args[0].as_oid()?, args[1].as_oid()?).map(Datum::Bool)
}

/// Returns the total length in bytes of columns of these types, each aligned as specified in `pg_type`.
fn aligned_columns_length(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Array(array) = &args[0] else { return Err(args[0].type_mismatch_error("array")) };
    let mut bytes = 0_usize;
    for element in &array.elems {
        let info = env.catalog.require_type_info(element.as_oid()?)?;
        let varies =
            |_| PgError::new(code::DATATYPE_MISMATCH, format!("type {} has no fixed length", info.name));
        let alignment = 1 << "csid".find(info.align).unwrap_or(0);
        bytes = bytes.next_multiple_of(alignment) + usize::try_from(info.len).map_err(varies)?;
    }
    Ok(Datum::Int4(bytes as i32))
}

/// The regression suite's `overpaid` function: returns whether a row's `salary` is 700 or more.
fn overpaid(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Record(record) = &args[0] else { return Err(args[0].type_mismatch_error("record")) };
    match env.catalog.composite_desc(record.type_oid)?.position("salary").and_then(|at| record.fields.get(at))
    {
        Some(Datum::Null) => Ok(Datum::Null),
        Some(salary) => Ok(Datum::Bool(salary.as_int4()? >= 700)),
        None => Err(PgError::new(code::UNDEFINED_COLUMN, "attribute \"salary\" does not exist")),
    }
}

/// Lists the foreign key relationships between the catalogs, as in PostgreSQL 15.
fn catalog_foreign_keys(_: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("fktable", types::REGCLASS),
        ("fkcols", types::TEXT_ARRAY),
        ("pktable", types::REGCLASS),
        ("pkcols", types::TEXT_ARRAY),
        ("is_array", types::BOOL),
        ("is_opt", types::BOOL),
    ]);
    let value = |(at, text): (usize, &str)| match desc.attrs[at].type_oid {
        types::REGCLASS => Datum::Oid(text.parse().expect("the file has OIDs")),
        types::BOOL => Datum::Bool(text == "t"),
        _ => Datum::Array(
            ArrayValue::from_elems(types::TEXT, text.split(',').map(Datum::text).collect()).into(),
        ),
    };
    let lines = include_str!("catalog_foreign_keys.tsv").lines().skip(1);
    Ok(rows_from_vec(
        lines.map(|line| make_row(&desc, line.split('\t').enumerate().map(value).collect())).collect(),
    ))
}

/// `pg_column_compression`. If the argument is a table column, the analyzer passes its table, TID and column name as
/// extra arguments.
fn column_compression(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [_, Datum::Oid(table), Datum::Tid(row), Datum::Text(column)] = args else { return Ok(Datum::Null) };
    let Some(at) = env.scope.relation(*table)?.desc.position(column) else { return Ok(Datum::Null) };
    env.scope
        .open(*table)?
        .heap
        .column_compression(redoubt_access::Tid::new(row.block, row.slot), at)
        .map(super::text_or_null)
}

fn test_pglz_decompress(_: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let bytes = pglz_decompress(args[0].as_bytes()?, args[1].as_int4()?.max(0) as usize, args[2].as_bool()?);
    bytes
        .map(|bytes| Datum::Bytea(bytes.into()))
        .ok_or_else(|| PgError::new(code::DATA_CORRUPTED, "pglz_decompress failed"))
}
