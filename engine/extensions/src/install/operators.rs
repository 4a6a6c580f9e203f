//! Creates the catalog rows for an extension's operators and operator classes.

use super::Installer;
use crate::definition::{Operator, OperatorClass};
use redoubt_catalog::ddl::{
    FIRST_UNPINNED_OID, NewOperator, ObjectAddress, ObjectDependencies, OperatorKey, class,
};
use redoubt_catalog::rows::{PgAmop, PgAmproc, PgOpclass, PgOperator, PgOpfamily, PgProc};
use redoubt_catalog::{BTREE, HASH};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, types};

/// The OID of the B-tree operator family that distances are sorted by.
const FLOAT_OPS_FAMILY: Oid = 1970;

impl Installer<'_> {
    pub(super) fn create_operator(&self, operator: &Operator, function: &PgProc) -> PgResult<()> {
        let (left, right) = match function.proargtypes[..] {
            [right] => (0, right),
            [left, right] => (left, right),
            _ => unreachable!("an operator has one operand or two"),
        };
        let key = |name: &str, left_type, right_type| OperatorKey {
            namespace: self.schema,
            name: name.into(),
            left_type,
            right_type,
        };
        let is_equality_of = |method| {
            operator.name == "="
                && self.definition.operator_classes.iter().any(|class| class.method == method)
        };
        let row = PgOperator {
            oid: 0,
            oprname: operator.name.as_str().into(),
            oprnamespace: self.schema,
            oprowner: self.owner,
            oprkind: if left == 0 { 'l' } else { 'b' },
            oprcanmerge: is_equality_of(BTREE),
            oprcanhash: is_equality_of(HASH),
            oprleft: left,
            oprright: right,
            oprresult: function.prorettype,
            oprcom: 0,
            oprnegate: 0,
            oprcode: function.oid,
            oprrest: self.selectivity_estimator_oid(operator, "sel")?,
            oprjoin: self.selectivity_estimator_oid(operator, "joinsel")?,
        };
        let oid = self.ddl.create_operator(&NewOperator {
            key: key(&operator.name, left, right),
            row,
            commutator: (!operator.commutator.is_empty()).then(|| key(&operator.commutator, right, left)),
            negator: (!operator.negator.is_empty()).then(|| key(operator.negator, left, right)),
        })?;
        self.add_member(class::OPERATOR, oid)
    }

    fn selectivity_estimator_oid(&self, operator: &Operator, suffix: &str) -> PgResult<Oid> {
        let name = format!("{}{suffix}", operator.selectivity_fn_prefix);
        self.functions.get(&*name).map_or_else(|| self.built_in_function(&name), |own| Ok(*own))
    }

    /// Returns the OID of the built-in function with this name, or 0 if there is none.
    fn built_in_function(&self, name: &str) -> PgResult<Oid> {
        let found = self.ddl.catalog_view().procs_by_name(name)?;
        Ok(found.iter().map(|row| row.oid).find(|oid| *oid < FIRST_UNPINNED_OID).unwrap_or(0))
    }

    fn get_or_create_family(&mut self, method: Oid, name: &str) -> PgResult<Oid> {
        if let Some(made) = self.operator_families.get(&(method, name.into())) {
            return Ok(*made);
        }
        let family = self.create_object(
            &self.object_dependencies(&[ObjectAddress::new(class::ACCESS_METHOD, method)]),
            |oid| PgOpfamily {
                oid,
                opfmethod: method,
                opfname: name.into(),
                opfnamespace: self.schema,
                opfowner: self.owner,
            },
        )?;
        self.operator_families.insert((method, name.into()), family);
        Ok(family)
    }

    pub(super) fn create_operator_class(&mut self, class: &OperatorClass) -> PgResult<()> {
        let (name, method, input) = (class.name.as_str(), class.method, self.type_oid(class.type_name)?);
        let family = self.get_or_create_family(method, class.family.unwrap_or(name))?;
        // If an earlier release installed the extension, the extension's own key types do not exist.
        let is_installed = |key: &&str| {
            redoubt_functions::builtin_type_by_name(key).is_some()
                || self.functions.contains_key(&*format!("{key}_in"))
        };
        let opckeytype = class.key_type.filter(is_installed).map_or(Ok(0), |key| self.type_oid(key))?;
        let (needs, automatic) =
            (&[input, opckeytype].map(ObjectAddress::type_), &[ObjectAddress::new(class::OPFAMILY, family)]);
        let oid = self.create_object(
            &ObjectDependencies { automatic, ..self.object_dependencies(needs) },
            |oid| PgOpclass {
                oid,
                opcmethod: method,
                opcname: name.into(),
                opcnamespace: self.schema,
                opcowner: self.owner,
                opcfamily: family,
                opcintype: input,
                opcdefault: class.is_default,
                opckeytype,
            },
        )?;
        let part = ObjectDependencies {
            internal_owner: Some(ObjectAddress::new(class::OPCLASS, oid)),
            ..ObjectDependencies::default()
        };
        for &(amopstrategy, name, right) in &class.operators {
            let left = if right == "anyarray" { right } else { class.left_type };
            let (amoplefttype, amoprighttype) = (self.type_oid(left)?, self.type_oid(right)?);
            let (amopopr, result) = self.find_operator(name, amoplefttype, amoprighttype)?;
            let (amoppurpose, amopsortfamily) =
                if result == types::BOOL { ('s', 0) } else { ('o', FLOAT_OPS_FAMILY) };
            let normal = &[ObjectAddress::new(class::OPERATOR, amopopr)];
            self.create_object(&ObjectDependencies { normal, ..part }, |oid| PgAmop {
                oid,
                amopfamily: family,
                amoplefttype,
                amoprighttype,
                amopstrategy,
                amoppurpose,
                amopopr,
                amopmethod: method,
                amopsortfamily,
            })?;
        }
        for (amprocnum, amprocrighttype, amproc) in self.support_functions(class, input)? {
            let needs = &[ObjectAddress::new(class::PROC, amproc)];
            self.create_object(&ObjectDependencies { normal: needs, ..part }, |oid| PgAmproc {
                oid,
                amprocfamily: family,
                amproclefttype: input,
                amprocrighttype,
                amprocnum,
                amproc,
            })?;
        }
        Ok(())
    }

    /// Returns a class's support functions, as (support number, right operand type, function). A B-tree class has one
    /// comparison function for each type that it has operators for.
    fn support_functions(&self, class: &OperatorClass, input: Oid) -> PgResult<Vec<(i16, Oid, Oid)>> {
        let mut found = Vec::new();
        for (number, name) in &class.support_functions {
            if class.method == BTREE {
                for (_, _, right) in class.operators.iter().filter(|(strategy, ..)| *strategy == 1) {
                    let right = self.type_oid(right)?;
                    found.extend(
                        self.ddl
                            .find_function(self.schema, name, &[input, right])?
                            .map(|oid| (*number, right, oid)),
                    );
                }
            } else {
                let own = self.functions.get(name.as_str()).copied();
                found.push((*number, input, own.map_or_else(|| self.built_in_function(name), Ok)?));
            }
        }
        Ok(found)
    }

    /// Looks up an operator, preferring a built-in one to the extension's own. Returns its OID and its result type.
    pub(super) fn find_operator(&self, name: &str, left: Oid, right: Oid) -> PgResult<(Oid, Oid)> {
        let named = self.ddl.catalog_view().operators_by_name(name)?;
        let fitting = named.iter().filter(|row| {
            (row.oprleft, row.oprright) == (left, right)
                && (row.oid < FIRST_UNPINNED_OID || row.oprnamespace == self.schema)
        });
        fitting
            .map(|row| (row.oid, row.oprresult))
            .min()
            .ok_or_else(|| PgError::internal(format!("operator {name} is missing")))
    }
}
