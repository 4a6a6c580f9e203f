//! Creates the catalog rows for an extension's domains.

use super::Installer;
use crate::definition::Domain;
use redoubt_catalog::ddl::{NewConstraint, NewDomain, class};
use redoubt_error::PgResult;

impl Installer<'_> {
    pub(super) fn create_domain(&self, domain: &Domain) -> PgResult<()> {
        let new = NewDomain {
            name: domain.name.into(),
            namespace: self.schema,
            owner: self.owner,
            base: self.type_oid(domain.base_type_name)?,
            typmod: -1,
            dimensions: 0,
            collation: 0,
            not_null: false,
            default_expr_and_sql: None,
        };
        let oid = self.ddl.create_domain(&new, &[])?;
        for &(name, condition) in domain.checks {
            self.ddl.create_constraint(&NewConstraint {
                domain: oid,
                expression: Some(self.substitute_schemas(condition)?.into()),
                ..NewConstraint::new('c', self.schema, 0, name)
            })?;
        }
        self.add_member(class::TYPE, oid)
    }
}
