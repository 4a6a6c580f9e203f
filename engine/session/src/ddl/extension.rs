//! CREATE EXTENSION. Every database has `plpgsql`, and there is no other extension to install.

use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::ddl::class;
use redoubt_error::{PgError, PgResult, code};

impl Session {
    pub(crate) fn create_extension(&self, name: &str, if_not_exists: bool) -> PgResult<()> {
        self.ensure_transaction()?;
        let access = Access::current(self)?;
        if access.catalog().object_named(class::EXTENSION, None, &access.path, name)?.0.is_none() {
            return Err(PgError::unsupported(format!("extension \"{name}\"")));
        }
        let message = format!("extension \"{name}\" already exists");
        if !if_not_exists {
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        self.note(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
        Ok(())
    }
}
