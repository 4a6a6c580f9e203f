//! Views and rewrite rules.

use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::RelKind;
use crate::index_oids as index;
use crate::rows::PgRewrite;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

/// The name of the ON SELECT rule that holds a view's query.
const VIEW_RULE_NAME: &str = "_RETURN";

impl Ddl<'_> {
    /// Sets the stored query of a view or materialized view, and records its dependencies on `referenced`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_view_query(&self, view: Oid, query: &str, referenced: &[ObjectAddress]) -> PgResult<()> {
        let key = [Datum::Oid(view), Datum::text(VIEW_RULE_NAME)];
        if let Some((id, old)) = self.find::<PgRewrite>(index::REWRITE_EV_CLASS, &key)?.pop() {
            let rule = ObjectAddress::new(class::REWRITE, old.oid);
            self.update(id, &old, &PgRewrite { ev_action: query.into(), ..old.clone() })?;
            self.delete_dependencies(rule, Some(DependencyKind::Normal), None)?;
            return self.record_dependencies(rule, referenced, DependencyKind::Normal);
        }
        self.create_rule(
            &PgRewrite {
                oid: 0,
                rulename: VIEW_RULE_NAME.into(),
                ev_class: view,
                ev_type: '1',
                ev_enabled: 'O',
                is_instead: true,
                ev_qual: "<>".into(),
                ev_action: query.into(),
            },
            referenced,
        )?;
        Ok(())
    }

    /// Converts an empty table without indexes into a view. The view's query is set separately.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn turn_into_view(&self, table: &crate::Relation) -> PgResult<()> {
        self.store.drop_storage(table.node)?;
        for (id, column) in
            self.find::<crate::rows::PgAttribute>(index::ATTRIBUTE_ATTNUM, &[Datum::Oid(table.oid)])?
        {
            if column.attnum < 0 {
                self.remove(id, &column)?;
            }
        }
        self.drop_toast_table(table)?;
        self.set_tablespace(table.oid, 0)?;
        self.change_relation(table.oid, |row| {
            row.relkind = RelKind::View;
            row.relam = 0;
            row.relfilenode = 0;
            row.relreplident = 'n';
            (row.relpages, row.reltuples, row.relallvisible, row.relfrozenxid, row.relminmxid) =
                (0, -1.0, 0, 0, 0);
        })
    }

    /// Creates a rewrite rule with a newly allocated OID and returns that OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn create_rule(&self, rule: &PgRewrite, referenced: &[ObjectAddress]) -> PgResult<Oid> {
        let oid = self.allocate_oid()?;
        self.insert(&PgRewrite { oid, ..rule.clone() })?;
        let address = ObjectAddress::new(class::REWRITE, oid);
        let kind =
            if &*rule.rulename == VIEW_RULE_NAME { DependencyKind::Internal } else { DependencyKind::Auto };
        self.record_dependency(address, ObjectAddress::relation(rule.ev_class), kind)?;
        self.record_dependencies(address, referenced, DependencyKind::Normal)?;
        self.change_relation(rule.ev_class, |row| row.relhasrules = true)?;
        Ok(oid)
    }
}
