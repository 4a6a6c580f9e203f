//! Foreign key actions, applied to referencing rows when the referenced row is deleted or its key changes.

use super::AfterEventProcessor;
use crate::context::ExecContext;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TupleDesc, quote_identifier};
use redoubt_plan::Plan;
use redoubt_plan::metadata::{ForeignAction, ForeignKey};
use redoubt_txn::{Isolation, Snapshot, Txn};
use redoubt_version::Behavior;
use std::sync::Arc;

impl AfterEventProcessor<'_> {
    /// Performs a foreign key's ON DELETE or ON UPDATE action.
    pub(super) fn apply_referential_action(
        &mut self,
        key: &ForeignKey,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> PgResult<()> {
        self.apply_action_to_table(key, old, new)?;
        if !key.is_partitioned {
            return Ok(());
        }
        // List these afterwards. A partition that the action skipped is still pending detach, since the referenced
        // table is locked.
        let pending = self.ctx.storage.session_interface.detaching_partition_fkeys(key)?;
        pending.iter().try_for_each(|key| self.apply_referential_action(key, old, new))
    }

    fn apply_action_to_table(
        &mut self,
        key: &ForeignKey,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> PgResult<()> {
        let action = if new.is_some() { key.on_update } else { key.on_delete };
        match action {
            // Another row may now have the same key.
            ForeignAction::NoAction if !key.has_period && self.key_still_exists(key, old)? => Ok(()),
            ForeignAction::NoAction | ForeignAction::Restrict => self.fail_if_referenced(key, old, action),
            ForeignAction::Cascade => match new {
                None => {
                    let text = format!(
                        "DELETE FROM {} WHERE {}",
                        referencing_table_sql(key),
                        key.referencing_condition
                    );
                    self.run_action(key, &text, &referenced_types(key), old).map(drop)
                }
                Some(new) => {
                    let text = format!(
                        "UPDATE {} SET {} WHERE {}",
                        referencing_table_sql(key),
                        assignments_sql(key, &key.columns, |at| format!("${}", old.len() + at + 1)),
                        key.referencing_condition
                    );
                    self.run_action(key, &text, &referenced_types(key).repeat(2), &[old, new].concat())
                        .map(drop)
                }
            },
            ForeignAction::SetNull => self.set_referencing_columns(key, old, new.is_none(), "NULL"),
            ForeignAction::SetDefault => {
                self.set_referencing_columns(key, old, new.is_none(), "DEFAULT")?;
                // The default may be the same key that was just removed.
                if self.key_still_exists(key, old)? {
                    Ok(())
                } else {
                    self.fail_if_referenced(key, old, action)
                }
            }
        }
    }

    fn fail_if_referenced(&mut self, key: &ForeignKey, old: &[Datum], action: ForeignAction) -> PgResult<()> {
        let mut text =
            format!("SELECT 1 FROM {} x WHERE {}", referencing_table_sql(key), key.referencing_condition);
        if let Some(condition) = key.lookup_sql_by_referenced_key.as_ref().filter(|_| key.has_period) {
            // Other rows may now cover the part of the period that a referencing row needs.
            let period = quoted_column(&key.referencing_relation.desc, key.columns[old.len() - 1]);
            let needed = format!("({period} OPERATOR(pg_catalog.*) ${})", old.len());
            text += &format!(" AND ({}) IS NOT TRUE", period_covered_sql(key, &needed, condition));
        }
        text += " FOR KEY SHARE OF x";
        if !self.run_action(key, &text, &referenced_types(key), old)? {
            return Ok(());
        }
        let (code, setting, still) = match action {
            ForeignAction::Restrict if Behavior::RestrictViolations.is_enabled() => {
                (code::RESTRICT_VIOLATION, "RESTRICT setting of ", "")
            }
            _ => (code::FOREIGN_KEY_VIOLATION, "", "still "),
        };
        let message = format!(
            "update or delete on table \"{}\" violates {setting}foreign key constraint \"{}\" on table \"{}\"",
            key.referenced_name, key.name, key.table_name
        );
        let text = self.key_text(
            key.referenced_table,
            &key.referenced_definition.desc,
            &key.referenced_columns,
            old,
        )?;
        Err(PgError::new(code, message)
            .detail(format!("Key {text}is {still}referenced from table \"{}\".", key.table_name))
            .table(&*key.table_schema, &*key.table_name)
            .constraint(&*key.name))
    }

    fn set_referencing_columns(
        &mut self,
        key: &ForeignKey,
        old: &[Datum],
        is_delete: bool,
        value: &str,
    ) -> PgResult<()> {
        let named = is_delete && !key.delete_set_columns.is_empty();
        let columns = if named { &key.delete_set_columns } else { &key.columns };
        let text = format!(
            "UPDATE {} SET {} WHERE {}",
            referencing_table_sql(key),
            assignments_sql(key, columns, |_| value.to_owned()),
            key.referencing_condition
        );
        self.run_action(key, &text, &referenced_types(key), old).map(drop)
    }

    /// Runs a statement over the latest rows of the referencing table. Returns whether it produces a row.
    fn run_action(
        &mut self,
        key: &ForeignKey,
        text: &str,
        types: &[Oid],
        params: &[Datum],
    ) -> PgResult<bool> {
        self.run_as_owner(key.table, Txn::latest_snapshot, text, types, params)
    }

    /// Whether the referenced table has a row that satisfies a condition on these values. Locks that row.
    pub(super) fn find_and_lock_referenced_row(
        &mut self,
        key: &ForeignKey,
        condition: &str,
        types: &[Oid],
        values: &[Datum],
    ) -> PgResult<bool> {
        let snapshot = match key.referenced_is_partitioned {
            // Use the latest rows at any isolation level, because the list of partitions is also the latest.
            true => Txn::latest_snapshot,
            false => Txn::statement_snapshot,
        };
        let text = match key.has_period {
            true => format!(
                "SELECT 1 WHERE {}",
                period_covered_sql(key, &format!("${}", values.len()), condition)
            ),
            false => referenced_rows_sql(key, "1", condition),
        };
        self.run_as_owner(key.referenced_table, snapshot, &text, types, values)
    }

    /// Runs a statement as the owner of a table, and returns whether it produces a row. The statement's snapshot is
    /// taken after its locks have been acquired.
    fn run_as_owner(
        &mut self,
        table: Oid,
        take_snapshot: fn(&Txn) -> PgResult<Snapshot>,
        text: &str,
        types: &[Oid],
        params: &[Datum],
    ) -> PgResult<bool> {
        let (txn, relations) = (self.ctx.storage.txn, self.ctx.storage.session_interface);
        let mut found = false;
        // A user who may delete a row needs no privileges on the tables that reference it.
        relations.run_as_table_owner(table, &mut || {
            let plan = relations.plan_internal(text, types)?;
            relations.with_snapshot(take_snapshot(txn)?, &mut |ctx| {
                found = self.run_plan(ctx, table, &plan, params)?;
                Ok(())
            })
        })?;
        txn.advance_command()?;
        Ok(found)
    }

    /// Runs a plan and returns whether it produces a row. The events that its changes cause are added to this
    /// processor's queue.
    fn run_plan(
        &mut self,
        ctx: &ExecContext<'_>,
        table: Oid,
        plan: &Arc<Plan>,
        params: &[Datum],
    ) -> PgResult<bool> {
        let crosscheck = match ctx.storage.txn.isolation() {
            Isolation::ReadCommitted => None,
            _ => Some(Arc::new(ctx.storage.txn.statement_snapshot()?)),
        };
        if plan.rule_generated_plans.as_ref().is_some_and(|rewritten| rewritten.command_tag_index.is_none()) {
            let name = ctx.storage.session_interface.open(table)?.name;
            let message = format!("referential integrity query on \"{name}\" gave unexpected result");
            let error = PgError::internal(message);
            return Err(error.hint("This is most likely due to a rule having rewritten the query."));
        }
        ctx.storage.session_interface.run_internal(plan, params, &mut |execution| {
            execution.set_crosscheck_snapshot(crosscheck.clone());
            if plan.rule_generated_plans.is_some() {
                return execution.next(ctx).map(|_| false);
            }
            // The action's events are added to those of the statement that caused it.
            self.events.last_position_by_table.get_or_insert_default();
            execution.with_nodes_then_finish(ctx, |x, root| {
                (x.after_statement_events, x.trigger_tables) =
                    (std::mem::take(&mut self.events), std::mem::take(&mut self.trigger_tables));
                let found = root.next(x)?;
                self.events = std::mem::take(&mut x.after_statement_events);
                self.merge_trigger_tables(std::mem::take(&mut x.trigger_tables))?;
                Ok(found)
            })
        })
    }
}

/// Returns a query that locks the referenced rows that satisfy a condition.
fn referenced_rows_sql(key: &ForeignKey, output: &str, condition: &str) -> String {
    let only = if key.referenced_is_partitioned { "" } else { "ONLY " };
    let (schema, name) = (quote_identifier(&key.referenced_schema), quote_identifier(&key.referenced_name));
    format!("SELECT {output} FROM {only}{schema}.{name} x WHERE {condition} FOR KEY SHARE OF x")
}

/// Returns an SQL condition that is true if the periods of the matching referenced rows together cover `period`. It is
/// NULL if no row matches.
fn period_covered_sql(key: &ForeignKey, period: &str, condition: &str) -> String {
    let output =
        quoted_column(&key.referenced_definition.desc, key.referenced_columns[key.columns.len() - 1]);
    let rows = referenced_rows_sql(key, &output, condition);
    format!("{period} OPERATOR(pg_catalog.<@) (SELECT pg_catalog.range_agg(p) FROM ({rows}) periods (p))")
}

/// Returns the referencing table's name in SQL, including its partitions but not its inheritance children.
fn referencing_table_sql(key: &ForeignKey) -> String {
    let only = if key.is_partitioned { "" } else { "ONLY " };
    format!("{only}{}.{}", quote_identifier(&key.table_schema), quote_identifier(&key.table_name))
}

fn quoted_column(desc: &TupleDesc, attno: i16) -> String {
    quote_identifier(&desc.attrs[attno as usize - 1].name).to_string()
}

fn assignments_sql(key: &ForeignKey, columns: &[i16], value: impl Fn(usize) -> String) -> String {
    let parts: Vec<String> = columns
        .iter()
        .enumerate()
        .map(|(at, attno)| {
            format!("{} = {}", quoted_column(&key.referencing_relation.desc, *attno), value(at))
        })
        .collect();
    parts.join(", ")
}

/// Returns the types of the referenced columns, which are also the parameter types of the foreign key's generated
/// statements.
pub(super) fn referenced_types(key: &ForeignKey) -> Vec<Oid> {
    column_types(&key.referenced_definition.desc, &key.referenced_columns)
}

pub(super) fn column_types(desc: &TupleDesc, columns: &[i16]) -> Vec<Oid> {
    columns.iter().map(|attno| desc.attrs[*attno as usize - 1].type_oid).collect()
}
