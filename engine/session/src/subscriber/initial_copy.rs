//! The initial copy of a subscription's tables. A temporary slot provides a snapshot and its LSN. Each table's rows are
//! committed together with that LSN, and commits before that LSN in the replication stream are then skipped for that
//! table.

use super::worker::SubscriptionDefinition;
use crate::session::Session;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgNamespace, PgSubscription, PgSubscriptionRel};
use redoubt_commands::ddl::subscription;
use redoubt_commands::remote::{RemoteConnection, protocol_violation_error, quote_remote_name};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, quote_literal, timestamp};
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_txn::LockMode;
use std::cell::RefCell;
use std::rc::Rc;

pub(super) fn copy_tables(
    session: &mut Session,
    mut remote: RemoteConnection,
    SubscriptionDefinition { row, tables, .. }: &SubscriptionDefinition,
) -> PgResult<()> {
    let slot = format!("pg_{}_sync_{}", row.oid, timestamp::now_us());
    remote.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
    let created = remote
        .query(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT"))?
        .into_text_rows::<4>()?;
    let lsn = created
        .first()
        .and_then(|[_, lsn, ..]| redoubt_sql::replication::parse_lsn(lsn))
        .ok_or_else(protocol_violation_error)?;
    let remote = Rc::new(RefCell::new(remote));
    for table in tables.iter().filter(|table| table.srsubstate == 'i') {
        session.reset_for_next_request();
        session.tx().lock_relation(
            &SubscriptionDefinition::lock(session, row.oid)?,
            table.srrelid,
            LockMode::RowExclusive,
        )?;
        let scope = SubscriptionDefinition::lock(session, row.oid)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        let found = ddl
            .find::<PgSubscriptionRel>(
                index::SUBSCRIPTION_REL_SRRELID,
                &[table.srrelid, row.oid].map(Datum::Oid),
            )?
            .pop();
        let Some((id, _)) = found.filter(|(_, now)| now == table) else { return Ok(()) };
        if scope.catalog().row_by_oid::<PgSubscription>(row.oid)? != *row {
            return Ok(());
        }
        ddl.update(id, table, &PgSubscriptionRel { srsubstate: 'r', srsublsn: Some(lsn), ..*table })?;
        let relation = scope.relation(table.srrelid)?;
        let schema = scope.catalog().row_by_oid::<PgNamespace>(relation.namespace)?.nspname;
        drop(scope);
        let sql = begin_copy(&mut remote.borrow_mut(), row, &schema, &relation.name)?;
        session.report_running(&sql);
        let remote = remote.clone();
        let mut client = CapturedOutput {
            copy_source: Some(Box::new(move || remote.borrow_mut().next_copy_data())),
            ..CapturedOutput::default()
        };
        super::roles::with_apply_role(session.tx(), &relation, row.subrunasowner, || {
            super::apply::run_utility(session, &sql, &mut client)
        })?;
        session.commit()?;
    }
    remote.borrow_mut().query("COMMIT").map(drop)
}

/// Starts a COPY of a table's published rows and columns on the publisher, and returns the local statement that
/// receives them.
fn begin_copy(
    remote: &mut RemoteConnection,
    row: &PgSubscription,
    schema: &str,
    table: &str,
) -> PgResult<String> {
    let name = format!("{}.{}", quote_remote_name(schema), quote_remote_name(table));
    let (filter, is_sent) = match remote.major_version {
        18.. => ("rowfilter", "attname = ANY (attnames)"),
        15.. => ("rowfilter", "attgenerated = '' AND attname = ANY (attnames)"),
        12.. => ("NULL", "attgenerated = ''"),
        _ => ("NULL", "true"),
    };
    let [oid, schema, table] = [&name, schema, table].map(quote_literal);
    let publications = remote.query(&format!(
        "SELECT relkind, {filter}, attname FROM pg_publication_tables, pg_class c
         LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
         WHERE c.oid = {oid}::regclass AND schemaname = {schema} AND tablename = {table} AND pubname IN ({})
           AND (attname IS NULL OR {is_sent})",
        subscription::publication_names_sql(row)
    ))?;
    let rows = publications.into_text_rows::<3>()?;
    let Some([kind, ..]) = rows.first() else {
        return Err(PgError::new(code::UNDEFINED_OBJECT, format!("table {name} is not published any more"))
            .hint("Use ALTER SUBSCRIPTION ... REFRESH PUBLICATION."));
    };
    let distinct = |at: usize| {
        rows.iter().map(|row| row[at].as_str()).collect::<std::collections::BTreeSet<_>>().into_iter()
    };
    let filter = distinct(1)
        .map(|filter| if filter.is_empty() { "true" } else { filter })
        .collect::<Vec<_>>()
        .join(" OR ");
    let columns =
        distinct(2).filter(|column| !column.is_empty()).map(quote_remote_name).collect::<Vec<_>>().join(", ");
    remote.query(&format!(
        "COPY (SELECT {columns} FROM {} {name} WHERE {filter}) TO STDOUT",
        if kind == "r" { "ONLY" } else { "" }
    ))?;
    Ok(if columns.is_empty() {
        format!("COPY {name} FROM STDIN")
    } else {
        format!("COPY {name} ({columns}) FROM STDIN")
    })
}
