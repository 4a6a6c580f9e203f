//! `connectby`: a depth-first traversal of the descendants of a row in a self-referencing table.

use super::{invalid_return_type_error, query_as_text, result_columns, result_row};
use crate::calls::build_rows;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::arg;
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, quote_literal, types};

/// Implements `connectby`. The arguments are the table, its key column, its parent key column, an optional sort order,
/// the starting key, the maximum depth (0 for no limit), and an optional path delimiter. As in PostgreSQL, the names
/// are SQL fragments, and the query runs with the caller's privileges.
pub(super) fn connectby(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (table, key, parent): (&str, &str, &str) = (arg(args, 0)?, arg(args, 1)?, arg(args, 2)?);
    let is_ordered = matches!(args.get(4), Some(Datum::Text(_)));
    let order = if is_ordered { format!("ORDER BY {}", args[3].as_str()?) } else { String::new() };
    let rest = &args[3 + usize::from(is_ordered)..];
    let (start, max_depth): (&str, i32) = (arg(rest, 0)?, arg(rest, 1)?);
    let delimiter = rest.get(2).map(Datum::as_str).transpose()?;
    let desc = result_columns(ctx)?;
    check_columns(&desc, delimiter.is_some(), is_ordered)?;
    let (mut found, mut path) = (Vec::new(), Vec::new());
    let mut waiting = vec![(0, vec![Some(start.to_owned()), None])];
    while let Some((depth, mut row)) = waiting.pop() {
        ctx.env.check_interrupts()?;
        let own = row[0].clone().unwrap_or_default();
        path.truncate(depth);
        if row[0].is_some() && path.contains(&own) {
            return Err(PgError::new(code::INVALID_RECURSION, "infinite recursion detected"));
        }
        if row[0].is_some() && (max_depth <= 0 || depth < max_depth as usize) {
            let own = quote_literal(&own);
            let query = format!(
                "SELECT {key}, {parent} FROM {table} WHERE {parent} = {own} AND {key} <> {parent} {order}"
            );
            let (types, children) = query_as_text(ctx, &query)?;
            check_key_types(ctx, desc.attrs[0].type_oid, &types)?;
            waiting.extend(children.into_iter().rev().map(|child| (depth + 1, child)));
        }
        path.push(own);
        row.push(Some(depth.to_string()));
        row.extend(delimiter.map(|delimiter| Some(path.join(delimiter))));
        row.extend(is_ordered.then(|| Some((found.len() + 1).to_string())));
        found.push(result_row(ctx, &desc, &row)?);
    }
    build_rows(found)
}

fn check_key_types(ctx: &CallContext<'_>, declared: Oid, found: &[Oid]) -> PgResult<()> {
    if found.len() != 2 {
        return Err(invalid_return_type_error("Query must return at least two columns."));
    }
    match ["key", "parent key"].into_iter().zip(found).find(|(_, found)| **found != declared) {
        Some((field, found)) => Err(invalid_return_type_error(format!(
            "SQL {field} field type {} does not match return {field} field type {}.",
            ctx.env.format_type(declared, None)?,
            ctx.env.format_type(*found, None)?
        ))),
        None => Ok(()),
    }
}

fn check_columns(desc: &TupleDesc, has_path: bool, is_ordered: bool) -> PgResult<()> {
    let key = desc.attrs.first().map(|column| column.type_oid);
    let expected =
        [key, key, Some(types::INT4), has_path.then_some(types::TEXT), is_ordered.then_some(types::INT4)];
    if desc.len() != expected.iter().flatten().count() {
        return Err(invalid_return_type_error("Query-specified return tuple has wrong number of columns."));
    }
    if desc.attrs.get(1).map(|column| column.type_oid) != key {
        return Err(invalid_return_type_error("First two columns must be the same type."));
    }
    match desc.attrs.iter().zip(expected.into_iter().flatten()).find(|(column, oid)| column.type_oid != *oid)
    {
        Some((column, _)) => {
            Err(invalid_return_type_error(format!("Column \"{}\" has the wrong type.", column.name)))
        }
        None => Ok(()),
    }
}
