//! Brings an extension that an earlier release has installed up to its present definition.

use super::Installer;
use crate::Extension;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{PgExtension, PgProc};
use redoubt_error::PgResult;
use redoubt_functions::Datum;

impl Extension {
    /// Adds the functions and operator classes that are missing, and says whether there were any.
    ///
    /// # Errors
    /// Those of [`Extension::install`].
    pub fn add_missing_members(&self, ddl: Ddl<'_>, installed: &PgExtension) -> PgResult<bool> {
        let definition = self.definition();
        Ok(definition.has_grown
            && Installer::new(ddl, self, &definition, installed, installed.extowner).update()?)
    }
}

impl Installer<'_> {
    fn update(&mut self) -> PgResult<bool> {
        let (definition, mut added) = (self.definition, Vec::new());
        let members = self.ddl.dependents_of(self.address)?;
        let functions = members.iter().filter(|member| member.classid == class::PROC);
        let present: Vec<PgProc> =
            functions.map(|member| self.ddl.view().row_by_oid(member.objid)).collect::<PgResult<_>>()?;
        for function in &definition.functions {
            let symbol = function.symbol(self.extension);
            let first_symbol = &symbol[..symbol.len() - function.revision.len()];
            let Some(row) = present.iter().find(|row| row.prosrc.starts_with(first_symbol)) else {
                self.function(function)?;
                added.push(&function.name);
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
        // A class is new if its support functions are.
        for class in &definition.classes {
            if class.support.iter().any(|(_, name)| added.contains(&name)) {
                self.operator_class(class)?;
            }
        }
        Ok(!added.is_empty())
    }
}
