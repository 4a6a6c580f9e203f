//! Logical decoding: reads the change log and passes the changes to an output plugin.

use redoubt_access::value::ValueReader;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{DateFormat, Datum, Oid, io, memory, types};
use redoubt_page::Lsn;
use redoubt_sql::replication::Options;
use redoubt_statement::change_log::format::{
    ChangeEncoding, Column, ColumnDetails, Description, Message, RowChange, TEST_DECODING_PLUGIN, Truncation,
    WAL2JSON_PLUGIN, corrupt_change_error, kind,
};
use redoubt_statement::scope::StatementScope;
use redoubt_txn::{AcquiredSlot, ChangeReader, LoggedCommit};
use rustc_hash::FxHashMap;

const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// How a plugin's output for a transaction is sent.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TransactionFraming {
    /// The changes are sent between begin and commit messages, but nothing is sent for a transaction that produces no
    /// output.
    UnlessEmpty,
    /// Every transaction is sent with begin and commit messages, even if it is empty.
    Always,
    /// The changes are sent without begin and commit messages.
    Never,
    /// Each transaction is sent as a single message that contains the begin, the changes and the commit.
    OneMessagePerTransaction,
}

/// The commit, LSN and replication origin of a change.
pub(super) struct ChangeInfo<'a> {
    pub commit: &'a LoggedCommit,
    pub lsn: Lsn,
    /// The ID of the replication origin or subscription that the change came from, or 0 for a local change.
    pub origin: Oid,
}

/// An output plugin, which formats changes for a client. Nothing is sent for a call that leaves `out` empty.
pub(super) trait OutputPlugin {
    fn is_binary(&self) -> bool;
    fn transaction_framing(&self) -> TransactionFraming {
        TransactionFraming::UnlessEmpty
    }
    /// Called before each change. Returns whether the plugin accepts it.
    fn accepts_change(&mut self, position: &ChangeInfo<'_>, scope: &StatementScope<'_>) -> PgResult<bool>;
    fn begin(&self, commit: &LoggedCommit) -> Vec<u8>;
    fn commit(&self, commit: &LoggedCommit, scope: &StatementScope<'_>) -> PgResult<Vec<u8>>;
    /// Called when a table is seen for the first time or its definition has changed. `description.tables` is not empty.
    fn describe_tables(&mut self, description: Description, scope: &StatementScope<'_>) -> PgResult<()>;
    /// Gives the output plugin further details of a table's columns, if the change log contains them. Called after
    /// [`OutputPlugin::describe_tables`].
    fn add_column_details(&mut self, _table: Oid, _details: Vec<ColumnDetails>) {}
    /// Formats a row change. The table has already been described, and the rows match its columns.
    fn format_row_change(
        &mut self,
        change: RowChange,
        scope: &StatementScope<'_>,
        out: &mut Vec<Vec<u8>>,
    ) -> PgResult<()>;
    fn truncate(&mut self, change: &Truncation, out: &mut Vec<Vec<u8>>) -> PgResult<()>;
    fn format_logical_message(&self, message: &Message, is_transactional: bool, lsn: Lsn) -> Option<Vec<u8>>;
}

/// The destination of a plugin's output.
pub(super) trait MessageSink {
    /// Sends one message. `is_last` is false for messages that only prepare the client for the change at `lsn`.
    fn send(&mut self, lsn: Lsn, is_last: bool, commit: &LoggedCommit, data: Vec<u8>) -> PgResult<()>;
    /// Called for every change, whether or not it is sent, so that the sink can do periodic work.
    fn on_progress(&mut self) -> PgResult<()> {
        Ok(())
    }
}

type PluginConstructor = fn(&Options, &StatementScope<'_>) -> PgResult<Box<dyn OutputPlugin>>;

pub(super) fn plugin_named(name: &str) -> PgResult<PluginConstructor> {
    match name {
        "pgoutput" => Ok(super::pgoutput::start),
        TEST_DECODING_PLUGIN => Ok(super::test_decoding::start),
        WAL2JSON_PLUGIN => Ok(super::wal2json::start),
        _ => Err(PgError::unsupported(format!("output plugin \"{name}\""))
            .hint("The plugins are pgoutput, test_decoding and wal2json.")),
    }
}

/// Returns the type that a column's values have in the change log.
pub(super) fn logged_type(column: &Column) -> Oid {
    if column.user_type.is_some() { types::TEXT } else { column.type_oid }
}

pub(super) struct Decoder {
    pub reader: ChangeReader,
    pub plugin: Box<dyn OutputPlugin>,
    /// For each table, the description most recently read from the change log, in its logged form, and the table's
    /// number of columns.
    table_descriptions: FxHashMap<Oid, (Vec<u8>, usize)>,
}

impl Decoder {
    pub(super) fn new(
        slot: &AcquiredSlot,
        options: &Options,
        scope: &StatementScope<'_>,
    ) -> PgResult<Decoder> {
        let (name, plugin) = (&slot.definition.name, &slot.definition.plugin);
        let context = format!("slot \"{name}\", output plugin \"{plugin}\", in the startup callback");
        let plugin = plugin_named(plugin)?(options, scope).map_err(|error| error.context(context))?;
        Ok(Decoder { reader: slot.open_change_reader()?, plugin, table_descriptions: FxHashMap::default() })
    }

    /// Decodes and sends the commit that the reader has just returned, unless the plugin produces no output for it.
    pub(super) fn decode(
        &mut self,
        commit: &LoggedCommit,
        scope: &StatementScope<'_>,
        sink: &mut dyn MessageSink,
    ) -> PgResult<()> {
        let Decoder { reader, plugin, table_descriptions } = self;
        let (is_transaction, mut has_begun, mut out) = (commit.xid.is_valid(), false, Vec::new());
        let framing = if is_transaction { plugin.transaction_framing() } else { TransactionFraming::Never };
        let mut whole = ConcatenatingSink(Vec::new());
        reader.read_changes(|change| {
            scope.session_info().backend.check_for_interrupts()?;
            sink.on_progress()?;
            let (values, lsn) = (
                &mut ValueReader::new(change.bytes),
                if is_transaction { change.lsn } else { commit.end_lsn() },
            );
            let (origin, first) = match u8::read(values)? {
                kind::REPLICATION_ORIGIN => (Oid::read(values)?, u8::read(values)?),
                kind::LEGACY_ORIGIN => (Oid::MAX, u8::read(values)?),
                other => (0, other),
            };
            if first != kind::TABLE_DESCRIPTION_KIND
                && !plugin.accepts_change(&ChangeInfo { commit, lsn, origin }, scope)?
            {
                return Ok(());
            }
            match first {
                kind::TABLE_DESCRIPTION_KIND => {
                    let description = Description::read(values)?;
                    let table = description.tables.first().ok_or_else(corrupt_change_error)?;
                    if table_descriptions.get(&table.oid).is_none_or(|(known, _)| known != change.bytes) {
                        table_descriptions.insert(table.oid, (change.bytes.to_vec(), table.columns.len()));
                        let oid = table.oid;
                        plugin.describe_tables(description, scope)?;
                        if !values.is_empty() {
                            plugin.add_column_details(oid, Vec::read(values)?);
                        }
                    }
                    return Ok(());
                }
                kind::ROW => {
                    let row = RowChange::read(values)?;
                    let (_, columns) = table_descriptions.get(&row.table).ok_or_else(corrupt_change_error)?;
                    if row.old.iter().chain(&row.new).any(|values| values.len() != *columns) {
                        return Err(corrupt_change_error());
                    }
                    plugin.format_row_change(row, scope, &mut out)?;
                }
                kind::TRUNCATION => plugin.truncate(&Truncation::read(values)?, &mut out)?,
                kind::MESSAGE => {
                    out.extend(plugin.format_logical_message(&Message::read(values)?, is_transaction, lsn))
                }
                _ => return Err(corrupt_change_error()),
            }
            let count = out.len();
            let sink: &mut dyn MessageSink =
                if framing == TransactionFraming::OneMessagePerTransaction { &mut whole } else { &mut *sink };
            let is_framed = framing != TransactionFraming::Never
                && (count > 0 || framing != TransactionFraming::UnlessEmpty);
            if is_framed && !std::mem::replace(&mut has_begun, true) {
                sink.send(lsn, true, commit, plugin.begin(commit))?;
            }
            (1..)
                .zip(out.drain(..))
                .try_for_each(|(number, data)| sink.send(lsn, number == count, commit, data))
        })?;
        if has_begun {
            whole.0.extend(plugin.commit(commit, scope)?);
            sink.send(commit.end_lsn(), true, commit, whole.0)
        } else {
            Ok(())
        }
    }
}

/// Formats a transaction's commit time in the session's time zone, in ISO style regardless of `DateStyle`.
pub(super) fn commit_time(commit: &LoggedCommit, scope: &StatementScope<'_>) -> PgResult<String> {
    let print = || io::output_string(&Datum::TimestampTz(commit.time_us), types::TIMESTAMPTZ, &scope.env());
    match scope.tx.settings.formats().date_format {
        DateFormat::Iso => print(),
        _ => scope.tx.settings.with_temporary_values(&[("datestyle", "ISO")], print),
    }
}

/// A sink that joins a transaction's decoded output into one message, for
/// [`TransactionFraming::OneMessagePerTransaction`].
struct ConcatenatingSink(Vec<u8>);

impl MessageSink for ConcatenatingSink {
    fn send(&mut self, _: Lsn, _: bool, _: &LoggedCommit, data: Vec<u8>) -> PgResult<()> {
        if self.0.len() + data.len() >= MAX_MESSAGE_BYTES {
            return Err(PgError::new(
                code::PROGRAM_LIMIT_EXCEEDED,
                "transaction is too large for one message",
            )
            .hint("Use the option write-in-chunks, or format-version 2."));
        }
        memory::check_memory_limit()?;
        self.0.extend(data);
        Ok(())
    }
}
