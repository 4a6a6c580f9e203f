//! `dblink_get_pkey` and the `dblink_build_sql_*` functions, which generate SQL from a row of a local table.

use redoubt_catalog::Relation;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, io, quote_literal, types};
use redoubt_statement::env::StatementEnv;
use std::sync::Arc;

/// Implements `dblink_get_pkey`.
pub fn primary_key(env: &StatementEnv<'_>, table: &Datum) -> PgResult<Vec<Vec<Datum>>> {
    let table = find_readable_table(env, table)?;
    let index = table.primary_key.map(|oid| env.catalog.index_by_oid(oid)).transpose()?.flatten();
    let key = index.iter().flat_map(|index| &index.columns[..index.key_column_count]);
    let names = key.map(|column| table.desc.attrs[column.attnum as usize - 1].name.clone());
    Ok((1..).zip(names).map(|(position, name)| vec![Datum::Int4(position), Datum::Text(name)]).collect())
}

/// Implements `dblink_build_sql_insert`.
pub fn build_sql_insert(env: &StatementEnv<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let table = TableWithKeyColumns::new(env, args)?;
    let values = table.row_literals_with_target_key(env, call, args)?;
    Ok(Datum::text(format!(
        "INSERT INTO {}({}) VALUES({})",
        table.name,
        table.columns.join(","),
        values.join(",")
    )))
}

/// Implements `dblink_build_sql_update`.
pub fn build_sql_update(env: &StatementEnv<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let table = TableWithKeyColumns::new(env, args)?;
    let pairs = table.columns.iter().zip(table.row_literals_with_target_key(env, call, args)?);
    let list = Vec::from_iter(pairs.map(|(column, value)| format!("{column} = {value}"))).join(", ");
    Ok(Datum::text(format!(
        "UPDATE {} SET {list} WHERE {}",
        table.name,
        table.key_condition(&args[4], "target")?
    )))
}

/// Implements `dblink_build_sql_delete`.
pub fn build_sql_delete(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let table = TableWithKeyColumns::new(env, args)?;
    Ok(Datum::text(format!("DELETE FROM {} WHERE {}", table.name, table.key_condition(&args[3], "target")?)))
}

/// A table with the key columns chosen by the caller. All names are already quoted.
struct TableWithKeyColumns {
    name: String,
    columns: Vec<String>,
    /// The key columns, as indexes into `columns`.
    key_columns: Vec<usize>,
}

impl TableWithKeyColumns {
    fn new(env: &StatementEnv<'_>, args: &[Datum]) -> PgResult<TableWithKeyColumns> {
        let table = find_readable_table(env, &args[0])?;
        let live = table.desc.attrs.iter().filter(|column| !column.dropped);
        let columns = Vec::from_iter(live.map(|column| quote_identifier(&column.name)));
        let invalid = |message: &str| PgError::new(code::INVALID_PARAMETER_VALUE, message);
        let place = |number: &Datum| match number.as_int2()? {
            number @ 1.. if number as usize <= columns.len() => Ok(number as usize - 1),
            number => Err(invalid(&format!("invalid attribute number {number}"))),
        };
        let key_columns: Vec<_> = array_elements(&args[1])
            .iter()
            .take(args[2].as_int4()?.max(0) as usize)
            .map(place)
            .collect::<PgResult<_>>()?;
        if key_columns.is_empty() {
            return Err(invalid("number of key attributes must be > 0"));
        }
        Ok(TableWithKeyColumns {
            name: io::output_string(&Datum::Oid(table.oid), types::REGCLASS, env)?,
            columns,
            key_columns,
        })
    }

    /// Returns the position of each key column, paired with its value as an SQL literal.
    fn key_values(&self, array: &Datum, which: &str) -> PgResult<Vec<(usize, String)>> {
        if array_elements(array).len() != self.key_columns.len() {
            let message = format!("{which} key array length must match number of key attributes");
            return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message));
        }
        let literals = array_elements(array)
            .iter()
            .map(|value| value.as_str().map_or(NULL_LITERAL.into(), quote_literal));
        Ok(self.key_columns.iter().copied().zip(literals).collect())
    }

    fn key_condition(&self, array: &Datum, which: &str) -> PgResult<String> {
        let term = |(at, value): (usize, String)| {
            format!("{} {} {value}", self.columns[at], if value == NULL_LITERAL { "IS" } else { "=" })
        };
        Ok(Vec::from_iter(self.key_values(array, which)?.into_iter().map(term)).join(" AND "))
    }

    /// Finds the row that matches the source key values in `args`, and returns its values as SQL literals, with the key
    /// columns replaced by the target key values in `args`.
    fn row_literals_with_target_key(
        &self,
        env: &StatementEnv<'_>,
        call: &CallContext<'_>,
        args: &[Datum],
    ) -> PgResult<Vec<String>> {
        let (condition, target) =
            (self.key_condition(&args[3], "source")?, self.key_values(&args[4], "target")?);
        let query =
            format!("SELECT {} FROM {} WHERE {condition} LIMIT 2", self.columns.join(", "), self.name);
        let (types, rows) = env.tx.host.run_query_text(env, call, &query)?;
        let [row] = &rows[..] else {
            let message = if rows.is_empty() {
                "source row not found"
            } else {
                "source criteria matched more than one record"
            };
            return Err(PgError::new(code::CARDINALITY_VIOLATION, message));
        };
        let literal = |(value, type_oid): (&Datum, _)| match value {
            Datum::Null => Ok(NULL_LITERAL.into()),
            value => io::output_string(value, type_oid, env).map(|text| quote_literal(&text)),
        };
        let mut values: Vec<_> = row.iter().zip(types).map(literal).collect::<PgResult<_>>()?;
        target.into_iter().for_each(|(at, value)| values[at] = value);
        Ok(values)
    }
}

const NULL_LITERAL: &str = "NULL";

fn array_elements(array: &Datum) -> &[Datum] {
    if let Datum::Array(array) = array { &array.elems } else { &[] }
}

fn find_readable_table(env: &StatementEnv<'_>, name: &Datum) -> PgResult<Arc<Relation>> {
    let table = env.scope.relation(io::input(types::REGCLASS, -1, name.as_str()?, env)?.as_oid()?)?;
    if env.catalog.privileges_on_relation(env.session_info.user_oid(), &table)?.contains(Privileges::SELECT) {
        return Ok(table);
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for table {}", table.name)))
}
