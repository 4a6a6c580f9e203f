//! Shell types and base types.

use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::rows::PgType;
use redoubt_error::PgResult;
use redoubt_functions::Oid;

/// `pg_proc.oid` of `shell_in` and `shell_out`.
const SHELL_IO_FUNCTIONS: [Oid; 4] = [2398, 2399, 0, 0];

impl Ddl<'_> {
    /// Creates a shell type (a placeholder that has only a name) and returns its OID.
    ///
    /// # Errors
    /// `42710` if a type with that name exists.
    pub fn create_shell_type(&self, namespace: Oid, name: &str, owner: Oid) -> PgResult<Oid> {
        self.check_type_name(namespace, name)?;
        let oid = self.allocate_oid()?;
        self.insert_type(&PgType {
            typlen: 4,
            typbyval: true,
            typtype: 'p',
            typcategory: 'P',
            typisdefined: false,
            typalign: 'i',
            typstorage: 'p',
            ..super::types::default_type_row(oid, name, namespace, owner, SHELL_IO_FUNCTIONS)
        })?;
        Ok(oid)
    }

    /// Turns the shell type with the row's OID into a base type, and creates its array type.
    ///
    /// # Errors
    /// `42710` if no name is available for the array type. Also fails if a catalog page cannot be written.
    pub fn define_base_type(&self, row: &PgType) -> PgResult<()> {
        self.check_may_replace(ObjectAddress::type_(row.oid))?;
        let array = self.allocate_oid()?;
        let row = PgType { typtype: 'b', typisdefined: true, typarray: array, ..row.clone() };
        self.store_base_type(&row)?;
        self.create_array_type(array, &row)
    }

    /// Changes a base type's functions and storage, and propagates the inherited properties to its array type and to
    /// domains over it.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be updated.
    pub fn redefine_base_type(&self, row: &PgType) -> PgResult<()> {
        for class in [class::PROC, class::TYPE, class::COLLATION] {
            self.delete_dependencies(
                ObjectAddress::type_(row.oid),
                Some(DependencyKind::Normal),
                Some(class),
            )?;
        }
        self.store_base_type(row)?;
        self.change_type(row.typarray, |array| {
            (array.typmodin, array.typmodout) = (row.typmodin, row.typmodout)
        })?;
        for domain in self.catalog_view().scan::<PgType>()? {
            if domain.typtype == 'd' && self.catalog_view().base_type(domain.oid, -1)?.0 == row.oid {
                self.change_type(domain.oid, |own| {
                    (own.typsend, own.typanalyze, own.typstorage) =
                        (row.typsend, row.typanalyze, row.typstorage)
                })?;
                let address = ObjectAddress::type_(domain.oid);
                let needs = [row.typsend, row.typanalyze].map(|oid| ObjectAddress::new(class::PROC, oid));
                self.record_dependencies(address, &needs, DependencyKind::Normal)?;
            }
        }
        Ok(())
    }

    fn store_base_type(&self, row: &PgType) -> PgResult<()> {
        self.change_type(row.oid, |old| *old = row.clone())?;
        let functions = [
            row.typinput,
            row.typoutput,
            row.typreceive,
            row.typsend,
            row.typmodin,
            row.typmodout,
            row.typanalyze,
            row.typsubscript,
        ];
        let mut needs: Vec<ObjectAddress> =
            functions.into_iter().map(|oid| ObjectAddress::new(class::PROC, oid)).collect();
        needs.push(ObjectAddress::type_(row.typelem));
        needs.push(ObjectAddress::new(class::COLLATION, row.typcollation));
        self.record_dependencies(ObjectAddress::type_(row.oid), &needs, DependencyKind::Normal)
    }
}
