//! `postgres_fdw`: foreign tables on other servers (`docs/foreign-data.md`).

mod conditions;
pub(crate) mod connections;
mod import;
mod options;

use crate::remote::{Answer, ConnectionInfo, quoted, violation};
pub use connections::Connections;
pub(crate) use import::table_definitions;
pub use options::validate_options;
use redoubt_analyze::query::{CommandType, LockStrength, LockWait};
use redoubt_catalog::Relation;
use redoubt_catalog::rows::PgForeignServer;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ForeignChange, ForeignRead};
use redoubt_functions::{Datum, Oid, io, parse_bool, quote_literal};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::printing;
use std::sync::Arc;

/// A foreign table in use.
struct Table<'a> {
    scope: &'a StatementScope<'a>,
    relation: Arc<Relation>,
    server: PgForeignServer,
    /// The server's, and the table's over them.
    options: ConnectionInfo,
    /// Whose user mapping counts; 0 is the current user.
    user: Oid,
}

/// Hands `take` the next rows of a scan; says whether there may be more. `cursor` is empty at the first call.
pub fn read(
    scope: &StatementScope<'_>,
    read: &ForeignRead<'_>,
    cursor: &mut Option<u64>,
    take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<bool> {
    if read.shows_ctid {
        return Err(PgError::unsupported("the ctid of a foreign table"));
    }
    let table = Table::open(scope, read.relid, read.user)?;
    let columns: Vec<usize> = table.columns().filter(|at| read.columns[*at]).collect();
    let fetch_size =
        table.options.get("fetch_size").and_then(|size| size.trim().parse().ok()).unwrap_or(100usize);
    let is_new = cursor.is_none();
    let name = format!("c{}", cursor.get_or_insert_with(|| Connections::of(scope.tx).next_cursor()));
    if is_new {
        table.query(&format!("DECLARE {name} NO SCROLL CURSOR FOR {}", table.select(read, &columns)?))?;
    }
    let rows = table.query(&format!("FETCH {fetch_size} FROM {name}"))?.rows;
    let has_more = rows.len() == fetch_size;
    for mut texts in rows {
        let place =
            if read.target_of.is_some() { texts.pop().flatten().zip(texts.pop().flatten()) } else { None };
        let mut row = table.values(&columns, &texts)?;
        // Rows of different partitions may have the same ctid.
        row.extend(place.map(|(ctid, oid)| {
            Datum::text(format!("tableoid = {} AND ctid = {}", quote_literal(&oid), quote_literal(&ctid)))
        }));
        if row.len() != table.relation.desc.len() + usize::from(read.target_of.is_some()) {
            return Err(violation());
        }
        take(&row)?;
    }
    if !has_more {
        table.query(&format!("CLOSE {name}"))?;
    }
    Ok(has_more)
}

/// Inserts, updates or deletes one row. Gives it as the other server has it if that is wanted, and nothing if no row has changed.
pub fn change(scope: &StatementScope<'_>, change: &ForeignChange<'_>) -> PgResult<Option<Vec<Datum>>> {
    let table = Table::open(scope, change.relid, change.user)?;
    scope.catalog().check_foreign_changes(&table.relation, change.operation.verb())?;
    // The partition's own scan may come later, and would meet the row again.
    if change.is_moving {
        return Err(PgError::unsupported("moving a row into a foreign partition"));
    }
    let (name, place) = (table.name()?, change.place);
    let written: Vec<usize> = table.columns().filter(|at| change.written[*at]).collect();
    let value = |at: &usize| match &table.relation.desc.attrs[*at] {
        column if column.generated != 0 => Ok("DEFAULT".into()),
        column => literal(scope, &change.row[*at], column.type_oid),
    };
    let values: Vec<String> = written.iter().map(value).collect::<PgResult<_>>()?;
    let (mut sql, what) = match change.operation {
        CommandType::Insert if written.is_empty() => {
            (format!("INSERT INTO {name} DEFAULT VALUES"), "inserts")
        }
        CommandType::Insert => (
            format!("INSERT INTO {name}({}) VALUES ({})", table.list(&written).join(", "), values.join(", ")),
            "inserts",
        ),
        CommandType::Update => {
            let set: Vec<_> = table
                .list(&written)
                .iter()
                .zip(&values)
                .map(|(column, value)| format!("{column} = {value}"))
                .collect();
            (format!("UPDATE {name} SET {} WHERE {place}", set.join(", ")), "updates")
        }
        _ => (format!("DELETE FROM {name} WHERE {place}"), "deletes"),
    };
    table.check_allows("updatable", what)?;
    if change.ignores_conflicts {
        sql += " ON CONFLICT DO NOTHING";
    }
    let returned: Vec<usize> = table.columns().filter(|_| change.returns).collect();
    if !returned.is_empty() {
        sql += &format!(" RETURNING {}", table.list(&returned).join(", "));
    }
    let Answer { mut rows, tag } = table.query(&sql)?;
    (!tag.ends_with(" 0")).then(|| table.values(&returned, &rows.pop().unwrap_or_default())).transpose()
}

/// Empties the foreign tables among `tables`, those of one server together.
pub(crate) fn truncate(
    scope: &StatementScope<'_>,
    tables: &[Arc<Relation>],
    cascades: bool,
    restarts: bool,
) -> PgResult<()> {
    let foreign =
        tables.iter().filter(|table| table.kind == 'f').map(|table| Table::open(scope, table.oid, 0));
    let mut foreign = foreign.collect::<PgResult<Vec<_>>>()?;
    foreign.sort_by_key(|table| table.server.oid);
    for group in foreign.chunk_by(|a, b| a.server.oid == b.server.oid) {
        let names = group
            .iter()
            .map(|table| table.check_allows("truncatable", "truncates").and_then(|()| table.name()));
        let (identity, behavior) =
            (if restarts { "RESTART" } else { "CONTINUE" }, if cascades { "CASCADE" } else { "RESTRICT" });
        group[0].query(&format!(
            "TRUNCATE {} {identity} IDENTITY {behavior}",
            names.collect::<PgResult<Vec<_>>>()?.join(", ")
        ))?;
    }
    Ok(())
}

impl<'a> Table<'a> {
    fn open(scope: &'a StatementScope<'a>, oid: Oid, user: Oid) -> PgResult<Table<'a>> {
        let (catalog, relation) = (scope.catalog(), scope.relation(oid)?);
        let foreign = catalog.foreign_table(oid)?;
        let server: PgForeignServer = catalog.row_by_oid(foreign.ftserver)?;
        let options =
            ConnectionInfo::of_options(server.srvoptions.iter().chain(&foreign.ftoptions).flatten());
        Ok(Table { scope, relation, server, options, user })
    }

    fn query(&self, sql: &str) -> PgResult<Answer> {
        Connections::of(self.scope.tx).query(self.scope, &self.server, self.user, sql)
    }

    fn check_allows(&self, option: &str, what: &str) -> PgResult<()> {
        if is_on(&self.options, option) {
            return Ok(());
        }
        Err(PgError::new(
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("foreign table \"{}\" does not allow {what}", self.relation.name),
        ))
    }

    fn name(&self) -> PgResult<String> {
        let own = self.scope.catalog().namespace_by_oid(self.relation.namespace)?;
        let schema =
            self.options.get("schema_name").or(own.as_ref().map(|row| &*row.nspname)).unwrap_or_default();
        Ok(format!(
            "{}.{}",
            quoted(schema),
            quoted(self.options.get("table_name").unwrap_or(&self.relation.name))
        ))
    }

    fn columns(&self) -> impl Iterator<Item = usize> {
        (0..self.relation.desc.len()).filter(|at| !self.relation.desc.attrs[*at].dropped)
    }

    fn column_name(&self, at: usize) -> String {
        let mut options = self.relation.attributes[at].attfdwoptions.iter().flatten();
        quoted(
            options
                .find_map(|option| option.strip_prefix("column_name="))
                .unwrap_or(&self.relation.desc.attrs[at].name),
        )
    }

    fn list(&self, columns: &[usize]) -> Vec<String> {
        columns.iter().map(|at| self.column_name(*at)).collect()
    }

    fn select(&self, read: &ForeignRead<'_>, columns: &[usize]) -> PgResult<String> {
        let mut list = self.list(columns);
        list.extend(["tableoid", "ctid"].map(String::from).into_iter().filter(|_| read.target_of.is_some()));
        let mut sql = format!("SELECT {} FROM {}", list.join(", "), self.name()?);
        let sent = read
            .conditions
            .iter()
            .filter_map(|condition| conditions::text(self, read, condition).transpose());
        for (at, condition) in sent.enumerate() {
            sql += &format!(" {} {}", if at == 0 { "WHERE" } else { "AND" }, condition?);
        }
        let Some((strength, wait)) = read.lock else { return Ok(sql) };
        sql += if matches!(strength, LockStrength::KeyShare | LockStrength::Share) {
            " FOR SHARE"
        } else {
            " FOR UPDATE"
        };
        Ok(sql
            + match wait {
                LockWait::Block => "",
                LockWait::Skip => " SKIP LOCKED",
                _ => " NOWAIT",
            })
    }

    /// A row of the table in which `columns` have these values.
    fn values(&self, columns: &[usize], texts: &[Option<String>]) -> PgResult<Vec<Datum>> {
        if texts.len() != columns.len() {
            return Err(violation());
        }
        let (mut row, env) = (vec![Datum::Null; self.relation.desc.len()], self.scope.env());
        for (at, text) in columns.iter().zip(texts) {
            let column = &self.relation.desc.attrs[*at];
            let value = match text {
                Some(text) => io::input(column.type_oid, column.typmod, text, &env),
                None => io::null_input(column.type_oid, &env),
            };
            row[*at] = value.map_err(|error| {
                error.context(format!(
                    "column \"{}\" of foreign table \"{}\"",
                    column.name, self.relation.name
                ))
            })?;
        }
        Ok(row)
    }
}

/// An option that is true by default.
fn is_on(options: &ConnectionInfo, name: &str) -> bool {
    options.get(name).and_then(parse_bool).unwrap_or(true)
}

fn literal(scope: &StatementScope<'_>, value: &Datum, type_oid: Oid) -> PgResult<String> {
    Ok(if value.is_null() {
        "NULL".into()
    } else {
        quote_literal(&io::output_string(value, type_oid, &printing(scope))?)
    })
}
