//! From a foreign table to the wrapper that reads it.

use super::CatalogView;
use crate::index_oids as index;
use crate::rows::{PgForeignDataWrapper, PgForeignServer, PgForeignTable};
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

    /// The error for changing a foreign table's rows, which no wrapper here can do.
    pub fn foreign_refusal(&self, table: &crate::Relation, verb: &str) -> PgError {
        let failure = self.foreign_table(table.oid).and_then(|row| self.working_wrapper(row.ftserver)).err();
        let message = format!("cannot {verb} foreign table \"{}\"", table.name);
        failure.unwrap_or_else(|| PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }
}
