//! Direct UPDATE and DELETE of system catalogs by a superuser. The engine relies on the catalogs to describe stored
//! data, so only columns that no stored value depends on may be changed.

use crate::scope::StatementScope;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{CatalogRow, PgCast, PgClass, PgDatabase, PgEnum, PgIndex, PgTrigger};
use redoubt_catalog::{RelKind, Relation, SystemCatalog, WriteStore};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::node::RequiredPrivileges;
use redoubt_version::is_built_in;

const UPDATABLE_CATALOG_COLUMNS: &[(&str, &[&str])] = &[
    ("pg_cast", &["castcontext"]),
    ("pg_class", &["relpages", "reltuples", "relallvisible", "reloptions"]),
    ("pg_constraint", &["convalidated"]),
    ("pg_database", &["datistemplate", "datallowconn", "datconnlimit", "datacl"]),
    ("pg_description", &["objoid", "classoid", "objsubid", "description"]),
    ("pg_enum", &["enumlabel", "enumsortorder"]),
    ("pg_extension", &["extrelocatable"]),
    ("pg_index", &["indisvalid", "indisready"]),
    ("pg_shdescription", &["objoid", "classoid", "description"]),
    ("pg_trigger", &["tgenabled"]),
];

/// Whether a statement makes only permitted changes to a catalog.
pub(crate) fn is_catalog_edit_allowed(catalog: &Relation, permission: &RequiredPrivileges) -> bool {
    let wanted = Privileges(permission.perms.0);
    let Some((name, columns)) = UPDATABLE_CATALOG_COLUMNS.iter().find(|(name, _)| *name == &*catalog.name)
    else {
        return false;
    };
    let is_updatable = |attnum: &i16| {
        catalog.attributes.iter().any(|row| row.attnum == *attnum && columns.contains(&&*row.attname))
    };
    !wanted.contains(Privileges::INSERT)
        && (!wanted.contains(Privileges::DELETE)
            || matches!(*name, "pg_description" | "pg_enum" | "pg_shdescription"))
        && permission.modified_columns.iter().chain(&permission.extra_updated_columns).all(is_updatable)
}

impl StatementScope<'_> {
    /// Validates a catalog row that the executor changed, and invalidates the affected cache entries.
    pub(crate) fn on_catalog_row_change(
        &self,
        catalog: &SystemCatalog,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> PgResult<()> {
        if let (Some(old), Some(new)) = (old, new)
            && !self.is_valid_catalog_update(catalog, old, new)?
        {
            let message = format!("new row is not valid for system catalog \"{}\"", catalog.name);
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        old.into_iter().chain(new).try_for_each(|row| self.store().invalidate(catalog, row))
    }

    fn is_valid_catalog_update(
        &self,
        catalog: &SystemCatalog,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<bool> {
        Ok(match catalog.name {
            "pg_cast" => "eai".contains(PgCast::from_datums(new)?.castcontext),
            "pg_database" => PgDatabase::from_datums(new).is_ok(),
            "pg_trigger" => "ODRA".contains(PgTrigger::from_datums(new)?.tgenabled),
            "pg_class" => {
                let (old, new) = (PgClass::from_datums(old)?, PgClass::from_datums(new)?);
                // A table's storage parameters only affect tuning. An index's parameters affect its pages, so they must
                // not change.
                (old.reloptions == new.reloptions || new.relkind == RelKind::Table && !is_built_in(new.oid))
                    && new.reltuples.is_finite()
                    && new.relpages >= -1
                    && new.relallvisible >= 0
            }
            "pg_index" => {
                // A schema migration may disable an index and later REINDEX it. The catalogs' own indexes must stay
                // enabled.
                let (old, new) = (PgIndex::from_datums(old)?, PgIndex::from_datums(new)?);
                if old.indisready != new.indisready {
                    self.tx.lock_relation(self, new.indrelid, redoubt_txn::LockMode::ShareRowExclusive)?;
                }
                (old.indisready == new.indisready || old.indislive && !is_built_in(new.indrelid))
                    && (new.indisready || old.indisvalid || !new.indisvalid)
            }
            "pg_enum" => {
                let (old, new) = (PgEnum::from_datums(old)?, PgEnum::from_datums(new)?);
                if old.enumsortorder.to_bits() != new.enumsortorder.to_bits() {
                    self.check_enum_unused(ObjectAddress::type_(new.enumtypid))?;
                    if self.catalog().is_renumbered_enum(new.enumtypid)? {
                        return Err(PgError::unsupported("reordering the labels of a renumbered enum type"));
                    }
                }
                new.enumsortorder.is_finite()
            }
            _ => true,
        })
    }

    /// Fails if anything uses the enum type. Enum values stored in rows and definitions contain their sort position, so
    /// the labels of a type in use cannot be reordered.
    fn check_enum_unused(&self, enum_type: ObjectAddress) -> PgResult<()> {
        self.store().lock_for_drop(enum_type)?;
        let scope = StatementScope::with_latest_snapshot(self.tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        for row in ddl.find_dependents(enum_type)? {
            let user = ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid };
            if row.classid != class::TYPE || row.deptype != 'i' {
                return Err(PgError::unsupported("reordering the labels of an enum type that is in use")
                    .detail(format!("{} depends on it.", ddl.describe(user)?))
                    .hint("Create a type with the new order, and change the columns to it."));
            }
            self.check_enum_unused(user)?;
        }
        Ok(())
    }
}
