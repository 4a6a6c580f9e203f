//! Lookups of foreign tables and their foreign-data wrappers.

use super::CatalogView;
use crate::index_oids as index;
use crate::rows::{PgForeignDataWrapper, PgForeignServer, PgForeignTable, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};

impl CatalogView<'_> {
    /// Returns a foreign table's `pg_foreign_table` row, with its server and options.
    ///
    /// # Errors
    /// `XX000` if the relation is not a foreign table.
    pub fn foreign_table(&self, table: Oid) -> PgResult<PgForeignTable> {
        let found = self.probe(index::FOREIGN_TABLE_RELID, &[Datum::Oid(table)])?.pop();
        found.ok_or_else(|| PgError::internal(format!("cache lookup failed for foreign table {table}")))
    }

    /// Returns the foreign-data wrapper of a foreign server.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn wrapper_of_server(&self, server: Oid) -> PgResult<PgForeignDataWrapper> {
        self.row_by_oid(self.row_by_oid::<PgForeignServer>(server)?.srvfdw)
    }

    /// Returns the foreign-data wrapper of a foreign server, checking that it has a handler and so can be used.
    ///
    /// # Errors
    /// `55000` if the wrapper has no handler.
    pub fn foreign_data_wrapper_with_handler(&self, server: Oid) -> PgResult<PgForeignDataWrapper> {
        let wrapper = self.wrapper_of_server(server)?;
        if wrapper.fdwhandler != 0 {
            return Ok(wrapper);
        }
        let message = format!("foreign-data wrapper \"{}\" has no handler", wrapper.fdwname);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    /// Whether a server's wrapper uses the `postgres_fdw` handler.
    ///
    /// # Errors
    /// Same as [`CatalogView::foreign_data_wrapper_with_handler`].
    pub fn is_postgres_fdw_server(&self, server: Oid) -> PgResult<bool> {
        let handler: PgProc = self.row_by_oid(self.foreign_data_wrapper_with_handler(server)?.fdwhandler)?;
        Ok(&*handler.prosrc == "postgres_fdw:postgres_fdw_handler()")
    }

    /// Checks that a foreign table's rows can be modified, which only `postgres_fdw` supports.
    ///
    /// # Errors
    /// `0A000` for any other wrapper. Otherwise the same as [`CatalogView::foreign_data_wrapper_with_handler`].
    pub fn check_foreign_table_writable(&self, table: &crate::Relation, verb: &str) -> PgResult<()> {
        if self.is_postgres_fdw_server(self.foreign_table(table.oid)?.ftserver)? {
            return Ok(());
        }
        Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("cannot {verb} foreign table \"{}\"", table.name),
        ))
    }
}
