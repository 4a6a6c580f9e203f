//! Creates `pg_constraint` rows for NOT NULL constraints, including for tables and domains that were created without
//! such rows.

use super::{Ddl, NewConstraint};
use crate::rows::{PgAttribute, PgClass, PgType};
use crate::{RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use std::collections::HashSet;
use std::sync::Arc;

impl Ddl<'_> {
    /// Returns the definition of a valid, local NOT NULL constraint on a column. A name is generated if none is given.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn new_not_null(
        &self,
        table: &Relation,
        column: &PgAttribute,
        name: Option<Arc<str>>,
    ) -> PgResult<NewConstraint> {
        let name = match name {
            Some(name) => name,
            None => self
                .catalog_view()
                .choose_constraint_name(&table.name, Some(&column.attname), "not_null", table.namespace, &[])?
                .into(),
        };
        Ok(NewConstraint {
            columns: vec![column.attnum],
            ..NewConstraint::new('n', table.namespace, table.oid, name)
        })
    }

    /// Returns the names of the NOT NULL constraints that a column inherits, one per parent that has such a constraint.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn inherited_not_null_names(&self, table: &Relation, column: &str) -> PgResult<Vec<Arc<str>>> {
        let mut names = Vec::new();
        for parent in &table.parents {
            let parent = self.require_table(*parent)?;
            names.extend(
                parent
                    .not_null_constraint(column)
                    .filter(|row| !row.connoinherit)
                    .map(|row| row.conname.clone()),
            );
        }
        Ok(names)
    }

    /// Like [`Ddl::new_not_null`], for a NOT NULL constraint that the statement does not declare explicitly. If the
    /// column inherits NOT NULL constraints, the new one takes the name of the first, unless the table already uses
    /// that name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn implied_not_null(&self, table: &Relation, column: &PgAttribute) -> PgResult<NewConstraint> {
        let inherited = self.inherited_not_null_names(table, &column.attname)?;
        let name = match inherited.first() {
            Some(name) if self.find_constraint(table.oid, 0, name)?.is_none() => Some(name.clone()),
            _ => None,
        };
        Ok(NewConstraint {
            is_local: inherited.is_empty(),
            inherited_count: inherited.len() as i32,
            ..self.new_not_null(table, column, name)?
        })
    }

    /// Creates the row for a domain's NOT NULL constraint.
    ///
    /// # Errors
    /// `42710` if the name is in use.
    pub fn create_domain_not_null(&self, domain: &PgType, name: Option<Arc<str>>) -> PgResult<()> {
        let name = match name {
            Some(name) => name,
            None => self
                .catalog_view()
                .choose_constraint_name(&domain.typname, None, "not_null", domain.typnamespace, &[])?
                .into(),
        };
        self.create_constraint(&NewConstraint {
            domain: domain.oid,
            ..NewConstraint::new('n', domain.typnamespace, 0, name)
        })
        .map(drop)
    }

    /// During a major upgrade, creates the missing constraint rows for user-defined NOT NULL columns and domains, and
    /// makes partitions inherit their parents' identity columns. No table data is read.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn create_missing_not_null_constraints(&self) -> PgResult<()> {
        let mut classes = self.catalog_view().scan::<PgClass>()?;
        classes.retain(|row| {
            !is_built_in(row.oid)
                && matches!(row.relkind, RelKind::Table | RelKind::PartitionedTable | RelKind::ForeignTable)
        });
        let (mut stack, mut done) = (Vec::from_iter(classes.iter().map(|row| row.oid)), HashSet::new());
        stack.sort_unstable_by(|a, b| b.cmp(a));
        while let Some(oid) = stack.pop() {
            let table = self.require_table(oid)?;
            if let Some(parent) = table.parents.iter().find(|parent| !done.contains(*parent)) {
                stack.extend([oid, *parent]);
            } else if done.insert(oid) {
                for column in table.attributes.iter().filter(|column| column.attnotnull) {
                    if table.not_null_constraint(&column.attname).is_none() {
                        self.create_missing_not_null(&table, column)?;
                    }
                }
                self.inherit_identity_columns(oid)?;
            }
        }
        for domain in
            self.catalog_view().scan::<PgType>()?.iter().filter(|row| !is_built_in(row.oid) && row.typnotnull)
        {
            if self.catalog_view().domain_constraints(domain.oid)?.iter().all(|row| row.contype != 'n') {
                self.create_domain_not_null(domain, None)?;
            }
        }
        Ok(())
    }

    fn create_missing_not_null(&self, table: &Relation, column: &PgAttribute) -> PgResult<()> {
        let mut new = self.implied_not_null(table, column)?;
        new.is_local |= column.attislocal;
        self.create_constraint(&new).map(drop)
    }

    /// Copies the identity setting of each column from a partition's parent table. Columns that have their own identity
    /// sequence, from before an upgrade, are left unchanged.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn inherit_identity_columns(&self, table: Oid) -> PgResult<()> {
        let table = self.require_table(table)?;
        let parent = table.parents.first().filter(|_| table.class.relispartition);
        let parent = parent.map(|oid| self.require_table(*oid)).transpose()?;
        for column in table.attributes.iter().filter(|column| !column.attisdropped) {
            let above =
                parent.iter().flat_map(|parent| &parent.attributes).find(|row| row.attname == column.attname);
            let letter = above.map_or('\0', |row| row.attidentity);
            if letter != column.attidentity
                && !self
                    .sequences_of_column(table.oid, column.attnum)?
                    .iter()
                    .any(|(_, is_identity)| *is_identity)
            {
                self.change_column(table.oid, column.attnum, |row| row.attidentity = letter)?;
            }
        }
        Ok(())
    }

    fn require_table(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        self.catalog_view()
            .relation_by_oid(oid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {oid}")))
    }
}
