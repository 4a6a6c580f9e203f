//! Types: row types, array types, enums and domains.

use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::acl::Acl;
use crate::index_oids as index;
use crate::rows::{PgClass, PgType};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use std::sync::Arc;

/// OIDs of the I/O functions shared by all arrays, composite types, enums and domains.
mod io {
    pub(super) const ARRAY_IO_FUNCTIONS: [u32; 4] = [750, 751, 2400, 2401];
    pub(super) const RECORD_IO_FUNCTIONS: [u32; 4] = [2290, 2291, 2402, 2403];
    pub(super) const ENUM_IO_FUNCTION_OIDS: [u32; 4] = [3506, 3507, 3532, 3533];
    pub(super) const DOMAIN_IN: u32 = 2597;
    pub(super) const DOMAIN_RECV: u32 = 2598;
    pub(super) const ARRAY_TYPANALYZE: u32 = 3816;
    pub(super) const ARRAY_SUBSCRIPT: u32 = 6179;
}

/// The definition of a domain to create. Its constraints are added separately.
#[derive(Clone, Debug)]
pub struct NewDomain {
    /// The domain name.
    pub name: Arc<str>,
    /// The domain's schema.
    pub namespace: Oid,
    /// The owning role.
    pub owner: Oid,
    /// The base type.
    pub base: Oid,
    /// The base type's modifier, or -1.
    pub typmod: i32,
    /// Declared number of dimensions of an array.
    pub dimensions: i32,
    /// Collation; 0 if the type has none.
    pub collation: Oid,
    /// Whether the domain is declared NOT NULL.
    pub not_null: bool,
    /// The DEFAULT expression, in its stored form and as SQL text.
    pub default_expr_and_sql: Option<(Arc<str>, Arc<str>)>,
}

/// The position at which to add an enum label.
#[derive(Clone, Copy, Debug)]
pub enum EnumLabelPosition<'a> {
    /// The new label goes after all existing labels.
    Last,
    /// The new label goes before the given existing label.
    Before(&'a str),
    /// The new label goes after the given existing label.
    After(&'a str),
}

/// Returns the `pg_type` row of a composite type, with `typrelid` and `typarray` not yet set.
pub(super) fn composite_row(oid: Oid, name: &str, namespace: Oid, owner: Oid) -> PgType {
    PgType {
        typcategory: 'C',
        typtype: 'c',
        ..default_type_row(oid, name, namespace, owner, io::RECORD_IO_FUNCTIONS)
    }
}

/// Returns a template `pg_type` row, for a variable-length type aligned to eight bytes. The caller overrides fields as
/// needed.
pub(super) fn default_type_row(oid: Oid, name: &str, namespace: Oid, owner: Oid, io: [Oid; 4]) -> PgType {
    PgType {
        oid,
        typname: name.into(),
        typnamespace: namespace,
        typowner: owner,
        typlen: -1,
        typbyval: false,
        typtype: 'b',
        typcategory: 'U',
        typispreferred: false,
        typisdefined: true,
        typdelim: ',',
        typrelid: 0,
        typsubscript: 0,
        typelem: 0,
        typarray: 0,
        typinput: io[0],
        typoutput: io[1],
        typreceive: io[2],
        typsend: io[3],
        typmodin: 0,
        typmodout: 0,
        typanalyze: 0,
        typalign: 'd',
        typstorage: 'x',
        typnotnull: false,
        typbasetype: 0,
        typtypmod: -1,
        typndims: 0,
        typcollation: 0,
        typdefaultbin: None,
        typdefault: None,
        typacl: None,
    }
}

impl Ddl<'_> {
    /// Checks that a type name is available. A conflicting auto-generated array type is renamed to free the name.
    pub(super) fn check_type_name(&self, namespace: Oid, name: &str) -> PgResult<()> {
        let Some(found) = self.catalog_view().type_by_name(namespace, name)? else { return Ok(()) };
        if self.rename_conflicting_array_type(&found.row)? {
            return Ok(());
        }
        Err(PgError::new(code::DUPLICATE_OBJECT, format!("type \"{name}\" already exists")))
    }

    /// Inserts a type's row and records its dependencies on its schema and owner.
    pub(super) fn insert_type(&self, row: &PgType) -> PgResult<()> {
        self.insert(row)?;
        self.apply_default_type_acl(row)?;
        let address = ObjectAddress::type_(row.oid);
        let schema = ObjectAddress::new(class::NAMESPACE, row.typnamespace);
        self.record_dependency(address, schema, DependencyKind::Normal)?;
        self.record_owner(address, row.typowner)
    }

    /// Creates the array type for a new type.
    pub(super) fn create_array_type(&self, oid: Oid, element: &PgType) -> PgResult<()> {
        let name = self.array_type_name(element.typnamespace, &element.typname)?;
        let align = if element.typalign == 'd' { 'd' } else { 'i' };
        self.insert(&PgType {
            typcategory: 'A',
            typelem: element.oid,
            typdelim: element.typdelim,
            typalign: align,
            typsubscript: io::ARRAY_SUBSCRIPT,
            typanalyze: io::ARRAY_TYPANALYZE,
            typcollation: element.typcollation,
            typmodin: element.typmodin,
            typmodout: element.typmodout,
            ..default_type_row(oid, &name, element.typnamespace, element.typowner, io::ARRAY_IO_FUNCTIONS)
        })?;
        self.record_dependency(
            ObjectAddress::type_(oid),
            ObjectAddress::type_(element.oid),
            DependencyKind::Internal,
        )
    }

    /// Returns a name for an array type: the element's name, prefixed with as many underscores as are needed to make it
    /// unique.
    fn array_type_name(&self, namespace: Oid, element: &str) -> PgResult<String> {
        for underscores in 1..super::MAX_NAME_BYTES {
            let long = format!("{}{element}", "_".repeat(underscores));
            let name = super::truncate_name(&long);
            if self.catalog_view().type_by_name(namespace, name)?.is_none() {
                return Ok(name.to_string());
            }
        }
        Err(PgError::new(
            code::DUPLICATE_OBJECT,
            format!("could not form array type name for type \"{element}\""),
        ))
    }

    /// If `row` is an auto-generated array type, renames it to free its name and returns true. Returns false for any
    /// other type.
    pub(super) fn rename_conflicting_array_type(&self, row: &PgType) -> PgResult<bool> {
        let view = self.catalog_view();
        let is_made = row.typelem != 0
            && view.type_by_oid(row.typelem)?.is_some_and(|element| element.typarray == row.oid);
        if !is_made {
            return Ok(false);
        }
        let name = self.array_type_name(row.typnamespace, &row.typname)?;
        self.update_by_oid::<PgType>(index::TYPE_OID, row.oid, |row| row.typname = name.into())?;
        Ok(true)
    }

    /// Creates an enum type and returns its OID.
    ///
    /// # Errors
    /// `42710` if a type with that name exists, `42602` for a label that is too long, `23505` for a duplicate label.
    pub fn create_enum<S: AsRef<str>>(
        &self,
        namespace: Oid,
        name: &str,
        owner: Oid,
        labels: &[S],
    ) -> PgResult<Oid> {
        self.check_type_name(namespace, name)?;
        let (array, oid) = (self.allocate_oid()?, self.allocate_oid()?);
        let row = PgType {
            typlen: 4,
            typbyval: true,
            typtype: 'e',
            typcategory: 'E',
            typarray: array,
            typalign: 'i',
            typstorage: 'p',
            ..default_type_row(oid, name, namespace, owner, io::ENUM_IO_FUNCTION_OIDS)
        };
        self.insert_type(&row)?;
        self.create_array_type(array, &row)?;
        for (at, label) in labels.iter().enumerate() {
            self.insert_label(oid, self.allocate_label_oid()?, label.as_ref(), at as f32 + 1.0)?;
        }
        Ok(oid)
    }

    /// Creates a domain and returns its OID.
    ///
    /// # Errors
    /// `42710` if a type with that name exists.
    pub fn create_domain(&self, new: &NewDomain, referenced: &[ObjectAddress]) -> PgResult<Oid> {
        self.check_type_name(new.namespace, &new.name)?;
        let base = self.catalog_view().require_type(new.base)?;
        let (array, oid) = (self.allocate_oid()?, self.allocate_oid()?);
        let io = [io::DOMAIN_IN, base.typoutput, io::DOMAIN_RECV, base.typsend];
        let row = PgType {
            typlen: base.typlen,
            typbyval: base.typbyval,
            typtype: 'd',
            typcategory: base.typcategory,
            typdelim: base.typdelim,
            typarray: array,
            typanalyze: base.typanalyze,
            typalign: base.typalign,
            typstorage: base.typstorage,
            typnotnull: new.not_null,
            typbasetype: new.base,
            typtypmod: new.typmod,
            typndims: new.dimensions,
            typcollation: new.collation,
            typdefaultbin: new.default_expr_and_sql.clone().map(|(stored, _)| stored),
            typdefault: new.default_expr_and_sql.clone().map(|(_, sql)| sql),
            ..default_type_row(oid, &new.name, new.namespace, new.owner, io)
        };
        self.insert_type(&row)?;
        let address = ObjectAddress::type_(oid);
        self.record_dependency(address, ObjectAddress::type_(new.base), DependencyKind::Normal)?;
        if new.collation != base.typcollation {
            let collation = ObjectAddress::new(class::COLLATION, new.collation);
            self.record_dependency(address, collation, DependencyKind::Normal)?;
        }
        self.record_dependencies(address, referenced, DependencyKind::Normal)?;
        self.create_array_type(array, &row)?;
        Ok(oid)
    }

    /// Sets or removes a domain's default, given in its stored form and as SQL text. `referenced` lists the objects
    /// that it refers to.
    ///
    /// # Errors
    /// `XX000` if there is no such type. Also fails if a catalog page cannot be written.
    pub fn set_domain_default(
        &self,
        oid: Oid,
        default: Option<(Arc<str>, Arc<str>)>,
        referenced: &[ObjectAddress],
    ) -> PgResult<()> {
        let address = ObjectAddress::type_(oid);
        // Apart from its base type, collation and schema, all of a domain's dependencies come from its default.
        for class in [class::PROC, class::OPERATOR, class::RELATION] {
            self.delete_dependencies(address, Some(DependencyKind::Normal), Some(class))?;
        }
        self.change_type(oid, |row| (row.typdefaultbin, row.typdefault) = default.unzip())?;
        self.record_dependencies(address, referenced, DependencyKind::Normal)
    }

    /// Updates a type's row.
    ///
    /// # Errors
    /// `XX000` if there is no such type. Also fails if a catalog page cannot be written.
    pub fn change_type(&self, oid: Oid, edit: impl FnOnce(&mut PgType)) -> PgResult<()> {
        self.update_by_oid(index::TYPE_OID, oid, edit)
    }

    /// Renames a type, its array type and, for a composite type, its relation.
    ///
    /// # Errors
    /// `42710` if a type with the new name exists.
    pub fn rename_type(&self, oid: Oid, name: &str) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        // A type may take the name of its own array type. The name check then renames the array type.
        let mut array_moved = false;
        if *old.typname != *name {
            let taken = self.catalog_view().type_by_name(old.typnamespace, name)?.map(|found| found.row.oid);
            array_moved = old.typarray != 0 && taken == Some(old.typarray);
            self.check_type_name(old.typnamespace, name)?;
        }
        self.change_type(oid, |row| row.typname = name.into())?;
        if old.typarray != 0 && !array_moved {
            let array = self.array_type_name(old.typnamespace, name)?;
            self.change_type(old.typarray, |row| row.typname = array.into())?;
        }
        if old.typrelid != 0 {
            let relation = self.catalog_view().relation_by_oid(old.typrelid)?;
            if relation.is_some_and(|relation| *relation.name != *name) {
                self.update_by_oid::<PgClass>(index::CLASS_OID, old.typrelid, |row| {
                    row.relname = name.into()
                })?;
            }
        }
        Ok(())
    }

    /// Moves a type, its array type and, for a composite type, its relation to another schema.
    ///
    /// # Errors
    /// `42710` if the target schema has a type with the same name.
    pub fn move_type(&self, oid: Oid, namespace: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        self.move_type_rows(oid, namespace)?;
        if old.typrelid != 0 {
            self.change_relation(old.typrelid, |row| row.relnamespace = namespace)?;
        }
        let schema = |oid| ObjectAddress::new(class::NAMESPACE, oid);
        self.move_dependency(ObjectAddress::type_(oid), schema(old.typnamespace), schema(namespace))
    }

    /// Moves the `pg_type` rows of a type and of its array type to another schema.
    pub(super) fn move_type_rows(&self, oid: Oid, namespace: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        if self.catalog_view().type_by_name(namespace, &old.typname)?.is_some() {
            let schema = self.catalog_view().namespace_by_oid(namespace)?;
            let schema = schema.map_or_else(String::new, |schema| schema.nspname.to_string());
            return Err(PgError::new(
                code::DUPLICATE_OBJECT,
                format!("type \"{}\" already exists in schema \"{schema}\"", old.typname),
            ));
        }
        self.change_type(oid, |row| row.typnamespace = namespace)?;
        if old.typarray != 0 {
            self.move_type_rows(old.typarray, namespace)?;
        }
        Ok(())
    }

    /// Changes the owner of a type, its array type and, for a composite type, its relation.
    ///
    /// # Errors
    /// `XX000` if there is no such type. Also fails if a catalog page cannot be written.
    pub fn change_type_owner(&self, oid: Oid, owner: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        self.change_type_owner_rows(oid, owner)?;
        if old.typrelid != 0 {
            self.change_relation(old.typrelid, |row| row.relowner = owner)?;
        }
        self.change_owner_dependency(ObjectAddress::type_(oid), owner)
    }

    pub(super) fn change_type_owner_rows(&self, oid: Oid, owner: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        let acl = old.typacl.as_ref().map(|acl| acl.with_owner(old.typowner, owner));
        self.change_type(oid, |row| {
            row.typowner = owner;
            row.typacl = acl;
        })?;
        if old.typarray != 0 {
            self.change_type(old.typarray, |row| row.typowner = owner)?;
        }
        Ok(())
    }

    /// Sets a type's ACL. `None` means the default privileges.
    ///
    /// # Errors
    /// `XX000` if there is no such type. Also fails if a catalog page cannot be written.
    pub fn set_type_acl(&self, oid: Oid, acl: Option<Acl>) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgType>(index::TYPE_OID, oid)?;
        let roles = acl.as_ref().map(super::relations::acl_roles).unwrap_or_default();
        self.change_type(oid, |row| row.typacl = acl)?;
        self.record_acl_roles(ObjectAddress::type_(oid), old.typowner, &roles)
    }
}
