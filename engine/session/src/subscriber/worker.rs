//! A subscription's worker: a session that copies new tables and then follows the publisher's stream.

use super::apply::SubscriptionTableMap;
use super::{WorkerFailure, branch, initial_copy};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::{PgSubscription, PgSubscriptionRel};
use redoubt_catalog::{CatalogState, index_oids as index};
use redoubt_commands::ddl::subscription;
use redoubt_commands::remote::{
    MessageReader, RemoteConnection, protocol_violation_error, quote_remote_name,
};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid, timestamp};
use redoubt_sql::replication::{format_lsn, requests_local_changes_only};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{CommitOrigin, LockMode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of publisher transactions that are committed as one local transaction when they arrive together.
const MAX_BATCH_TRANSACTIONS: u64 = 256;
const WORKER_SESSION_SETTINGS: &[(&str, &str)] = &[
    ("session_replication_role", "replica"),
    ("search_path", ""),
    ("client_encoding", "UTF8"),
    ("array_nulls", "on"),
    ("xmloption", "content"),
    ("extra_float_digits", "3"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
];

/// A subscription's definition as its worker read it. The worker restarts when it changes.
#[derive(PartialEq)]
pub(super) struct SubscriptionDefinition {
    pub row: PgSubscription,
    pub tables: Vec<PgSubscriptionRel>,
    owner_is_superuser: bool,
}

/// Runs a worker until the subscription changes or an error occurs. Returns whether it failed.
pub(super) fn run(instance: &Arc<Instance>, row: &PgSubscription) -> PgResult<bool> {
    let owner = crate::login::read_shared_catalogs(instance, |catalog| catalog.role_by_oid(row.subowner))?;
    let Some(mut session) = owner
        .map_or(Ok(None), |owner| Session::start_worker_session(instance, &owner.rolname, row.subdbid))?
    else {
        return Ok(true);
    };
    session.registration.activity.lock().is_apply_worker = true;
    session.info.backend.set_replication_origin(CommitOrigin { id: row.oid, time_us: None });
    WORKER_SESSION_SETTINGS
        .iter()
        .try_for_each(|(name, value)| session.settings.set(name, Some(value), false, 0, true))?;
    session.commit()?;
    instance.subscriptions.with_status(row.oid, |status| status.pid = Some(session.process_id()));
    let (mut is_copying, mut table) = (None, None);
    let Err(error) =
        session.handle().run_in_session(|| replicate(&mut session, row, &mut is_copying, &mut table))
    else {
        return Ok(false);
    };
    session.log(&error, "");
    redoubt_error::corruption::report_if_corruption(&error, Some(&*session.info.database_name));
    session.abort();
    if error.fields().severity >= Severity::Fatal {
        return Ok(true);
    }
    let failure = WorkerFailure { error, at_us: timestamp::now_us(), table };
    instance.subscriptions.state.lock().last_errors.insert(row.oid, failure);
    let Some(is_copying) = is_copying else { return Ok(true) };
    instance.subscriptions.with_status(row.oid, |status| {
        *if is_copying { &mut status.copy_errors } else { &mut status.apply_error_count } += 1
    });
    if SubscriptionDefinition::read(&session, row.oid)?
        .is_some_and(|definition| definition.row.subdisableonerr)
    {
        update_subscription_row(&session, row.oid, |row| row.subenabled = false)?;
        session.commit()?;
        tracing::warn!(subscription = &*row.subname, "it has been disabled because of an error");
    }
    Ok(true)
}

/// Applies `redoubt.subscription_settings`, with which a superuser can set a search path for the tables' constraints
/// and indexes.
fn apply_subscription_settings(session: &Session, subscription: &str) -> PgResult<()> {
    let text = session.settings.text(Parameter::SubscriptionSettings).to_string();
    if text.is_empty() {
        return Ok(());
    }
    let all: BTreeMap<String, BTreeMap<String, String>> = serde_json::from_str(&text).map_err(|error| {
        PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid redoubt.subscription_settings: {error}"))
    })?;
    let mut own = all.get(subscription).into_iter().flatten();
    own.try_for_each(|(name, value)| session.settings.set(name, Some(value), false, 0, true))
}

fn replicate(
    session: &mut Session,
    row: &PgSubscription,
    is_copying: &mut Option<bool>,
    failed_table: &mut Option<(Oid, String)>,
) -> PgResult<()> {
    apply_subscription_settings(session, &row.subname)?;
    // The previous worker's commits may not be durable yet, and are about to be confirmed to the publisher.
    session.info.backend.depend_on_commit(session.txns().last_commit_lsn());
    let Some(definition) =
        SubscriptionDefinition::read(session, row.oid)?.filter(|definition| definition.row == *row)
    else {
        return Ok(());
    };
    session.commit()?;
    let mut remote = subscription::connect(session.tx(), row, definition.owner_is_superuser)?;
    // Checking the owner's privileges may have begun a transaction.
    session.commit()?;
    if session.txns().is_origin_possibly_diverged(row.oid) {
        *is_copying = Some(false);
        return branch::resume_subscription(session, &mut remote, row);
    }
    if *is_copying.insert(definition.tables.iter().any(|table| table.srsubstate == 'i')) {
        return initial_copy::copy_tables(session, remote, &definition);
    }
    let (applied_lsn, slot) = (
        session.txns().origin_progress(row.oid)?,
        quote_remote_name(row.subslotname.as_deref().unwrap_or_default()),
    );
    let names = row
        .subpublications
        .iter()
        .map(|name| quote_remote_name(name))
        .collect::<Vec<_>>()
        .join(",")
        .replace('\'', "''");
    let (start, binary) = (
        format_lsn(applied_lsn),
        if row.subbinary && remote.major_version >= 14 { ", binary 'true'" } else { "" },
    );
    let origin = if requests_local_changes_only(&row.suborigin)? { ", origin 'none'" } else { "" };
    let publisher_lsn = branch::publisher_lsn(&mut remote)?;
    remote.query(&format!("START_REPLICATION SLOT {slot} LOGICAL {start} (proto_version '1', publication_names '{names}'{binary}{origin})"))?;
    // Check only after the publisher has made its own check, whose result a Redoubt slot records.
    branch::suspend_if_ahead_of_publisher(session, row, publisher_lsn)?;
    let tables = SubscriptionTableMap::new(&definition);
    let last_feedback = (0, Instant::now());
    let mut stream = ApplyStream {
        session,
        remote,
        definition,
        checked_catalog_state: None,
        tables,
        final_lsn: None,
        uncommitted_lsn: None,
        applied_lsn,
        last_feedback_lsn_and_time: last_feedback,
        applied_transaction_count: 0,
    };
    let outcome = stream.follow_stream();
    *failed_table = stream.tables.failed_table();
    outcome.map_err(|error| match stream.final_lsn {
        Some(lsn) => error.context(format!(
            "processing remote data for subscription \"{}\" in the transaction finished at {}",
            row.subname,
            format_lsn(lsn)
        )),
        None => error,
    })?;
    // The next worker needs the slot, which is free once the stream has ended.
    stream.session.abort();
    stream.remote.end_stream();
    Ok(())
}

impl SubscriptionDefinition {
    /// Begins a transaction and locks the subscription, so that it cannot change.
    pub(super) fn lock(session: &Session, oid: Oid) -> PgResult<StatementScope<'_>> {
        session.tx().ensure_transaction()?;
        subscription::lock_subscription(session.tx(), oid, LockMode::AccessShare)?;
        StatementScope::current(session.tx())
    }

    /// Reads a subscription's definition. Returns `None` if it has been dropped.
    pub(super) fn read(session: &Session, oid: Oid) -> PgResult<Option<SubscriptionDefinition>> {
        let scope = SubscriptionDefinition::lock(session, oid)?;
        let tables = subscription::subscription_tables(&scope, oid)?;
        let owner_is_superuser = scope.catalog().is_superuser(session.info.user_oid())?;
        Ok(scope
            .catalog()
            .probe(index::SUBSCRIPTION_OID, &[Datum::Oid(oid)])?
            .pop()
            .map(|row| SubscriptionDefinition { row, tables, owner_is_superuser }))
    }
}

pub(super) fn update_subscription_row(
    session: &Session,
    oid: Oid,
    change: impl FnOnce(&mut PgSubscription),
) -> PgResult<()> {
    let scope = StatementScope::current(session.tx())?;
    Ddl::new(scope.store(), &scope.search_path).update_by_oid(index::SUBSCRIPTION_OID, oid, change)
}

struct ApplyStream<'a> {
    session: &'a mut Session,
    remote: RemoteConnection,
    definition: SubscriptionDefinition,
    /// The state of the catalogs when the worker last checked that the subscription's definition is unchanged.
    checked_catalog_state: Option<CatalogState>,
    tables: SubscriptionTableMap,
    /// The commit LSN of the publisher transaction that is being applied, if any.
    final_lsn: Option<u64>,
    /// The end LSN of the last publisher transaction that has been applied but not committed locally.
    uncommitted_lsn: Option<u64>,
    /// The publisher's LSN before which all changes have been applied and are durable locally.
    applied_lsn: u64,
    last_feedback_lsn_and_time: (u64, Instant),
    applied_transaction_count: u64,
}

impl ApplyStream<'_> {
    fn follow_stream(&mut self) -> PgResult<()> {
        let (mut heard, mut has_asked) = (Instant::now(), false);
        loop {
            let has_message =
                self.remote.has_message(self.uncommitted_lsn.is_none() || self.final_lsn.is_some())?;
            if has_message {
                let message = self.remote.next_copy_data()?.ok_or_else(|| {
                    PgError::new(code::CONNECTION_FAILURE, "data stream from publisher has ended")
                })?;
                if !self.handle_message(MessageReader(&message))? {
                    return Ok(());
                }
                (heard, has_asked) = (Instant::now(), false);
            }
            if self.final_lsn.is_none() && !self.remote.has_message(false)? {
                self.commit()?;
                if !self.begin_local_transaction()? {
                    return Ok(());
                }
                // The transaction only checked the definition, so it is not counted in the statistics.
                self.session.txn.take();
            }
            let setting = |parameter| {
                u64::try_from(self.session.settings.int(parameter)).ok().filter(|value| *value > 0)
            };
            let timeout = setting(Parameter::WalReceiverTimeout).map_or(Duration::MAX, Duration::from_millis);
            let interval =
                setting(Parameter::WalReceiverStatusInterval).map_or(Duration::MAX, Duration::from_secs);
            if has_asked && heard.elapsed() > timeout {
                return Err(PgError::new(
                    code::CONNECTION_FAILURE,
                    "terminating logical replication worker due to timeout",
                ));
            }
            let asks = heard.elapsed() > timeout / 2 && !std::mem::replace(&mut has_asked, true);
            if asks
                || self.last_feedback_lsn_and_time.0 != self.applied_lsn
                || self.last_feedback_lsn_and_time.1.elapsed() > interval
            {
                self.send_feedback(asks)?;
            }
        }
    }

    /// Handles one message of the stream. Returns false if the subscription has changed.
    fn handle_message(&mut self, mut message: MessageReader<'_>) -> PgResult<bool> {
        let (kind, lsn) = (message.u8()?, message.u64()?);
        let _end_of_log = (kind == b'w').then(|| message.u64()).transpose()?;
        let sent_us = message.u64()?.cast_signed();
        self.session.instance.subscriptions.with_status(self.definition.row.oid, |status| {
            status.last_message = Some((
                status.last_message.map_or(lsn, |(before, ..)| lsn.max(before)),
                sent_us,
                timestamp::now_us(),
            ));
            status.last_keepalive = (kind == b'k').then_some((lsn, sent_us)).or(status.last_keepalive);
        });
        match (kind, message.u8()?, self.final_lsn) {
            (b'k', wants_reply, final_lsn) => {
                if final_lsn.is_none() {
                    let position = self.uncommitted_lsn.as_mut().unwrap_or(&mut self.applied_lsn);
                    *position = lsn.max(*position);
                }
                if wants_reply != 0 {
                    self.send_feedback(false)?;
                }
            }
            (b'w', b'B', None) => {
                self.final_lsn = Some(message.u64()?);
                return if self.uncommitted_lsn.is_some() {
                    Ok(true)
                } else {
                    self.begin_local_transaction()
                };
            }
            (b'w', b'C', Some(final_lsn)) => {
                let (_flags, _commit_lsn, end_lsn) = (message.u8()?, message.u64()?, message.u64()?);
                let (backend, time_us) = (self.session.info.backend.clone(), message.u64()?.cast_signed());
                backend.set_replication_origin(CommitOrigin {
                    time_us: Some(time_us),
                    ..backend.replication_origin()
                });
                self.end_transaction(final_lsn, end_lsn)?;
                backend
                    .set_replication_origin(CommitOrigin { time_us: None, ..backend.replication_origin() });
            }
            (b'w', b'R', _) => self.tables.handle_relation_message(message)?,
            // Type and Origin messages are ignored: values are parsed as the local columns' types, regardless of where
            // they originated.
            (b'w', b'Y' | b'O', _) => {}
            (b'w', _, Some(final_lsn)) if final_lsn == self.definition.row.subskiplsn => {}
            (b'w', action, Some(final_lsn)) => {
                self.tables.apply(self.session, action, message, final_lsn)?;
                self.tables.current_remote_oid = None;
            }
            _ => return Err(protocol_violation_error()),
        }
        Ok(true)
    }

    /// Begins a local transaction. Returns false if the subscription has changed.
    fn begin_local_transaction(&mut self) -> PgResult<bool> {
        self.session.info.statement_timestamp_us = timestamp::now_us();
        self.session.apply_reloaded_settings();
        self.tables.clear_targets();
        let (session, row) = (&*self.session, &self.definition.row);
        let scope = SubscriptionDefinition::lock(session, row.oid)?;
        let catalogs = scope.catalog().state();
        if std::mem::replace(&mut self.checked_catalog_state, catalogs) == catalogs && catalogs.is_some() {
            return Ok(true);
        }
        Ok(SubscriptionDefinition::read(session, row.oid)?.as_ref() == Some(&self.definition))
    }

    fn end_transaction(&mut self, final_lsn: u64, end_lsn: u64) -> PgResult<()> {
        let row = &mut self.definition.row;
        if (1..=final_lsn).contains(&row.subskiplsn) {
            update_subscription_row(self.session, row.oid, |row| row.subskiplsn = 0)?;
            row.subskiplsn = 0;
        }
        (self.uncommitted_lsn, self.applied_transaction_count) =
            (Some(end_lsn), self.applied_transaction_count + 1);
        // A new worker commits its first transactions individually, so that after a conflict all earlier transactions
        // get committed.
        let is_due = self.applied_transaction_count < MAX_BATCH_TRANSACTIONS
            || self.applied_transaction_count.is_multiple_of(MAX_BATCH_TRANSACTIONS);
        // With `track_commit_timestamp`, do not batch, because a batch would have only one commit timestamp.
        if is_due || row.subdisableonerr || self.session.settings.bool(Parameter::TrackCommitTimestamp) {
            self.commit()?;
        }
        self.final_lsn = None;
        Ok(())
    }

    fn commit(&mut self) -> PgResult<()> {
        let Some(end_lsn) = self.uncommitted_lsn.take() else { return Ok(()) };
        self.session.tx().txn().advance_replication_origin(self.definition.row.oid, end_lsn)?;
        let lsn = self.session.commit()?.unwrap_or_default();
        self.session.info.shared.engine.pool().wait_durable(lsn)?;
        if &*self.definition.row.subsynccommit == "remote_apply" {
            self.session.wait_for_readers_to_apply(lsn);
        }
        self.applied_lsn = end_lsn;
        Ok(())
    }

    fn send_feedback(&mut self, wants_reply: bool) -> PgResult<()> {
        let lsn = self.applied_lsn.to_be_bytes();
        self.last_feedback_lsn_and_time = (self.applied_lsn, Instant::now());
        self.remote.send_copy_data(
            [&b"r"[..], &lsn, &lsn, &lsn, &timestamp::now_us().to_be_bytes(), &[wants_reply.into()]].concat(),
        )
    }
}
