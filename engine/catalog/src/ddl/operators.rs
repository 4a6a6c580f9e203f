//! Operators, and the links between commutators and negators (PostgreSQL's pg_operator.c).

use super::objects::ObjectDependencies;
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::PgOperator;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use std::sync::Arc;

/// The schema, name and operand types that uniquely identify an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorKey {
    /// The operator's schema.
    pub namespace: Oid,
    /// The operator's symbol.
    pub name: Arc<str>,
    /// Type of the left operand, 0 for a prefix operator.
    pub left_type: Oid,
    /// Type of the right operand.
    pub right_type: Oid,
}

/// The definition of an operator to create.
#[derive(Clone, Debug)]
pub struct NewOperator {
    /// The operator's schema, name and operand types.
    pub key: OperatorKey,
    /// The operator's `pg_operator` row, for the columns that the other fields do not give. `oprcom` and `oprnegate`
    /// are set on creation.
    pub row: PgOperator,
    /// The operator's commutator, if any.
    pub commutator: Option<OperatorKey>,
    /// The operator's negator, if any.
    pub negator: Option<OperatorKey>,
}

impl Ddl<'_> {
    /// Finds the operator or shell operator with this name and these operand types.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_operator(&self, key: &OperatorKey) -> PgResult<Option<Arc<PgOperator>>> {
        let found = self.catalog_view().operators_by_name(&key.name)?;
        Ok(found.iter().find(|row| &operator_key(row) == key).cloned())
    }

    /// Creates an operator, or completes the shell that another operator's definition created for it.
    ///
    /// # Errors
    /// `42723` if the operator exists, `42P13` if it would be its own negator. Also fails if a catalog page cannot be
    /// written.
    pub fn create_operator(&self, new: &NewOperator) -> PgResult<Oid> {
        let shell = self.find_operator(&new.key)?;
        if shell.as_ref().is_some_and(|row| row.oprcode != 0) {
            let message = format!("operator {} already exists", new.key.name);
            return Err(PgError::new(code::DUPLICATE_FUNCTION, message));
        }
        let oid = match &shell {
            Some(shell) => shell.oid,
            None => self.allocate_oid()?,
        };
        let other = |key: &Option<OperatorKey>| match key {
            None => Ok(0),
            Some(key) if *key == new.key => Ok(oid),
            Some(key) => self.find_or_create_shell_operator(key, new.row.oprowner),
        };
        if new.negator.as_ref() == Some(&new.key) {
            let message = "operator cannot be its own negator";
            return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message));
        }
        let row = PgOperator {
            oid,
            oprcom: other(&new.commutator)?,
            oprnegate: other(&new.negator)?,
            ..row_with_key(&new.key, &new.row)
        };
        let address = ObjectAddress::new(class::OPERATOR, oid);
        let needs = [
            ObjectAddress::type_(row.oprleft),
            ObjectAddress::type_(row.oprright),
            ObjectAddress::type_(row.oprresult),
            ObjectAddress::new(class::PROC, row.oprcode),
            ObjectAddress::new(class::PROC, row.oprrest),
            ObjectAddress::new(class::PROC, row.oprjoin),
        ];
        match shell {
            Some(_) => {
                self.check_may_replace(address)?;
                self.update_by_oid::<PgOperator>(index::OPERATOR_OID, oid, |old| *old = row.clone())?;
                self.record_dependencies(address, &needs, DependencyKind::Normal)?;
            }
            None => {
                let ties = ObjectDependencies {
                    namespace: row.oprnamespace,
                    owner: row.oprowner,
                    normal: &needs,
                    ..ObjectDependencies::default()
                };
                self.create_object(&row, oid, &ties)?;
            }
        }
        self.link_commutator_and_negator(&row)?;
        Ok(oid)
    }

    /// Returns the OID of the operator, creating a shell for it if it does not exist yet.
    fn find_or_create_shell_operator(&self, key: &OperatorKey, owner: Oid) -> PgResult<Oid> {
        if let Some(found) = self.find_operator(key)? {
            return Ok(found.oid);
        }
        let oid = self.allocate_oid()?;
        let blank = PgOperator {
            oid,
            oprname: key.name.clone(),
            oprnamespace: key.namespace,
            oprowner: owner,
            oprkind: 'b',
            oprcanmerge: false,
            oprcanhash: false,
            oprleft: 0,
            oprright: 0,
            oprresult: 0,
            oprcom: 0,
            oprnegate: 0,
            oprcode: 0,
            oprrest: 0,
            oprjoin: 0,
        };
        let row = row_with_key(key, &blank);
        let needs = [ObjectAddress::type_(row.oprleft), ObjectAddress::type_(row.oprright)];
        let ties = ObjectDependencies {
            namespace: row.oprnamespace,
            owner,
            normal: &needs,
            ..ObjectDependencies::default()
        };
        self.create_object(&row, oid, &ties)?;
        Ok(oid)
    }

    fn link_commutator_and_negator(&self, row: &PgOperator) -> PgResult<()> {
        self.set_commutator_or_negator_link(row.oid, row.oprcom, "commutator", |other| &mut other.oprcom)?;
        self.set_commutator_or_negator_link(row.oid, row.oprnegate, "negator", |other| &mut other.oprnegate)
    }

    /// Sets the commutator or negator link of `other` to point back to `oid`, unless it already points to another
    /// operator.
    fn set_commutator_or_negator_link(
        &self,
        oid: Oid,
        other: Oid,
        what: &str,
        side: impl Fn(&mut PgOperator) -> &mut Oid,
    ) -> PgResult<()> {
        if other == 0 || other == oid {
            return Ok(());
        }
        let (_, mut row) = self.find_by_oid::<PgOperator>(index::OPERATOR_OID, other)?;
        let third = *side(&mut row);
        if ![0, oid].contains(&third) && redoubt_version::Behavior::ExclusiveOperatorLinks.is_enabled() {
            let third = self
                .catalog_view()
                .operator_by_oid(third)?
                .map_or(third.to_string(), |row| row.oprname.to_string());
            let message =
                format!("{what} operator {} is already the {what} of operator {third}", row.oprname);
            return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message));
        }
        self.update_by_oid::<PgOperator>(index::OPERATOR_OID, other, |row| {
            let link = side(row);
            if *link == 0 {
                *link = oid;
            }
        })
    }

    /// Changes an operator's selectivity estimators and properties.
    ///
    /// # Errors
    /// `XX000` if there is no such operator. Also fails if a catalog page cannot be written.
    pub fn alter_operator(&self, new: &PgOperator) -> PgResult<()> {
        let (oid, restrict, join) = (new.oid, new.oprrest, new.oprjoin);
        let address = ObjectAddress::new(class::OPERATOR, oid);
        let function = |oid| ObjectAddress::new(class::PROC, oid);
        let (_, old) = self.find_by_oid::<PgOperator>(index::OPERATOR_OID, oid)?;
        self.update_by_oid::<PgOperator>(index::OPERATOR_OID, oid, |row| *row = new.clone())?;
        if (old.oprcom, old.oprnegate) != (new.oprcom, new.oprnegate) {
            self.link_commutator_and_negator(new)?;
        }
        self.delete_dependencies(address, Some(DependencyKind::Normal), Some(class::PROC))?;
        let needs = [function(old.oprcode), function(restrict), function(join)];
        self.record_dependencies(address, &needs, DependencyKind::Normal)
    }

    /// Clears the commutator and negator links to an operator that is being dropped.
    pub(super) fn unlink_operator(&self, oid: Oid) -> PgResult<()> {
        let (_, row) = self.find_by_oid::<PgOperator>(index::OPERATOR_OID, oid)?;
        for other in [row.oprcom, row.oprnegate] {
            if other == 0 || other == oid {
                continue;
            }
            if self
                .find::<PgOperator>(index::OPERATOR_OID, &[redoubt_functions::Datum::Oid(other)])?
                .is_empty()
            {
                continue;
            }
            self.update_by_oid::<PgOperator>(index::OPERATOR_OID, other, |row| {
                for link in [&mut row.oprcom, &mut row.oprnegate] {
                    if *link == oid {
                        *link = 0;
                    }
                }
            })?;
        }
        Ok(())
    }
}

fn operator_key(row: &PgOperator) -> OperatorKey {
    OperatorKey {
        namespace: row.oprnamespace,
        name: row.oprname.clone(),
        left_type: row.oprleft,
        right_type: row.oprright,
    }
}

fn row_with_key(key: &OperatorKey, row: &PgOperator) -> PgOperator {
    PgOperator {
        oprname: key.name.clone(),
        oprnamespace: key.namespace,
        oprkind: if key.left_type == 0 { 'l' } else { 'b' },
        oprleft: key.left_type,
        oprright: key.right_type,
        ..row.clone()
    }
}
