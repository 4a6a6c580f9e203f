//! From a foreign table to the wrapper that reads it.

use super::CatalogView;
use crate::index_oids as index;
use crate::rows::{PgForeignDataWrapper, PgForeignServer, PgForeignTable, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};

impl CatalogView<'_> {
    /// A foreign table's server and options.
    ///
    /// # Errors
    /// `XX000` for any other relation.
    pub fn foreign_table(&self, table: Oid) -> PgResult<PgForeignTable> {
        let found = self.probe(index::FOREIGN_TABLE_RELID, &[Datum::Oid(table)])?.pop();
        found.ok_or_else(|| PgError::internal(format!("cache lookup failed for foreign table {table}")))
    }

    /// A server's wrapper.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn wrapper_of(&self, server: Oid) -> PgResult<PgForeignDataWrapper> {
        self.row_by_oid(self.row_by_oid::<PgForeignServer>(server)?.srvfdw)
    }

    /// The same for whoever is about to use it.
    ///
    /// # Errors
    /// `55000` if it has no handler.
    pub fn working_wrapper(&self, server: Oid) -> PgResult<PgForeignDataWrapper> {
        let wrapper = self.wrapper_of(server)?;
        if wrapper.fdwhandler != 0 {
            return Ok(wrapper);
        }
        let message = format!("foreign-data wrapper \"{}\" has no handler", wrapper.fdwname);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    /// Whether a server's wrapper has the handler of `postgres_fdw`.
    ///
    /// # Errors
    /// As [`CatalogView::working_wrapper`].
    pub fn is_postgres_server(&self, server: Oid) -> PgResult<bool> {
        let handler: PgProc = self.row_by_oid(self.working_wrapper(server)?.fdwhandler)?;
        Ok(&*handler.prosrc == "postgres_fdw:postgres_fdw_handler()")
    }

    /// Only `postgres_fdw` can change a foreign table's rows.
    ///
    /// # Errors
    /// `0A000` for any other wrapper; as [`CatalogView::working_wrapper`].
    pub fn check_foreign_changes(&self, table: &crate::Relation, verb: &str) -> PgResult<()> {
        if self.is_postgres_server(self.foreign_table(table.oid)?.ftserver)? {
            return Ok(());
        }
        Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("cannot {verb} foreign table \"{}\"", table.name),
        ))
    }
}
