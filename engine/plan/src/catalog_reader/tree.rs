//! Lists the tables of an inheritance tree, and their constraints.

use super::CatalogReader;
use crate::metadata::{MemberTable, TableConstraint};
use redoubt_analyze::analyze_check;
use redoubt_analyze::query::{Expr, Position, Var};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_functions::Oid;

impl CatalogReader<'_> {
    /// Returns the table and all its inheritance descendants, or `None` if it has no descendants.
    pub(super) fn inheritance_tree_members(&self, relid: Oid) -> PgResult<Option<Vec<MemberTable>>> {
        let root = self.relation(relid)?;

        if !root.class.relhassubclass {
            return Ok(None);
        }
        let tree = self.view.all_inheritors(relid)?;
        let mut found = tree.iter().map(|(oid, _)| self.relation(*oid)).collect::<PgResult<Vec<_>>>()?;
        found.retain(|table| !self.is_other_session_temp_table(table));
        if found.len() == 1 {
            return Ok(None);
        }
        Ok(Some(found.iter().map(|table| to_member_table(table)).collect()))
    }

    /// Whether this is another session's temporary table. Such a table can be an inheritance child, but only its own
    /// session can read it.
    fn is_other_session_temp_table(&self, table: &Relation) -> bool {
        table.persistence.is_temporary() && !self.search_path.contains(&table.namespace)
    }

    /// Returns the conditions that all rows of a table satisfy, such as its validated CHECK and NOT NULL constraints.
    pub(super) fn read_table_constraints(&self, table: &Relation) -> PgResult<Vec<TableConstraint>> {
        let shape = self.table_shape(table);
        let mut constraints = Vec::new();
        for check in table.check_constraints().filter(|check| check.convalidated && check.conenforced) {
            let raw = redoubt_sql::parse_expression(check.conbin.as_deref().unwrap_or_default())?;
            let expr = analyze_check(&raw, &shape, self.analyze_context())?;
            constraints.push(TableConstraint { expr, is_never_null: false });
        }
        for (at, column) in table.desc.attrs.iter().enumerate() {
            if table.is_never_null(at as i16 + 1) {
                let var = Var {
                    rt: 0,
                    attno: at as i16 + 1,
                    type_oid: column.type_oid,
                    typmod: column.typmod,
                    collation: column.collation,
                    levels_up: 0,
                    position: Position::default(),
                };
                let expr = Expr::IsNull { arg: Box::new(Expr::Var(var)), negated: true, row: false };
                constraints.push(TableConstraint { expr, is_never_null: true });
            }
        }
        if table.class.relispartition {
            let conditions = self.partition_conditions(table)?.into_iter();
            constraints.extend(conditions.map(|expr| TableConstraint { expr, is_never_null: true }));
        }
        let virtuals = redoubt_analyze::VirtualColumns::load(table, self.analyze_context())?;
        Ok(constraints
            .into_iter()
            .map(|own| TableConstraint { expr: virtuals.expand(own.expr), ..own })
            .collect())
    }
}

pub(super) fn to_member_table(table: &Relation) -> MemberTable {
    MemberTable { relid: table.oid, relkind: table.kind, desc: table.desc.clone() }
}
