//! Trees that were analyzed before something was renamed, made to be printed under the new names.
//!
//! A tree refers to columns by number; the names in it are those that the printer shows. An alias that the user has
//! chosen stays. A name that was the relation's or the column's own becomes the new one, except where it joins two
//! columns (`USING`, `NATURAL`): there PostgreSQL keeps the old name alive by a list of column aliases, and so do we.
//!
//! `t_1` stands in texts for the second `t`, whose user gave it no alias: it is taken for the relation's own name too,
//! and numbered again when it is printed.

use crate::assign::column_type;
use crate::deparse::joins::join_columns;
use crate::query::Expr;
use crate::query::{FromItem, Query, RteKind};
use crate::visit;
use redoubt_catalog::Relation;
use redoubt_functions::Attribute;
use std::sync::Arc;

/// Changes the names of one relation and its columns throughout a query: from those of `before` to those of `after`.
pub fn rename_in_query(query: &mut Query, before: &Relation, after: &Relation) {
    visit::each_query(query, 0, &mut |query, _| {
        let mut joined = Vec::new();
        query.jointree.items.iter().for_each(|item| names_joined(item, &mut joined));
        let changes_it = query.result_relation.is_some_and(|rt| query.rtable[rt].perms_relid == before.oid);
        let mut joins = Vec::new();
        query.jointree.items.iter().for_each(|item| note_joins(item, query, &mut joins));
        let mut moved = Vec::new();
        for (rt, entry) in query.rtable.iter_mut().enumerate() {
            match &mut entry.kind {
                RteKind::Relation { relid, desc, .. } if *relid == before.oid => *desc = after.desc.clone(),
                RteKind::Subquery(_) if entry.perms_relid == before.oid => {}
                RteKind::Excluded if changes_it => {}
                RteKind::Function { functions, .. } => {
                    let mut first = 0;
                    for function in functions {
                        let places = first..first + function.columns.len();
                        if function.call.ty().type_oid == before.class.reltype {
                            let names = followed(&entry.column_names, first, [before, after], &joined);
                            function.columns = after.desc.attrs.iter().map(column_type).collect();
                            entry.column_names.splice(places.clone(), names);
                            entry.columns.splice(places.clone(), function.columns.iter().copied());
                            moved.push((rt, places.end as i16));
                        }
                        first += function.columns.len();
                    }
                    continue;
                }
                _ => continue,
            }
            if before.name != after.name && is_own_name(&entry.alias, &before.name) {
                entry.alias = after.name.clone();
            }
            entry.column_names = followed(&entry.column_names, 0, [before, after], &joined);
            entry.columns = after.desc.attrs.iter().map(column_type).collect();
        }
        // The columns of later functions, and the ordinality, make room for a new one.
        for (rt, last) in moved {
            let shift = |(of, attno): (usize, i16)| {
                attno
                    + if of == rt && attno > last { (after.desc.len() - before.desc.len()) as i16 } else { 0 }
            };
            visit::rewrite_query(query, 0, &mut |node, depth| {
                if let Expr::Var(var) = node
                    && var.levels_up == depth
                {
                    var.attno = shift((var.rt, var.attno));
                }
                true
            });
            joins.iter_mut().flat_map(|(_, names)| names).for_each(|(source, _)| source.1 = shift(*source));
        }
        joins.iter().for_each(|(join, names)| name_join(query, join, names, &joined));
    });
}

/// Whether an alias is the relation's name, or that with the number that made it unique.
fn is_own_name(alias: &str, name: &str) -> bool {
    let Some(rest) = alias.strip_prefix(name) else { return false };
    let digits = rest.strip_prefix('_').unwrap_or_default();
    rest.is_empty() || !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// The columns that joins merge by name.
pub(crate) fn names_joined(item: &FromItem, found: &mut Vec<Arc<str>>) {
    if let FromItem::Join { left, right, using, .. } = item {
        found.extend(using.iter().cloned());
        names_joined(left, found);
        names_joined(right, found);
    }
}

/// Whether a query's text relies on which columns its relations have: it lists them, or joins them by name.
pub fn relies_on_layout(query: &mut Query) -> bool {
    let mut found = false;
    visit::each_query(query, 0, &mut |query, _| {
        let mut joined = Vec::new();
        query.jointree.items.iter().for_each(|item| names_joined(item, &mut joined));
        found |= !joined.is_empty()
            || query.rtable.iter().any(|entry| match &entry.kind {
                RteKind::Relation { desc, .. } => desc
                    .attrs
                    .iter()
                    .zip(&entry.column_names)
                    .any(|(own, name)| !own.dropped && own.name != *name),
                RteKind::Join => &*entry.alias != UNNAMED,
                RteKind::Function { .. } => true,
                _ => entry.perms_relid != 0,
            });
    });
    found
}

const UNNAMED: &str = "unnamed_join";

/// What the columns of a join are called, by the entry and column that each comes from.
type JoinNames = Vec<((usize, i16), Arc<str>)>;

/// The names for a relation's columns, which stand in `all` from `first` on, after it has changed.
fn followed(
    all: &[Arc<str>],
    first: usize,
    [before, after]: [&Relation; 2],
    joined: &[Arc<str>],
) -> Vec<Arc<str>> {
    let name = |(at, new): (usize, &Attribute)| match before.desc.attrs.get(at).zip(all.get(first + at)) {
        _ if new.dropped => "".into(),
        Some((old, name)) if old.name == new.name || *name != old.name || joined.contains(name) => {
            name.clone()
        }
        _ => unused(&new.name, |name| all.contains(name) || joined.contains(name)),
    };
    after.desc.attrs.iter().enumerate().map(name).collect()
}

fn unused(name: &Arc<str>, is_taken: impl Fn(&Arc<str>) -> bool) -> Arc<str> {
    // The number must survive the cut to 63 bytes.
    let stem: String = name.char_indices().take_while(|(at, _)| *at < 54).map(|(_, letter)| letter).collect();
    let numbered = (1..).map(|number| Arc::from(format!("{stem}_{number}")));
    std::iter::once(name.clone()).chain(numbered).find(|name| !is_taken(name)).expect("numbers do not end")
}

/// Lists the joins, inner ones first.
fn note_joins(item: &FromItem, query: &Query, joins: &mut Vec<(FromItem, JoinNames)>) {
    let FromItem::Join { left, right, rt, .. } = item else { return };
    note_joins(left, query, joins);
    note_joins(right, query, joins);
    let sources = join_columns(item, query).into_iter().map(|(_, value)| source(&value));
    joins.push((item.clone(), sources.zip(query.rtable[*rt].column_names.iter().cloned()).collect()));
}

fn source(column: &Expr) -> (usize, i16) {
    match column {
        Expr::Var(var) => (var.rt, var.attno),
        Expr::Coalesce { args, .. } => source(&args[0]),
        _ => unreachable!("a join has its sides' columns, some merged"),
    }
}

/// Under an alias a join's columns keep their names, and a new one takes none of them.
fn name_join(query: &mut Query, join: &FromItem, old: &JoinNames, joined: &[Arc<str>]) {
    let FromItem::Join { rt, .. } = join else { return };
    let names = join_columns(join, query).into_iter().map(|(own, value)| {
        match old.iter().find(|(from, _)| *from == source(&value)) {
            _ if &*query.rtable[*rt].alias == UNNAMED => own,
            Some((_, name)) => name.clone(),
            None => unused(&own, |name| joined.contains(name) || old.iter().any(|(_, other)| other == name)),
        }
    });
    query.rtable[*rt].column_names = names.collect();
}
