//! FROM: tables, subqueries, functions and joins, and the names that each makes visible (PostgreSQL's
//! src/backend/parser/parse_clause.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::NamespaceItem;
use crate::query::{FromItem, Perms};
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_sql::tree as ast;

/// An analyzed FROM item.
pub(crate) struct AnalyzedFromItem {
    /// The item's node in the join tree.
    pub item: FromItem,
    /// The namespace item that holds its output columns.
    pub top_namespace_item: NamespaceItem,
    /// All namespace items that the FROM item makes visible, including `top_namespace_item`.
    pub namespace: Vec<NamespaceItem>,
}

impl AnalyzedFromItem {
    pub fn from_namespace_item(item: NamespaceItem) -> AnalyzedFromItem {
        AnalyzedFromItem {
            item: FromItem::Rte(item.rt_index),
            namespace: vec![item.clone()],
            top_namespace_item: item,
        }
    }
}

impl Analyzer<'_> {
    /// Adds a FROM list to the scope, and returns its join tree (`transformFromClause`).
    pub(crate) fn transform_from_clause(&mut self, list: &[ast::TableRef]) -> PgResult<Vec<FromItem>> {
        let mut items = Vec::with_capacity(list.len());
        for raw in list {
            self.env.check_interrupts()?;
            let AnalyzedFromItem { item, mut namespace, .. } = self.transform_from_item(raw)?;
            Self::check_namespace_conflicts(&self.current_level().scope.items, &namespace)?;
            // Later FROM items can see this one only if they are LATERAL.
            set_lateral_flags(&mut namespace, true, true);
            self.current_level().scope.items.append(&mut namespace);
            items.push(item);
        }
        set_lateral_flags(&mut self.current_level().scope.items, false, true);
        Ok(items)
    }

    pub(crate) fn transform_from_item(&mut self, raw: &ast::TableRef) -> PgResult<AnalyzedFromItem> {
        match raw {
            ast::TableRef::Relation { relation, sample } => {
                let item = self.transform_range_relation(relation)?;
                if let Some(sample) = sample {
                    let sample = self.transform_table_sample(sample, relation.name.pos())?;
                    let entry = self.current_level().rtable.last_mut().expect("the relation was just added");
                    entry.sample = Some(Box::new(sample));
                }
                Ok(AnalyzedFromItem::from_namespace_item(item))
            }
            ast::TableRef::Past(past) => {
                self.transform_past_relation(past).map(AnalyzedFromItem::from_namespace_item)
            }
            ast::TableRef::Subquery { lateral, query, alias, .. } => self
                .transform_range_subquery(*lateral, query, alias.as_ref())
                .map(AnalyzedFromItem::from_namespace_item),
            ast::TableRef::Function(function) => {
                self.transform_range_function(function).map(AnalyzedFromItem::from_namespace_item)
            }
            ast::TableRef::Join(join) => self.transform_join(join),
        }
    }

    pub(crate) fn transform_range_relation(&mut self, name: &ast::RelationName) -> PgResult<NamespaceItem> {
        let alias = name.alias.as_ref();
        if name.name.parts.len() == 1
            && let Some(item) = self.add_cte_reference(name.name.last_part(), alias)?
        {
            return Ok(item);
        }
        if name.name.parts.len() == 1
            && let Some(function) = self.transition_table_function(name.name.last_part(), alias)
        {
            return self.add_transition_table(&function);
        }
        let item_name = alias.map_or(name.name.last_part(), |alias| &alias.name);
        let usage = self.current_level().use_of_item(item_name.as_str());
        let relation = self.open_relation(&name.name, Some(usage))?;
        if relation.kind == RelKind::View {
            return self.expand_view_in_from(&relation, alias, usage);
        }
        let item = self.add_relation(&relation, alias, Perms::SELECT)?;
        self.current_level().rtable[item.rt_index].only = !name.inherit;
        Ok(item)
    }

    fn transform_range_subquery(
        &mut self,
        lateral: bool,
        query: &ast::Query,
        alias: Option<&ast::Alias>,
    ) -> PgResult<NamespaceItem> {
        self.next_level_use = self.current_level().use_of_item(alias.map_or("", |alias| alias.name.as_str()));
        let query = self.with_lateral_visibility(lateral, ParseExprKind::FromSubselect, |a| {
            a.analyze_subquery(query, true)
        })?;
        let item = self.add_subquery(query, &"unnamed_subquery".into(), alias, lateral)?;
        Ok(NamespaceItem { rel_visible: alias.is_some(), ..item })
    }

    /// Runs `f` to analyze a FROM item. The items to its left are visible only if `lateral` is set.
    pub(crate) fn with_lateral_visibility<T>(
        &mut self,
        lateral: bool,
        expr_kind: ParseExprKind,
        f: impl FnOnce(&mut Self) -> PgResult<T>,
    ) -> PgResult<T> {
        let level = self.current_level();
        let before = (level.expr_kind.replace(expr_kind), level.scope.lateral_active);
        level.scope.lateral_active = lateral;
        let result = f(self);
        let level = self.current_level();
        (level.expr_kind, level.scope.lateral_active) = before;
        result
    }
}

/// Sets `lateral_only` and `lateral_ok` on `items`. These flags control whether later FROM items may refer to them.
pub(crate) fn set_lateral_flags(items: &mut [NamespaceItem], lateral_only: bool, lateral_ok: bool) {
    for item in items {
        item.lateral_only = lateral_only;
        item.lateral_ok = lateral_ok;
    }
}
