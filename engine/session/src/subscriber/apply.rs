//! Applies the publisher's changes, each as a parameterized statement with a cached plan.

use super::{
    Conflict,
    roles::{check_no_truncate_triggers, with_apply_role},
    worker::SubscriptionDefinition,
};
use crate::session::Session;
use redoubt_catalog::rows::PgNamespace;
use redoubt_catalog::{RelKind, Relation};
use redoubt_commands::ddl::subscription::lock_local_table;
use redoubt_commands::remote::{MessageReader, protocol_violation_error, quote_remote_name, validate_text};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, io};
use redoubt_sql::StatementKind;
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The publisher's tables, and the local tables that their changes are applied to.
pub(super) struct SubscriptionTableMap {
    subscription: Oid,
    run_as_owner: bool,
    /// The subscription's tables, each with the LSN of its initial copy.
    initial_copy_lsns: FxHashMap<Oid, u64>,
    remote_tables: FxHashMap<Oid, RemoteTable>,
    /// The local tables that the current local transaction has locked in order to apply changes to them. The value is
    /// `None` for a table that is not subscribed.
    targets: FxHashMap<Oid, Option<TargetTable>>,
    /// The publisher's table whose change is being applied.
    pub current_remote_oid: Option<Oid>,
}

struct RemoteTable {
    schema: String,
    name: String,
    /// Each column's name, and whether it is part of the replica identity.
    columns: Vec<(String, bool)>,
}

struct TargetTable {
    relation: Arc<Relation>,
    name: String,
    /// The local columns, in the publisher's order.
    columns: Vec<Attribute>,
    /// The columns that identify a row. If they form a unique key, each comes with its equality operator.
    key_columns: Vec<(usize, Option<String>)>,
}

/// A replicated row. `None` represents an unchanged TOASTed value.
type Row = Vec<Option<Datum>>;

#[derive(Default)]
struct BoundParameters {
    types: Vec<Oid>,
    values: Vec<Datum>,
}

impl SubscriptionTableMap {
    pub(super) fn new(
        SubscriptionDefinition { row, tables, .. }: &SubscriptionDefinition,
    ) -> SubscriptionTableMap {
        let initial_copy_lsns =
            tables.iter().map(|table| (table.srrelid, table.srsublsn.unwrap_or(0))).collect();
        SubscriptionTableMap {
            subscription: row.oid,
            run_as_owner: row.subrunasowner,
            initial_copy_lsns,
            remote_tables: FxHashMap::default(),
            targets: FxHashMap::default(),
            current_remote_oid: None,
        }
    }

    /// After an error, returns the OID and name, on the publisher, of the table that caused it.
    pub(super) fn failed_table(&self) -> Option<(Oid, String)> {
        let (oid, RemoteTable { schema, name, .. }) =
            self.remote_tables.get_key_value(&self.current_remote_oid?)?;
        Some((*oid, format!("{schema}.{name}")))
    }

    pub(super) fn clear_targets(&mut self) {
        self.targets.clear();
    }

    /// Handles a Relation message.
    pub(super) fn handle_relation_message(&mut self, mut message: MessageReader<'_>) -> PgResult<()> {
        let (oid, schema, name, _identity) =
            (message.u32()?, message.string()?.into(), message.string()?.into(), message.u8()?);
        let columns = (0..message.u16()?).map(|_| {
            let (flags, name, _type) = (message.u8()?, message.string()?, message.u64()?);
            Ok((name.into(), flags & 1 != 0))
        });
        self.remote_tables
            .insert(oid, RemoteTable { schema, name, columns: columns.collect::<PgResult<_>>()? });
        self.targets.remove(&oid);
        Ok(())
    }

    /// Applies an Insert, Update, Delete or Truncate message. A change to a row that does not exist is skipped.
    pub(super) fn apply(
        &mut self,
        session: &Session,
        action: u8,
        mut message: MessageReader<'_>,
        final_lsn: u64,
    ) -> PgResult<()> {
        if action == b'T' {
            return self.truncate(session, message, final_lsn);
        }
        let tx = session.tx();
        let run_as_owner = self.run_as_owner;
        let Some(target) = self.target_table(tx, message.u32()?, final_lsn)? else { return Ok(()) };
        tx.state.triggers.is_applying_replicated_row.set(true);
        let changed = with_apply_role(tx, &target.relation, run_as_owner, || {
            target.apply_row_change(tx, action, message)
        });
        tx.state.triggers.is_applying_replicated_row.set(false);
        let conflict = match (action, changed.as_ref().map_err(PgError::code)) {
            (b'I', Err(code::UNIQUE_VIOLATION)) => Conflict::InsertExists,
            (b'U', Err(code::UNIQUE_VIOLATION)) => Conflict::UpdateExists,
            (b'U', Ok(0)) => Conflict::UpdateMissing,
            (b'D', Ok(0)) => Conflict::DeleteMissing,
            _ => return changed.map(drop),
        };
        let subscriptions = &session.instance.subscriptions;
        subscriptions.with_status(self.subscription, |status| status.conflict_counts[conflict as usize] += 1);
        changed.map(drop)
    }

    /// Applies a Truncate message. It already lists the tables that CASCADE reached on the publisher, so tables that
    /// exist only on the subscriber are never truncated.
    fn truncate(
        &mut self,
        session: &Session,
        mut message: MessageReader<'_>,
        final_lsn: u64,
    ) -> PgResult<()> {
        let tx = session.tx();
        let (count, flags, mut names) = (message.u32()?, message.u8()?, Vec::new());
        let (run_as_owner, mut tables) = (self.run_as_owner, Vec::new());
        for _ in 0..count {
            let Some(target) = self.target_table(tx, message.u32()?, final_lsn)? else { continue };
            with_apply_role(tx, &target.relation, run_as_owner, || Ok(()))?;
            names.push(target.sql_name_with_only());
            tables.push(target.relation.clone());
        }
        let sql = format!(
            "TRUNCATE {} {} IDENTITY",
            names.join(", "),
            if flags & 2 != 0 { "RESTART" } else { "CONTINUE" }
        );
        let Some(first) = tables.first() else { return Ok(()) };
        // Because of foreign keys, all tables must be truncated in one statement, which runs as a single role.
        let is_mixed = !run_as_owner && tables.iter().any(|table| table.owner != first.owner);
        if is_mixed {
            check_no_truncate_triggers(tx, &tables)?;
        }
        with_apply_role(tx, first, run_as_owner || is_mixed, || {
            run_utility(session, &sql, &mut CapturedOutput::default())
        })
    }

    /// Returns the local table for a change, or `None` if the table is not subscribed or its initial copy already
    /// includes the change.
    fn target_table(
        &mut self,
        tx: Transaction<'_>,
        oid: Oid,
        final_lsn: u64,
    ) -> PgResult<Option<&TargetTable>> {
        self.current_remote_oid = Some(oid);
        if !self.targets.contains_key(&oid) {
            let published = self.remote_tables.get(&oid).ok_or_else(protocol_violation_error)?;
            let relation = lock_local_table(tx, &published.schema, &published.name, LockMode::RowExclusive)?;
            // Changes from before the initial copy may have columns that no longer exist.
            if self.initial_copy_lsns.get(&relation.oid).is_some_and(|copied_at| final_lsn < *copied_at) {
                return Ok(None);
            }
            let is_subscribed = self.initial_copy_lsns.contains_key(&relation.oid);
            self.targets.insert(
                oid,
                is_subscribed
                    .then(|| TargetTable::new(&StatementScope::current(tx)?, published, relation))
                    .transpose()?,
            );
        }
        Ok(self.targets[&oid].as_ref())
    }
}

impl TargetTable {
    fn new(
        scope: &StatementScope<'_>,
        published: &RemoteTable,
        relation: Arc<Relation>,
    ) -> PgResult<TargetTable> {
        let (catalog, RemoteTable { schema, name, .. }) = (scope.catalog(), published);
        let column = |(wanted, _): &(String, bool)| {
            let found = relation
                .desc
                .attrs
                .iter()
                .find(|column| *column.name == **wanted && !column.dropped && column.generated == 0);
            let message = || {
                format!(
                    "logical replication target relation \"{schema}.{name}\" is missing replicated column: \"{wanted}\""
                )
            };
            found.cloned().ok_or_else(|| PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message()))
        };
        let columns: Vec<Attribute> = published.columns.iter().map(column).collect::<PgResult<_>>()?;
        let identity = || (0..columns.len()).filter(|at| published.columns[*at].1);
        let mut key_columns: Vec<_> = identity().map(|at| (at, None)).collect();
        for index in catalog
            .relation_indexes(&relation)?
            .iter()
            .filter(|index| index.row.indisunique && index.row.indisvalid && index.predicate.is_none())
        {
            let parts = index.columns[..index.key_column_count].iter().map(|part| {
                let column = relation
                    .desc
                    .attrs
                    .get((part.attnum as usize).wrapping_sub(1))
                    .filter(|_| relation.is_never_null(part.attnum))?;
                Some((identity().find(|at| columns[*at].name == column.name)?, part.input_type))
            });
            let Some(parts) = parts.collect::<Option<Vec<_>>>() else { continue };
            // Qualify the operator: the search path is empty, and an extension's operators are in the same schema as
            // its type.
            let operator = |(at, type_oid)| {
                let schema = catalog
                    .row_by_oid::<PgNamespace>(catalog.require_type(type_oid)?.row.typnamespace)?
                    .nspname;
                Ok((at, Some(format!("OPERATOR({}.=)", quote_remote_name(&schema)))))
            };
            key_columns = parts.into_iter().map(operator).collect::<PgResult<_>>()?;
            // A deferrable key may have duplicates in the middle of a transaction.
            if !index.row.indimmediate {
                key_columns.extend(identity().map(|at| (at, None)));
            }
        }
        Ok(TargetTable {
            name: format!("{}.{}", quote_remote_name(schema), quote_remote_name(name)),
            relation,
            columns,
            key_columns,
        })
    }

    /// Applies one row change, and returns the number of rows changed.
    fn apply_row_change(
        &self,
        tx: Transaction<'_>,
        action: u8,
        mut message: MessageReader<'_>,
    ) -> PgResult<u64> {
        let (scope, mut parameters) = (StatementScope::current(tx)?, BoundParameters::default());
        let first = self.read_row(&scope, &mut message)?;
        let sql = match action {
            b'I' => self.insert_sql(
                self.columns
                    .iter()
                    .zip(&first)
                    .filter(|(_, value)| value.is_some())
                    .map(|(column, value)| (column, parameters.add(column, value))),
            ),
            b'D' => {
                format!(
                    "DELETE FROM {} WHERE {}",
                    self.sql_name_with_only(),
                    self.identity_condition(&first, &mut parameters)?
                )
            }
            b'U' if message.0.is_empty() => return self.update(&scope, &first, &first),
            b'U' => return self.update(&scope, &first, &self.read_row(&scope, &mut message)?),
            _ => return Err(protocol_violation_error()),
        };
        parameters.run(tx, &sql)
    }

    fn sql_name_with_only(&self) -> String {
        format!("{}{}", if self.relation.kind == RelKind::Table { "ONLY " } else { "" }, self.name)
    }

    fn read_row(&self, scope: &StatementScope<'_>, message: &mut MessageReader<'_>) -> PgResult<Row> {
        let (_old_or_new, env) = (message.u8()?, scope.env());
        if usize::from(message.u16()?) != self.columns.len() {
            return Err(protocol_violation_error());
        }
        let value = |column: &Attribute| match message.u8()? {
            b'u' => Ok(None),
            b'n' => Ok(Some(Datum::Null)),
            b't' => io::input(
                column.type_oid,
                column.typmod,
                validate_text(message.nullable_value()?.ok_or_else(protocol_violation_error)?)?,
                &env,
            )
            .map(Some),
            b'b' => io::recv(
                column.type_oid,
                column.typmod,
                message.nullable_value()?.ok_or_else(protocol_violation_error)?,
                &env,
            )
            .map(Some),
            _ => Err(protocol_violation_error()),
        };
        self.columns.iter().map(value).collect()
    }

    fn insert_sql<'c>(&self, values: impl Iterator<Item = (&'c Attribute, String)>) -> String {
        let (names, values): (Vec<_>, Vec<_>) =
            values.map(|(column, value)| (quote_remote_name(&column.name), value)).unzip();
        if names.is_empty() {
            return format!("INSERT INTO {} DEFAULT VALUES", self.name);
        }
        format!(
            "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {}",
            self.name,
            names.join(", "),
            values.join(", ")
        )
    }

    /// Returns a WHERE condition that matches one row with the same replica identity as `row`.
    fn identity_condition(&self, row: &Row, parameters: &mut BoundParameters) -> PgResult<String> {
        if self.key_columns.is_empty() || self.key_columns.iter().any(|(at, _)| row[*at].is_none()) {
            let message = format!("publisher did not send the replica identity of relation {}", self.name);
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let test = |(at, operator): &(usize, Option<String>)| {
            let (name, value) =
                (quote_remote_name(&self.columns[*at].name), parameters.add(&self.columns[*at], &row[*at]));
            match operator {
                Some(operator) => format!("{name} {operator} {value}"),
                // Compare as text, because not every type has an equality operator, and 1.0 must not match 1.00.
                None => format!("{name}::text COLLATE \"C\" IS NOT DISTINCT FROM {value}::text"),
            }
        };
        let tests = self.key_columns.iter().map(test).collect::<Vec<_>>().join(" AND ");
        if self.key_columns.iter().all(|(_, operator)| operator.is_some()) {
            return Ok(tests);
        }
        Ok(format!(
            "{tests} AND ctid = (SELECT ctid FROM {} WHERE {tests} LIMIT 1 FOR UPDATE)",
            self.sql_name_with_only()
        ))
    }

    fn update(&self, scope: &StatementScope<'_>, old: &Row, new: &Row) -> PgResult<u64> {
        let mut parameters = BoundParameters::default();
        let (table, found) = (self.sql_name_with_only(), self.identity_condition(old, &mut parameters)?);
        let sent = self.columns.iter().zip(new).filter(|(_, value)| value.is_some());
        let sent: Vec<_> = sent.map(|(column, value)| (column, parameters.add(column, value))).collect();
        let pairs = |is_always| {
            let columns = sent.iter().filter(|(column, _)| (column.identity == b'a') == is_always);
            columns
                .map(|(column, value)| format!("{} = {value}", quote_remote_name(&column.name)))
                .collect::<Vec<_>>()
        };
        let (set, kept) = (
            pairs(false).join(", "),
            pairs(true).iter().flat_map(|pair| [" AND ", pair]).collect::<String>(),
        );
        let is_done = !set.is_empty()
            && parameters.run(scope.tx, &format!("UPDATE {table} SET {set} WHERE {found}{kept}"))? > 0;
        if is_done || kept.is_empty() {
            return Ok(is_done.into());
        }
        // UPDATE cannot assign a value to a GENERATED ALWAYS AS IDENTITY column, so delete and reinsert the row.
        let all =
            self.relation.desc.attrs.iter().filter(|column| !column.dropped && column.generated == 0).map(
                |column| {
                    (
                        column,
                        sent.iter()
                            .find(|(sent, _)| sent.name == column.name)
                            .map_or_else(|| quote_remote_name(&column.name), |(_, value)| value.clone()),
                    )
                },
            );
        let deletion = format!("DELETE FROM {table} WHERE {found} AND NOT (true{kept}) RETURNING *");
        parameters.run(scope.tx, &format!("WITH gone AS ({deletion}) {} FROM gone", self.insert_sql(all)))
    }
}

impl BoundParameters {
    fn add(&mut self, column: &Attribute, value: &Option<Datum>) -> String {
        self.types.push(column.type_oid);
        self.values.push(value.clone().unwrap_or(Datum::Null));
        format!("${}", self.values.len())
    }

    /// Runs a statement with these parameters, and returns the number of rows changed.
    fn run(&self, tx: Transaction<'_>, sql: &str) -> PgResult<u64> {
        let plan = tx.internal_plan(sql, &self.types)?;
        if !tx.session_info.is_superuser() {
            tx.check_relation_privileges(&StatementScope::current(tx)?, &plan)?;
        }
        let scope = StatementScope::current(tx)?;
        let mut statement = scope.start_plan(&plan, &self.values, StatementCallerKind::Client);
        statement.fetch(&scope, ALL_ROWS, &mut |_| Ok(()))?;
        let changed = statement.execution().rows_processed();
        statement.finish(&scope)?;
        tx.txn().advance_command().map(|()| changed)
    }
}

pub(super) fn run_utility(session: &Session, sql: &str, client: &mut CapturedOutput) -> PgResult<()> {
    match redoubt_sql::parse(sql)?.first().map(|statement| &statement.kind) {
        Some(StatementKind::Utility(utility)) => session.run_utility(utility, sql, client).map(drop),
        _ => Err(PgError::internal("a worker's statement is no utility")),
    }
}
