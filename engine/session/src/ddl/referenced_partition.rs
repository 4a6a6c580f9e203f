//! Foreign keys that refer to partitioned tables.
//!
//! Referencing rows are checked against the whole table. For each partition the key has a part: a constraint of the
//! referencing table whose triggers act when a row of that partition goes.

use super::partition_foreign_key::{columns_in, counterpart, reference_of};
use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::ddl::{
    Behavior, Ddl, DependencyKind, NewConstraint, NewForeignKey, ObjectAddress, class,
};
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{Relation, TriggerEvent};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_txn::LockMode;
use std::sync::Arc;

impl Session {
    /// Gives a foreign key its parts, if the table that it refers to is partitioned.
    pub(super) fn refer_to_partitions(&self, constraint: Oid) -> PgResult<()> {
        let access = Access::current(self)?;
        let key = access.catalog().constraint_by_oid(constraint)?;
        let key = key.ok_or_else(|| PgError::internal("the foreign key has gone"))?;
        let referenced = access.relation(key.confrelid)?;
        if referenced.kind != 'p' {
            return Ok(());
        }
        let mut partitions = self.partitions(&access, &referenced)?.tables.to_vec();
        // The parts are numbered, the default partition's last.
        partitions.sort_by_key(|table| {
            referenced.partitioned.as_ref().is_some_and(|row| row.partdefid == table.oid)
        });
        for partition in partitions {
            self.lock_relation(&access, partition.oid, LockMode::ShareRowExclusive)?;
            self.refer_to_partition(&key, partition.oid)?;
        }
        Ok(())
    }

    /// Gives the foreign keys that refer to a table their parts for its new partition.
    pub(super) fn inherit_references(&self, partition: Oid, parent: &Relation) -> PgResult<()> {
        let access = Access::current(self)?;
        for key in keys_to(&access, parent)? {
            self.lock_relation(&access, key.conrelid, LockMode::ShareRowExclusive)?;
            self.refer_to_partition(&key, partition)?;
        }
        Ok(())
    }

    fn refer_to_partition(&self, key: &PgConstraint, partition: Oid) -> PgResult<()> {
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        let (table, partition) = (access.relation(key.conrelid)?, access.relation(partition)?);
        let indexes = access.catalog().children_of(key.conindid)?;
        let index = indexes.iter().map(|row| row.inhrelid).find(|index| partition.indexes.contains(index));
        let columns = columns_in(&partition, &*access.relation(key.confrelid)?, key.confkey.as_deref())?;
        let foreign = NewForeignKey { table: partition.oid, columns, ..reference_of(key) };
        let part = ddl.create_constraint(&NewConstraint {
            index: index.ok_or_else(|| PgError::internal("a partition lacks its parent's index"))?,
            parent: key.oid,
            is_local: false,
            inherited_count: 1,
            ..counterpart(&ddl, key, &table, key.conkey.clone().unwrap_or_default(), foreign)?
        })?;
        let [address, whole] = [part, key.oid].map(|oid| ObjectAddress::new(class::CONSTRAINT, oid));
        ddl.record_dependency(address, whole, DependencyKind::Internal)?;
        ddl.create_action_triggers(part)?;
        ddl.set_parent_triggers(part, key.oid)?;
        self.refer_to_partitions(part)
    }

    /// Drops the parts for a partition that is being detached.
    ///
    /// # Errors
    /// `23503` when a row of it is referred to.
    pub(super) fn disinherit_references(&self, partition: &Relation) -> PgResult<()> {
        for part in keys_to(&Access::current(self)?, partition)?.iter().filter(|key| key.conparentid != 0) {
            // A deferred check of a deleted row would go with the part's triggers.
            self.locked_tree(partition.oid, false)?;
            self.check_no_pending_events(partition, "ALTER TABLE")?;
            self.lock_relation(&Access::current(self)?, part.conrelid, LockMode::AccessExclusive)?;
            let access = Access::current(self)?;
            if let Some(values) = self.query_latest(&self.key_query(&access, part, true)?, 1)?.first() {
                let (table, key) = (access.relation(part.conrelid)?, self.key_text(&access, part, values)?);
                let message = format!(
                    "removing partition \"{}\" violates foreign key constraint \"{}\"",
                    partition.name, part.conname
                );
                return Err(PgError::new(code::FOREIGN_KEY_VIOLATION, message)
                    .detail(format!("Key {key}is still referenced from table \"{}\".", table.name))
                    .table(self.schema_of(&table)?, &*table.name)
                    .constraint(&*part.conname));
            }
            drop_part(&Ddl::new(access.store(), &access.path), part.oid)?;
        }
        Ok(())
    }
}

/// The foreign keys, and parts of such, that act on changes of a table.
fn keys_to(access: &Access<'_>, table: &Relation) -> PgResult<Vec<Arc<PgConstraint>>> {
    let acting = table
        .triggers
        .iter()
        .filter(|trigger| trigger.acts_for_foreign_key() && trigger.is_for(TriggerEvent::Delete));
    acting
        .filter_map(|trigger| access.catalog().constraint_by_oid(trigger.tgconstraint).transpose())
        .collect()
}

/// Drops a part, and the parts below it, without the foreign key.
pub(super) fn drop_part(ddl: &Ddl<'_>, part: Oid) -> PgResult<()> {
    let address = ObjectAddress::new(class::CONSTRAINT, part);
    ddl.forget_dependencies(address, Some(DependencyKind::Internal), None)?;
    ddl.drop_objects(&[address], Behavior::Restrict).map(drop)
}
