//! ALTER TABLE ... ADD CONSTRAINT.

use super::new_column::Constraints;
use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::ddl::Ddl;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_sql::tree::TableConstraint;

impl Session {
    /// Adds a constraint to a table that the transaction has locked; its rows must obey it. A key that is for `only`
    /// a partitioned table waits for its partitions' indexes to be attached, as in dumps.
    pub(crate) fn add_constraint(
        &self,
        table: Oid,
        constraint: &TableConstraint,
        only: bool,
    ) -> PgResult<()> {
        let mut constraints = Constraints::default();
        constraints.take(constraint)?;
        // A CHECK may be one that is inherited already.
        if let Some(name) = constraint.name.as_ref().filter(|_| constraints.checks.is_empty()) {
            let access = Access::current(self)?;
            Ddl::new(access.store(), &access.path).check_constraint_name(table, 0, name.as_str())?;
        }
        self.add_checks(table, &constraints.checks, true)?;
        for key in &constraints.keys {
            self.add_key(table, key, !only || self.current(table)?.kind != 'p')?;
        }
        for exclusion in &constraints.exclusions {
            self.add_exclusion(table, exclusion, true)?;
        }
        for key in &constraints.foreign_keys {
            let made = self.add_foreign_key(table, key, true)?;
            self.share_foreign_key(table, made, true)?;
        }
        Ok(())
    }
}
