//! Updates an extension that an earlier release installed, either to the current definition of the same version or to a
//! later version.

use super::{Installer, io_function_names};
use crate::Extension;
use crate::definition::{ExtensionDefinition, Function};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, class};
use redoubt_catalog::rows::{PgExtension, PgProc};
use redoubt_catalog::{HASH, index_oids};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

impl Extension {
    /// Adds any missing functions and operator classes. Returns whether anything was added.
    ///
    /// # Errors
    /// The same as for [`Extension::install`].
    pub fn add_missing_members(&self, ddl: Ddl<'_>, installed: &PgExtension) -> PgResult<bool> {
        let definition = self.definition_for_version(&installed.extversion);
        Ok(definition.may_have_missing_objects
            && Installer::new(ddl, self, &definition, installed, installed.extowner).add_missing_objects()?)
    }

    /// Updates the extension's members from the installed version to a later one. New members are owned by `owner`.
    ///
    /// # Errors
    /// `2BP01` if another object depends on a member that must be dropped. Otherwise the same as for
    /// [`Extension::install`].
    pub fn update_to_version(
        &self,
        ddl: Ddl<'_>,
        installed: &PgExtension,
        version: &str,
        owner: Oid,
    ) -> PgResult<()> {
        Installer::new(ddl, self, &self.definition_for_version(version), installed, owner)
            .replace_members(&self.definition_for_version(&installed.extversion))?;
        ddl.update_by_oid::<PgExtension>(index_oids::EXTENSION_OID, installed.oid, |row| {
            row.extversion = version.into()
        })
    }
}

/// Finds the function in another version's definition that is identical to `function` except possibly for argument
/// names.
fn find_matching_function<'d>(function: &Function, other: &'d ExtensionDefinition) -> Option<&'d Function> {
    let types =
        |function: &Function| Vec::from_iter(function.arguments.iter().map(|one| one.type_name.clone()));
    other.functions.iter().find(|other| {
        other.name == function.name
            && other.result_type == function.result_type
            && types(other) == types(function)
    })
}

impl Installer<'_> {
    /// Replaces the members of the `old` version with those of the new one. Versions can differ in functions, their
    /// views, and operator classes.
    fn replace_members(&mut self, old: &ExtensionDefinition) -> PgResult<()> {
        let new = self.definition;
        for gone in old.functions.iter().filter(|function| find_matching_function(function, new).is_none()) {
            self.drop_function(gone)?;
        }
        for function in &new.functions {
            let Some(before) = find_matching_function(function, old) else {
                self.create_function(function)?;
                continue;
            };
            if before.arguments.iter().zip(&function.arguments).any(|(a, b)| a.name != b.name)
                && let Some(oid) = self.find_member_function(function)?
            {
                let names = self.proc_row(function)?.proargnames;
                self.ddl.update_by_oid::<PgProc>(index_oids::PROC_OID, oid, |row| row.proargnames = names)?;
            }
        }
        for added in new
            .operator_classes
            .iter()
            .filter(|class| old.operator_classes.iter().all(|old| old.name != class.name))
        {
            self.create_operator_class(added)?;
            if added.method == HASH {
                let operand = self.type_oid(added.type_name)?;
                let equality =
                    ObjectAddress::new(class::OPERATOR, self.find_operator("=", operand, operand)?.0);
                self.ddl.set_object_column(equality, "oprcanhash", Datum::Bool(true))?;
            }
        }
        Ok(())
    }

    fn find_member_function(&self, function: &Function) -> PgResult<Option<Oid>> {
        let inputs = self.proc_row(function)?.proargtypes;
        let Some(oid) = self.ddl.find_function(self.schema, &function.name, &inputs)? else {
            return Ok(None);
        };
        Ok(self.is_member(ObjectAddress::new(class::PROC, oid))?.then_some(oid))
    }

    fn is_member(&self, object: ObjectAddress) -> PgResult<bool> {
        Ok(self.ddl.owning_extension(object)? == Some(self.extension_address.object))
    }

    fn drop_function(&self, function: &Function) -> PgResult<()> {
        let view = self
            .ddl
            .catalog_view()
            .relation_by_name(self.schema, &function.name)?
            .filter(|_| function.wrapper_view_arguments.is_some());
        let own = self.find_member_function(function)?.map(|oid| ObjectAddress::new(class::PROC, oid));
        for object in view.map(|view| ObjectAddress::relation(view.oid)).into_iter().chain(own) {
            if self.is_member(object)? {
                self.ddl.remove_from_extension(self.extension_address.object, object)?;
                self.ddl.drop_objects(&[object], DeletionBehavior::Restrict)?;
            }
        }
        Ok(())
    }

    fn add_missing_objects(&mut self) -> PgResult<bool> {
        let (definition, mut added) = (self.definition, Vec::new());
        let members = self.ddl.find_dependents(self.extension_address)?;
        let functions = members.iter().filter(|member| member.classid == class::PROC);
        let present: Vec<PgProc> = functions
            .map(|member| self.ddl.catalog_view().row_by_oid(member.objid))
            .collect::<PgResult<_>>()?;
        for function in &definition.functions {
            let symbol = function.symbol(self.extension);
            let first_symbol = &symbol[..symbol.len() - function.symbol_suffix.len()];
            let Some(row) = present.iter().find(|row| row.prosrc.starts_with(first_symbol)) else {
                if !definition.types.iter().any(|base| io_function_names(base).contains(&function.name)) {
                    self.create_function(function)?;
                    added.push(&function.name);
                }
                continue;
            };
            self.functions.insert(&function.name, row.oid);
            if *row.prosrc != symbol {
                self.ddl.set_object_column(
                    ObjectAddress::new(class::PROC, row.oid),
                    "prosrc",
                    Datum::text(symbol.as_str()),
                )?;
            }
        }
        // An operator class must be created if one of its support functions was just added.
        for class in &definition.operator_classes {
            if class.support_functions.iter().any(|(_, name)| added.contains(&name)) {
                self.create_operator_class(class)?;
            }
        }
        Ok(!added.is_empty())
    }
}
