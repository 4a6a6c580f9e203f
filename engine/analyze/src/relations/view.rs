//! Expansion of views in FROM into their queries.

use crate::analyzer::Analyzer;
use crate::names::scope::NamespaceItem;
use crate::query::Expr;
use crate::query::TargetEntry;
use crate::query::{Perms, Query};
use crate::relations::updatable_view::is_security_invoker;
use crate::visit;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, RelationUse};
use redoubt_sql::tree as ast;

/// `pg_namespace.oid` of `pg_catalog`.
pub(crate) const PG_CATALOG_NAMESPACE: Oid = 11;

impl Analyzer<'_> {
    /// Adds a view to the range table as a subquery. The current user's privileges are checked on the view itself. The
    /// view owner's privileges are checked on the relations that the view reads, unless the view has
    /// `security_invoker`.
    pub(crate) fn expand_view_in_from(
        &mut self,
        view: &Relation,
        alias: Option<&ast::Alias>,
        usage: RelationUse,
    ) -> PgResult<NamespaceItem> {
        // A view's triggers or rules may keep a change from reaching its table.
        let is_intercepted =
            usage == RelationUse::Write && (!view.triggers.is_empty() || view.rules.len() > 1);
        let query = self.load_view_query(view, if is_intercepted { RelationUse::Read } else { usage })?;
        self.add_view(view, query, alias)
    }

    // Nested views recurse through `expand_view_in_from` and `view_query`. Code that holds a `Query` by value is kept
    // out of their stack frames.
    #[inline(never)]
    #[allow(clippy::boxed_local)] // The box keeps the query out of the caller's frame.
    fn add_view(
        &mut self,
        view: &Relation,
        mut query: Box<Query>,
        alias: Option<&ast::Alias>,
    ) -> PgResult<NamespaceItem> {
        let columns = view.desc.attrs.iter().filter(|attribute| !attribute.dropped);
        for (entry, column) in query.target_list.iter_mut().filter(|entry| !entry.junk).zip(columns) {
            entry.name = column.name.clone();
        }
        set_check_as_owner(view, &mut query);
        let mut item = self.add_subquery(*query, &view.name, alias, false)?;
        let entry = &mut self.current_level().rtable[item.rt_index];
        entry.perms_relid = view.oid;
        entry.security_barrier = view.boolean_option("security_barrier") == Some(true);
        entry.required_perms = Perms::SELECT;
        item.relid = if alias.is_none() { view.oid } else { 0 };
        item.row_type = view.class.reltype;
        Ok(item)
    }

    /// Loads a view's query, and locks the items of its FROM clause for `usage`. Built-in views are stored as SQL text,
    /// and the names in that text are looked up in `pg_catalog` and then in the view's own schema.
    ///
    /// # Errors
    /// `42P17` for a view that references itself, which CREATE OR REPLACE VIEW can produce.
    pub(crate) fn load_view_query(&mut self, view: &Relation, usage: RelationUse) -> PgResult<Box<Query>> {
        let text = view.view_definition().unwrap_or_default();
        if self.expanding_views.contains(&view.oid) {
            if self.allows_view_cycles {
                return Ok(all_null_stand_in_query(view));
            }
            let message = format!("infinite recursion detected in rules for relation \"{}\"", view.name);
            return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
        }
        let path = [PG_CATALOG_NAMESPACE, view.namespace];
        let mut inner = self.analyzer_for_stored_text(&path);
        inner.expanding_views.push(view.oid);
        inner.next_level_use = usage;
        let query = match redoubt_sql::is_stored_tree(text) {
            true => inner.read_stored(crate::stored::TreeKind::Query, text),
            false => inner.analyze_view_text(text),
        };
        self.depth = inner.depth;
        query
    }

    #[inline(never)]
    fn analyze_view_text(&mut self, text: &str) -> PgResult<Box<Query>> {
        // Positions in the view's text are meaningless in the client's statement.
        self.analyze_without_rewrite(&redoubt_sql::parse_stored_query(text)?)
            .map(Box::new)
            .map_err(without_position)
    }
}

/// Makes a view's query run with the privileges of the view's owner, unless the view has `security_invoker`.
pub(crate) fn set_check_as_owner(view: &Relation, query: &mut Query) {
    if !is_security_invoker(view) {
        return set_check_as_user(view.owner, query);
    }
    visit::for_each_query(query, 0, &mut |query, _| {
        query
            .rtable
            .iter_mut()
            .for_each(|entry| entry.is_in_security_invoker_view |= entry.check_as_user == 0);
    });
}

/// Makes a query use `role`'s privileges for every relation that it reads, except for the relations that it reads
/// through views.
pub(crate) fn set_check_as_user(role: Oid, query: &mut Query) {
    visit::for_each_query(query, 0, &mut |query, _| {
        for entry in &mut query.rtable {
            if entry.perms_relid != 0 && entry.check_as_user == 0 && !entry.is_in_security_invoker_view {
                entry.check_as_user = role;
            }
        }
    });
}

/// Removes the position from an error. Used when the position refers to a text other than the client's statement.
pub fn without_position(error: PgError) -> PgError {
    let fields = error.fields().clone();
    let mut plain = PgError::report(fields.severity, fields.code, fields.message);
    if let Some(detail) = fields.detail {
        plain = plain.detail(detail);
    }
    if let Some(hint) = fields.hint {
        plain = plain.hint(hint);
    }
    plain
}

/// Builds a query that returns NULL for each of the view's columns. This query stands in for the view where the view
/// refers to itself.
#[inline(never)]
fn all_null_stand_in_query(view: &Relation) -> Box<Query> {
    let nulls = view.desc.attrs.iter().map(|column| TargetEntry {
        expr: Expr::Const {
            value: redoubt_functions::Datum::Null,
            ty: crate::statements::assign::column_type(column),
        },
        name: column.name.clone(),
        junk: false,
        target_attno: 0,
        origin: (0, 0),
    });
    Box::new(Query { target_list: nulls.collect(), ..Query::default() })
}
