//! From the change log to an output plugin.

use redoubt_access::value::Values;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, types};
use redoubt_page::Lsn;
use redoubt_sql::replication::Options;
use redoubt_statement::changes::format::{
    Column, Description, Logged, Message, RowChange, Truncation, damaged, kind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_txn::{ChangeReader, HeldSlot, LoggedCommit};
use rustc_hash::FxHashMap;

/// The form in which a client gets changes. Nothing is sent for a call that leaves `out` empty.
pub(super) trait Plugin {
    fn is_binary(&self) -> bool;
    /// Whether changes that came from another database are left out.
    fn is_only_local(&self) -> bool;
    fn begin(&self, commit: &LoggedCommit) -> Vec<u8>;
    fn commit(&self, commit: &LoggedCommit, scope: &StatementScope<'_>) -> PgResult<Vec<u8>>;
    /// A table is met for the first time, or has changed. `description.tables` is not empty.
    fn describe(&mut self, description: Description, scope: &StatementScope<'_>) -> PgResult<()>;
    /// The table has been described, and the rows have its columns.
    fn row(&mut self, change: RowChange, scope: &StatementScope<'_>, out: &mut Vec<Vec<u8>>) -> PgResult<()>;
    fn truncate(&mut self, change: &Truncation, out: &mut Vec<Vec<u8>>) -> PgResult<()>;
    fn message(&self, message: &Message, is_transactional: bool, lsn: Lsn) -> Option<Vec<u8>>;
}

/// Where a plugin's output goes.
pub(super) trait Sink {
    /// `is_last` is false for what only prepares the client for the change at `lsn`.
    fn send(&mut self, lsn: Lsn, is_last: bool, commit: &LoggedCommit, data: Vec<u8>) -> PgResult<()>;
    /// Called for every change, sent or not.
    fn attend(&mut self) -> PgResult<()> {
        Ok(())
    }
}

type Start = fn(&Options, &StatementScope<'_>) -> PgResult<Box<dyn Plugin>>;

pub(super) fn plugin_named(name: &str) -> PgResult<Start> {
    match name {
        "pgoutput" => Ok(super::pgoutput::start),
        "test_decoding" => Ok(super::test_decoding::start),
        _ => Err(PgError::unsupported(format!("output plugin \"{name}\""))
            .hint("The plugins are pgoutput and test_decoding.")),
    }
}

/// The type that a column's values have in the log.
pub(super) fn logged_type(column: &Column) -> Oid {
    if column.user_type.is_some() { types::TEXT } else { column.type_oid }
}

pub(super) struct Decoder {
    pub reader: ChangeReader,
    pub plugin: Box<dyn Plugin>,
    /// Each table's last description as it was logged, and its number of columns.
    described: FxHashMap<Oid, (Vec<u8>, usize)>,
}

impl Decoder {
    pub(super) fn new(slot: &HeldSlot, options: &Options, scope: &StatementScope<'_>) -> PgResult<Decoder> {
        let (name, plugin) = (&slot.definition.name, &slot.definition.plugin);
        let context = format!("slot \"{name}\", output plugin \"{plugin}\", in the startup callback");
        let plugin = plugin_named(plugin)?(options, scope).map_err(|error| error.context(context))?;
        Ok(Decoder { reader: slot.reader()?, plugin, described: FxHashMap::default() })
    }

    /// Sends the commit that the reader has just returned, unless the plugin has nothing to say of it.
    pub(super) fn decode(
        &mut self,
        commit: &LoggedCommit,
        scope: &StatementScope<'_>,
        sink: &mut dyn Sink,
    ) -> PgResult<()> {
        let Decoder { reader, plugin, described } = self;
        let (is_transaction, mut has_begun, mut out) = (commit.xid.is_valid(), false, Vec::new());
        reader.read_changes(|change| {
            scope.facts().backend.check_for_interrupts()?;
            sink.attend()?;
            let (values, lsn) =
                (&mut Values::new(change.bytes), if is_transaction { change.lsn } else { commit.end_lsn() });
            let first = match u8::read(values)? {
                kind::REPLAYED if plugin.is_only_local() => return Ok(()),
                kind::REPLAYED => u8::read(values)?,
                other => other,
            };
            match first {
                kind::DESCRIPTION => {
                    let description = Description::read(values)?;
                    let table = description.tables.first().ok_or_else(damaged)?;
                    if described.get(&table.oid).is_none_or(|(known, _)| known != change.bytes) {
                        described.insert(table.oid, (change.bytes.to_vec(), table.columns.len()));
                        plugin.describe(description, scope)?;
                    }
                }
                kind::ROW => {
                    let row = RowChange::read(values)?;
                    let (_, columns) = described.get(&row.table).ok_or_else(damaged)?;
                    if row.old.iter().chain(&row.new).any(|values| values.len() != *columns) {
                        return Err(damaged());
                    }
                    plugin.row(row, scope, &mut out)?;
                }
                kind::TRUNCATION => plugin.truncate(&Truncation::read(values)?, &mut out)?,
                kind::MESSAGE => out.extend(plugin.message(&Message::read(values)?, is_transaction, lsn)),
                _ => return Err(damaged()),
            }
            let count = out.len();
            if count > 0 && is_transaction && !std::mem::replace(&mut has_begun, true) {
                sink.send(lsn, true, commit, plugin.begin(commit))?;
            }
            (1..)
                .zip(out.drain(..))
                .try_for_each(|(number, data)| sink.send(lsn, number == count, commit, data))
        })?;
        if has_begun {
            sink.send(commit.end_lsn(), true, commit, plugin.commit(commit, scope)?)
        } else {
            Ok(())
        }
    }
}
