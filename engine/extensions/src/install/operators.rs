//! Rows of operators and operator classes.

use super::Installer;
use crate::definition::{Operator, OperatorClass};
use redoubt_catalog::ddl::{FIRST_UNPINNED_OID, NewOperator, ObjectAddress, ObjectTies, OperatorKey, class};
use redoubt_catalog::rows::{PgAmop, PgAmproc, PgOpclass, PgOperator, PgOpfamily, PgProc};
use redoubt_catalog::{BTREE, HASH, HNSW, IVFFLAT};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;

/// The B-tree family that orders distances.
const FLOAT_OPS: Oid = 1970;

impl Installer<'_> {
    pub(super) fn operator(&self, operator: &Operator, function: &PgProc) -> PgResult<()> {
        let (left, right) = match function.proargtypes[..] {
            [right] => (0, right),
            [left, right] => (left, right),
            _ => unreachable!("an operator has one operand or two"),
        };
        let key =
            |name: &str, left, right| OperatorKey { namespace: self.schema, name: name.into(), left, right };
        let is_equality_of = |method| {
            operator.name == "=" && self.definition.classes.iter().any(|class| class.method == method)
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
            oprrest: self.estimator(operator, "sel")?,
            oprjoin: self.estimator(operator, "joinsel")?,
        };
        let oid = self.ddl.create_operator(&NewOperator {
            key: key(&operator.name, left, right),
            row,
            commutator: (!operator.commutator.is_empty()).then(|| key(&operator.commutator, right, left)),
            negator: (!operator.negator.is_empty()).then(|| key(operator.negator, left, right)),
        })?;
        self.add_member(class::OPERATOR, oid)
    }

    fn estimator(&self, operator: &Operator, suffix: &str) -> PgResult<Oid> {
        let found = self.ddl.view().procs_by_name(&format!("{}{suffix}", operator.estimator))?;
        Ok(found.iter().map(|row| row.oid).find(|oid| *oid < FIRST_UNPINNED_OID).unwrap_or(0))
    }

    pub(super) fn operator_class(&self, class: &OperatorClass) -> PgResult<()> {
        let (name, method, input) = (class.name.as_str(), class.method, self.type_oid(class.type_name)?);
        let family =
            self.create(&self.ties(&[ObjectAddress::new(class::ACCESS_METHOD, method)]), |oid| PgOpfamily {
                oid,
                opfmethod: method,
                opfname: name.into(),
                opfnamespace: self.schema,
                opfowner: self.owner,
            })?;
        let (needs, goes_with) =
            (&[ObjectAddress::type_(input)], &[ObjectAddress::new(class::OPFAMILY, family)]);
        let oid = self.create(&ObjectTies { goes_with, ..self.ties(needs) }, |oid| PgOpclass {
            oid,
            opcmethod: method,
            opcname: name.into(),
            opcnamespace: self.schema,
            opcowner: self.owner,
            opcfamily: family,
            opcintype: input,
            opcdefault: class.is_default,
            opckeytype: 0,
        })?;
        let part =
            ObjectTies { part_of: Some(ObjectAddress::new(class::OPCLASS, oid)), ..ObjectTies::default() };
        let (amoppurpose, amopsortfamily) =
            if matches!(method, HNSW | IVFFLAT) { ('o', FLOAT_OPS) } else { ('s', 0) };
        for &(amopstrategy, name, right) in &class.operators {
            let left = if right == "anyarray" { right } else { class.left };
            let (amoplefttype, amoprighttype) = (self.type_oid(left)?, self.type_oid(right)?);
            let amopopr = self.operator_oid(name, amoplefttype, amoprighttype)?;
            let needs = &[ObjectAddress::new(class::OPERATOR, amopopr)];
            self.create(&ObjectTies { needs, ..part }, |oid| PgAmop {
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
        for (number, name) in &class.support {
            let amproc = self.functions[name.as_str()];
            let needs = &[ObjectAddress::new(class::PROC, amproc)];
            self.create(&ObjectTies { needs, ..part }, |oid| PgAmproc {
                oid,
                amprocfamily: family,
                amproclefttype: input,
                amprocrighttype: input,
                amprocnum: *number,
                amproc,
            })?;
        }
        Ok(())
    }

    /// A built-in operator, or else the extension's own.
    fn operator_oid(&self, name: &str, left: Oid, right: Oid) -> PgResult<Oid> {
        let named = self.ddl.view().operators_by_name(name)?;
        let fitting = named.iter().filter(|row| {
            (row.oprleft, row.oprright) == (left, right)
                && (row.oid < FIRST_UNPINNED_OID || row.oprnamespace == self.schema)
        });
        fitting
            .map(|row| row.oid)
            .min()
            .ok_or_else(|| PgError::internal(format!("operator {name} is missing")))
    }
}
