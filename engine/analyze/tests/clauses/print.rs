//! A compact printer for query trees.

use redoubt_analyze::query::*;
use std::fmt::Write;

/// Formats a query tree with one clause per line.
pub fn format_query(query: &Query) -> String {
    let mut out = String::new();
    write_query(&mut out, query, 0);
    out
}

fn write_line(out: &mut String, depth: usize, text: &str) {
    writeln!(out, "{:1$}{text}", "", depth * 2).unwrap();
}

fn write_query(out: &mut String, query: &Query, depth: usize) {
    write_line(out, depth, &format!("{:?}", query.command));
    for cte in &query.ctes {
        let marks = if cte.recursive { " recursive" } else { "" };
        write_line(out, depth, &format!("with {}{marks} x{}", cte.name, cte.references));
        write_query(out, &cte.query, depth + 1);
    }
    for (index, entry) in query.rtable.iter().enumerate() {
        write_entry(out, index, entry, depth);
    }
    if !query.jointree.items.is_empty() {
        let items: Vec<String> = query.jointree.items.iter().map(format_from_item).collect();
        write_line(out, depth, &format!("from {}", items.join(", ")));
    }
    if let Some(quals) = &query.jointree.quals {
        write_line(out, depth, &format!("where {}", format_expr(quals)));
    }
    for entry in &query.target_list {
        write_line(out, depth, &format_target(entry));
    }
    write_clauses(out, query, depth);
}

fn format_target(entry: &TargetEntry) -> String {
    let junk = if entry.junk { " junk" } else { "" };
    let assigned =
        if entry.target_attno != 0 { format!(" -> {}", entry.target_attno) } else { String::new() };
    format!("target {} = {}{assigned}{junk}", entry.name, format_expr(&entry.expr))
}

fn write_clauses(out: &mut String, query: &Query, depth: usize) {
    if !query.group_by.is_empty() {
        write_line(out, depth, &format!("group by {}", format_sort_keys(&query.group_by)));
    }
    if let Some(sets) = &query.grouping_sets {
        write_line(out, depth, &format!("sets {sets:?}"));
    }
    if let Some(having) = &query.having {
        write_line(out, depth, &format!("having {}", format_expr(having)));
    }
    for window in &query.windows {
        let (partition, order) = (format_sort_keys(&window.partition_by), format_sort_keys(&window.order_by));
        write_line(
            out,
            depth,
            &format!("window partition [{partition}] order [{order}] {:?}", window.frame.mode),
        );
    }
    match &query.distinct {
        Some(Distinct::All(all)) => write_line(out, depth, &format!("distinct {}", format_sort_keys(all))),
        Some(Distinct::On(on)) => write_line(out, depth, &format!("distinct on {}", format_sort_keys(on))),
        None => {}
    }
    if !query.sort.is_empty() {
        write_line(out, depth, &format!("sort {}", format_sort_keys(&query.sort)));
    }
    if let Some(offset) = &query.limit_offset {
        write_line(out, depth, &format!("offset {}", format_expr(offset)));
    }
    if let Some(count) = &query.limit_count {
        write_line(out, depth, &format!("limit {}", format_expr(count)));
    }
    for mark in &query.row_marks {
        write_line(out, depth, &format!("lock {} {:?} {:?}", mark.rt, mark.strength, mark.wait));
    }
    if let Some(conflict) = &query.on_conflict {
        let arbiters = conflict.arbiter_indexes.len();
        write_line(out, depth, &format!("on conflict of {arbiters} update {}", conflict.do_update));
        conflict.set.iter().for_each(|entry| write_line(out, depth + 1, &format_target(entry)));
        if let Some(condition) = &conflict.where_clause {
            write_line(out, depth + 1, &format!("where {}", format_expr(condition)));
        }
    }
    if let Some(tree) = &query.set_operation {
        write_line(out, depth, &format_set_operation(tree));
    }
    for entry in &query.returning {
        write_line(out, depth, &format!("returning {}", format_target(entry)));
    }
}

fn format_set_operation(tree: &SetOperation) -> String {
    match tree {
        SetOperation::Leaf(rt) => rt.to_string(),
        SetOperation::Node { op, all, left, right, keys: k, .. } => {
            let all = if *all { " all" } else { "" };
            format!(
                "({} {op:?}{all} {} by [{}])",
                format_set_operation(left),
                format_set_operation(right),
                format_sort_keys(k)
            )
        }
    }
}

fn write_entry(out: &mut String, index: usize, entry: &RangeTblEntry, depth: usize) {
    let mut text = format!("{index}: {}", entry.alias);
    if entry.perms_relid != 0 {
        write!(text, " perms {}", entry.required_perms.0).unwrap();
    }
    if !entry.selected_columns.is_empty() {
        write!(text, " reads {:?}", entry.selected_columns).unwrap();
    }
    let updated = entry.also_updated.iter().filter(|attno| !entry.modified_columns.contains(attno));
    let written: Vec<_> = entry.modified_columns.iter().chain(updated).collect();
    if !written.is_empty() {
        write!(text, " writes {written:?}").unwrap();
    }
    if entry.lateral {
        text.push_str(" lateral");
    }
    match &entry.kind {
        RteKind::Relation { .. } | RteKind::Past(_) => write_line(out, depth, &text),
        RteKind::Subquery(inner) => {
            write_line(out, depth, &text);
            write_query(out, inner, depth + 1);
        }
        RteKind::Join => write_line(out, depth, &format!("{text} join")),
        RteKind::Function { functions, with_ordinality } => {
            let calls: Vec<String> = functions.iter().map(|function| format_expr(&function.call)).collect();
            let ordinality = if *with_ordinality { " with ordinality" } else { "" };
            write_line(out, depth, &format!("{text} function {}{ordinality}", calls.join(", ")));
        }
        RteKind::Values(rows) => {
            write_line(out, depth, &format!("{text} values"));
            rows.iter().for_each(|row| write_line(out, depth + 1, &format_expr_list(row)));
        }
        RteKind::Cte { levels_up, index, self_reference, .. } => {
            let own = if *self_reference { " itself" } else { "" };
            write_line(out, depth, &format!("{text} cte {index} up {levels_up}{own}"));
        }
        RteKind::Returned(row) => write_line(out, depth, &format!("{text} {row:?}")),
        RteKind::Excluded => write_line(out, depth, &format!("{text} excluded")),
    }
}

fn format_from_item(item: &FromItem) -> String {
    match item {
        FromItem::Rte(rt) => rt.to_string(),
        FromItem::Join { kind, left, right, quals, rt, .. } => {
            let on = quals.as_ref().map_or(String::new(), |quals| format!(" on {}", format_expr(quals)));
            format!("({} {kind:?} {}{on} as {rt})", format_from_item(left), format_from_item(right))
        }
    }
}

fn format_sort_keys(keys: &[SortGroup]) -> String {
    let shown = |key: &SortGroup| {
        let direction = if key.descending { " desc" } else { "" };
        let nulls = if key.nulls_first != key.descending { " nulls-other" } else { "" };
        format!("{}{direction}{nulls}", key.target)
    };
    keys.iter().map(shown).collect::<Vec<_>>().join(", ")
}

fn format_expr_list(exprs: &[Expr]) -> String {
    exprs.iter().map(format_expr).collect::<Vec<_>>().join(", ")
}

/// Prints an expression in SQL-like form.
pub fn format_expr(e: &Expr) -> String {
    match e {
        Expr::Const { value, ty } => match value {
            redoubt_functions::Datum::Null => format!("null:{}", ty.type_oid),
            redoubt_functions::Datum::Text(text) => format!("'{text}':{}", ty.type_oid),
            other => format!("{other:?}"),
        },
        Expr::Var(v) if v.levels_up > 0 => format!("^{}.{}.{}", v.levels_up, v.rt, v.attno),
        Expr::Var(v) => format!("{}.{}", v.rt, v.attno),
        Expr::Param { number, .. } => format!("${number}"),
        Expr::Call(call) => format!("{}({})", call.name, format_expr_list(&call.args)),
        Expr::Relabel { arg, ty, .. } => format!("{}::{}", format_expr(arg), ty.type_oid),
        Expr::CoerceViaIo { arg, ty, .. } => format!("{}::io {}", format_expr(arg), ty.type_oid),
        Expr::And(args) => format!("and({})", format_expr_list(args)),
        Expr::Or(args) => format!("or({})", format_expr_list(args)),
        Expr::Not(arg) => format!("not({})", format_expr(arg)),
        Expr::Coalesce { args, .. } => format!("coalesce({})", format_expr_list(args)),
        Expr::Row { fields, .. } => format!("row({})", format_expr_list(fields)),
        Expr::Aggregate(a) => {
            let up = if a.levels_up > 0 { format!("^{}", a.levels_up) } else { String::new() };
            let args = if a.star { "*".to_owned() } else { format_expr_list(&a.args) };
            format!("agg{up} {}({args})", a.name)
        }
        Expr::WindowFunc(w) => format!("{}({}) over {}", w.name, format_expr_list(&w.args), w.window),
        Expr::Grouping { keys, .. } => format!("grouping{keys:?}"),
        Expr::SubLink(link) => {
            let inner = format_query(&link.query).replace('\n', "; ");
            format!("{:?}[{inner}]", link.kind)
        }
        Expr::Placeholder { .. } => unreachable!("only the planner makes it"),
        Expr::SetToDefault(_) => "default".into(),
        Expr::FieldSelect { arg, field, .. } => format!("({}).{field}", format_expr(arg)),
        other => format!("{other:?}"),
    }
}
