//! Extension membership, and the special rules that apply while an extension's script runs.

use super::describe::{class_naming_info, object_row};
use super::{Ddl, DependencyKind, ObjectAddress, PG_CATALOG, class};
use crate::RelKind;
use crate::index_oids as index;
use crate::initial_data;
use crate::rows::{PgClass, PgDepend, PgExtension, PgInitPrivs, PgLanguage, PgNamespace, PgProc, PgType};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};

/// The object classes that can be extension members. An object of any other class is either part of such an object, or
/// is shared between databases.
const EXTENSION_MEMBER_CLASSES: &[Oid] = &[
    class::ACCESS_METHOD,
    class::CAST,
    class::COLLATION,
    class::CONVERSION,
    class::EVENT_TRIGGER,
    class::FOREIGN_DATA_WRAPPER,
    class::FOREIGN_SERVER,
    class::LANGUAGE,
    class::NAMESPACE,
    class::OPCLASS,
    class::OPERATOR,
    class::OPFAMILY,
    class::PROC,
    class::RELATION,
    class::TRANSFORM,
    class::TS_CONFIG,
    class::TS_DICT,
    class::TS_PARSER,
    class::TS_TEMPLATE,
    class::TYPE,
];

/// The state of a running statement of an extension's script (PostgreSQL's `creating_extension`).
#[derive(Clone, Debug)]
pub struct ExtensionScript {
    extension: Oid,
    /// The objects that the statement has created. Some may have been dropped or rolled back since.
    created_objects: Vec<ObjectAddress>,
}

impl ExtensionScript {
    /// Creates the state for a statement that has not created any objects yet.
    pub fn new(extension: Oid) -> Self {
        ExtensionScript { extension, created_objects: Vec::new() }
    }

    pub(crate) fn record_inserted_row(&mut self, class: Oid, row: &[Datum]) {
        if let (true, Some(Datum::Oid(oid))) = (EXTENSION_MEMBER_CLASSES.contains(&class), row.first()) {
            self.created_objects.push(ObjectAddress::new(class, *oid));
        }
    }
}

impl Ddl<'_> {
    /// Returns the OID of the named extension if it is preinstalled in every new database.
    pub fn preinstalled_extension_oid(name: &str) -> Option<Oid> {
        initial_data::typed_rows::<PgExtension>().iter().find(|row| &*row.extname == name).map(|row| row.oid)
    }

    /// Recreates, with their original OIDs, the functions and languages of a preinstalled extension that was dropped.
    ///
    /// # Errors
    /// `23505` if one of them already exists. Also fails if a catalog page cannot be written.
    pub fn restore_initial_members(&self, extension: Oid) -> PgResult<()> {
        let members = initial_data::extension_member_oids(extension);
        for row in initial_data::typed_rows::<PgProc>().iter().filter(|row| members.contains(&row.oid)) {
            self.insert(row)?;
        }
        for row in initial_data::typed_rows::<PgLanguage>().iter().filter(|row| members.contains(&row.oid)) {
            self.insert(row)?;
        }
        for row in initial_data::typed_rows::<PgDepend>().iter().filter(|row| members.contains(&row.objid)) {
            self.insert(row)?;
        }
        Ok(())
    }

    /// Returns the OID of the extension whose script is running, if any.
    pub fn creating_extension(&self) -> Option<Oid> {
        self.store.extension_script()?.lock().as_ref().map(|script| script.extension)
    }

    /// Records the objects that the current statement of an extension script has created so far as members of the
    /// extension.
    ///
    /// # Errors
    /// `42501` for a relation in `pg_catalog`. Also fails if a catalog page cannot be written.
    pub fn record_new_extension_members(&self) -> PgResult<()> {
        let Some(script) = self.store.extension_script().and_then(|script| script.lock().clone()) else {
            return Ok(());
        };
        let extension = ObjectAddress::new(class::EXTENSION, script.extension);
        for object in script.created_objects {
            if object_row(self.store, object)?.is_some() && self.should_become_member(object)? {
                self.record_dependency(object, extension, DependencyKind::Extension)?;
            }
        }
        Ok(())
    }

    fn should_become_member(&self, object: ObjectAddress) -> PgResult<bool> {
        let dependencies = self.find_dependencies(object)?;
        let has = |kind: DependencyKind| dependencies.iter().any(|row| row.deptype == kind.deptype_code());
        let is_part = match object.class {
            class::RELATION => {
                let row = self.catalog_view().row_by_oid::<PgClass>(object.object)?;
                if row.relnamespace == PG_CATALOG {
                    let message = format!("permission denied to create \"pg_catalog.{}\"", row.relname);
                    return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
                }
                matches!(
                    row.relkind,
                    RelKind::Index | RelKind::PartitionedIndex | RelKind::ToastTable | RelKind::CompositeType
                )
            }
            class::TYPE => {
                has(DependencyKind::Internal)
                    && self.catalog_view().require_type(object.object)?.typtype != 'm'
            }
            _ => false,
        };
        // A temporary object must not be a member: dropping it at session end would drop the extension too.
        let schema =
            if object.class == class::NAMESPACE { Some(object.object) } else { self.object_schema(object)? };
        let schema = schema.map(|oid| self.catalog_view().row_by_oid::<PgNamespace>(oid)).transpose()?;
        let is_temporary =
            schema.is_some_and(|row| row.nspname.starts_with("pg_") && row.nspname.contains("_temp_"));
        Ok(!is_part && !is_temporary && !has(DependencyKind::Extension))
    }

    /// Returns the schema of a potential extension member, or `None` if objects of its kind have no schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn object_schema(&self, object: ObjectAddress) -> PgResult<Option<Oid>> {
        Ok(match object.class {
            class::RELATION => Some(self.catalog_view().row_by_oid::<PgClass>(object.object)?.relnamespace),
            class::TYPE => Some(self.catalog_view().row_by_oid::<PgType>(object.object)?.typnamespace),
            class::PROC => Some(self.catalog_view().row_by_oid::<PgProc>(object.object)?.pronamespace),
            other => {
                match class_naming_info(other)
                    .and_then(|named| named.schema_column)
                    .zip(object_row(self.store, object)?)
                {
                    Some((column, (_, row))) => {
                        Some(row[object.catalog()?.column_position(column)].as_oid()?)
                    }
                    None => None,
                }
            }
        })
    }

    /// Returns the extension that an object is a member of, if any.
    ///
    /// # Errors
    /// Same as [`Ddl::record_new_extension_members`].
    pub fn owning_extension(&self, object: ObjectAddress) -> PgResult<Option<Oid>> {
        self.record_new_extension_members()?;
        let rows = self.find_dependencies(object)?;
        Ok(rows
            .iter()
            .find(|row| row.deptype == DependencyKind::Extension.deptype_code())
            .map(|row| row.refobjid))
    }

    /// Checks that CREATE OR REPLACE may replace an existing object. An extension script must not reuse an object that
    /// another user created and still owns.
    ///
    /// # Errors
    /// `55000` in an extension's script, if the object is not a member of that extension.
    pub fn check_may_replace(&self, object: ObjectAddress) -> PgResult<()> {
        self.check_extension_member(
            object,
            "An extension is not allowed to replace an object that it does not own.",
        )
    }

    /// Like [`Ddl::check_may_replace`], for an existing object found by IF NOT EXISTS.
    ///
    /// # Errors
    /// Same as [`Ddl::check_may_replace`].
    pub fn check_existing_is_extension_member(&self, object: ObjectAddress) -> PgResult<()> {
        let detail = "An extension may only use CREATE ... IF NOT EXISTS to skip object creation if the conflicting \
                      object is one that it already owns.";
        self.check_extension_member(object, detail)
    }

    fn check_extension_member(&self, object: ObjectAddress, detail: &str) -> PgResult<()> {
        let Some(extension) = self.creating_extension() else { return Ok(()) };
        if !EXTENSION_MEMBER_CLASSES.contains(&object.class)
            || self.owning_extension(object)? == Some(extension)
        {
            return Ok(());
        }
        let name = self.catalog_view().row_by_oid::<PgExtension>(extension)?.extname;
        let message = format!("{} is not a member of extension \"{name}\"", self.describe(object)?);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(detail))
    }

    /// Implements ALTER EXTENSION ADD. The object's current privileges are recorded as its initial privileges
    /// (`pg_init_privs`).
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn add_to_extension(&self, extension: Oid, member: ObjectAddress) -> PgResult<()> {
        self.record_dependency(
            member,
            ObjectAddress::new(class::EXTENSION, extension),
            DependencyKind::Extension,
        )?;
        let columns = match member.class {
            class::RELATION => self.catalog_view().row_by_oid::<PgClass>(member.object)?.relnatts,
            _ => 0,
        };
        (0..=i32::from(columns))
            .try_for_each(|sub_id| self.record_initial_privileges(ObjectAddress { sub_id, ..member }))
    }

    /// Implements ALTER EXTENSION DROP.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn remove_from_extension(&self, extension: Oid, member: ObjectAddress) -> PgResult<()> {
        if let Some(script) = self.store.extension_script() {
            script
                .lock()
                .iter_mut()
                .for_each(|script| script.created_objects.retain(|object| *object != member));
        }
        if member.class == class::RELATION {
            self.set_dump_condition(extension, member.object, None)?;
        }
        self.remove_all::<PgInitPrivs>(
            index::INIT_PRIVS_OBJECT,
            &[Datum::Oid(member.object), Datum::Oid(member.class)],
        )?;
        self.delete_dependency(member, ObjectAddress::new(class::EXTENSION, extension))
    }

    /// Marks `table` as a configuration table of the extension, with the condition that selects the rows `pg_dump`
    /// writes. `None` removes the mark.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_dump_condition(&self, extension: Oid, table: Oid, condition: Option<&str>) -> PgResult<()> {
        self.update_by_oid::<PgExtension>(index::EXTENSION_OID, extension, |row| {
            let (tables, conditions) = (row.extconfig.take(), row.extcondition.take());
            let mut all: Vec<_> =
                tables.into_iter().flatten().zip(conditions.into_iter().flatten()).collect();
            let at = all
                .iter()
                .position(|(other, _)| *other == table)
                .map_or(all.len()..all.len(), |at| at..at + 1);
            all.splice(at, condition.map(|text| (table, text.into())));
            (row.extconfig, row.extcondition) = (!all.is_empty()).then(|| all.into_iter().unzip()).unzip();
        })
    }

    /// Called after GRANT or REVOKE changes an object or column. In an extension's script, records the result as the
    /// initial privileges, which `pg_dump` omits.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_extension_privileges(&self, object: ObjectAddress) -> PgResult<()> {
        match self.creating_extension() {
            Some(_) if EXTENSION_MEMBER_CLASSES.contains(&object.class) => {
                self.record_initial_privileges(object)
            }
            _ => Ok(()),
        }
    }

    fn record_initial_privileges(&self, object: ObjectAddress) -> PgResult<()> {
        let ObjectAddress { class: classoid, object: objoid, sub_id: objsubid } = object;
        let acl = match objsubid {
            0 => self.catalog_view().object_acl(object)?,
            _ => self.catalog_view().relation_by_oid(objoid)?.and_then(|table| {
                table.attributes.iter().find(|column| i32::from(column.attnum) == objsubid)?.attacl.clone()
            }),
        };
        let key = [Datum::Oid(objoid), Datum::Oid(classoid), Datum::Int4(objsubid)];
        self.remove_all::<PgInitPrivs>(index::INIT_PRIVS_OBJECT, &key)?;
        let Some(initprivs) = acl else { return Ok(()) };
        self.insert(&PgInitPrivs { objoid, classoid, objsubid, privtype: 'e', initprivs }).map(drop)
    }
}
