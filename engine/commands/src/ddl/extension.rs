//! CREATE EXTENSION. Every database has `plpgsql`, and there is no other extension to install.

use redoubt_catalog::ddl::class;
use redoubt_error::{PgError, PgResult, code};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// CREATE EXTENSION.
pub fn create_extension(tx: Transaction<'_>, name: &str, if_not_exists: bool) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    if scope.catalog().object_named(class::EXTENSION, None, &scope.path, name)?.0.is_none() {
        return Err(PgError::unsupported(format!("extension \"{name}\"")));
    }
    let message = format!("extension \"{name}\" already exists");
    if !if_not_exists {
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    tx.note(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
    Ok(())
}
