//! Makes the whole row of an aliased join NULL where an outer join finds no match, as it is from PostgreSQL 16 on.
//!
//! ```sql
//! SELECT j FROM a LEFT JOIN (b JOIN c USING (x)) j ON false
//! -- becomes, in effect,
//! SELECT CASE WHEN b.tableoid IS NOT NULL THEN ROW(b.x) END FROM a LEFT JOIN (b JOIN c USING (x)) ON false
//! ```

use crate::builder::{Builder, column_var};
use crate::planner::inspect::for_each_var;
use crate::planner::plan::modify_tree::TABLEOID;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::{ColumnType, Expr, FromItem, JoinKind, Query};
use redoubt_analyze::visit;
use redoubt_functions::types;
use redoubt_version::Behavior;

impl Builder<'_> {
    /// Guards the whole rows of a query level's nullable joins. The level must already be renumbered.
    pub(crate) fn guard_nullable_join_rows(&self, query: &mut Query) {
        if !Behavior::UnmatchedJoinRowIsNull.is_enabled() {
            return;
        }
        let mut joins = Vec::new();
        for item in &query.jointree.items {
            self.collect_nullable_joins(item, false, &mut joins);
        }
        if joins.is_empty() {
            return;
        }
        visit::rewrite_query(query, 0, &mut |node, _| {
            // The analyzer names the fields of a join's row, but not those of a ROW constructor.
            let Expr::Row { names, .. } = &*node else { return !matches!(node, Expr::Placeholder { .. }) };
            let mut read = RelSet::new();
            for_each_var(node, &mut |var| read.insert(var.rt));
            let is_its_row = |join: &&NullableJoin| {
                !read.is_empty()
                    && read.is_subset_of(&join.members)
                    && *names == self.ranges[join.rt].column_names
            };
            let Some(join) = joins.iter().find(is_its_row) else { return true };
            *node = Expr::Placeholder {
                presence: Box::new(join.presence.clone()),
                value: Box::new(node.clone()),
            };
            false
        });
    }

    /// Collects the joins in a FROM item that an outer join may null-extend, and returns the item's relations.
    fn collect_nullable_joins(
        &self,
        item: &FromItem,
        is_nullable: bool,
        joins: &mut Vec<NullableJoin>,
    ) -> RelSet {
        let (kind, left, right, rt) = match item {
            FromItem::Rte(range) => return RelSet::single(*range),
            FromItem::Join { kind, left, right, rt, .. } => (kind, left, right, *rt),
        };
        let nulls_left = is_nullable || matches!(kind, JoinKind::Right | JoinKind::Full);
        let nulls_right = is_nullable || matches!(kind, JoinKind::Left | JoinKind::Full);
        let members = self.collect_nullable_joins(left, nulls_left, joins);
        let members = members.union(&self.collect_nullable_joins(right, nulls_right, joins));
        if is_nullable {
            joins.push(NullableJoin { rt, members: members.clone(), presence: self.presence_test(item) });
        }
        members
    }

    /// Returns a condition that holds for each row of a FROM item, and not once the row is null-extended.
    fn presence_test(&self, item: &FromItem) -> Expr {
        let range = match item {
            FromItem::Rte(range) => *range,
            FromItem::Join { kind: JoinKind::Full, left, right, .. } => {
                return Expr::Or(vec![self.presence_test(left), self.presence_test(right)]);
            }
            FromItem::Join { kind: JoinKind::Right, right, .. } => return self.presence_test(right),
            FromItem::Join { left, .. } => return self.presence_test(left),
        };
        let (attno, type_oid) = match self.ranges[range].kind {
            RangeKind::Relation { .. } => (TABLEOID, types::OID),
            _ => (0, types::RECORD),
        };
        let value = column_var(range, attno, ColumnType { type_oid, typmod: -1, collation: 0 });
        Expr::IsNull { arg: Box::new(value), negated: true, row: false }
    }
}

struct NullableJoin {
    /// The join's range-table entry.
    rt: usize,
    members: RelSet,
    presence: Expr,
}
