//! The columns that an UPDATE only carries from one version of a row to the next.

use crate::builder::Builder;
use crate::modify::ModifyTable;
use crate::planner::inspect::each_var;
use crate::range::RangeKind;
use redoubt_analyze::query::CommandType;

impl Builder<'_> {
    /// Sets [`ModifyTable::unread`] for each table of a statement.
    pub(crate) fn find_unread_columns(&self, root: &mut ModifyTable) {
        if root.operation != CommandType::Update || root.routing.is_some() || !root.view_checks.is_empty() {
            return;
        }
        // RETURNING's OLD and NEW are entries of their own.
        let is_target =
            |range: usize| range == root.range || matches!(self.ranges[range].kind, RangeKind::NewRow);
        let used = self.used.iter().filter(|(range, _)| is_target(**range));
        let named = Vec::from_iter(used.flat_map(|(_, columns)| columns).copied());
        let Some(tree) = &mut root.tree else {
            root.unread = unread(root, named);
            return;
        };
        for table in &mut tree.tables {
            let own = named.iter().filter_map(|attno| self.inherited[&table.node.range].child_attno(*attno));
            table.node.unread = unread(&table.node, own.collect());
        }
    }
}

/// `read` has the columns that the statement names.
fn unread(node: &ModifyTable, mut read: Vec<i16>) -> Vec<bool> {
    let rules = &node.rules;
    let computed =
        rules.checks.iter().map(|(_, check)| check).chain(rules.generated.iter().map(|(_, value)| value));
    computed.chain(&rules.partition).for_each(|expr| each_var(expr, &mut |var| read.push(var.attno)));
    read.extend(rules.foreign_keys.iter().flat_map(|key| &key.columns));
    read.extend(node.assigned.iter().map(|(attno, _)| attno));
    if read.contains(&0) || node.has_triggers() || rules.relation.is_built_in() {
        return Vec::new();
    }
    let columns = rules.desc.attrs.iter().zip(&node.indexed).zip(1..);
    Vec::from_iter(columns.map(|((column, is_indexed), attno)| {
        !(*is_indexed
            || column.dropped
            || column.generated != 0
            || column.read_as.is_some()
            || read.contains(&attno))
    }))
}
