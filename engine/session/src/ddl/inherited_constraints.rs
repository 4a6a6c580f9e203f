//! CHECK constraints that other tables inherit: what ALTER TABLE does to them reaches all of these.

use super::check_constraint::CheckSpec;
use super::drop::behavior_of;
use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::PgConstraint;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ConstraintAttributes, DropBehavior, Ident, TableConstraint, TableConstraintKind};

impl Session {
    /// ADD CONSTRAINT. Tables that inherit get a CHECK constraint too.
    pub(super) fn add_constraint_to_tree(
        &self,
        table: Oid,
        constraint: &TableConstraint,
        only: bool,
    ) -> PgResult<()> {
        if let TableConstraintKind::ForeignKey { references, .. } = &constraint.kind
            && only
        {
            let relation = self.current(table)?;
            if relation.kind == 'p' {
                let name = references.table.parts.last().map_or("", |name| name.as_str());
                return Err(super::foreign_key::impossible(&relation, "use ONLY for foreign key", name));
            }
        }
        let inherited = matches!(constraint.kind, TableConstraintKind::Check { .. })
            && !constraint.attributes.no_inherit
            && !self.locked_children(table)?.is_empty();
        if !inherited {
            return self.add_constraint(table, constraint, only);
        }
        if only {
            let message = "constraint must be added to child tables too";
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        let before = self.current(table)?;
        self.add_constraint(table, constraint, only)?;
        let after = self.current(table)?;
        let is_new = |row: &PgConstraint| before.constraints.iter().all(|known| known.oid != row.oid);
        match after.checks().find(|row| is_new(row)) {
            Some(row) => self.pass_check_on(row, true),
            // It was inherited already, and so have the children.
            None => Ok(()),
        }
    }

    /// Gives a table's CHECK constraint to the tables that inherit from it. With `check` their rows are looked at,
    /// unless the constraint is NOT VALID.
    pub(super) fn pass_check_on(&self, row: &PgConstraint, check: bool) -> PgResult<()> {
        let text = row.conbin.as_deref().unwrap_or_default();
        let spec = CheckSpec {
            name: Some(row.conname.clone()),
            expr: redoubt_sql::parse_expression(text)?,
            no_inherit: false,
            attributes: ConstraintAttributes { not_valid: !row.convalidated, ..Default::default() },
            pos: 0,
            inherited_count: 1,
        };
        for child in self.locked_children(row.conrelid)? {
            let known = child.checks().any(|own| own.conname == row.conname);
            self.add_checks(child.oid, std::slice::from_ref(&spec), check)?;
            let child = self.current(child.oid)?;
            // What was there already has been passed on before.
            if let Some(own) = child.checks().find(|own| own.conname == row.conname).filter(|_| !known) {
                self.pass_check_on(own, check)?;
            }
        }
        Ok(())
    }

    /// DROP CONSTRAINT of a constraint that is there.
    pub(super) fn drop_constraint_of_tree(
        &self,
        table: &Relation,
        constraint: &PgConstraint,
        behavior: DropBehavior,
        only: bool,
    ) -> PgResult<()> {
        if constraint.coninhcount > 0 {
            let name = &constraint.conname;
            let message =
                format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name);
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        for part in Access::current(self)?.catalog().constraints_below(constraint.oid)? {
            self.check_no_pending_events(&*self.current(part.conrelid)?, "ALTER TABLE")?;
        }
        if constraint.contype == 'f' {
            self.check_no_pending_events(&*self.current(constraint.confrelid)?, "ALTER TABLE")?;
        }
        let mut found = Vec::new();
        self.constraints_to_drop(constraint, only, &mut found)?;
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        // The children's have no dependency that would bring them along.
        let dropped = ddl.drop_objects(&found, behavior_of(behavior))?;
        dropped.notices.into_iter().for_each(|notice| self.notice(notice));
        Ok(())
    }

    fn constraints_to_drop(
        &self,
        constraint: &PgConstraint,
        only: bool,
        found: &mut Vec<ObjectAddress>,
    ) -> PgResult<()> {
        found.push(ObjectAddress::new(class::CONSTRAINT, constraint.oid));
        if constraint.contype != 'c' || constraint.connoinherit {
            return Ok(());
        }
        for child in self.locked_children(constraint.conrelid)? {
            let own = child.checks().find(|own| own.conname == constraint.conname).ok_or_else(|| {
                let message = format!(
                    "constraint \"{}\" of relation \"{}\" does not exist",
                    constraint.conname, child.name
                );
                PgError::new(code::UNDEFINED_OBJECT, message)
            })?;
            if !only && own.coninhcount == 1 && !own.conislocal {
                self.constraints_to_drop(own, only, found)?;
                continue;
            }
            let access = Access::current(self)?;
            Ddl::new(access.store(), &access.path).change_constraint(own.oid, |row| {
                row.coninhcount -= 1;
                row.conislocal |= only;
            })?;
        }
        Ok(())
    }

    /// VALIDATE CONSTRAINT, of all tables that inherit a CHECK constraint.
    pub(super) fn validate_in_tree(&self, table: Oid, name: &Ident, only: bool) -> PgResult<()> {
        let relation = self.current(table)?;
        let inherited =
            relation.checks().any(|row| *row.conname == *name.name && !row.connoinherit && !row.convalidated);
        let tree = if inherited { self.locked_tree(table, false)? } else { vec![(table, 0)] };
        if only && tree.len() > 1 {
            let message = "constraint must be validated on child tables too";
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        tree.iter().try_for_each(|(oid, _)| self.validate_constraint(*oid, name))
    }

    /// RENAME CONSTRAINT, in all tables that inherit it.
    pub(super) fn rename_check_in_tree(
        &self,
        table: Oid,
        name: &Ident,
        new_name: &str,
        only: bool,
    ) -> PgResult<()> {
        let refuse = |message: String| Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        let tree = self.locked_tree(table, false)?;
        if only && tree.len() > 1 {
            return refuse(format!(
                "inherited constraint \"{}\" must be renamed in child tables too",
                name.name
            ));
        }
        for (oid, parents) in tree.iter().rev() {
            let access = Access::current(self)?;
            let ddl = Ddl::new(access.store(), &access.path);
            let found = ddl.find_constraint(*oid, 0, name.as_str())?;
            let row = found.ok_or_else(|| PgError::internal("a child lacks its parent's constraint"))?;
            if row.coninhcount > *parents {
                return refuse(format!("cannot rename inherited constraint \"{}\"", name.name));
            }
            ddl.rename_constraint(row.oid, new_name)?;
        }
        Ok(())
    }
}
