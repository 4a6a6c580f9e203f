//! Functions, procedures and aggregates.

use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::acl::AclObjectKind;
use crate::index_oids as index;
use crate::rows::{PgAggregate, PgProc};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

/// The definition of a function to create or replace.
#[derive(Clone, Debug)]
pub struct NewFunction {
    /// The `pg_proc` row. Its `oid` is assigned on creation.
    pub row: PgProc,
    /// The `pg_aggregate` row, if this is an aggregate. Its `aggfnoid` is assigned on creation.
    pub aggregate: Option<PgAggregate>,
    /// The objects that the function's body or argument defaults refer to.
    pub referenced_objects: Vec<ObjectAddress>,
}

impl Ddl<'_> {
    /// Finds a function by schema, name and argument types. Ignores those built-in functions that are renamed
    /// automatically when a user creates a function with the same name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_function(&self, schema: Oid, name: &str, arguments: &[Oid]) -> PgResult<Option<Oid>> {
        let procs = self.catalog_view().procs_by_name(name)?;
        let found = procs.iter().find(|row| row.pronamespace == schema && row.proargtypes == arguments);
        Ok(found.map(|row| row.oid).filter(|oid| !PgProc::is_overridable_built_in(*oid)))
    }

    /// Makes a name available for a new function. Some built-in functions can be overridden by user functions: if one
    /// of those has this name in the schema, it is renamed. References to the built-in function by OID stay valid.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    fn make_function_name_available(&self, schema: Oid, name: &str) -> PgResult<()> {
        let procs = self.catalog_view().procs_by_name(name)?;
        procs
            .iter()
            .filter(|row| row.pronamespace == schema && PgProc::is_overridable_built_in(row.oid))
            .try_for_each(|row| {
                self.update_by_oid::<PgProc>(index::PROC_OID, row.oid, |row| {
                    row.proname = format!("redoubt_{name}").into()
                })
            })
    }

    /// Creates a function, or replaces the function `replaces`, and returns its OID. The caller must check that the
    /// replacement is allowed.
    ///
    /// # Errors
    /// `23505` if the schema has a function with the same name and argument types. Also fails if a catalog page cannot
    /// be written.
    pub fn create_function(&self, new: &NewFunction, replaces: Option<Oid>) -> PgResult<Oid> {
        let oid = match replaces {
            Some(oid) => {
                self.check_may_replace(ObjectAddress::new(class::PROC, oid))?;
                self.update_by_oid::<PgProc>(index::PROC_OID, oid, |row| {
                    *row =
                        PgProc { oid, proowner: row.proowner, proacl: row.proacl.clone(), ..new.row.clone() }
                })?;
                let address = ObjectAddress::new(class::PROC, oid);
                for kind in [DependencyKind::Normal, DependencyKind::Auto] {
                    self.delete_dependencies(address, Some(kind), None)?;
                }
                self.remove_all::<PgAggregate>(index::AGGREGATE_FNOID, &[Datum::Oid(oid)])?;
                oid
            }
            None => {
                self.make_function_name_available(new.row.pronamespace, &new.row.proname)?;
                let oid = self.allocate_oid()?;
                let proacl = match &new.row.proacl {
                    Some(acl) => Some(acl.clone()),
                    None => {
                        let row = &new.row;
                        self.initial_acl('f', AclObjectKind::Function, row.proowner, row.pronamespace)?
                    }
                };
                let address = ObjectAddress::new(class::PROC, oid);
                let roles = proacl.as_ref().map(super::relations::acl_roles).unwrap_or_default();
                self.insert(&PgProc { oid, proacl, ..new.row.clone() })?;
                self.record_owner(address, new.row.proowner)?;
                self.record_acl_roles(address, new.row.proowner, &roles)?;
                oid
            }
        };
        if let Some(aggregate) = &new.aggregate {
            self.insert(&PgAggregate { aggfnoid: oid, ..aggregate.clone() })?;
        }
        self.record_function_dependencies(new, oid)?;
        Ok(oid)
    }

    fn record_function_dependencies(&self, new: &NewFunction, oid: Oid) -> PgResult<()> {
        let row = &new.row;
        let mut referenced = new.referenced_objects.clone();
        referenced.push(ObjectAddress::new(class::NAMESPACE, row.pronamespace));
        referenced.push(ObjectAddress::new(class::LANGUAGE, row.prolang));
        referenced.push(ObjectAddress::type_(row.prorettype));
        let arguments = row.proallargtypes.as_ref().unwrap_or(&row.proargtypes);
        referenced.extend(arguments.iter().map(|oid| ObjectAddress::type_(*oid)));
        referenced.push(ObjectAddress::new(class::PROC, row.prosupport));
        if let Some(aggregate) = &new.aggregate {
            let functions = [
                aggregate.aggtransfn,
                aggregate.aggfinalfn,
                aggregate.aggcombinefn,
                aggregate.aggserialfn,
                aggregate.aggdeserialfn,
                aggregate.aggmtransfn,
                aggregate.aggminvtransfn,
                aggregate.aggmfinalfn,
            ];
            referenced.extend(functions.map(|oid| ObjectAddress::new(class::PROC, oid)));
            referenced.push(ObjectAddress::new(class::OPERATOR, aggregate.aggsortop));
        }
        self.record_dependencies(ObjectAddress::new(class::PROC, oid), &referenced, DependencyKind::Normal)
    }

    /// Updates a function's row.
    ///
    /// # Errors
    /// `XX000` if there is no such function. Also fails if a catalog page cannot be written.
    pub fn change_function(&self, oid: Oid, edit: impl FnOnce(&mut PgProc)) -> PgResult<()> {
        self.update_by_oid(index::PROC_OID, oid, edit)
    }
}
