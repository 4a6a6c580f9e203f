//! Catalog rows for databases and for per-database and per-role settings. [`crate::copy_database`] creates a database's
//! storage.

use super::{Ddl, ObjectAddress, class};
use crate::acl::Acl;
use crate::index_oids as index;
use crate::rows::{PgDatabase, PgDbRoleSetting, PgShdepend};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// The definition of a database to create.
#[derive(Clone, Debug)]
pub struct NewDatabase {
    /// The database name.
    pub name: Arc<str>,
    /// The owning role.
    pub owner: Oid,
    /// The template database to copy.
    pub template: Oid,
    /// The maximum number of concurrent connections (CONNECTION LIMIT), or -1 for no limit.
    pub connection_limit: i32,
    /// Whether the database is a template (the IS_TEMPLATE option).
    pub is_template: bool,
    /// Whether clients may connect to the database (the ALLOW_CONNECTIONS option).
    pub allow_connections: bool,
}

impl Ddl<'_> {
    /// Inserts a database's row and returns its OID.
    ///
    /// # Errors
    /// `42P04` if a database with that name exists.
    pub fn create_database(&self, new: &NewDatabase) -> PgResult<Oid> {
        self.check_database_name(&new.name)?;
        let (_, template) = self.find_by_oid::<PgDatabase>(index::DATABASE_OID, new.template)?;
        let oid = self.store.allocate_database_oid()?;
        self.insert(&PgDatabase {
            oid,
            datname: new.name.clone(),
            datdba: new.owner,
            datistemplate: new.is_template,
            datallowconn: new.allow_connections,
            datconnlimit: new.connection_limit,
            datacl: None,
            ..template
        })?;
        self.record_owner(ObjectAddress::new(class::DATABASE, oid), new.owner)?;
        for (_, row) in self.find::<PgShdepend>(index::SHDEPEND_DEPENDER, &[Datum::Oid(new.template)])? {
            self.insert(&PgShdepend { dbid: oid, ..row })?;
        }
        Ok(oid)
    }

    fn check_database_name(&self, name: &str) -> PgResult<()> {
        if self.catalog_view().database_by_name(name)?.is_some() {
            return Err(PgError::new(
                code::DUPLICATE_DATABASE,
                format!("database \"{name}\" already exists"),
            ));
        }
        Ok(())
    }

    /// Updates a database's row.
    ///
    /// # Errors
    /// `XX000` if there is no such database. Also fails if a catalog page cannot be written.
    pub fn change_database(&self, oid: Oid, edit: impl FnOnce(&mut PgDatabase)) -> PgResult<()> {
        self.update_by_oid(index::DATABASE_OID, oid, edit)
    }

    /// Renames a database.
    ///
    /// # Errors
    /// `42P04` if a database with the new name exists.
    pub fn rename_database(&self, oid: Oid, name: &str) -> PgResult<()> {
        self.check_database_name(name)?;
        self.change_database(oid, |row| row.datname = name.into())
    }

    /// Changes a database's owner.
    ///
    /// # Errors
    /// `XX000` if there is no such database. Also fails if a catalog page cannot be written.
    pub fn change_database_owner(&self, oid: Oid, owner: Oid) -> PgResult<()> {
        self.change_database(oid, |row| {
            row.datacl = row.datacl.as_ref().map(|acl| acl.with_owner(row.datdba, owner));
            row.datdba = owner;
        })?;
        self.change_owner_dependency(ObjectAddress::new(class::DATABASE, oid), owner)
    }

    /// Sets a database's ACL. `None` means the default privileges.
    ///
    /// # Errors
    /// `XX000` if there is no such database. Also fails if a catalog page cannot be written.
    pub fn set_database_acl(&self, oid: Oid, acl: Option<Acl>) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgDatabase>(index::DATABASE_OID, oid)?;
        let roles = acl.as_ref().map(super::relations::acl_roles).unwrap_or_default();
        self.change_database(oid, |row| row.datacl = acl)?;
        self.record_acl_roles(ObjectAddress::new(class::DATABASE, oid), old.datdba, &roles)
    }

    /// Removes a database's row, its settings and its dependencies on roles. The caller must drop its storage.
    ///
    /// # Errors
    /// `42809` for a template database, `55006` for the session's current database.
    pub fn drop_database(&self, oid: Oid) -> PgResult<()> {
        let (id, row) = self.find_by_oid::<PgDatabase>(index::DATABASE_OID, oid)?;
        if oid == self.catalog_view().database() {
            return Err(PgError::new(code::OBJECT_IN_USE, "cannot drop the currently open database"));
        }
        if row.datistemplate {
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot drop a template database"));
        }
        self.remove_all::<PgDbRoleSetting>(index::DB_ROLE_SETTING, &[Datum::Oid(oid)])?;
        self.remove_all::<PgShdepend>(index::SHDEPEND_DEPENDER, &[Datum::Oid(oid)])?;
        let address = ObjectAddress::new(class::DATABASE, oid);
        self.delete_shared_dependencies(address, None)?;
        self.set_comment(address, None)?;
        self.remove(id, &row)
    }

    /// Stores the settings of ALTER DATABASE ... SET or ALTER ROLE ... SET, as `name=value` strings. An OID of 0 means
    /// all databases or all roles. An empty list removes the row.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn store_db_role_settings(&self, database: Oid, role: Oid, settings: &[Arc<str>]) -> PgResult<()> {
        let key = [Datum::Oid(database), Datum::Oid(role)];
        self.remove_all::<PgDbRoleSetting>(index::DB_ROLE_SETTING, &key)?;
        if settings.is_empty() {
            return Ok(());
        }
        let setconfig = Some(settings.to_vec());
        self.insert(&PgDbRoleSetting { setdatabase: database, setrole: role, setconfig })?;
        Ok(())
    }
}
