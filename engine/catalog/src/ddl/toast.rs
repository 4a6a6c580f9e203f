//! TOAST tables and their indexes. Neither has storage of its own. A table keeps its TOASTed values in a separate fork,
//! the overflow fork. The TOAST table represents that fork in the catalogs, and the index represents the links between
//! the fork's chunks.

use super::{
    Ddl, DeletionBehavior, DependencyKind, NewColumn, NewIndex, NewIndexColumn, NewRelation, ObjectAddress,
};
use crate::RelKind;
use crate::index_oids as index;
use crate::relation::{PG_TOAST, Relation};
use crate::rows::{PgClass, PgDepend};
use crate::view::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};
use std::sync::Arc;

const OID_OPS: Oid = 1981;
const INT4_OPS: Oid = 1978;
const TOAST_COLUMNS: [(&str, Oid); 3] =
    [("chunk_id", types::OID), ("chunk_seq", types::INT4), ("chunk_data", types::BYTEA)];

impl Ddl<'_> {
    /// Creates a TOAST table for `table`, with these storage parameters.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn create_toast_table(&self, table: &Relation, options: Option<Vec<Arc<str>>>) -> PgResult<()> {
        let new = NewRelation {
            persistence: table.persistence,
            method: table.class.relam,
            columns: toast_columns().into(),
            options,
            ..NewRelation::new(RelKind::ToastTable, PG_TOAST, format!("pg_toast_{}", table.oid), table.owner)
        };
        let toast = self.create_relation(&new)?;
        self.create_toast_index(toast, &new.name)?;
        let [part, whole] = [toast, table.oid].map(ObjectAddress::relation);
        self.record_dependency(part, whole, DependencyKind::Internal)?;
        self.change_relation(table.oid, |row| row.reltoastrelid = toast)
    }

    /// Drops a table's TOAST table, if it has one.
    ///
    /// # Errors
    /// Same as [`Ddl::drop_objects`].
    pub fn drop_toast_table(&self, table: &Relation) -> PgResult<()> {
        if table.class.reltoastrelid == 0 {
            return Ok(());
        }
        let toast = ObjectAddress::relation(table.class.reltoastrelid);
        self.delete_dependencies(toast, None, None)?;
        self.drop_objects(&[toast], DeletionBehavior::Restrict)?;
        self.change_relation(table.oid, |row| row.reltoastrelid = 0)
    }

    /// Adds the missing columns and index to TOAST tables that were created in volume formats up to 5. Built-in TOAST
    /// tables already have them from the initial data.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn upgrade_old_toast_tables(&self) -> PgResult<()> {
        let classes = self.catalog_view().scan::<PgClass>()?;
        for toast in classes.iter().filter(|class| class.relkind == RelKind::ToastTable && !class.relhasindex)
        {
            // Unlike for a new index, set `relhasindex` transactionally, so that a failure rolls it back.
            self.change_relation(toast.oid, |row| row.relhasindex = true)?;
            if toast.relnatts == 0 {
                toast_columns().iter().try_for_each(|column| self.add_column(toast.oid, column).map(drop))?;
                self.create_toast_index(toast.oid, &toast.relname)?;
            }
        }
        Ok(())
    }

    fn create_toast_index(&self, toast: Oid, table_name: &str) -> PgResult<()> {
        let key = [(1_i16, OID_OPS), (2, INT4_OPS)].map(|(attnum, opclass)| NewIndexColumn {
            name: TOAST_COLUMNS[attnum as usize - 1].0.into(),
            attnum,
            expression: None,
            opclass,
            collation: 0,
            descending: false,
            nulls_first: false,
            options: None,
        });
        let plain = NewIndex::btree(format!("{table_name}_index"), toast, key.into());
        self.create_index(&NewIndex { is_unique: true, is_primary: true, ..plain }, None).map(drop)
    }
}

impl CatalogView<'_> {
    /// Returns the table that owns a TOAST table or TOAST index, or `None` for other relations.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn owner_of_toast(&self, relation: &Relation) -> PgResult<Option<Arc<Relation>>> {
        if !relation.class.is_toast() {
            return Ok(None);
        }
        let owner: Option<Oid> = if relation.is_built_in() {
            // Built-in TOAST relations have no dependency rows. They are never renamed, so the name gives the owner's
            // OID.
            relation.name.split('_').find_map(|part| part.parse().ok())
        } else {
            let toast = self.index_by_oid(relation.oid)?.map_or(relation.oid, |index| index.table);
            let key = [super::class::RELATION, toast].map(Datum::Oid);
            let rows = self.probe::<PgDepend>(index::DEPEND_DEPENDER, &key)?;
            rows.iter().find(|row| row.deptype == 'i').map(|row| row.refobjid)
        };
        // In earlier releases a table that a rule turned into a view kept its TOAST table.
        Ok(self.relation_by_oid(owner.unwrap_or(0))?.filter(|table| table.has_storage()))
    }
}

fn toast_columns() -> [NewColumn; 3] {
    TOAST_COLUMNS
        .map(|(name, type_oid)| NewColumn { storage: Some('p'), ..NewColumn::new(name, type_oid, -1, 0) })
}
