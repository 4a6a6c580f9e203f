//! Row triggers of partitioned tables: each partition has one of its own, which belongs to the table's
//! (PostgreSQL's `CreateTriggerFiringOn`, `CloneRowTriggersToPartition` and `DropClonedTriggersFromPartition`).

use super::drop::behavior_of;
use super::trigger::{condition_references, duplicate};
use crate::access::Access;
use crate::session::Session;
use crate::triggers::read_condition;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, DependencyKind, NewConstraint, ObjectAddress, class};
use redoubt_catalog::rows::PgTrigger;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_sql::tree::DropBehavior;

impl Session {
    /// Gives a new partition the row triggers of its parent.
    pub(super) fn inherit_triggers(&self, partition: Oid, parent: Oid) -> PgResult<()> {
        let parent = self.current(parent)?;
        let triggers = parent.triggers.iter().filter(|trigger| trigger.is_row() && !trigger.tgisinternal);
        triggers.into_iter().try_for_each(|trigger| self.inherit_trigger(partition, &parent, trigger))
    }

    /// Gives all partitions of a table a row trigger that it has got.
    pub(super) fn share_trigger(&self, parent: &Relation, trigger: &PgTrigger) -> PgResult<()> {
        for partition in self.locked_children(parent.oid)? {
            self.inherit_trigger(partition.oid, parent, trigger)?;
        }
        Ok(())
    }

    /// Gives a partition, and its partitions in turn, the counterpart of one trigger.
    fn inherit_trigger(&self, partition: Oid, parent: &Relation, trigger: &PgTrigger) -> PgResult<()> {
        let table = self.current(partition)?;
        if table.triggers.iter().any(|own| own.tgname == trigger.tgname) {
            return Err(duplicate(&trigger.tgname, &table));
        }
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        let column = |attno: &i16| {
            let name = &parent.desc.attrs[*attno as usize - 1].name;
            let at = table.desc.position(name);
            at.map(|at| at as i16 + 1).ok_or_else(|| PgError::internal("a partition lacks a column"))
        };
        let columns = trigger.tgattr.iter().map(column).collect::<PgResult<Vec<i16>>>()?;
        let mut depends = match &trigger.tgqual {
            Some(text) => condition_references(&read_condition(&access.env(), &table, text)?, table.oid),
            None => Vec::new(),
        };
        depends.extend(columns.iter().map(|attno| ObjectAddress::column(table.oid, *attno)));
        let mut own = PgTrigger {
            tgrelid: table.oid,
            tgparentid: trigger.oid,
            tgattr: columns,
            tgconstraint: 0,
            ..trigger.clone()
        };
        if trigger.tgconstraint != 0 {
            let new = NewConstraint::new('t', table.namespace, table.oid, trigger.tgname.clone());
            own.tgconstraint = ddl.create_constraint(&NewConstraint {
                deferrable: trigger.tgdeferrable,
                deferred: trigger.tginitdeferred,
                parent: trigger.tgconstraint,
                ..new
            })?;
        }
        own.oid = ddl.create_trigger(&own, &depends)?;
        let address = ObjectAddress::new(class::TRIGGER, own.oid);
        let whole = ObjectAddress::new(class::TRIGGER, trigger.oid);
        ddl.record_dependency(address, whole, DependencyKind::PartitionPrimary)?;
        ddl.record_dependency(
            address,
            ObjectAddress::relation(table.oid),
            DependencyKind::PartitionSecondary,
        )?;
        drop(access);
        self.share_trigger(&table, &own)
    }

    /// Does something to the counterparts of a trigger, at all levels.
    pub(super) fn each_counterpart(
        &self,
        table: Oid,
        trigger: Oid,
        change: &dyn Fn(&Relation, &PgTrigger) -> PgResult<()>,
    ) -> PgResult<()> {
        for partition in self.locked_children(table)? {
            let Some(own) = partition.triggers.iter().find(|own| own.tgparentid == trigger) else { continue };
            change(&partition, own)?;
            self.each_counterpart(partition.oid, own.oid, change)?;
        }
        Ok(())
    }

    /// A table that is no partition any more has no triggers of its parent.
    pub(super) fn disinherit_triggers(&self, table: &Relation) -> PgResult<()> {
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        for trigger in
            table.triggers.iter().filter(|trigger| trigger.tgparentid != 0 && !trigger.tgisinternal)
        {
            let address = ObjectAddress::new(class::TRIGGER, trigger.oid);
            for kind in [DependencyKind::PartitionPrimary, DependencyKind::PartitionSecondary] {
                ddl.forget_dependencies(address, Some(kind), None)?;
            }
            ddl.drop_objects(&[address], behavior_of(DropBehavior::Restrict))?;
        }
        Ok(())
    }
}
