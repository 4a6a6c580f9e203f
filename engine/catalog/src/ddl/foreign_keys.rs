//! Foreign key definitions, and the triggers that enforce them.

use super::{Ddl, DeletionBehavior, DependencyKind, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgConstraint, PgTrigger};
use crate::trigger::{FK_CHECK_INSERT_FUNCTION, FK_CHECK_UPDATE_FUNCTION, UNIQUE_KEY_RECHECK_FUNCTION};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// The referenced table, referential actions and operators of a foreign key to create.
#[derive(Clone, Debug)]
pub struct NewForeignKey {
    /// The referenced table.
    pub table: Oid,
    /// The attribute numbers of the referenced columns.
    pub columns: Vec<i16>,
    /// The ON UPDATE action: `a` no action, `r` restrict, `c` cascade, `n` set null, `d` set default.
    pub on_update: char,
    /// The ON DELETE action, with the same codes as `on_update`.
    pub on_delete: char,
    /// The MATCH type: `f` full or `s` simple.
    pub match_type: char,
    /// The columns that ON DELETE SET NULL or SET DEFAULT changes, or `None` for all referencing columns.
    pub set_columns: Option<Vec<i16>>,
    /// For each column, the equality operator that compares a referenced value with a referencing value.
    pub pk_fk_operators: Vec<Oid>,
    /// For each column, the equality operator that compares two referenced values.
    pub pk_pk_operators: Vec<Oid>,
    /// For each column, the equality operator that compares two referencing values.
    pub fk_fk_operators: Vec<Oid>,
}

/// The bit of `pg_trigger.tgtype` for a row-level trigger (PostgreSQL's catalog/pg_trigger.h).
const TRIGGER_TYPE_ROW: i16 = 1;
const TRIGGER_TYPE_INSERT: i16 = 4;
const TRIGGER_TYPE_DELETE: i16 = 8;
const TRIGGER_TYPE_UPDATE: i16 = 16;

/// Returns the OID of the trigger function for an ON DELETE action. The function for the same ON UPDATE action has the
/// next OID.
fn on_delete_function_oid(action: char) -> PgResult<Oid> {
    Ok(match action {
        'c' => 1646,
        'r' => 1648,
        'n' => 1650,
        'd' => 1652,
        'a' => 1654,
        other => return Err(PgError::internal(format!("unrecognized FK action type: {other}"))),
    })
}

impl Ddl<'_> {
    /// Creates a foreign key's two action triggers on the referenced table, unless the key is NOT ENFORCED.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn create_action_triggers(&self, constraint: Oid) -> PgResult<()> {
        let (_, row) = self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, constraint)?;
        if !row.conenforced {
            return Ok(());
        }
        let on_delete = on_delete_function_oid(row.confdeltype)?;
        let on_update = on_delete_function_oid(row.confupdtype)? + 1;
        self.add_action_trigger(&row, on_delete, TRIGGER_TYPE_DELETE, row.confdeltype)?;
        self.add_action_trigger(&row, on_update, TRIGGER_TYPE_UPDATE, row.confupdtype)?;
        self.change_relation(row.confrelid, |class| class.relhastriggers = true)
    }

    /// Creates a foreign key's two check triggers on the referencing table, unless the key is NOT ENFORCED.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn create_check_triggers(&self, constraint: Oid) -> PgResult<()> {
        let (_, row) = self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, constraint)?;
        if !row.conenforced {
            return Ok(());
        }
        self.add_foreign_key_check_trigger(&row, FK_CHECK_INSERT_FUNCTION, TRIGGER_TYPE_INSERT)?;
        self.add_foreign_key_check_trigger(&row, FK_CHECK_UPDATE_FUNCTION, TRIGGER_TYPE_UPDATE)?;
        self.change_relation(row.conrelid, |class| class.relhastriggers = true)
    }

    /// Returns the foreign keys that reference a table, in OID order. If the table is a partition, the result includes
    /// the constraints that it derives from foreign keys to its parent. If a referencing table is partitioned, the
    /// copies of its foreign key in its partitions are excluded.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn referencing_foreign_keys(&self, table: Oid) -> PgResult<Vec<Arc<PgConstraint>>> {
        let (view, mut keys) = (self.catalog_view(), Vec::new());
        let Some(relation) = view.relation_by_oid(table)? else { return Ok(keys) };
        // A foreign key depends on columns. The table as a whole has a dependent for each of its partitions.
        let objects = match relation.class.relhassubclass {
            true => {
                Vec::from_iter(relation.attributes.iter().map(|row| ObjectAddress::column(table, row.attnum)))
            }
            false => vec![ObjectAddress::relation(table)],
        };
        let dependents = objects.into_iter().map(|object| self.find_dependents(object));
        for row in dependents.collect::<PgResult<Vec<_>>>()?.into_iter().flatten() {
            if (row.classid, row.deptype) == (class::CONSTRAINT, 'n')
                && let Some(key) = view.constraint_by_oid(row.objid)?.filter(|key| key.confrelid == table)
                && view
                    .constraint_by_oid(key.conparentid)?
                    .is_none_or(|parent| parent.conrelid == key.conrelid)
            {
                keys.push(key);
            }
        }
        keys.sort_unstable_by_key(|key| key.oid);
        keys.dedup_by_key(|key| key.oid);
        Ok(keys)
    }

    /// Drops those triggers of a foreign key for which `which` is true.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn drop_foreign_key_triggers(&self, constraint: Oid, which: fn(&PgTrigger) -> bool) -> PgResult<()> {
        for trigger in self.constraint_triggers(constraint)?.into_iter().filter(which) {
            let address = ObjectAddress::new(class::TRIGGER, trigger.oid);
            self.delete_dependencies(address, Some(DependencyKind::Internal), None)?;
            self.drop_objects(&[address], DeletionBehavior::Restrict)?;
        }
        Ok(())
    }

    /// Links the triggers of a partition's constraint to the matching triggers of the `parent` constraint, or unlinks
    /// them if `parent` is 0.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn link_triggers_to_parent(&self, constraint: Oid, parent: Oid) -> PgResult<()> {
        let others = if parent == 0 { Vec::new() } else { self.constraint_triggers(parent)? };
        for trigger in self.constraint_triggers(constraint)? {
            let other = others.iter().find(|other| other.tgfoid == trigger.tgfoid);
            self.change_trigger(trigger.oid, |row| row.tgparentid = other.map_or(0, |other| other.oid))?;
        }
        Ok(())
    }

    /// Sets the DEFERRABLE and INITIALLY DEFERRED flags of a foreign key and of its triggers.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_deferrability(&self, constraint: Oid, deferrable: bool, deferred: bool) -> PgResult<()> {
        self.change_constraint(constraint, |row| {
            (row.condeferrable, row.condeferred) = (deferrable, deferred)
        })?;
        let no_action = on_delete_function_oid('a')?;
        for trigger in self.constraint_triggers(constraint)? {
            if trigger.is_foreign_key_check() || [no_action, no_action + 1].contains(&trigger.tgfoid) {
                self.change_trigger(trigger.oid, |row| {
                    (row.tgdeferrable, row.tginitdeferred) = (deferrable, deferred)
                })?;
            }
        }
        Ok(())
    }

    /// Returns the triggers that belong to a constraint.
    fn constraint_triggers(&self, constraint: Oid) -> PgResult<Vec<PgTrigger>> {
        self.catalog_view().probe(index::TRIGGER_CONSTRAINT, &[Datum::Oid(constraint)])
    }

    fn add_action_trigger(
        &self,
        row: &PgConstraint,
        function: Oid,
        event: i16,
        action: char,
    ) -> PgResult<()> {
        // Only NO ACTION can be deferred to the end of the transaction.
        let deferrable = action == 'a' && row.condeferrable;
        let trigger = constraint_trigger_row(row, function, event, deferrable);
        let trigger = PgTrigger { tgrelid: row.confrelid, tgconstrrelid: row.conrelid, ..trigger };
        self.add_constraint_trigger(row.oid, trigger, "RI_ConstraintTrigger_a")
    }

    fn add_foreign_key_check_trigger(&self, row: &PgConstraint, function: Oid, event: i16) -> PgResult<()> {
        let trigger = constraint_trigger_row(row, function, event, row.condeferrable);
        let trigger = PgTrigger { tgrelid: row.conrelid, tgconstrrelid: row.confrelid, ..trigger };
        self.add_constraint_trigger(row.oid, trigger, "RI_ConstraintTrigger_c")
    }

    /// Creates the recheck trigger of a unique or exclusion constraint, if the constraint is deferrable and its index
    /// has been set.
    pub(super) fn add_recheck_trigger(&self, row: &PgConstraint) -> PgResult<()> {
        if !row.condeferrable || row.conindid == 0 || !matches!(row.contype, 'p' | 'u' | 'x') {
            return Ok(());
        }
        let trigger = PgTrigger {
            tgrelid: row.conrelid,
            ..constraint_trigger_row(
                row,
                UNIQUE_KEY_RECHECK_FUNCTION,
                TRIGGER_TYPE_INSERT | TRIGGER_TYPE_UPDATE,
                true,
            )
        };
        let prefix = if row.contype == 'p' { "PK_ConstraintTrigger" } else { "Unique_ConstraintTrigger" };
        self.add_constraint_trigger(row.oid, trigger, prefix)?;
        self.change_relation(row.conrelid, |class| class.relhastriggers = true)
    }

    fn add_constraint_trigger(&self, constraint: Oid, trigger: PgTrigger, prefix: &str) -> PgResult<()> {
        let oid = self.allocate_oid()?;
        let name = format!("{prefix}_{oid}");
        self.insert(&PgTrigger { oid, tgname: name.into(), ..trigger })?;
        self.record_dependency(
            ObjectAddress::new(class::TRIGGER, oid),
            ObjectAddress::new(class::CONSTRAINT, constraint),
            DependencyKind::Internal,
        )
    }

    /// Creates a trigger with a newly allocated OID and returns that OID.
    ///
    /// # Errors
    /// `23505` if the table already has a trigger with that name. Also fails if a catalog page cannot be written.
    pub fn create_trigger(&self, trigger: &PgTrigger, referenced: &[ObjectAddress]) -> PgResult<Oid> {
        let oid = self.allocate_oid()?;
        self.insert(&PgTrigger { oid, ..trigger.clone() })?;
        let address = ObjectAddress::new(class::TRIGGER, oid);
        let function = ObjectAddress::new(class::PROC, trigger.tgfoid);
        self.record_dependency(address, function, DependencyKind::Normal)?;
        for table in [trigger.tgrelid, trigger.tgconstrrelid] {
            self.record_dependency(address, ObjectAddress::relation(table), DependencyKind::Auto)?;
        }
        if trigger.tgconstraint != 0 {
            // A constraint trigger's constraint exists only for the trigger, and is dropped with it.
            self.record_dependency(
                ObjectAddress::new(class::CONSTRAINT, trigger.tgconstraint),
                address,
                DependencyKind::Internal,
            )?;
        }
        self.record_dependencies(address, referenced, DependencyKind::Normal)?;
        self.change_relation(trigger.tgrelid, |class| class.relhastriggers = true)?;
        Ok(oid)
    }

    /// Updates a trigger's row.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn change_trigger(&self, oid: Oid, edit: impl FnOnce(&mut PgTrigger)) -> PgResult<()> {
        self.update_by_oid(index::TRIGGER_OID, oid, edit)
    }
}

fn constraint_trigger_row(row: &PgConstraint, function: Oid, event: i16, deferrable: bool) -> PgTrigger {
    PgTrigger {
        oid: 0,
        tgrelid: 0,
        tgparentid: 0,
        tgname: "".into(),
        tgfoid: function,
        tgtype: TRIGGER_TYPE_ROW | event,
        tgenabled: 'O',
        tgisinternal: true,
        tgconstrrelid: 0,
        tgconstrindid: row.conindid,
        tgconstraint: row.oid,
        tgdeferrable: deferrable,
        tginitdeferred: deferrable && row.condeferred,
        tgnargs: 0,
        tgattr: Vec::new(),
        tgargs: Vec::new(),
        tgqual: None,
        tgoldtable: None,
        tgnewtable: None,
    }
}
