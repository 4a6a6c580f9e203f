//! What happens to referencing rows when the row they refer to is deleted or gets another key.

use super::Firing;
use crate::context::{ExecContext, Storage};
use crate::exec::{Exec, Execution};
use crate::node::PlanState;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TupleDesc, quote_identifier};
use redoubt_plan::facts::{ForeignAction, ForeignKey};
use redoubt_txn::{Isolation, Snapshot};

impl Firing<'_> {
    /// Carries out a constraint's action.
    pub(super) fn act_on_referenced(
        &mut self,
        key: &ForeignKey,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> PgResult<()> {
        let action = if new.is_some() { key.on_update } else { key.on_delete };
        if !matches!(action, ForeignAction::NoAction | ForeignAction::Restrict) {
            self.check_same_rows(key, old)?;
        }
        match action {
            // Another row may have taken the key over.
            ForeignAction::NoAction if self.key_is_back(key, old)? => Ok(()),
            ForeignAction::NoAction | ForeignAction::Restrict => self.refuse_if_referenced(key, old),
            ForeignAction::Cascade => match new {
                None => {
                    let text = format!("DELETE FROM {} WHERE {}", table(key), condition(key, 1));
                    self.run_action(key, &text, &types(&key.referenced_desc, key), old).map(drop)
                }
                Some(new) => {
                    let text = format!(
                        "UPDATE {} SET {} WHERE {}",
                        table(key),
                        assignments(key, &key.columns, |at| format!("${}", at + 1)),
                        condition(key, key.columns.len() + 1)
                    );
                    let own = types(&key.referenced_desc, key);
                    let params: Vec<Datum> = new.iter().chain(old).cloned().collect();
                    self.run_action(key, &text, &[own.clone(), own].concat(), &params).map(drop)
                }
            },
            ForeignAction::SetNull => self.set_columns(key, old, new.is_none(), "NULL"),
            ForeignAction::SetDefault => {
                self.set_columns(key, old, new.is_none(), "DEFAULT")?;
                // The default may be the very key that has gone.
                if self.key_is_back(key, old)? { Ok(()) } else { self.refuse_if_referenced(key, old) }
            }
        }
    }

    /// Whether the referenced table has a row with this key again.
    fn key_is_back(&mut self, key: &ForeignKey, old: &[Datum]) -> PgResult<bool> {
        let as_referenced = ForeignKey {
            desc: key.referenced_desc.clone(),
            columns: key.referenced_columns.clone(),
            ..key.clone()
        };
        self.find_referenced(&as_referenced, old)
    }

    fn refuse_if_referenced(&mut self, key: &ForeignKey, old: &[Datum]) -> PgResult<()> {
        let text = format!("SELECT 1 FROM {} x WHERE {} FOR KEY SHARE OF x", table(key), condition(key, 1));
        if self.run_action(key, &text, &types(&key.referenced_desc, key), old)? == 0 {
            return Ok(());
        }
        let message = format!(
            "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
            key.referenced_name, key.name, key.table_name
        );
        let text = self.key_text(key.referenced, &key.referenced_desc, &key.referenced_columns, old)?;
        Err(PgError::new(code::FOREIGN_KEY_VIOLATION, message)
            .detail(format!("Key {text}is still referenced from table \"{}\".", key.table_name))
            .table(&*key.table_schema, &*key.table_name)
            .constraint(&*key.name))
    }

    fn set_columns(&mut self, key: &ForeignKey, old: &[Datum], deleted: bool, value: &str) -> PgResult<()> {
        let named = deleted && !key.delete_set_columns.is_empty();
        let columns = if named { &key.delete_set_columns } else { &key.columns };
        let text = format!(
            "UPDATE {} SET {} WHERE {}",
            table(key),
            assignments(key, columns, |_| value.to_owned()),
            condition(key, 1)
        );
        self.run_action(key, &text, &types(&key.referenced_desc, key), old).map(drop)
    }

    /// Under REPEATABLE READ the rows to be changed must be those that the transaction sees: changing rows that it
    /// cannot see is a serialization failure, and overlooking them would leave them without their key.
    fn check_same_rows(&mut self, key: &ForeignKey, old: &[Datum]) -> PgResult<()> {
        let txn = self.ctx.storage.txn;
        if txn.isolation() == Isolation::ReadCommitted {
            return Ok(());
        }
        let text = format!("SELECT 1 FROM {} x WHERE {}", table(key), condition(key, 1));
        let types = types(&key.referenced_desc, key);
        let seen = self.run_at(key.table, txn.statement_snapshot()?, &text, &types, old)?;
        if seen == self.run_at(key.table, txn.latest_snapshot()?, &text, &types, old)? {
            return Ok(());
        }
        Err(super::lookup::serialization())
    }

    /// Runs a statement over the latest rows of the referencing table to its end; says how many rows it returned.
    fn run_action(&mut self, key: &ForeignKey, text: &str, types: &[Oid], params: &[Datum]) -> PgResult<u64> {
        self.run_at(key.table, self.ctx.storage.txn.latest_snapshot()?, text, types, params)
    }

    /// Whether a partitioned table has a row with these values (of the referencing columns' types); locks it.
    pub(super) fn find_in_partitions(&mut self, key: &ForeignKey, values: &[Datum]) -> PgResult<bool> {
        let text = format!(
            "SELECT 1 FROM {}.{} x WHERE {} FOR KEY SHARE OF x",
            quote_identifier(&key.referenced_schema),
            quote_identifier(&key.referenced_name),
            equalities(key, &key.referenced_desc, &key.referenced_columns, 1)
        );
        let types: Vec<Oid> =
            key.columns.iter().map(|attno| key.desc.attrs[*attno as usize - 1].type_oid).collect();
        // The latest rows at any isolation level, as they are the latest partitions.
        Ok(self.run_at(key.referenced, self.ctx.storage.txn.latest_snapshot()?, &text, &types, values)? > 0)
    }

    /// Runs a statement as the owner of a table. Its events join the queue.
    fn run_at(
        &mut self,
        table: Oid,
        snapshot: Snapshot,
        text: &str,
        types: &[Oid],
        params: &[Datum],
    ) -> PgResult<u64> {
        let outer = self.ctx.storage;
        let storage = Storage {
            engine: outer.engine,
            txn: outer.txn,
            snapshot,
            relations: outer.relations,
            work: outer.work.clone(),
            offload: outer.offload,
        };
        let context = ExecContext { env: self.ctx.env, storage: &storage };
        let mut rows = 0;
        // Who may delete a row need not have any privilege on what refers to it.
        outer.relations.as_owner_of(table, &mut || {
            let plan = outer.relations.plan_internal(text, types)?;
            if let Some(rewritten) = &plan.rewritten {
                if rewritten.counted.is_none() {
                    let name = outer.relations.open(table)?.name;
                    let message = format!("referential integrity query on \"{name}\" gave unexpected result");
                    let error = redoubt_error::PgError::internal(message);
                    return Err(error.hint("This is most likely due to a rule having rewritten the query."));
                }
                return Execution::new(plan, params).next(&context).map(drop);
            }
            let mut x = Exec::resume(&plan, &context, Execution::new(plan.clone(), params).into_runtime());
            (x.events, x.touched) = (std::mem::take(&mut self.events), std::mem::take(&mut self.touched));
            let mut root = PlanState::new(&plan, plan.root);
            while root.next(&mut x)? {
                rows += 1;
            }
            self.events = std::mem::take(&mut x.events);
            self.absorb(std::mem::take(&mut x.touched));
            Ok(())
        })?;
        outer.txn.advance_command()?;
        Ok(rows)
    }
}

/// The referencing table, with its partitions, but without tables that inherit from it.
fn table(key: &ForeignKey) -> String {
    let only = if key.is_partitioned { "" } else { "ONLY " };
    format!("{only}{}.{}", quote_identifier(&key.table_schema), quote_identifier(&key.table_name))
}

fn column(desc: &TupleDesc, attno: i16) -> String {
    quote_identifier(&desc.attrs[attno as usize - 1].name).to_string()
}

/// What finds the rows that refer to a key.
fn condition(key: &ForeignKey, first: usize) -> String {
    equalities(key, &key.desc, &key.columns, first)
}

/// `$1 = a AND $2 = b`, the parameters counted from `first`.
fn equalities(key: &ForeignKey, desc: &TupleDesc, columns: &[i16], first: usize) -> String {
    let parts: Vec<String> = columns
        .iter()
        .enumerate()
        .map(|(at, attno)| {
            let schema = quote_identifier(&key.equality_schemas[at]);
            format!(
                "${} OPERATOR({schema}.=) {}{}",
                first + at,
                column(desc, *attno),
                key.collate_clauses[at]
            )
        })
        .collect();
    parts.join(" AND ")
}

fn assignments(key: &ForeignKey, columns: &[i16], value: impl Fn(usize) -> String) -> String {
    let parts: Vec<String> = columns
        .iter()
        .enumerate()
        .map(|(at, attno)| format!("{} = {}", column(&key.desc, *attno), value(at)))
        .collect();
    parts.join(", ")
}

/// The types of the referenced columns, which the parameters have.
fn types(desc: &TupleDesc, key: &ForeignKey) -> Vec<Oid> {
    key.referenced_columns.iter().map(|attno| desc.attrs[*attno as usize - 1].type_oid).collect()
}
