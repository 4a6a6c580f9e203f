//! Lets a function get a summary of all of a column's values, such as their bounding box, without reading the table's
//! rows.

use crate::scope::StatementScope;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::{GIST, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, gist_class};
use redoubt_txn::LockMode;

impl StatementScope<'_> {
    /// Returns a column's attribute number, if the current user may read it in every row.
    pub(crate) fn attno_if_fully_readable(&self, table: &Relation, column: &str) -> PgResult<Option<i16>> {
        let (catalog, user) = (self.catalog(), self.session_info().user_oid());
        let Some((attno, _)) = (1..).zip(table.desc.attrs.iter()).find(|(_, attr)| *attr.name == *column)
        else {
            let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message));
        };
        let sees_all_rows = !table.class.relrowsecurity
            || catalog.is_superuser(user)?
            || !table.class.relforcerowsecurity && catalog.has_privileges_of(user, table.class.relowner)?;
        let held =
            [catalog.privileges_on_relation(user, table)?, catalog.privileges_on_column(user, table, attno)?];
        Ok((sees_all_rows && held.iter().any(|held| held.contains(Privileges::SELECT))).then_some(attno))
    }

    /// Implements [`redoubt_functions::Env::column_gist_key`], by reading a GiST index on the column.
    pub(crate) fn column_gist_key(
        &self,
        table: Oid,
        column: &str,
        inherited: bool,
        symbols: &[&str],
    ) -> PgResult<Option<Vec<u8>>> {
        // The lock prevents the indexes' storage from being replaced.
        let Some(table) = self.try_open_relation(table, LockMode::AccessShare)? else { return Ok(None) };
        let Some(attno) = self.attno_if_fully_readable(&table, column)? else { return Ok(None) };
        self.tx.check_not_other_session_temp(self, &table)?;
        let catalog = self.catalog();
        if !table.has_storage() || inherited && !catalog.direct_children(table.oid)?.is_empty() {
            return Ok(None);
        }
        for index in catalog.relation_indexes(&table)?.iter() {
            let has_all_rows = index.row.indisvalid && index.predicate.is_none();
            let at = index.columns[..index.key_column_count].iter().position(|key| key.attnum == attno);
            let Some(at) = at.filter(|_| index.method == GIST && has_all_rows) else { continue };
            let key = &index.columns[at];
            let support = catalog.proc_by_oid(catalog.family_proc(
                key.opfamily,
                key.input_type,
                key.input_type,
                1,
            )?)?;
            if let Some(class) =
                support.filter(|row| symbols.contains(&&*row.prosrc)).and_then(|row| gist_class(&row.prosrc))
            {
                return self.engine().gist(index.node)?.root_key(at, class);
            }
        }
        Ok(None)
    }
}
