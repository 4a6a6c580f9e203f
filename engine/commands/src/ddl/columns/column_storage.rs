//! The STORAGE and COMPRESSION settings of columns. A change applies only to values stored afterwards.

use super::alter_column::column_number;
use redoubt_catalog::ddl::Ddl;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::Ident;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// Converts a storage mode's name to its `pg_attribute.attstorage` code.
pub(crate) fn storage_code(scope: &StatementScope<'_>, type_oid: Oid, mode: &Ident) -> PgResult<char> {
    let letter = match &*mode.name.to_ascii_lowercase() {
        "plain" => return Ok('p'),
        "default" if Behavior::ColumnStorageClause.is_enabled() => {
            return Ok(scope.catalog().require_type(type_oid)?.typstorage);
        }
        "external" => 'e',
        "extended" => 'x',
        "main" => 'm',
        _ => {
            let message = format!("invalid storage type \"{}\"", mode.name);
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
    };
    check_toastable(scope, type_oid, "can only have storage PLAIN").map(|()| letter)
}

pub(crate) fn set_storage(tx: Transaction<'_>, table: Oid, column: &Ident, mode: &Ident) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (ddl, relation) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    let attnum = column_number(&relation, column)?;
    let letter = storage_code(&scope, relation.attributes[attnum as usize - 1].atttypid, mode)?;
    for index in scope.catalog().relation_indexes(&relation)? {
        if let Some(at) = index.columns.iter().position(|key| key.attnum == attnum) {
            ddl.change_column(index.oid, at as i16 + 1, |row| row.attstorage = letter)?;
        }
    }
    ddl.change_column(table, attnum, |row| row.attstorage = letter)?;
    crate::ddl::tables::toast::sync_toast_table(tx, table, &[], false)
}

pub(crate) fn set_compression(
    tx: Transaction<'_>,
    table: Oid,
    column: &Ident,
    method: &Ident,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let attnum = column_number(&relation, column)?;
    let letter = compression_code(&scope, relation.attributes[attnum as usize - 1].atttypid, Some(method))?;
    Ddl::new(scope.store(), &scope.search_path)
        .change_column(table, attnum, |row| row.attcompression = letter)
}

/// Converts a compression method's name to its `pg_attribute.attcompression` code.
pub(crate) fn compression_code(
    scope: &StatementScope<'_>,
    type_oid: Oid,
    method: Option<&Ident>,
) -> PgResult<char> {
    let Some(method) = method.map(Ident::as_str).filter(|method| *method != "default") else {
        return Ok('\0');
    };
    check_toastable(scope, type_oid, "does not support compression")?;
    match method {
        "pglz" => Ok('p'),
        "lz4" => Ok('l'),
        _ => Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("invalid compression method \"{method}\""),
        )),
    }
}

/// Merges the compression methods of two definitions of a column. Fails if they specify different methods.
pub(crate) fn merge_compression(column: &mut redoubt_catalog::ddl::NewColumn, other: char) -> PgResult<()> {
    let detail = match (column.compression, other) {
        ('p', 'l') => "pglz versus lz4",
        ('l', 'p') => "lz4 versus pglz",
        (own, _) => {
            column.compression = own.max(other);
            return Ok(());
        }
    };
    Err(PgError::new(
        code::DATATYPE_MISMATCH,
        format!("column \"{}\" has a compression method conflict", column.name),
    )
    .detail(detail))
}

fn check_toastable(scope: &StatementScope<'_>, type_oid: Oid, otherwise: &str) -> PgResult<()> {
    if scope.catalog().require_type(type_oid)?.typstorage != 'p' {
        return Ok(());
    }
    let shown = scope.catalog().format_type(type_oid, None, &scope.search_path)?;
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, format!("column data type {shown} {otherwise}")))
}
