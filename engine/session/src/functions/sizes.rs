//! Functions that report and format storage sizes: `pg_relation_size` and related functions, and `pg_size_pretty`.

use super::{FunctionTable, session_functions};
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_version::Behavior;

use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{RelKind, Relation, database_page_count, has_storage};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::numeric::Numeric;
use redoubt_functions::{CallContext, Datum, Oid, find_builtin_by_prosrc, io, types};
use redoubt_statement::env::StatementEnv;
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_relation_size": relation_size;
    "pg_table_size": table_size;
    "pg_indexes_size": indexes_size;
    "pg_total_relation_size": total_size;
    "pg_database_size_oid": database_size_by_oid;
    "pg_database_size_name": database_size_by_name;
    "pg_tablespace_size_oid": tablespace_size_by_oid;
    "pg_tablespace_size_name": tablespace_size_by_name;
    "pg_tablespace_location": tablespace_location;
    "pg_relation_filenode": relation_filenode;
    "pg_filenode_relation": filenode_relation;
    "pg_size_pretty": size_pretty;
    "pg_size_pretty_numeric": size_pretty_numeric;
    "pg_size_bytes": size_bytes;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// The page size, which is also the unit in which storage grows.
const PAGE_BYTES: i64 = 8192;

/// Returns the number of pages in a relation's main fork. A view has none.
fn main_fork_pages(env: &Env<'_>, relation: &Relation) -> PgResult<i64> {
    if relation.kind == RelKind::ToastTable {
        return env
            .catalog
            .owner_of_toast(relation)?
            .map_or(Ok(0), |table| Ok(env.scope.toast_block_count(&table)?.into()));
    }
    if !relation.has_storage() {
        return Ok(0);
    }
    if relation.persistence.is_temporary() {
        return Ok(env.scope.temporary_block_count(relation, redoubt_buffer::Fork::Main).into());
    }
    if relation.kind.is_index() {
        return match env.catalog.index_by_oid(relation.oid)? {
            Some(index) => Ok(i64::from(index.open(env.scope.engine())?.nblocks())),
            None => Ok(0),
        };
    }
    Ok(i64::from(env.scope.table_block_count(relation)?))
}

/// Returns the number of pages of a relation, including its TOASTed values.
fn pages_with_toast(env: &Env<'_>, relation: &Relation) -> PgResult<i64> {
    let long = if matches!(relation.kind, RelKind::Table | RelKind::MatView) {
        env.scope.toast_block_count(relation)?
    } else {
        0
    };
    Ok(main_fork_pages(env, relation)? + i64::from(long))
}

fn relation_argument(env: &Env<'_>, args: &[Datum]) -> PgResult<Option<Arc<Relation>>> {
    env.catalog.relation_by_oid(args[0].as_oid()?)
}

fn relation_size(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let fork = args[1].as_str()?;
    let Some(relation) = relation_argument(env, args)? else { return Ok(Datum::Null) };
    match fork {
        "main" => Ok(Datum::Int8(main_fork_pages(env, &relation)? * PAGE_BYTES)),
        // Free space and visibility are stored in the main fork's own pages, and no relation is unlogged.
        "fsm" | "vm" | "init" => Ok(Datum::Int8(0)),
        _ => Err(PgError::new(code::INVALID_PARAMETER_VALUE, "invalid fork name")
            .hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\".")),
    }
}

fn table_size(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match relation_argument(env, args)? {
        Some(relation) => Ok(Datum::Int8(pages_with_toast(env, &relation)? * PAGE_BYTES)),
        None => Ok(Datum::Null),
    }
}

fn index_pages(env: &Env<'_>, relation: &Relation) -> PgResult<i64> {
    let mut sum = 0;
    for index in env.catalog.relation_indexes(relation)? {
        sum += main_fork_pages(env, &*env.scope.relation(index.oid)?)?;
    }
    Ok(sum)
}

fn indexes_size(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match relation_argument(env, args)? {
        Some(relation) => Ok(Datum::Int8(index_pages(env, &relation)? * PAGE_BYTES)),
        None => Ok(Datum::Null),
    }
}

fn total_size(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match relation_argument(env, args)? {
        Some(relation) => {
            Ok(Datum::Int8((pages_with_toast(env, &relation)? + index_pages(env, &relation)?) * PAGE_BYTES))
        }
        None => Ok(Datum::Null),
    }
}

fn database_size_by_oid(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    match env.catalog.database_by_oid(oid)? {
        Some(_) => database_size(env, oid),
        None => Ok(Datum::Null),
    }
}

fn database_size_by_name(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    match env.catalog.database_by_name(name)? {
        Some(row) => database_size(env, row.oid),
        None => {
            let message = format!("database \"{name}\" does not exist");
            Err(PgError::new(code::UNDEFINED_DATABASE, message))
        }
    }
}

/// Returns the total size of a database's relations, excluding shared catalogs.
fn database_size(env: &Env<'_>, oid: Oid) -> PgResult<Datum> {
    const ROLE_PG_READ_ALL_STATS: Oid = 3375;
    if oid != env.session_info.database
        && let Some(row) = env.catalog.database_by_oid(oid)?
    {
        let acl = row.datacl.as_ref();
        let held = env.catalog.privileges_on_object(
            env.session_info.user_oid(),
            AclObjectKind::Database,
            row.datdba,
            acl,
        )?;
        if !held.contains(Privileges::CONNECT)
            && !env.catalog.has_privileges_of(env.session_info.user_oid(), ROLE_PG_READ_ALL_STATS)?
        {
            let message = format!("permission denied for database {}", row.datname);
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
    }
    Ok(Datum::Int8(database_page_count(env.scope.store(), oid)? * PAGE_BYTES))
}

fn sum_sizes(env: &Env<'_>, wanted: impl Fn(&PgClass) -> bool) -> PgResult<i64> {
    let mut sum = 0;
    for class in env.catalog.scan::<PgClass>()? {
        if wanted(&class)
            && class.has_storage()
            && let Some(relation) = env.catalog.relation_by_oid(class.oid)?
        {
            sum += pages_with_toast(env, &relation)?;
        }
    }
    Ok(sum * PAGE_BYTES)
}

fn tablespace_size_by_oid(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    match env.catalog.tablespace_by_oid(oid)? {
        Some(_) => tablespace_size(env, oid),
        None => Ok(Datum::Null),
    }
}

fn tablespace_size_by_name(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    match env.catalog.tablespace_by_name(name)? {
        Some(row) => tablespace_size(env, row.oid),
        None => {
            let message = format!("tablespace \"{name}\" does not exist");
            Err(PgError::new(code::UNDEFINED_OBJECT, message))
        }
    }
}

/// Returns the size of a tablespace, counting only the current database's relations.
fn tablespace_size(env: &Env<'_>, oid: Oid) -> PgResult<Datum> {
    sum_sizes(env, tablespace_filter(env, oid)?).map(Datum::Int8)
}

/// Returns an empty location. Tablespaces are only names, since all data is in one volume.
fn tablespace_location(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    if oid != 0 && env.catalog.tablespace_by_oid(oid)?.is_none() {
        let message = format!("tablespace with OID {oid} does not exist");
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    }
    Ok(Datum::text(""))
}

fn relation_filenode(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(relation_argument(env, args)?
        .and_then(|relation| filenode_of(&relation.class))
        .map_or(Datum::Null, Datum::Oid))
}

fn filenode_relation(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (is_there, node) = (tablespace_filter(env, args[0].as_oid()?)?, args[1].as_oid()?);
    let found = env.catalog.scan::<PgClass>()?.into_iter().find(|class| {
        filenode_of(class) == Some(node) && !class.relpersistence.is_temporary() && is_there(class)
    });
    Ok(found.map_or(Datum::Null, |class| Datum::Oid(class.oid)))
}

/// Returns a relation's filenode, which is its OID if `relfilenode` is 0.
fn filenode_of(class: &PgClass) -> Option<Oid> {
    (has_storage(class.relkind) || class.relkind == RelKind::ToastTable)
        .then_some(if class.relfilenode == 0 { class.oid } else { class.relfilenode })
}

fn tablespace_filter(env: &Env<'_>, tablespace: Oid) -> PgResult<impl Fn(&PgClass) -> bool + use<>> {
    let is_default = env
        .catalog
        .database_by_oid(env.session_info.database)?
        .is_some_and(|row| row.dattablespace == tablespace);
    Ok(move |class: &PgClass| class.reltablespace == tablespace || is_default && class.reltablespace == 0)
}

/// The units of `pg_size_pretty`, each with the base-2 logarithm of its size in bytes.
const SIZE_UNITS: [(&str, u32); 6] =
    [("bytes", 0), ("kB", 10), ("MB", 20), ("GB", 30), ("TB", 40), ("PB", 50)];
/// The number at which `pg_size_pretty` switches to the next larger unit.
const NEXT_UNIT_THRESHOLD: i128 = 10 * 1024;

fn size_pretty(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(format_size(i128::from(args[0].as_int8()?))))
}

/// Formats a size with a unit. It rounds half away from zero, one unit at a time, as dbsize.c does.
fn format_size(size: i128) -> String {
    if size.abs() < NEXT_UNIT_THRESHOLD {
        return format!("{size} bytes");
    }
    // From here on, `size` is twice the size in the current unit, so that halves are exact.
    let mut size = size / (1 << 9);
    for (at, (unit, _)) in SIZE_UNITS.iter().enumerate().skip(1) {
        if at == SIZE_UNITS.len() - 1 || size.abs() < 2 * NEXT_UNIT_THRESHOLD - 1 {
            let rounded = (size + size.signum()) / 2;
            return format!("{rounded} {unit}");
        }
        size /= 1 << 10;
    }
    unreachable!("the last unit takes every size")
}

fn size_pretty_numeric(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let size = args[0].as_numeric()?;
    let text = size.to_string();
    let whole = text.split('.').next().unwrap_or_default();
    match whole.parse::<i128>() {
        // Below the limit for bytes, the fraction is shown unchanged.
        Ok(number) if number.abs() < NEXT_UNIT_THRESHOLD => Ok(Datum::text(format!("{text} bytes"))),
        Ok(number) => Ok(Datum::text(format_size(number))),
        Err(_) => Err(PgError::unsupported("pg_size_pretty of so large a number")),
    }
}

fn size_bytes(env: &Env<'_>, context: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let text = args[0].as_str()?;
    let invalid = || PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid size: \"{text}\""));
    let trimmed = text.trim();
    let end = number_length(trimmed).ok_or_else(invalid)?;
    let (number, unit) = trimmed.split_at(end);
    let unit = unit.trim();
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "bytes" | "b" => 0,
        "kb" => 10,
        "mb" => 20,
        "gb" => 30,
        "tb" => 40,
        "pb" => 50,
        _ => {
            return Err(invalid().detail(format!("Invalid size unit: \"{unit}\".")).hint(format!(
                "Valid units are \"bytes\", {}\"kB\", \"MB\", \"GB\", \"TB\", and \"PB\".",
                Behavior::SizeUnitB.select_if_enabled("\"B\", ", "")
            )));
        }
    };
    let number = io::input(types::NUMERIC, -1, number, env)?;
    let bytes = Datum::numeric(number.as_numeric()?.multiply(&Numeric::from(1_i64 << shift))?);
    let to_int8 =
        find_builtin_by_prosrc("numeric_int8").ok_or_else(|| PgError::internal("numeric_int8 is missing"))?;
    to_int8(context, &[bytes])
}

/// Returns the length in bytes of the number at the start of `text`: digits, a decimal point and an exponent.
fn number_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut at = usize::from(matches!(bytes.first(), Some(b'-' | b'+')));
    let whole = digits(at);
    at += whole;
    let mut fraction = 0;
    if bytes.get(at) == Some(&b'.') {
        fraction = digits(at + 1);
        at += 1 + fraction;
    }
    if whole + fraction == 0 {
        return None;
    }
    if matches!(bytes.get(at), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(at + 1), Some(b'-' | b'+')));
        let exponent = if bytes.len() > at + 1 + sign { digits(at + 1 + sign) } else { 0 };
        if exponent > 0 {
            at += 1 + sign + exponent;
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests the output of `pg_size_pretty`. The expected values were taken from PostgreSQL 15.18.
    #[test]
    fn pg_size_pretty_output_matches_postgresql() {
        let check = |size: i64, expect: &str| assert_eq!(format_size(i128::from(size)), expect, "{size}");
        check(10, "10 bytes");
        check(10239, "10239 bytes");
        check(10240, "10 kB");
        check(10485247, "10239 kB");
        check(10485248, "10 MB");
        check(-10240, "-10 kB");
        check(1_000_000_000, "954 MB");
        check(1_000_000_000_000_000_000, "888 PB");
    }
}
