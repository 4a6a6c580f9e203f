//! The output plugin `test_decoding`: a line of text for each change.

use super::decoding::{ChangeInfo, OutputPlugin, commit_time, logged_type};
use super::{invalid_parameter_error, parse_boolean_option};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, Oid, io, quote_identifier, types};
use redoubt_page::Lsn;
use redoubt_sql::replication::Options;
use redoubt_statement::change_log::format::{
    Description, Message, RowChange, Table, Truncation, corrupt_change_error,
};
use redoubt_statement::scope::StatementScope;
use redoubt_txn::LoggedCommit;
use rustc_hash::FxHashMap;

#[derive(Default)]
struct TestDecoding {
    hides_xids: bool,
    shows_time: bool,
    is_binary: bool,
    only_local_changes: bool,
    tables: FxHashMap<Oid, Table>,
}

pub(super) fn start(options: &Options, _: &StatementScope<'_>) -> PgResult<Box<dyn OutputPlugin>> {
    let mut plugin = TestDecoding::default();
    for (name, value) in options {
        match name.as_str() {
            "include-xids" => plugin.hides_xids = !parse_boolean_option(name, value)?,
            "include-timestamp" => plugin.shows_time = parse_boolean_option(name, value)?,
            "force-binary" => plugin.is_binary = parse_boolean_option(name, value)?,
            // These options have no effect: empty transactions are not in the log, and no transaction is sent before it
            // has committed.
            "skip-empty-xacts" | "stream-changes" => drop(parse_boolean_option(name, value)?),
            "only-local" => plugin.only_local_changes = parse_boolean_option(name, value)?,
            "include-rewrites" if !parse_boolean_option(name, value)? => {}
            "include-rewrites" => {
                return Err(redoubt_error::PgError::unsupported(format!(
                    "option \"{name}\" of test_decoding"
                )));
            }
            _ => {
                return Err(invalid_parameter_error(format!(
                    "option \"{name}\" = \"{}\" is unknown",
                    value.as_deref().unwrap_or("(null)")
                )));
            }
        }
    }
    Ok(Box::new(plugin))
}

impl TestDecoding {
    fn transaction_boundary_line(&self, word: &str, commit: &LoggedCommit) -> String {
        if self.hides_xids { word.into() } else { format!("{word} {}", commit.xid.low_32_bits()) }
    }
}

impl OutputPlugin for TestDecoding {
    fn is_binary(&self) -> bool {
        self.is_binary
    }

    fn accepts_change(&mut self, position: &ChangeInfo<'_>, _: &StatementScope<'_>) -> PgResult<bool> {
        Ok(position.origin == 0 || !self.only_local_changes)
    }

    fn begin(&self, commit: &LoggedCommit) -> Vec<u8> {
        self.transaction_boundary_line("BEGIN", commit).into()
    }

    fn commit(&self, commit: &LoggedCommit, scope: &StatementScope<'_>) -> PgResult<Vec<u8>> {
        let mut line = self.transaction_boundary_line("COMMIT", commit);
        if self.shows_time {
            line += &format!(" (at {})", commit_time(commit, scope)?);
        }
        Ok(line.into())
    }

    fn describe_tables(&mut self, description: Description, _: &StatementScope<'_>) -> PgResult<()> {
        self.tables.extend(description.tables.into_iter().next().map(|table| (table.oid, table)));
        Ok(())
    }

    fn format_row_change(
        &mut self,
        change: RowChange,
        scope: &StatementScope<'_>,
        out: &mut Vec<Vec<u8>>,
    ) -> PgResult<()> {
        let (table, env) = (&self.tables[&change.table], scope.env());
        let values = match (&change.old, &change.new) {
            (None, None) => " (no-tuple-data)".into(),
            (Some(old), None) => format_tuple(table, old, false, &env)?,
            (None, Some(new)) => format_tuple(table, new, true, &env)?,
            (Some(old), Some(new)) => format!(
                " old-key:{} new-tuple:{}",
                format_tuple(table, old, false, &env)?,
                format_tuple(table, new, true, &env)?
            ),
        };
        let verb = match change.action {
            b'I' => "INSERT",
            b'U' => "UPDATE",
            _ => "DELETE",
        };
        out.push(format!("table {}: {verb}:{values}", qualified_name(table)).into());
        Ok(())
    }

    fn truncate(&mut self, change: &Truncation, out: &mut Vec<Vec<u8>>) -> PgResult<()> {
        let names: Option<Vec<_>> =
            change.tables.iter().map(|oid| self.tables.get(oid).map(qualified_name)).collect();
        let flags = match (change.restarts, change.cascades) {
            (true, true) => "restart_seqs cascade",
            (true, false) => "restart_seqs",
            (false, true) => "cascade",
            (false, false) => "(no-flags)",
        };
        out.push(
            format!("table {}: TRUNCATE: {flags}", names.ok_or_else(corrupt_change_error)?.join(", ")).into(),
        );
        Ok(())
    }

    fn format_logical_message(
        &self,
        Message { prefix, content }: &Message,
        is_transactional: bool,
        _: Lsn,
    ) -> Option<Vec<u8>> {
        let head = format!(
            "message: transactional: {} prefix: {prefix}, sz: {} content:",
            u8::from(is_transactional),
            content.len()
        );
        Some([head.as_bytes(), content].concat())
    }
}

fn qualified_name(table: &Table) -> String {
    format!("{}.{}", quote_identifier(&table.schema), quote_identifier(&table.name))
}

fn format_tuple(table: &Table, row: &[Datum], shows_nulls: bool, env: &dyn Env) -> PgResult<String> {
    use types::{BIT, FLOAT4, FLOAT8, INT2, INT4, INT8, NUMERIC, OID, VARBIT};
    let mut line = String::new();
    for (column, value) in table.columns.iter().zip(row).filter(|(_, value)| shows_nulls || !value.is_null())
    {
        let text = || io::output_string(value, logged_type(column), env);
        let literal = match (value, column.type_oid) {
            (Datum::Null, _) => "null".into(),
            (Datum::Bool(value), _) => value.to_string(),
            (_, INT2 | INT4 | INT8 | OID | FLOAT4 | FLOAT8 | NUMERIC) => text()?,
            (_, BIT | VARBIT) => format!("B'{}'", text()?),
            _ => format!("'{}'", text()?.replace('\'', "''")),
        };
        let type_name = match &column.user_type {
            Some(user_type) => user_type.shown.to_string(),
            None => env.format_type(column.type_oid, None)?,
        };
        line += &format!(" {}[{type_name}]:{literal}", quote_identifier(&column.name));
    }
    Ok(line)
}
