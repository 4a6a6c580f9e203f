//! The publisher's side of logical replication: replication connections and slots (`docs/replication.md`).

mod decoding;
pub(crate) mod functions;
mod lag;
mod pgoutput;
mod sender;
mod test_decoding;
mod wal2json;

use crate::instance::{Instance, SessionRegistration};
use crate::session::Session;
use crate::show::text_column;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, parse_bool, types};
use redoubt_page::Lsn;
use redoubt_sql::replication::{self, Command, Options, check_slot_name, format_lsn};
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{AcquiredSlot, Isolation, SlotDefinition, Snapshot, TxnManager};
use redoubt_version::Behavior;
pub(crate) use sender::WalSenderProgress;
use std::time::{Duration, Instant};

/// The extra state of a replication connection.
#[derive(Default)]
pub(crate) struct ReplicationConnection {
    /// Whether a transaction is open only to keep a new slot's snapshot exported until the next command.
    is_exporting_snapshot: bool,
}

/// Checks permissions and limits for a replication connection, if the startup packet requests one.
pub(crate) fn admit_replication_connection(
    instance: &Instance,
    registration: &SessionRegistration,
    parameters: &[(String, String)],
    may_replicate: bool,
) -> PgResult<Option<ReplicationConnection>> {
    let fatal = |code, message: String| Err(PgError::report(Severity::Fatal, code, message));
    let Some((_, mode)) = parameters.iter().rfind(|(name, _)| name == "replication") else { return Ok(None) };
    match parse_bool(mode) {
        Some(false) => return Ok(None),
        Some(true) => return Err(PgError::unsupported("physical replication").with_severity(Severity::Fatal)),
        None if mode == "database" => {}
        None => {
            return fatal(
                code::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"replication\": \"{mode}\""),
            );
        }
    }
    if !may_replicate {
        return fatal(
            code::INSUFFICIENT_PRIVILEGE,
            "must be superuser or replication role to start walsender".into(),
        );
    }
    registration.activity.lock().wal_sender_progress = Some(WalSenderProgress::default());
    let limit = instance.settings().int(Parameter::MaxWalSenders) as usize;
    if instance.activities().iter().filter(|(_, activity)| activity.wal_sender_progress.is_some()).count()
        > limit
    {
        let message =
            format!("number of requested standby connections exceeds max_wal_senders (currently {limit})");
        return fatal(code::TOO_MANY_CONNECTIONS, message);
    }
    Ok(Some(ReplicationConnection::default()))
}

impl Instance {
    /// Terminates all replication connections before a switchover, which would otherwise wait for streams that never
    /// end. Their clients continue on the next writer.
    pub fn end_replication_connections(&self) {
        for (pid, _) in
            self.activities().iter().filter(|(_, activity)| activity.wal_sender_progress.is_some())
        {
            self.interrupt(*pid, redoubt_txn::Interrupt::Terminate, None);
        }
    }
}

impl Session {
    /// Ends the transaction that exports a new slot's snapshot, if there is one.
    pub(crate) fn clear_exported_snapshot(&mut self) {
        if self
            .replication_connection
            .as_mut()
            .is_some_and(|connection| std::mem::take(&mut connection.is_exporting_snapshot))
        {
            self.abort();
        }
    }

    /// Executes a replication command. Returns false if the text is ordinary SQL.
    pub(crate) fn run_replication_command(&mut self, text: &str, client: &mut dyn Client) -> PgResult<bool> {
        let Some(command) = replication::parse(text)? else { return Ok(false) };
        if self.settings.bool(Parameter::LogReplicationCommands) {
            let message = format!("received replication command: {text}");
            self.emit_notice(PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message));
        }
        self.transaction_block.check_not_failed()?;
        self.tx().ensure_transaction()?;
        let tag = match command {
            Command::IdentifySystem => self.identify_system(client).map(|()| "IDENTIFY_SYSTEM"),
            Command::CreateSlot { name, temporary, plugin, options } => {
                let definition = SlotDefinition {
                    name,
                    plugin,
                    database: self.info.database,
                    is_temporary: temporary,
                    failover: false,
                };
                self.create_slot_by_command(definition, &options, client).map(|()| "CREATE_REPLICATION_SLOT")
            }
            Command::AlterSlot { name, options } => {
                self.alter_slot(&name, &options).map(|()| "ALTER_REPLICATION_SLOT")
            }
            Command::DropSlot { name, wait } => self.drop_slot(&name, wait).map(|()| "DROP_REPLICATION_SLOT"),
            Command::Start { slot, lsn, options } => {
                self.tx().check_outside_block("START_REPLICATION")?;
                sender::stream_changes(self, &slot, Lsn::new(lsn), &options, client)
                    .map(|()| "START_REPLICATION")
            }
        }?;
        if !self.replication_connection.as_ref().is_some_and(|connection| connection.is_exporting_snapshot) {
            self.commit_implicit_transaction()?;
        }
        client.command_complete(tag);
        Ok(true)
    }

    pub(crate) fn txns(&self) -> &TxnManager {
        self.info.shared.engine.txns()
    }

    fn identify_system(&self, client: &mut dyn Client) -> PgResult<()> {
        let mut columns = ["systemid", "timeline", "xlogpos", "dbname"].map(text_column);
        (columns[1].type_oid, columns[1].type_length) = (types::INT4, 4);
        let row = [
            Datum::text(self.txns().space().system_identifier().to_string()),
            Datum::Int4(1),
            Datum::text(format_lsn(self.instance.durable_lsn().get())),
            Datum::Text(self.info.database_name.clone()),
        ];
        self.send_single_row(&columns, &row, client)
    }

    fn send_single_row(
        &self,
        columns: &[OutputColumn],
        row: &[Datum],
        client: &mut dyn Client,
    ) -> PgResult<()> {
        client.row_description(columns)?;
        client.data_row(columns, row, &StatementScope::with_latest_snapshot(self.tx())?.env())
    }

    fn create_slot_by_command(
        &mut self,
        mut definition: SlotDefinition,
        options: &Options,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        check_no_duplicate_options(options)?;
        let mut action = "export";
        for (name, value) in options {
            match (name.as_str(), value.as_deref()) {
                ("snapshot", Some(value @ ("export" | "use" | "nothing"))) => action = value,
                ("snapshot", value) => {
                    let message = format!(
                        "unrecognized value for CREATE_REPLICATION_SLOT option \"snapshot\": \"{}\"",
                        value.unwrap_or_default()
                    );
                    return Err(invalid_parameter_error(message));
                }
                ("failover", _) if Behavior::FailoverSlots.is_enabled() => {
                    definition.failover = parse_boolean_option(name, value)?
                }
                ("two_phase", _) => reject_two_phase(parse_boolean_option(name, value)?)?,
                _ => return Err(PgError::new(code::SYNTAX_ERROR, format!("unrecognized option: {name}"))),
            }
        }
        let (txn, is_in_block) = (self.tx().txn(), self.transaction_block.status_byte() != b'I');
        let rules = [
            ("export", is_in_block, "not be called inside a transaction"),
            ("use", !is_in_block, "be called inside a transaction"),
            (
                "use",
                txn.isolation() != Isolation::RepeatableRead,
                "be called in REPEATABLE READ isolation mode transaction",
            ),
            ("use", txn.has_taken_snapshot(), "be called before any query"),
            ("use", txn.nesting_depth() > 1, "not be called in a subtransaction"),
        ];
        if let Some((.., rule)) = rules.iter().find(|(of, is_broken, _)| *of == action && *is_broken) {
            let message = format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT '{action}') must {rule}");
            return Err(PgError::new(code::INVALID_TRANSACTION_STATE, message));
        }
        let snapshot = self.create_slot(definition.clone())?;
        let (lsn, mut exported) = (format_lsn(snapshot.lsn().get()), Datum::Null);
        match action {
            "use" => txn.adopt_snapshot(&snapshot),
            "export" => exported = Datum::text(txn.export_snapshot(snapshot, definition.database)?),
            _ => drop(snapshot),
        }
        self.replication_connection =
            Some(ReplicationConnection { is_exporting_snapshot: !exported.is_null() });
        let columns = ["slot_name", "consistent_point", "snapshot_name", "output_plugin"].map(text_column);
        self.send_single_row(
            &columns,
            &[Datum::text(definition.name), Datum::text(lsn), exported, Datum::text(definition.plugin)],
            client,
        )
    }

    fn create_slot(&self, definition: SlotDefinition) -> PgResult<Snapshot> {
        let (slot, txn) = (self.reserve_slot(definition)?, self.tx().txn());
        if txn.top_xid().is_some() {
            let message = "cannot create logical replication slot in transaction that has performed writes";
            return Err(PgError::new(code::ACTIVE_SQL_TRANSACTION, message));
        }
        slot.start_at_log_end(&self.info.backend, txn.command())
    }

    fn reserve_slot(&self, definition: SlotDefinition) -> PgResult<AcquiredSlot> {
        self.check_may_decode()?;
        check_slot_name(&definition.name)?;
        check_failover_allowed(&definition, definition.failover)?;
        decoding::plugin_named(&definition.plugin)?;
        self.txns().reserve_slot_name(
            definition,
            self.process_id(),
            self.settings.int(Parameter::MaxReplicationSlots) as usize,
        )
    }

    fn alter_slot(&self, slot: &str, options: &Options) -> PgResult<()> {
        check_no_duplicate_options(options)?;
        let mut slot = self.acquire_slot(slot)?;
        let mut failover = slot.definition.failover;
        for (name, value) in options {
            match name.as_str() {
                "failover" => failover = parse_boolean_option(name, value)?,
                "two_phase" => reject_two_phase(parse_boolean_option(name, value)?)?,
                _ => return Err(PgError::new(code::SYNTAX_ERROR, format!("unrecognized option: {name}"))),
            }
        }
        check_failover_allowed(&slot.definition, failover)?;
        slot.set_failover(failover)
    }

    /// Acquires a slot for decoding.
    fn acquire_slot(&self, name: &str) -> PgResult<AcquiredSlot> {
        self.check_may_decode()?;
        let slot = self.txns().acquire_slot(name, self.process_id())?;
        self.check_slot_database(&slot.definition).map(|()| slot)
    }

    fn check_slot_database(&self, slot: &SlotDefinition) -> PgResult<()> {
        if slot.database == self.info.database {
            return Ok(());
        }
        let message = format!("replication slot \"{}\" was not created in this database", slot.name);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    fn drop_slot(&self, name: &str, waits: bool) -> PgResult<()> {
        const RETRY_INTERVAL: Duration = Duration::from_millis(20);
        loop {
            match self.txns().acquire_slot(name, self.process_id()) {
                Err(error) if waits && error.code() == code::OBJECT_IN_USE => {
                    redoubt_buffer::run_blocking(|| {
                        self.info.backend.interrupts().wait(Some(Instant::now() + RETRY_INTERVAL), || false)
                    });
                    self.info.backend.check_for_interrupts()?;
                }
                held => return held?.remove(),
            }
        }
    }

    fn check_may_decode(&self) -> PgResult<()> {
        if !self.settings.borrow().has_logical_wal() {
            return Err(PgError::new(
                code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "logical decoding requires wal_level >= logical",
            ));
        }
        if self.in_recovery() {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "logical decoding cannot be used while in recovery",
            ));
        }
        Ok(())
    }
}

/// Returns `max_slot_wal_keep_size` in bytes, or `None` if it is unlimited.
pub(crate) fn max_slot_wal_keep_bytes(settings: &redoubt_statement::settings::Settings) -> Option<u64> {
    u64::try_from(settings.int(Parameter::MaxSlotWalKeepSize)).ok().map(|megabytes| megabytes << 20)
}

fn check_failover_allowed(slot: &SlotDefinition, failover: bool) -> PgResult<()> {
    if failover && slot.is_temporary {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "cannot enable failover for a temporary replication slot",
        ));
    }
    Ok(())
}

fn reject_two_phase(is_wanted: bool) -> PgResult<()> {
    if is_wanted { Err(PgError::unsupported("decoding at PREPARE TRANSACTION (two_phase)")) } else { Ok(()) }
}

fn check_no_duplicate_options(options: &Options) -> PgResult<()> {
    let mut seen = std::collections::HashSet::new();
    if options.iter().all(|(name, _)| seen.insert(name)) {
        return Ok(());
    }
    Err(PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options"))
}

fn parse_boolean_option(name: &str, value: &Option<String>) -> PgResult<bool> {
    let Some(value) = value else { return Ok(true) };
    parse_bool(value).ok_or_else(|| {
        invalid_parameter_error(format!("could not parse value \"{value}\" for parameter \"{name}\""))
    })
}

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
