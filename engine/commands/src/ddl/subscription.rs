//! CREATE, ALTER and DROP SUBSCRIPTION. The workers are in `engine/session/src/subscriber.rs`.

mod options;
mod privileges;
mod publisher;

use super::text_search::lock_owned_object;
use crate::ddl::objects::named_object::{
    check_name_available, find_row_by_name, skip_with_notice, unqualified_ref,
};
use crate::ddl::roles::owner::check_object_owner;
use crate::remote::quote_remote_name;
use options::SubscriptionOptions;
pub(super) use privileges::check_may_set_expression;
use publisher::connect_to_publisher_in_statement;
pub use publisher::{connect, lock_local_table, publication_names_sql};
use redoubt_catalog::ddl::{self, Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgSubscription, PgSubscriptionRel};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::replication::format_lsn;
use redoubt_sql::tree::{DefElem, Ident, ListAction, ObjectType, SubscriptionAction as Action};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};
use redoubt_version::Behavior;
use std::sync::Arc;

const ALTERABLE_OPTIONS: &[&str] =
    &["slot_name", "synchronous_commit", "binary", "streaming", "disable_on_error"];
const VERSIONED_ALTERABLE_OPTIONS: &[(Behavior, &str)] = &[
    (Behavior::UnprivilegedSubscriptions, "password_required"),
    (Behavior::UnprivilegedSubscriptions, "run_as_owner"),
    (Behavior::FailoverSlots, "failover"),
    (Behavior::OriginFilter, "origin"),
    (Behavior::AlterSubscriptionTwoPhase, "two_phase"),
];

/// Locks a subscription. A worker holds this lock in shared mode in each of its transactions.
pub fn lock_subscription(tx: Transaction<'_>, object: Oid, mode: LockMode) -> PgResult<()> {
    tx.txn()
        .lock(
            LockTag::Object { database: 0, class: class::SUBSCRIPTION, object, sub: 0 },
            mode,
            LockWait::Block,
        )
        .map(drop)
}

/// Returns the tables of a subscription.
pub fn subscription_tables(
    scope: &StatementScope<'_>,
    subscription: Oid,
) -> PgResult<Vec<PgSubscriptionRel>> {
    Ok(scope
        .catalog()
        .scan::<PgSubscriptionRel>()?
        .into_iter()
        .filter(|row| row.srsubid == subscription)
        .collect())
}

/// Removes a table from its subscription.
pub fn remove_table(ddl: &Ddl<'_>, row: &PgSubscriptionRel) -> PgResult<()> {
    ddl.remove_all::<PgSubscriptionRel>(
        index::SUBSCRIPTION_REL_SRRELID,
        &[row.srrelid, row.srsubid].map(Datum::Oid),
    )
}

/// Records that a client has copied a table's rows as of the publisher's position `lsn`. The subscription then applies
/// only later transactions to that table. Returns false if the table is not in the subscription.
pub fn mark_table_copied(tx: Transaction<'_>, name: &str, table: Oid, lsn: u64) -> PgResult<bool> {
    super::indexes::operator_class::check_superuser(
        &StatementScope::with_latest_snapshot(tx)?,
        "mark a table as copied",
    )?;
    if tx.settings.bool(Parameter::TransactionReadOnly) {
        let message = "cannot mark a table as copied in a read-only transaction";
        return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
    }
    let find = || {
        let mut all =
            StatementScope::with_latest_snapshot(tx)?.catalog().scan::<PgSubscription>()?.into_iter();
        all.find(|row| row.subdbid == tx.session_info.database && *row.subname == *name).ok_or_else(|| {
            PgError::new(code::UNDEFINED_OBJECT, format!("subscription \"{name}\" does not exist"))
        })
    };
    let oid = find()?.oid;
    lock_subscription(tx, oid, LockMode::AccessShare)?;
    if find()?.subenabled {
        return Err(prerequisite_error("cannot mark a table as copied while its subscription is enabled"));
    }
    let scope = StatementScope::with_latest_snapshot(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let key = [table, oid].map(Datum::Oid);
    let Some((id, old)) = ddl.find::<PgSubscriptionRel>(index::SUBSCRIPTION_REL_SRRELID, &key)?.pop() else {
        return Ok(false);
    };
    ddl.update(id, &old, &PgSubscriptionRel { srsubstate: 'r', srsublsn: Some(lsn), ..old })?;
    Ok(true)
}

pub(super) fn execute_statement(
    tx: Transaction<'_>,
    name: &Ident,
    action: &Action,
    options: &[DefElem],
) -> PgResult<()> {
    if let Action::Create { connection, publications } = action {
        return create_subscription(tx, name, connection, publications, options);
    }
    let scope = StatementScope::current(tx)?;
    let oid = match find_row_by_name::<PgSubscription>(&scope, name) {
        Ok(row) => row.oid,
        Err(error) => {
            return skip_with_notice(tx, matches!(action, Action::Drop { if_exists: true }), Err(error));
        }
    };
    check_object_owner(&scope, ObjectAddress::new(class::SUBSCRIPTION, oid), false)?;
    // DROP and DISABLE do not wait for an initial table copy to finish.
    tx.host.before_subscription_change(oid, matches!(action, Action::Drop { .. } | Action::Enable(false)));
    lock_subscription(tx, oid, LockMode::AccessExclusive)?;
    let (scope, address) = lock_owned_object(tx, ObjectType::Subscription, &unqualified_ref(name))?;
    let mut row: PgSubscription = scope.catalog().row_by_oid(address.object)?;
    if !matches!(action, Action::Drop { .. }) {
        privileges::check_may_modify_subscription(tx, &row)?;
    }
    match action {
        Action::Create { .. } => unreachable!("it has been carried out"),
        Action::Drop { .. } => return drop_subscription(&scope, &row),
        Action::Connection(text) => {
            row.subconninfo = text.as_str().into();
            privileges::connection_info(&row, scope.catalog().is_superuser(row.subowner)?)?;
        }
        Action::Enable(true) if row.subslotname.is_none() => {
            return Err(prerequisite_error("cannot enable subscription that does not have a slot name"));
        }
        Action::Enable(is_on) => row.subenabled = *is_on,
        Action::Set => set_subscription_options(
            &scope,
            &mut row,
            &SubscriptionOptions::read(options, &alterable_options())?,
        )?,
        Action::Skip => row.subskiplsn = parse_skip_lsn(&scope, &row, options)?,
        Action::Refresh => refresh_subscription(
            &scope,
            &row,
            "ALTER SUBSCRIPTION ... REFRESH",
            &SubscriptionOptions::read(options, &["copy_data"])?,
        )?,
        Action::Publications(action, names) => {
            let options = SubscriptionOptions::read(options, &["copy_data", "refresh"])?;
            change_publications(&mut row, *action, names)?;
            if options.flag("refresh")? != Some(false) {
                refresh_subscription(&scope, &row, "ALTER SUBSCRIPTION with refresh", &options)?;
            }
        }
    }
    Ddl::new(scope.store(), &scope.search_path)
        .update_by_oid(index::SUBSCRIPTION_OID, row.oid, |old| *old = row)
}

fn alterable_options() -> Vec<&'static str> {
    let later = VERSIONED_ALTERABLE_OPTIONS
        .iter()
        .filter(|(behavior, _)| behavior.is_enabled())
        .map(|(_, name)| *name);
    ALTERABLE_OPTIONS.iter().copied().chain(later).collect()
}

fn set_subscription_options(
    scope: &StatementScope<'_>,
    row: &mut PgSubscription,
    options: &SubscriptionOptions<'_>,
) -> PgResult<()> {
    options.apply_to_row(scope.tx, row)?;
    privileges::check_may_modify_subscription(scope.tx, row)?;
    for name in ["two_phase", "failover"] {
        if options.flag(name)?.is_some() && row.subenabled {
            return Err(prerequisite_error(&format!(
                "cannot set option \"{name}\" for enabled subscription"
            )));
        }
    }
    let Some(failover) = options.flag("failover")? else { return Ok(()) };
    let Some(slot) = &row.subslotname else {
        return Err(prerequisite_error(
            "cannot set option \"failover\" for a subscription that does not have a slot name",
        ));
    };
    scope.tx.check_outside_block("ALTER SUBSCRIPTION ... SET (failover)")?;
    connect_to_publisher_in_statement(scope, row)?
        .query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER {failover})", quote_remote_name(slot)))
        .map(drop)
}

fn not_connected_warning() -> PgError {
    let warning = |message| PgError::report(Severity::Warning, code::WARNING, message);
    if Behavior::UnconnectedSubscriptionHint.is_enabled() {
        warning("subscription was created, but is not connected").hint(
            "To initiate replication, you must manually create the replication slot, enable the subscription, and refresh the subscription.",
        )
    } else {
        warning(
            "tables were not subscribed, you will have to run ALTER SUBSCRIPTION ... REFRESH PUBLICATION to subscribe the tables",
        )
    }
}

fn create_subscription(
    tx: Transaction<'_>,
    name: &Ident,
    connection: &str,
    publications: &[Ident],
    options: &[DefElem],
) -> PgResult<()> {
    let options = SubscriptionOptions::read(
        options,
        &[&alterable_options()[..], &["connect", "enabled", "create_slot", "copy_data", "two_phase"]]
            .concat(),
    )?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let mut row = PgSubscription {
        oid: 0,
        subdbid: tx.session_info.database,
        subskiplsn: 0,
        subname: name.name.clone(),
        subowner: tx.session_info.user_oid(),
        subenabled: false,
        subbinary: false,
        substream: Behavior::ParallelStreamingByDefault.select_if_enabled('p', 'f'),
        subtwophasestate: 'd',
        subdisableonerr: false,
        subpasswordrequired: true,
        subrunasowner: !Behavior::UnprivilegedSubscriptions.is_enabled(),
        subfailover: false,
        suborigin: "any".into(),
        subconninfo: connection.into(),
        subslotname: Some(name.name.clone()),
        subsynccommit: "off".into(),
        subpublications: Vec::new(),
    };
    options.apply_to_row(tx, &mut row)?;
    row.subenabled = options.resolve_option_needing_connection("enabled", row.subslotname.is_none())?;
    let (creates_slot, copies) = (
        options.resolve_option_needing_connection("create_slot", row.subslotname.is_none())?,
        options.resolve_option_needing_connection("copy_data", false)?,
    );
    if creates_slot {
        tx.check_outside_block("CREATE SUBSCRIPTION ... WITH (create_slot = true)")?;
    }
    privileges::check_may_create(&scope)?;
    privileges::check_may_modify_subscription(tx, &row)?;
    check_name_available(&scope, class::SUBSCRIPTION, None, name, false)?;
    privileges::connection_info(&row, tx.session_info.is_superuser())?;
    change_publications(&mut row, ListAction::Set, publications)?;
    row.oid = ddl.allocate_oid()?;
    ddl.create_object(&row, row.oid, &ObjectDependencies { owner: row.subowner, ..Default::default() })?;
    tx.host.before_subscription_change(row.oid, false);
    if options.flag("connect")? == Some(false) {
        tx.notice(not_connected_warning());
        return Ok(());
    }
    let mut remote = connect_to_publisher_in_statement(&scope, &row)?;
    publisher::refresh_tables(&scope, &mut remote, &row, copies)?;
    publisher::check_collation_version(&scope, &mut remote)?;
    if let Some(slot) = row.subslotname.filter(|_| creates_slot) {
        let how = if row.subfailover { "(SNAPSHOT 'nothing', FAILOVER)" } else { "NOEXPORT_SNAPSHOT" };
        let created = remote
            .query(&format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput {how}", quote_remote_name(&slot)));
        created.map_err(|error| {
            // The publisher may still be waiting for transactions to end. Cancel the command so that the slot is not
            // created later.
            let _is_given_up = remote.cancel_query_and_run_cleanup("");
            error.context(format!("creating replication slot \"{slot}\" on publisher"))
        })?;
        tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("created replication slot \"{slot}\" on publisher"),
        );
    }
    Ok(())
}

fn drop_subscription(scope: &StatementScope<'_>, row: &PgSubscription) -> PgResult<()> {
    let (tx, ddl) = (scope.tx, Ddl::new(scope.store(), &scope.search_path));
    subscription_tables(scope, row.oid)?.iter().try_for_each(|table| remove_table(&ddl, table))?;
    ddl.drop_objects(&[ObjectAddress::new(class::SUBSCRIPTION, row.oid)], ddl::DeletionBehavior::Restrict)?;
    let Some(slot) = &row.subslotname else { return Ok(()) };
    tx.check_outside_block("DROP SUBSCRIPTION")?;
    tx.host.before_subscription_change(row.oid, true);
    let dropped = connect_to_publisher_in_statement(scope, row).and_then(|mut remote| {
        remote.query(&format!("DROP_REPLICATION_SLOT {} WAIT", quote_remote_name(slot)))
    });
    dropped.map_err(|error| {
        error
            .hint("To leave the slot alone, use ALTER SUBSCRIPTION ... DISABLE, then SET (slot_name = NONE).")
    })?;
    tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("dropped replication slot \"{slot}\" on publisher"));
    Ok(())
}

fn refresh_subscription(
    scope: &StatementScope<'_>,
    row: &PgSubscription,
    what: &str,
    options: &SubscriptionOptions<'_>,
) -> PgResult<()> {
    if !row.subenabled {
        return Err(prerequisite_error(&format!("{what} is not allowed for disabled subscriptions")));
    }
    scope.tx.check_outside_block(what)?;
    publisher::refresh_tables(
        scope,
        &mut connect_to_publisher_in_statement(scope, row)?,
        row,
        options.flag("copy_data")? != Some(false),
    )
}

fn change_publications(row: &mut PgSubscription, action: ListAction, names: &[Ident]) -> PgResult<()> {
    let mut seen = std::collections::HashSet::<&Arc<str>>::new();
    if let Some(Ident { name, .. }) = names.iter().find(|name| !seen.insert(&name.name)) {
        return Err(PgError::new(
            code::DUPLICATE_OBJECT,
            format!("publication name \"{name}\" used more than once"),
        ));
    }
    if action == ListAction::Set {
        row.subpublications.clear();
    }
    for Ident { name, .. } in names {
        let wrong = |code, how| {
            Err(PgError::new(
                code,
                format!("publication \"{name}\" is {how} in subscription \"{}\"", row.subname),
            ))
        };
        match (action, row.subpublications.contains(name)) {
            (ListAction::Drop, true) => row.subpublications.retain(|other| other != name),
            (ListAction::Drop, false) => return wrong(code::INVALID_OBJECT_DEFINITION, "not"),
            (_, true) => return wrong(code::DUPLICATE_OBJECT, "already"),
            (_, false) => row.subpublications.push(name.clone()),
        }
    }
    if row.subpublications.is_empty() {
        return Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            "cannot drop all the publications from a subscription",
        ));
    }
    Ok(())
}

fn parse_skip_lsn(scope: &StatementScope<'_>, row: &PgSubscription, options: &[DefElem]) -> PgResult<u64> {
    let invalid = |message| Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    if !Behavior::UnprivilegedSubscriptions.is_enabled() {
        check_administrator(scope.tx, "skip transaction")?;
    }
    let Some(text) = SubscriptionOptions::read(options, &["lsn"])?.text("lsn")?.filter(|text| text != "none")
    else {
        return Ok(0);
    };
    let Some(lsn @ 1..) = redoubt_sql::replication::parse_lsn(&text) else {
        return invalid(format!("invalid WAL location (LSN): {text}"));
    };
    match scope.engine().txns().origin_progress(row.oid)? {
        applied if lsn < applied => invalid(format!(
            "skip WAL location (LSN {text}) must be greater than origin LSN {}",
            format_lsn(applied)
        )),
        _ => Ok(lsn),
    }
}

fn check_administrator(tx: Transaction<'_>, what: &str) -> PgResult<()> {
    if tx.is_rds_administrator()? {
        Ok(())
    } else {
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be superuser to {what}")))
    }
}

fn prerequisite_error(message: &str) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
