//! The output plugin `wal2json`. Format 1 has a JSON object for each transaction, and format 2 one for each change.

mod columns;
mod json;
mod options;

use super::decoding::{ChangeInfo, OutputPlugin, TransactionFraming, commit_time};
use columns::{ColumnListKind, ColumnWriter};
use json::{JsonLayout, JsonMembers, quote_json_string};
use options::JsonOptions;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use redoubt_sql::replication::Options;
use redoubt_statement::change_log::format::{
    ColumnDetails, Description, Message, RowChange, Table, Truncation, corrupt_change_error,
};
use redoubt_statement::scope::StatementScope;
use redoubt_txn::LoggedCommit;
use rustc_hash::FxHashMap;
use std::cell::Cell;

struct Wal2Json {
    options: JsonOptions,
    layout: JsonLayout,
    /// The tables that pass the options' filters.
    tables: FxHashMap<Oid, (Table, Vec<ColumnDetails>)>,
    /// The LSN of the commit that is being decoded. `transaction_members` holds the JSON members that describe that
    /// commit, as selected by the plugin's options.
    commit_lsn: Option<Lsn>,
    transaction_members: JsonMembers,
    change_lsn: Lsn,
    /// Whether format 1 has already written a change of the current commit.
    has_written_change: Cell<bool>,
}

pub(super) fn start(options: &Options, _: &StatementScope<'_>) -> PgResult<Box<dyn OutputPlugin>> {
    let options = JsonOptions::read(options)?;
    Ok(Box::new(Wal2Json {
        layout: if options.is_pretty && !options.is_version_2 {
            JsonLayout::PRETTY
        } else {
            JsonLayout::COMPACT
        },
        options,
        tables: FxHashMap::default(),
        commit_lsn: None,
        transaction_members: JsonMembers::default(),
        change_lsn: Lsn::ZERO,
        has_written_change: Cell::new(false),
    }))
}

impl OutputPlugin for Wal2Json {
    fn is_binary(&self) -> bool {
        false
    }

    fn transaction_framing(&self) -> TransactionFraming {
        match self.options.is_version_2 {
            true if !self.options.include.transaction => TransactionFraming::Never,
            false if !self.options.writes_chunks => TransactionFraming::OneMessagePerTransaction,
            _ => TransactionFraming::Always,
        }
    }

    fn accepts_change(&mut self, position: &ChangeInfo<'_>, scope: &StatementScope<'_>) -> PgResult<bool> {
        let (&ChangeInfo { commit, lsn, origin }, include) = (position, &self.options.include);
        if origin != 0 && self.options.excluded_origins.contains(&origin) {
            return Ok(false);
        }
        self.change_lsn = lsn;
        if self.commit_lsn.replace(commit.lsn) != Some(commit.lsn) {
            let time = commit_time(commit, scope)?;
            let mut members = JsonMembers::default();
            members.add_if(include.xids, "xid", || commit.xid.low_32_bits());
            members
                .add_if(include.lsn && !self.options.is_version_2, "nextlsn", || lsn_text(commit.end_lsn()));
            members.add_if(include.timestamp, "timestamp", || quote_json_string(&time));
            members.add_if(include.origin, "origin", || origin);
            if !commit.xid.is_valid() {
                members.0.iter_mut().for_each(|(_, value)| *value = "null".into());
            }
            self.transaction_members = members;
            self.has_written_change.set(false);
        }
        Ok(true)
    }

    fn begin(&self, commit: &LoggedCommit) -> Vec<u8> {
        if self.options.is_version_2 {
            self.begin_or_commit_message(b'B', commit)
        } else {
            self.transaction_prefix(self.transaction_members.clone())
        }
    }

    fn commit(&self, commit: &LoggedCommit, _: &StatementScope<'_>) -> PgResult<Vec<u8>> {
        Ok(if self.options.is_version_2 {
            self.begin_or_commit_message(b'C', commit)
        } else {
            self.transaction_suffix()
        })
    }

    fn describe_tables(&mut self, description: Description, _: &StatementScope<'_>) -> PgResult<()> {
        let table = description.tables.into_iter().next().ok_or_else(corrupt_change_error)?;
        if self.options.includes_table(&table) {
            self.tables.insert(table.oid, (table, Vec::new()));
        } else {
            self.tables.remove(&table.oid);
        }
        Ok(())
    }

    fn add_column_details(&mut self, table: Oid, details: Vec<ColumnDetails>) {
        self.tables.entry(table).and_modify(|(_, known)| *known = details);
    }

    fn format_row_change(
        &mut self,
        change: RowChange,
        scope: &StatementScope<'_>,
        out: &mut Vec<Vec<u8>>,
    ) -> PgResult<()> {
        let (RowChange { table, old, new, action }, options) = (change, &self.options);
        let Some((table, details)) =
            self.tables.get(&table).filter(|_| options.action_letters.contains(&action))
        else {
            return Ok(());
        };
        if details.len() != table.columns.len() {
            return Err(PgError::unsupported("wal2json over changes that were logged for another plugin")
                .hint("Create a slot for wal2json instead of copying one."));
        }
        let has_identity = table.columns.iter().any(|column| column.is_key);
        let Some(identity) = old.as_ref().or(new.as_ref()).filter(|_| action == b'I' || has_identity) else {
            scope.tx.warn(code::WARNING, self.missing_identity_message(table, action));
            return Ok(());
        };
        let (env, mut members) = (scope.env(), self.table_change_json_members(action, table));
        let writer =
            ColumnWriter { options, layout: self.layout, columns: &table.columns, details, env: &env };
        new.iter().try_for_each(|row| writer.add_column_list(&mut members, ColumnListKind::Row, row))?;
        if options.include.pk && !options.is_version_2 && table.identity == b'd' && has_identity {
            writer.add_column_list(&mut members, ColumnListKind::PrimaryKey, identity)?;
        }
        if action != b'I' {
            writer.add_column_list(&mut members, ColumnListKind::Identity, identity)?;
        }
        if options.include.pk && options.is_version_2 {
            writer.add_column_list(&mut members, ColumnListKind::PrimaryKey, identity)?;
        }
        out.push(self.format_change(&members));
        Ok(())
    }

    fn truncate(&mut self, change: &Truncation, out: &mut Vec<Vec<u8>>) -> PgResult<()> {
        if self.options.is_version_2 && self.options.action_letters.contains(&b'T') {
            let tables = change.tables.iter().filter_map(|oid| self.tables.get(oid));
            out.extend(
                tables.map(|(table, _)| self.format_change(&self.table_change_json_members(b'T', table))),
            );
        }
        Ok(())
    }

    fn format_logical_message(&self, message: &Message, is_transactional: bool, lsn: Lsn) -> Option<Vec<u8>> {
        if !self.options.includes_message_prefix(&message.prefix) {
            return None;
        }
        let content = message.content.split(|byte| *byte == 0).next().unwrap_or_default();
        let mut members = self.common_change_members(b'M', lsn);
        members.add("transactional", is_transactional);
        members.add("prefix", quote_json_string(&message.prefix));
        members.add("content", quote_json_string(&String::from_utf8_lossy(content)));
        let change = self.format_change(&members);
        if is_transactional || self.options.is_version_2 {
            return Some(change);
        }
        let between = if self.options.writes_chunks { self.layout.newline } else { "" };
        Some(
            [self.transaction_prefix(JsonMembers::default()), change, self.transaction_suffix()]
                .join(between.as_bytes()),
        )
    }
}

impl Wal2Json {
    /// Returns the JSON members that every change begins with.
    fn common_change_members(&self, action: u8, lsn: Lsn) -> JsonMembers {
        let mut members = JsonMembers::default();
        if self.options.is_version_2 {
            members.add("action", format_args!("\"{}\"", char::from(action)));
            members.0.extend_from_slice(&self.transaction_members.0);
            members.add_if(self.options.include.lsn, "lsn", || lsn_text(lsn));
        } else {
            members.add("kind", quote_json_string(action_name(action)));
        }
        members
    }

    fn table_change_json_members(&self, action: u8, table: &Table) -> JsonMembers {
        let mut members = self.common_change_members(action, self.change_lsn);
        members.add_if(self.options.include.schemas, "schema", || quote_json_string(&table.schema));
        members.add("table", quote_json_string(&table.name));
        members
    }

    fn format_change(&self, members: &JsonMembers) -> Vec<u8> {
        let needs_comma = !self.options.is_version_2 && self.has_written_change.replace(true);
        let (tab, comma) = (self.layout.tab, if needs_comma { "," } else { "" });
        [self.line_break(), tab, tab, comma, &self.layout.format_object(2, members)].concat().into()
    }

    /// Returns the begin or commit message of a transaction in format 2.
    fn begin_or_commit_message(&self, action: u8, commit: &LoggedCommit) -> Vec<u8> {
        let mut members = self.common_change_members(action, commit.lsn);
        members.add_if(self.options.include.lsn, "nextlsn", || lsn_text(commit.end_lsn()));
        self.format_change(&members)
    }

    /// Returns the text that precedes a transaction's changes in format 1.
    fn transaction_prefix(&self, mut members: JsonMembers) -> Vec<u8> {
        members.add("change", "[");
        self.layout.open_object(0, &members).into()
    }

    fn transaction_suffix(&self) -> Vec<u8> {
        [self.line_break(), self.layout.tab, "]", self.layout.newline, "}"].concat().into()
    }

    /// Returns the line break to write. It is empty when writing in chunks, because clients add their own between
    /// chunks.
    fn line_break(&self) -> &'static str {
        if self.options.writes_chunks { "" } else { self.layout.newline }
    }

    fn missing_identity_message(&self, Table { schema, name, .. }: &Table, action: u8) -> String {
        if self.options.is_version_2 {
            format!(
                "no tuple identifier for {} in table \"{schema}\".\"{name}\"",
                action_name(action).to_uppercase()
            )
        } else {
            format!("table \"{name}\" without primary key or replica identity is nothing")
        }
    }
}

fn action_name(action: u8) -> &'static str {
    match action {
        b'I' => "insert",
        b'U' => "update",
        b'D' => "delete",
        _ => "message",
    }
}

fn lsn_text(lsn: Lsn) -> String {
    format!("\"{:X}/{:X}\"", lsn.get() >> 32, lsn.get() as u32)
}
