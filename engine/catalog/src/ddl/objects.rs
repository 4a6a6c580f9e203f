//! Generic DDL for objects that consist only of a catalog row and its dependencies: operators, casts, operator classes,
//! collations, policies, extensions, text search objects, servers and publications.

use super::describe::{ClassNamingInfo, class_naming_info, object_row};
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::acl::{Acl, AclObjectKind, PARAMETER_OWNER_OID};
use crate::rows::{CatalogRow, Field};
use crate::system::{SystemCatalog, system_catalog};
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};

/// The schema, owner and dependencies of a new object.
#[derive(Clone, Copy, Debug, Default)]
pub struct ObjectDependencies<'a> {
    /// The object's schema, or 0 if objects of its kind have none.
    pub namespace: Oid,
    /// The object's owner, or 0 if objects of its kind have none.
    pub owner: Oid,
    /// Normal dependencies: these objects cannot be dropped before the new object.
    pub normal: &'a [ObjectAddress],
    /// Automatic dependencies: dropping one of these objects also drops the new object.
    pub automatic: &'a [ObjectAddress],
    /// The object that the new object is a part of, if any. It is recorded as an internal dependency.
    pub internal_owner: Option<ObjectAddress>,
}

impl Ddl<'_> {
    /// Inserts an object's row, whose OID is `oid`, and records its dependencies.
    ///
    /// # Errors
    /// `23505` if the row violates a unique index. Also fails if a catalog page cannot be written.
    pub fn create_object<R: CatalogRow>(
        &self,
        row: &R,
        oid: Oid,
        dependencies: &ObjectDependencies<'_>,
    ) -> PgResult<()> {
        self.insert(row)?;
        let address = ObjectAddress::new(R::CATALOG.oid, oid);
        let schema = ObjectAddress::new(class::NAMESPACE, dependencies.namespace);
        self.record_dependency(address, schema, DependencyKind::Normal)?;
        self.record_dependencies(address, dependencies.normal, DependencyKind::Normal)?;
        self.record_dependencies(address, dependencies.automatic, DependencyKind::Auto)?;
        if let Some(whole) = dependencies.internal_owner {
            self.record_dependency(address, whole, DependencyKind::Internal)?;
        }
        if dependencies.owner == 0 { Ok(()) } else { self.record_owner(address, dependencies.owner) }
    }

    /// Renames an object that has a name and possibly a schema. Relations, columns, constraints, types, schemas, roles
    /// and databases have their own methods.
    ///
    /// # Errors
    /// `42710` (`42723` for a function) if the new name is in use, `XX000` if there is no such object.
    pub fn rename_object(&self, object: ObjectAddress, name: &str) -> PgResult<()> {
        let (catalog, named) = self.catalog_and_name_columns(object)?;
        let row = self.required_object_row(object)?;
        let schema =
            named.schema_column.map(|column| row[catalog.column_position(column)].as_oid()).transpose()?;
        self.check_object_name(catalog, named, &row, name, schema)?;
        self.set_object_column(object, named.name_column, Datum::text(name))
    }

    /// Moves an object to another schema. Supports the same kinds of object as [`Ddl::rename_object`].
    ///
    /// # Errors
    /// Same as [`Ddl::rename_object`].
    pub fn move_object(&self, object: ObjectAddress, namespace: Oid) -> PgResult<()> {
        let (catalog, named) = self.catalog_and_name_columns(object)?;
        let row = self.required_object_row(object)?;
        let Some(column) = named.schema_column else {
            return Err(PgError::internal(format!("{} objects have no schema", named.kind_name)));
        };
        let name = row[catalog.column_position(named.name_column)].as_str()?.to_string();
        self.check_object_name(catalog, named, &row, &name, Some(namespace))?;
        let old = row[catalog.column_position(column)].as_oid()?;
        self.set_object_column(object, column, Datum::Oid(namespace))?;
        let schema = |oid| ObjectAddress::new(class::NAMESPACE, oid);
        self.move_dependency(object, schema(old), schema(namespace))
    }

    /// Changes an object's owner, and updates its ACL to match if it has one.
    ///
    /// # Errors
    /// `XX000` if there is no such object, or if objects of its kind have no owner.
    pub fn change_object_owner(&self, object: ObjectAddress, owner: Oid) -> PgResult<()> {
        let catalog = object.catalog()?;
        let row = self.required_object_row(object)?;
        let find = |suffix: &str| {
            catalog.columns.columns.iter().map(|(name, _)| *name).find(|name| name.ends_with(suffix))
        };
        let Some(column) = find("owner") else {
            return Err(PgError::internal(format!("objects of {} have no owner", catalog.name)));
        };
        let old = row[catalog.column_position(column)].as_oid()?;
        if let Some(acl_column) = find("acl")
            && let Some(acl) = Option::<Acl>::from_datum(&row[catalog.column_position(acl_column)])?
        {
            let acl = acl.with_owner(old, owner);
            let type_oid = catalog.columns.columns[catalog.column_position(acl_column)].1;
            self.set_object_column(object, acl_column, acl.to_datum(type_oid))?;
            self.record_acl_roles(object, owner, &super::relations::acl_roles(&acl))?;
        }
        self.set_object_column(object, column, Datum::Oid(owner))?;
        self.change_owner_dependency(object, owner)
    }

    /// Sets an object's ACL. `None` means the default privileges.
    ///
    /// # Errors
    /// `XX000` if there is no such object, or if objects of its kind have no ACL.
    pub fn set_object_acl(&self, object: ObjectAddress, acl: Option<Acl>) -> PgResult<()> {
        let catalog = object.catalog()?;
        let column = catalog.columns.columns.iter().find(|(name, _)| name.ends_with("acl"));
        let Some((column, type_oid)) = column else {
            return Err(PgError::internal(format!("objects of {} have no privileges", catalog.name)));
        };
        let owner = catalog.columns.columns.iter().position(|(name, _)| name.ends_with("owner"));
        let row = self.required_object_row(object)?;
        let owner = owner.map(|at| row[at].as_oid()).transpose()?.unwrap_or(0);
        let roles = acl.as_ref().map(super::relations::acl_roles).unwrap_or_default();
        // A parameter has a row only while something is granted on it.
        if object.class == super::class::PARAMETER_ACL
            && acl == Some(Acl::default_for_kind(AclObjectKind::Parameter, PARAMETER_OWNER_OID))
        {
            self.remove_object_row(object)?;
            return self.record_acl_roles(object, owner, &[]);
        }
        self.set_object_column(object, column, acl.to_datum(*type_oid))?;
        self.record_acl_roles(object, owner, &roles)
    }

    /// Sets one column of an object's row.
    ///
    /// # Errors
    /// `XX000` if there is no such object, or an error from writing a catalog page.
    ///
    /// # Panics
    /// If the object's catalog has no column with that name.
    pub fn set_object_column(&self, object: ObjectAddress, column: &str, value: Datum) -> PgResult<()> {
        let catalog = object.catalog()?;
        let (id, old) = object_row(self.store, object)?.ok_or_else(|| lookup_failed_error(object))?;
        let mut new = old.clone();
        new[catalog.column_position(column)] = value;
        self.store.update(catalog, id, &old, &new)?;
        Ok(())
    }

    fn catalog_and_name_columns(
        &self,
        object: ObjectAddress,
    ) -> PgResult<(&'static SystemCatalog, &'static ClassNamingInfo)> {
        let catalog = system_catalog(object.class);
        catalog
            .zip(class_naming_info(object.class))
            .ok_or_else(|| PgError::internal(format!("unrecognized object class: {}", object.class)))
    }

    fn required_object_row(&self, object: ObjectAddress) -> PgResult<Vec<Datum>> {
        Ok(object_row(self.store, object)?.ok_or_else(|| lookup_failed_error(object))?.1)
    }

    /// Fails if another object of the same kind has this name in the schema.
    fn check_object_name(
        &self,
        catalog: &'static SystemCatalog,
        named: &ClassNamingInfo,
        row: &[Datum],
        name: &str,
        schema: Option<Oid>,
    ) -> PgResult<()> {
        if catalog.oid == class::PROC {
            return self.check_function_name(row, name, schema.unwrap_or(0));
        }
        let mut taken = false;
        self.store.scan(catalog, &mut |_, other| {
            let same_schema = match (named.schema_column, schema) {
                (Some(column), Some(schema)) => other[catalog.column_position(column)].as_oid()? == schema,
                _ => true,
            };
            // Operator classes of different access methods may share a name, as may operators of different types.
            let same_method = match named.class {
                class::OPCLASS | class::OPFAMILY | class::SUBSCRIPTION => {
                    other[1].as_oid()? == row[1].as_oid()?
                }
                class::OPERATOR => {
                    let operands = |row: &[Datum]| {
                        ["oprleft", "oprright"].map(|side| row[catalog.column_position(side)].as_oid().ok())
                    };
                    operands(other) == operands(row)
                }
                _ => true,
            };
            taken |= same_schema
                && same_method
                && other[catalog.column_position(named.name_column)].as_str()? == name;
            Ok(())
        })?;
        if !taken {
            return Ok(());
        }
        let place = match schema {
            Some(oid) => {
                let schema = self.catalog_view().namespace_by_oid(oid)?;
                schema.map_or_else(String::new, |row| format!(" in schema \"{}\"", row.nspname))
            }
            None => String::new(),
        };
        let method = match named.class {
            class::OPCLASS | class::OPFAMILY => self.catalog_view().access_method_by_oid(row[1].as_oid()?)?,
            _ => None,
        };
        let method = method.map_or_else(String::new, |row| format!(" for access method \"{}\"", row.amname));
        Err(PgError::new(
            code::DUPLICATE_OBJECT,
            format!("{} \"{name}\"{method} already exists{place}", named.kind_name),
        ))
    }

    fn check_function_name(&self, row: &[Datum], name: &str, schema: Oid) -> PgResult<()> {
        let row = crate::rows::PgProc::from_datums(row)?;
        if self.find_function(schema, name, &row.proargtypes)?.is_none() {
            return Ok(());
        }
        let view = self.catalog_view();
        let types = view.format_type_list(&row.proargtypes, self.search_path)?.replace(',', ", ");
        let schema = view.namespace_by_oid(schema)?;
        let schema = schema.map_or_else(String::new, |row| row.nspname.to_string());
        Err(PgError::new(
            code::DUPLICATE_FUNCTION,
            format!("function {name}({types}) already exists in schema \"{schema}\""),
        ))
    }
}

impl CatalogView<'_> {
    /// Returns the row with this OID, which must exist.
    ///
    /// # Errors
    /// `XX000` if it does not.
    pub fn row_by_oid<R: CatalogRow>(&self, oid: Oid) -> PgResult<R> {
        let object = ObjectAddress::new(R::CATALOG.oid, oid);
        R::from_datums(&object_row(self.store(), object)?.ok_or_else(|| lookup_failed_error(object))?.1)
    }

    /// Returns an object's ACL, or `None` if it has the default privileges.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn object_acl(&self, object: ObjectAddress) -> PgResult<Option<Acl>> {
        let column = object.catalog()?.columns.columns.iter().position(|(name, _)| name.ends_with("acl"));
        let found = column.zip(object_row(self.store(), object)?);
        found.map_or(Ok(None), |(column, (_, row))| Option::<Acl>::from_datum(&row[column]))
    }

    /// Looks up an object of a class by name, in `schema` or, if that is `None`, in the search path `path`. Also
    /// returns the word that messages use for objects of the class.
    ///
    /// # Errors
    /// `XX000` if objects of the class have no names. Also fails if a catalog page cannot be read.
    pub fn find_object_by_name(
        &self,
        class: Oid,
        schema: Option<Oid>,
        path: &[Oid],
        name: &str,
    ) -> PgResult<(Option<Oid>, &'static str)> {
        let (Some(catalog), Some(named)) = (system_catalog(class), class_naming_info(class)) else {
            return Err(PgError::internal(format!("objects of class {class} have no names")));
        };
        let mut found: Option<(usize, Oid)> = None;
        self.store().scan(catalog, &mut |_, row| {
            if row[catalog.column_position(named.name_column)].as_str()? != name {
                return Ok(());
            }
            let place = match named.schema_column {
                None if class == class::SUBSCRIPTION => {
                    (row[catalog.column_position("subdbid")].as_oid()? == self.database()).then_some(0)
                }
                None => Some(0),
                Some(column) => {
                    let own = row[catalog.column_position(column)].as_oid()?;
                    match schema {
                        Some(wanted) => (own == wanted).then_some(0),
                        None => path.iter().position(|oid| *oid == own),
                    }
                }
            };
            if let Some(place) = place
                && found.is_none_or(|(before, _)| place < before)
            {
                found = Some((place, row[catalog.column_position("oid")].as_oid()?));
            }
            Ok(())
        })?;
        Ok((found.map(|(_, oid)| oid), named.kind_name))
    }

    /// Returns the owner of an object, if objects of its kind have one.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn object_owner(&self, object: ObjectAddress) -> PgResult<Option<Oid>> {
        let Ok(catalog) = object.catalog() else { return Ok(None) };
        let column = catalog.columns.columns.iter().position(|(name, _)| name.ends_with("owner"));
        let Some(column) = column else { return Ok(None) };
        object_row(self.store(), object)?.map(|(_, row)| row[column].as_oid()).transpose()
    }
}

fn lookup_failed_error(object: ObjectAddress) -> PgError {
    PgError::internal(format!("cache lookup failed for object {} of class {}", object.object, object.class))
}
