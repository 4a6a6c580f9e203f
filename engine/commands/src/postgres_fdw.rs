//! `postgres_fdw`: foreign tables on other servers (`docs/extensions.md`).

pub(crate) mod connections;
mod import;
mod options;

use crate::remote::{ConnectionInfo, RemoteResult, RowCallback, protocol_violation_error};
pub use connections::RemoteConnections;
pub(crate) use import::table_definitions;
pub use options::validate_options;
use redoubt_analyze::query::CommandType;
use redoubt_catalog::rows::PgForeignServer;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ForeignChange, ForeignScanProgress, ForeignScanRequest, RemoteCursor};
use redoubt_functions::{Datum, Oid, io, parse_bool, quote_literal, types};
use redoubt_plan::foreign::{RemoteStatement, RemoteTable};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::canonical_output_env;
use std::sync::Arc;

const DEFAULT_FETCH_SIZE: usize = 100;

/// A foreign table that a statement is accessing.
struct OpenForeignTable<'a> {
    scope: &'a StatementScope<'a>,
    relation: Arc<Relation>,
    server: PgForeignServer,
    /// The server's options, overridden by the table's.
    options: ConnectionInfo,
    /// The role whose user mapping is used; 0 means the current user.
    user: Oid,
}

/// Passes the next rows of a scan to `emit`, with their values as text. `cursor` is the scan's open remote cursor.
pub fn fetch_rows(
    scope: &StatementScope<'_>,
    read: &ForeignScanRequest<'_>,
    cursor: &mut Option<RemoteCursor>,
    emit: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<ForeignScanProgress> {
    let table = OpenForeignTable::open(scope, read.relid, read.user)?;
    let mut count = 0;
    let mut each = |texts: Vec<Option<String>>| {
        count += 1;
        emit(&Vec::from_iter(texts.into_iter().map(|text| text.map_or(Datum::Null, Datum::text))))
    };
    let mut sql = String::new();
    if let Some(statement) = &read.statement {
        *cursor = None;
        let text = statement_text(scope, statement)?;
        if !statement.uses_cursor {
            return table.run_without_cursor(&text, read.modifying_command, &mut each);
        }
        // A rollback to the current savepoint would close a remote cursor that is declared now.
        if read.plan.is_some_and(|plan| scope.tx.may_outlive_subtransaction(plan)) {
            return table.run_without_cursor(&text, None, &mut each);
        }
        let number = cursor.insert(RemoteConnections::for_transaction(scope.tx).new_cursor());
        sql = format!("DECLARE c{number} NO SCROLL CURSOR FOR {text}; ");
    }
    let open = cursor.as_ref().ok_or_else(handler_changed_error)?;
    let fetch_size = table
        .options
        .get("fetch_size")
        .and_then(|size| size.trim().parse().ok())
        .unwrap_or(DEFAULT_FETCH_SIZE);
    table.query(&format!("{sql}FETCH {fetch_size} FROM c{open}"), Some(&mut each))?;
    if read.statement.is_some() {
        RemoteConnections::for_transaction(scope.tx).record_declared_cursor(open);
    }
    if count == fetch_size {
        return Ok(ForeignScanProgress::MayHaveMoreRows);
    }
    *cursor = None;
    Ok(ForeignScanProgress::Done)
}

/// Inserts, updates or deletes one remote row. Returns `None` if no row changed. Otherwise returns the row as the
/// remote server stored it, if the statement needs that row.
pub fn modify_row(scope: &StatementScope<'_>, change: &ForeignChange<'_>) -> PgResult<Option<Vec<Datum>>> {
    let table = OpenForeignTable::open(scope, change.relid, change.user)?;
    scope.catalog().check_foreign_table_writable(&table.relation, change.operation.error_verb())?;
    // The partition's own scan may run later and would see the moved row again.
    if change.is_moved_row {
        return Err(PgError::unsupported("moving a row into a foreign partition"));
    }
    let RemoteTable { name, columns, .. } = table.remote_table()?;
    let list = |indexes: &[usize]| Vec::from_iter(indexes.iter().map(|at| columns[*at].as_str()));
    let [tableoid, ctid] =
        change.remote_row_id.each_ref().map(|text| format_literal(scope, text, types::TEXT));
    let place = format!("tableoid = {} AND ctid = {}", tableoid?, ctid?);
    let written: Vec<usize> = table.undropped_columns().filter(|at| change.written_columns[*at]).collect();
    let value = |at: &usize| match &table.relation.desc.attrs[*at] {
        column if column.generated != 0 => Ok("DEFAULT".into()),
        column => format_literal(scope, &change.row[*at], column.type_oid),
    };
    let values: Vec<String> = written.iter().map(value).collect::<PgResult<_>>()?;
    let (mut sql, what) = match change.operation {
        CommandType::Insert if written.is_empty() => {
            (format!("INSERT INTO {name} DEFAULT VALUES"), "inserts")
        }
        CommandType::Insert => (
            format!("INSERT INTO {name}({}) VALUES ({})", list(&written).join(", "), values.join(", ")),
            "inserts",
        ),
        CommandType::Update => {
            let set: Vec<_> = list(&written)
                .iter()
                .zip(&values)
                .map(|(column, value)| format!("{column} = {value}"))
                .collect();
            (format!("UPDATE {name} SET {} WHERE {place}", set.join(", ")), "updates")
        }
        _ => (format!("DELETE FROM {name} WHERE {place}"), "deletes"),
    };
    table.check_option_allows("updatable", what)?;
    if change.on_conflict_do_nothing {
        sql += " ON CONFLICT DO NOTHING";
    }
    let returned: Vec<usize> = table.undropped_columns().filter(|_| change.needs_returning).collect();
    if !returned.is_empty() {
        sql += &format!(" RETURNING {}", list(&returned).join(", "));
    }
    let RemoteResult { mut rows, tag } = table.query(&sql, None)?;
    (!tag.ends_with(" 0")).then(|| table.build_row(&returned, &rows.pop().unwrap_or_default())).transpose()
}

/// Truncates the foreign tables among `tables`, with one statement per server.
pub(crate) fn truncate(
    scope: &StatementScope<'_>,
    tables: &[Arc<Relation>],
    cascades: bool,
    restarts: bool,
) -> PgResult<()> {
    let foreign = tables
        .iter()
        .filter(|table| table.kind == RelKind::ForeignTable)
        .map(|table| OpenForeignTable::open(scope, table.oid, 0));
    let mut foreign = foreign.collect::<PgResult<Vec<_>>>()?;
    foreign.sort_by_key(|table| table.server.oid);
    for group in foreign.chunk_by(|a, b| a.server.oid == b.server.oid) {
        let names = group.iter().map(|table| {
            table
                .check_option_allows("truncatable", "truncates")
                .and_then(|()| Ok(table.remote_table()?.name))
        });
        let (identity, behavior) =
            (if restarts { "RESTART" } else { "CONTINUE" }, if cascades { "CASCADE" } else { "RESTRICT" });
        group[0].query(
            &format!(
                "TRUNCATE {} {identity} IDENTITY {behavior}",
                names.collect::<PgResult<Vec<_>>>()?.join(", ")
            ),
            None,
        )?;
    }
    Ok(())
}

impl<'a> OpenForeignTable<'a> {
    fn open(scope: &'a StatementScope<'a>, oid: Oid, user: Oid) -> PgResult<OpenForeignTable<'a>> {
        let (catalog, relation) = (scope.catalog(), scope.relation(oid)?);
        let foreign = catalog.foreign_table(oid)?;
        let server: PgForeignServer = catalog.row_by_oid(foreign.ftserver)?;
        let options =
            ConnectionInfo::from_options(server.srvoptions.iter().chain(&foreign.ftoptions).flatten());
        Ok(OpenForeignTable { scope, relation, server, options, user })
    }

    fn query(&self, sql: &str, each: Option<RowCallback<'_>>) -> PgResult<RemoteResult> {
        RemoteConnections::for_transaction(self.scope.tx).query(
            self.scope,
            &self.server,
            self.user,
            sql,
            each,
        )
    }

    /// Runs a remote statement without a cursor. `command` is set for an UPDATE or DELETE.
    fn run_without_cursor(
        &self,
        sql: &str,
        command: Option<CommandType>,
        each: RowCallback<'_>,
    ) -> PgResult<ForeignScanProgress> {
        let Some(command) = command else {
            return self.query(sql, Some(each)).map(|_| ForeignScanProgress::Done);
        };
        self.check_option_allows(
            "updatable",
            if command == CommandType::Update { "updates" } else { "deletes" },
        )?;
        let tag = self.query(sql, Some(each))?.tag;
        let count = tag.split_once(' ').and_then(|(_, count)| count.parse().ok());
        count.map(ForeignScanProgress::RowsChanged).ok_or_else(protocol_violation_error)
    }

    fn check_option_allows(&self, option: &str, what: &str) -> PgResult<()> {
        if is_option_on(&self.options, option) {
            return Ok(());
        }
        Err(PgError::new(
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("foreign table \"{}\" does not allow {what}", self.relation.name),
        ))
    }

    fn remote_table(&self) -> PgResult<RemoteTable> {
        RemoteTable::from_catalog(self.scope.catalog(), &self.relation)?.ok_or_else(handler_changed_error)
    }

    fn undropped_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.relation.desc.len()).filter(|at| !self.relation.desc.attrs[*at].dropped)
    }

    /// Builds a row of the table from the text values of `columns`. The other columns are NULL.
    fn build_row(&self, columns: &[usize], texts: &[Option<String>]) -> PgResult<Vec<Datum>> {
        if texts.len() != columns.len() {
            return Err(protocol_violation_error());
        }
        let (mut row, env) = (vec![Datum::Null; self.relation.desc.len()], self.scope.env());
        for (at, text) in columns.iter().zip(texts) {
            let column = &self.relation.desc.attrs[*at];
            let value = match text {
                Some(text) => io::input(column.type_oid, column.typmod, text, &env),
                None => io::domain_checked_null(column.type_oid, &env),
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

/// Returns the value of a Boolean option that defaults to true.
fn is_option_on(options: &ConnectionInfo, name: &str) -> bool {
    options.get(name).and_then(parse_bool).unwrap_or(true)
}

fn handler_changed_error() -> PgError {
    PgError::new(
        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the handler of the foreign-data wrapper has changed",
    )
}

/// Builds a remote statement's text, with its parameter values inserted as quoted literals.
pub(crate) fn statement_text(
    scope: &StatementScope<'_>,
    statement: &RemoteStatement<'_>,
) -> PgResult<String> {
    let mut sql = statement.sql_fragments[0].clone();
    for ((value, type_oid), following) in statement.values.iter().zip(&statement.sql_fragments[1..]) {
        sql += &format_literal(scope, value, *type_oid)?;
        sql += following;
    }
    Ok(sql)
}

fn format_literal(scope: &StatementScope<'_>, value: &Datum, type_oid: Oid) -> PgResult<String> {
    Ok(if value.is_null() {
        "NULL".into()
    } else {
        quote_literal(&io::output_string(value, type_oid, &canonical_output_env(scope))?)
    })
}
