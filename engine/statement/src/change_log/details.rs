//! The extra column details that only the `wal2json` plugin outputs.

use super::format::{ColumnDetails, TypeNames};
use crate::scope::{PG_CATALOG, StatementScope};
use crate::stored_text::{canonical_output_env, read_expression};
use redoubt_analyze::{DeparseContext, deparse_expr};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::sync::Arc;

impl StatementScope<'_> {
    pub(super) fn column_details(&self, table: &Relation) -> PgResult<Vec<ColumnDetails>> {
        let catalog = self.catalog();
        let index = table.primary_key.map(|oid| catalog.index_by_oid(oid)).transpose()?.flatten();
        let key = index.as_ref().map_or(&[][..], |index| &index.columns[..index.key_column_count]);
        let mut details = Vec::new();
        for (attnum, column) in (1i16..).zip(table.desc.attrs.iter()).filter(|(_, column)| !column.dropped) {
            let default = table.defaults.iter().find(|one| one.attnum == attnum && column.generated == 0);
            let row = &catalog.require_type(column.type_oid)?.row;
            details.push(ColumnDetails {
                position: attnum.into(),
                is_nullable: !column.not_null,
                is_primary: key.iter().any(|part| part.attnum == attnum),
                default: default.map(|one| self.deparse_default(&one.expression, table)).transpose()?,
                own_type: self.type_names(column.type_oid, column.typmod)?,
                base_type: (row.typbasetype != 0)
                    .then(|| self.type_names(row.typbasetype, row.typtypmod))
                    .transpose()?,
            });
        }
        Ok(details)
    }

    fn type_names(&self, oid: Oid, typmod: i32) -> PgResult<TypeNames> {
        let catalog = self.catalog();
        let row = &catalog.require_type(oid)?.row;
        Ok(TypeNames {
            oid,
            namespace: row.typnamespace,
            name: row.typname.clone(),
            visible: catalog.format_type(oid, Some(typmod), &[PG_CATALOG, row.typnamespace])?.into(),
            qualified: catalog.format_type(oid, Some(typmod), &[PG_CATALOG])?.into(),
        })
    }

    /// Deparses a column default. The decoding session's search path is unknown, so this assumes `pg_catalog, public`.
    fn deparse_default(&self, stored: &str, table: &Relation) -> PgResult<Arc<str>> {
        let public = self.catalog().namespace_by_name("public")?.map(|row| row.oid);
        let path = Vec::from_iter([PG_CATALOG].into_iter().chain(public));
        let mut env = canonical_output_env(self);
        env.search_path = &path;
        let context =
            DeparseContext { catalog: self.catalog(), env: &env, search_path: &path, pretty: false };
        Ok(deparse_expr(&read_expression(self, stored, table)?, None, context)?.into())
    }
}
