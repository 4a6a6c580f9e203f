//! Compares `char(n)` values when one of the servers counts their length in bytes instead of characters, and so pads
//! them differently.

use super::connection::Connection;
use crate::error::Result;

/// A query for the types whose text form contains a `char(n)` value.
const TYPES_CONTAINING_BPCHAR_SQL: &str = "
    WITH RECURSIVE padded (oid) AS (SELECT 'bpchar'::regtype::oid UNION SELECT whole FROM padded JOIN (
        SELECT oid, unnest(ARRAY[typbasetype, typelem]) FROM pg_type
        UNION ALL SELECT reltype, atttypid FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE reltype <> 0
    ) parts (whole, part) ON part = padded.oid) TABLE padded";

/// The OIDs of the types that contain a `char(n)`, on one server.
pub(super) struct TypesWithCharPadding(Vec<String>);

impl TypesWithCharPadding {
    pub(super) fn read(server: &mut Connection) -> Result<Self> {
        server.query_column(TYPES_CONTAINING_BPCHAR_SQL).map(Self)
    }

    /// Returns a SQL expression for each of a relation's columns, with `prefix` before the column name. The expressions
    /// strip the padding of `char(n)` values and change nothing else.
    pub(super) fn unpadded_column_exprs_sql(
        &self,
        server: &mut Connection,
        relation: &str,
        prefix: &str,
    ) -> Result<String> {
        let columns = server.query_rows(&format!(
            "SELECT quote_ident(attname), atttypid FROM pg_class c, pg_attribute
             WHERE c.oid = {relation} AND {} ORDER BY attnum",
            super::tables::IS_DATA_COLUMN_SQL
        ))?;
        let values = columns
            .iter()
            .map(|[name, oid]| self.unpadded_expression(server, format!("{prefix}{name}"), oid));
        Ok(values.collect::<Result<Vec<_>>>()?.join(", "))
    }

    fn unpadded_expression(&self, server: &mut Connection, value: String, type_oid: &str) -> Result<String> {
        if self.0.iter().all(|padded| padded != type_oid) {
            return Ok(value);
        }
        let parts = server.query_row(&format!(
            "SELECT typbasetype, typelem, typrelid FROM pg_type WHERE oid = {type_oid}"
        ))?;
        Ok(match parts.each_ref().map(String::as_str) {
            ["0", "0", "0"] => format!("{value}::text"),
            ["0", "0", relation] => {
                format!(
                    "ROW(pg_catalog.num_nulls({value}), {})::text",
                    self.unpadded_column_exprs_sql(server, relation, &format!("({value})."))?
                )
            }
            ["0", element, _] => format!(
                "ROW({value} IS NULL, pg_catalog.array_dims({value}), ARRAY(SELECT {} FROM (SELECT pg_catalog.unnest({value}) AS e) u))::text",
                self.unpadded_expression(server, "u.e".into(), element)?
            ),
            [base, ..] => self.unpadded_expression(server, value, base)?,
        })
    }
}
