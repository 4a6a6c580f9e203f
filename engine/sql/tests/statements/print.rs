//! A compact printer of raw trees, with every operator in parentheses.

use redoubt_sql::tree::*;

fn format_list<T>(items: &[T], print: impl Fn(&T) -> String) -> String {
    items.iter().map(print).collect::<Vec<_>>().join(" ")
}

pub fn format_target(target: &Target) -> String {
    match &target.alias {
        Some(alias) => format!("{} AS {}", format_expr(&target.expr), alias.as_str()),
        None => format_expr(&target.expr),
    }
}

pub fn format_type_name(t: &TypeName) -> String {
    let mut text = t.name.to_dotted_string().replace("pg_catalog.", "");
    if t.setof {
        text = format!("setof {text}");
    }
    if !t.typmods.is_empty() {
        text += &format!("({})", format_list(&t.typmods, format_expr));
    }
    if let Some(typmod) = t.interval_typmod {
        text += &format!("<{typmod:#x}>");
    }
    for bound in &t.array_bounds {
        text += &bound.map_or("[]".into(), |b| format!("[{b}]"));
    }
    text
}

fn format_op(name: &OpName) -> String {
    let mut text: String = name.schema.iter().map(|s| format!("{}.", s.as_str())).collect();
    text += &name.symbol;
    text
}

fn negation_prefix(negated: bool) -> &'static str {
    if negated { "not-" } else { "" }
}

pub fn format_sort_key(by: &SortBy) -> String {
    let direction = match &by.direction {
        SortDirection::Default => String::new(),
        SortDirection::Asc => " asc".into(),
        SortDirection::Desc => " desc".into(),
        SortDirection::Using(name) => format!(" using {}", format_op(name)),
    };
    let nulls = by.nulls_first.map_or("", |first| if first { " nulls-first" } else { " nulls-last" });
    format!("{}{direction}{nulls}", format_expr(&by.expr))
}

fn format_indirection(steps: &[Indirection]) -> String {
    steps
        .iter()
        .map(|step| match step {
            Indirection::Field(name) => format!(".{}", name.as_str()),
            Indirection::Star => ".*".into(),
            Indirection::Index(i) => format!("[{}]", format_expr(i)),
            Indirection::Slice(low, high) => format!(
                "[{}:{}]",
                low.as_ref().map_or(String::new(), format_expr),
                high.as_ref().map_or(String::new(), format_expr)
            ),
        })
        .collect()
}

fn format_call(c: &FuncCall) -> String {
    let mut parts = Vec::new();
    if c.star {
        parts.push("*".to_string());
    }
    if c.distinct {
        parts.push("distinct".into());
    }
    for (i, arg) in c.args.iter().enumerate() {
        let variadic = if c.variadic && i + 1 == c.args.len() { "variadic " } else { "" };
        let name = arg.name.as_ref().map_or(String::new(), |n| format!("{}=>", n.as_str()));
        parts.push(format!("{variadic}{name}{}", format_expr(&arg.value)));
    }
    if !c.order_by.is_empty() {
        let word = if c.within_group { "within-group" } else { "order" };
        parts.push(format!("{word}({})", format_list(&c.order_by, format_sort_key)));
    }
    if let Some(filter) = &c.filter {
        parts.push(format!("filter({})", format_expr(filter)));
    }
    if let Some(over) = &c.over {
        parts.push(format!("over({})", format_window(over)));
    }
    let special = if c.sql_syntax { "!" } else { "" };
    format!("{}{special}({})", c.name.to_dotted_string().replace("pg_catalog.", ""), parts.join(" "))
}

pub fn format_window(w: &WindowSpec) -> String {
    let mut parts = Vec::new();
    parts.extend(w.name.iter().map(|n| n.as_str().to_string()));
    parts.extend(w.refname.iter().map(|n| format!("from {}", n.as_str())));
    if !w.partition_by.is_empty() {
        parts.push(format!("partition {}", format_list(&w.partition_by, format_expr)));
    }
    if !w.order_by.is_empty() {
        parts.push(format!("order {}", format_list(&w.order_by, format_sort_key)));
    }
    if let Some(frame) = &w.frame {
        let bound = |b: &FrameBound| match b {
            FrameBound::UnboundedPreceding => "-inf".into(),
            FrameBound::Preceding(e) => format!("-{}", format_expr(e)),
            FrameBound::CurrentRow => "0".into(),
            FrameBound::Following(e) => format!("+{}", format_expr(e)),
            FrameBound::UnboundedFollowing => "+inf".to_string(),
        };
        let end = frame.end.as_ref().map_or(String::new(), |end| format!("..{}", bound(end)));
        parts.push(format!("{:?} {}{end} {:?}", frame.mode, bound(&frame.start), frame.exclude));
    }
    parts.join(" ")
}

pub fn format_expr(e: &Expr) -> String {
    match e {
        Expr::Column(c) => {
            let star = if c.star { if c.parts.is_empty() { "*" } else { ".*" } } else { "" };
            c.parts.iter().map(Ident::as_str).collect::<Vec<_>>().join(".") + star
        }
        Expr::Param { number, .. } => format!("${number}"),
        Expr::Literal { value, .. } => match value {
            Literal::Integer(i) => i.to_string(),
            Literal::Number(n) => n.to_string(),
            Literal::String(s) => format!("{s:?}"),
            Literal::BitString(s) => format!("bits {s}"),
            Literal::Boolean(b) => b.to_string(),
            Literal::Null => "null".into(),
        },
        Expr::Op(o) => match &o.left {
            Some(left) => format!("({} {} {})", format_expr(left), format_op(&o.name), format_expr(&o.right)),
            None => format!("({} {})", format_op(&o.name), format_expr(&o.right)),
        },
        Expr::ScalarArrayOp(o) => {
            let word = if o.any { "any" } else { "all" };
            format!("({} {} {word} {})", format_expr(&o.left), format_op(&o.name), format_expr(&o.right))
        }
        Expr::And { args, .. } => format!("(and {})", format_list(args, format_expr)),
        Expr::Or { args, .. } => format!("(or {})", format_list(args, format_expr)),
        Expr::Not { arg, .. } => format!("(not {})", format_expr(arg)),
        Expr::Distinct { left, right, negated, .. } => {
            format!("({} {}distinct {})", format_expr(left), negation_prefix(*negated), format_expr(right))
        }
        Expr::NullIf { left, right, .. } => format!("nullif({} {})", format_expr(left), format_expr(right)),
        Expr::In { arg, list: items, negated, .. } => {
            format!(
                "({} {}in {})",
                format_expr(arg),
                negation_prefix(*negated),
                format_list(items, format_expr)
            )
        }
        Expr::Like(l) => {
            let escape = l.escape.as_ref().map_or(String::new(), |e| format!(" escape {}", format_expr(e)));
            let kind = format!("{:?}", l.kind).to_lowercase();
            format!(
                "({} {}{kind} {}{escape})",
                format_expr(&l.arg),
                negation_prefix(l.negated),
                format_expr(&l.pattern)
            )
        }
        Expr::Between(b) => {
            let symmetric = if b.symmetric { " symmetric" } else { "" };
            let bounds = format!("{} {}", format_expr(&b.low), format_expr(&b.high));
            format!("({} {}between{symmetric} {bounds})", format_expr(&b.arg), negation_prefix(b.negated))
        }
        Expr::IsNull { arg, negated, .. } => {
            format!("({} is-{}null)", format_expr(arg), negation_prefix(*negated))
        }
        Expr::BooleanTest { arg, value, negated, .. } => {
            let value = value.map_or("unknown".to_string(), |v| v.to_string());
            format!("({} is-{}{value})", format_expr(arg), negation_prefix(*negated))
        }
        Expr::SubLink(link) => {
            let inner = format_query(&link.query);
            match &link.kind {
                SubLinkKind::Exists => format!("exists{{{inner}}}"),
                SubLinkKind::Any { test, op: name, .. } => {
                    format!("({} {} any {{{inner}}})", format_expr(test), format_op(name))
                }
                SubLinkKind::All { test, op: name } => {
                    format!("({} {} all {{{inner}}})", format_expr(test), format_op(name))
                }
                SubLinkKind::Scalar => format!("{{{inner}}}"),
                SubLinkKind::Array => format!("array{{{inner}}}"),
            }
        }
        Expr::Call(c) => format_call(c),
        Expr::Cast { arg, type_name: t, .. } => format!("{}::{}", format_expr(arg), format_type_name(t)),
        Expr::Collate { arg, collation, .. } => {
            format!("({} collate {})", format_expr(arg), collation.to_dotted_string())
        }
        Expr::Case(c) => {
            let arg = c.arg.as_ref().map_or(String::new(), |a| format!("{} ", format_expr(a)));
            let whens = format_list(&c.whens, |w| {
                format!("{}->{}", format_expr(&w.condition), format_expr(&w.result))
            });
            let otherwise =
                c.otherwise.as_ref().map_or(String::new(), |o| format!(" else {}", format_expr(o)));
            format!("case({arg}{whens}{otherwise})")
        }
        Expr::Coalesce { args, .. } => format!("coalesce({})", format_list(args, format_expr)),
        Expr::MinMax { greatest, args, .. } => {
            format!("{}({})", if *greatest { "greatest" } else { "least" }, format_list(args, format_expr))
        }
        Expr::Row { fields, explicit, .. } => {
            format!("{}({})", if *explicit { "row" } else { "tuple" }, format_list(fields, format_expr))
        }
        Expr::Array { elements, .. } => format!("[{}]", format_list(elements, format_expr)),
        Expr::Indirection { arg, path: steps } => {
            format!("({}){}", format_expr(arg), format_indirection(steps))
        }
        Expr::SqlValue { function, precision, .. } => {
            format!("{function:?}{}", precision.map_or(String::new(), |p| format!("({p})")))
        }
        Expr::Json(json) => format!("{:?}", json.kind),
        Expr::Grouping { args, .. } => format!("grouping({})", format_list(args, format_expr)),
        Expr::Default { .. } => "default".into(),
        Expr::Stored(stored) => stored.text.to_string(),
        Expr::CurrentOf { cursor, .. } => format!("current of {}", cursor.as_str()),
    }
}

fn format_alias(alias: &Option<Alias>) -> String {
    match alias {
        None => String::new(),
        Some(a) if a.columns.is_empty() => format!(" as {}", a.name.as_str()),
        Some(a) => format!(" as {}({})", a.name.as_str(), format_list(&a.columns, |c| c.as_str().into())),
    }
}

fn format_column_definitions(columns: &[ColumnDefinition]) -> String {
    format_list(columns, |c| format!("{}:{}", c.name.as_str(), format_type_name(&c.type_name)))
}

pub fn format_table_ref(t: &TableRef) -> String {
    match t {
        TableRef::Relation { relation, sample } => {
            let only = if relation.inherit { "" } else { "only " };
            let sample = sample.as_ref().map_or(String::new(), |s| {
                let repeat =
                    s.repeatable.as_ref().map_or(String::new(), |r| format!(" repeat {}", format_expr(r)));
                format!(
                    " sample {}({}){repeat}",
                    s.method.to_dotted_string(),
                    format_list(&s.args, format_expr)
                )
            });
            format!("{only}{}{}{sample}", relation.name.to_dotted_string(), format_alias(&relation.alias))
        }
        TableRef::Past(past) => {
            let table = TableRef::Relation { relation: past.relation.clone(), sample: None };
            format!("{} as of {}", format_table_ref(&table), format_expr(&past.moment))
        }
        TableRef::Subquery { lateral, query: q, alias: a, .. } => {
            format!("{}{{{}}}{}", if *lateral { "lateral " } else { "" }, format_query(q), format_alias(a))
        }
        TableRef::Function(f) => {
            let calls = format_list(&f.calls, |(e, columns)| match columns.is_empty() {
                true => format_expr(e),
                false => format!("{}({})", format_expr(e), format_column_definitions(columns)),
            });
            let lateral = if f.lateral { "lateral " } else { "" };
            let ordinality = if f.ordinality { " ordinality" } else { "" };
            let rows = if f.rows_from { "rows-from " } else { "" };
            let columns = match f.columns.is_empty() {
                true => String::new(),
                false => format!(" ({})", format_column_definitions(&f.columns)),
            };
            format!("{lateral}{rows}{calls}{ordinality}{}{columns}", format_alias(&f.alias))
        }
        TableRef::Join(j) => {
            let natural = if j.natural { "natural-" } else { "" };
            let mut condition = j.on.as_ref().map_or(String::new(), |on| format!(" on {}", format_expr(on)));
            if !j.using.is_empty() {
                condition = format!(" using({})", format_list(&j.using, |c| c.as_str().into()));
            }
            condition += &j.using_alias.as_ref().map_or(String::new(), |a| format!(" as {}", a.as_str()));
            let kind = format!("{natural}{:?}", j.kind).to_lowercase();
            format!(
                "({} {kind} {}{condition}){}",
                format_table_ref(&j.left),
                format_table_ref(&j.right),
                format_alias(&j.alias)
            )
        }
    }
}

fn format_group_by(g: &GroupBy) -> String {
    match g {
        GroupBy::Expr(e) => format_expr(e),
        GroupBy::Empty { .. } => "()".into(),
        GroupBy::Rollup { items, .. } => format!("rollup({})", format_list(items, format_expr)),
        GroupBy::Cube { items, .. } => format!("cube({})", format_list(items, format_expr)),
        GroupBy::Sets { items, .. } => format!("sets({})", format_list(items, format_group_by)),
    }
}

fn format_with(w: &With) -> String {
    let recursive = if w.recursive { "recursive " } else { "" };
    let ctes = format_list(&w.ctes, |c| {
        let columns = match c.columns.is_empty() {
            true => String::new(),
            false => format!("({})", format_list(&c.columns, |n| n.as_str().into())),
        };
        let materialized = c.materialized.map_or("", |m| if m { " materialized" } else { " inlined" });
        let search = if c.search.is_some() { " search" } else { "" };
        let cycle = if c.cycle.is_some() { " cycle" } else { "" };
        format!("{}{columns}{materialized} {{{}}}{search}{cycle}", c.name.as_str(), format_dml(&c.query))
    });
    format!("with {recursive}{ctes} ")
}

pub fn format_query(q: &Query) -> String {
    let mut text = q.with.as_ref().map_or(String::new(), format_with);
    text += &match &q.body {
        QueryBody::Select(s) => format_select(s),
        QueryBody::Values { rows, .. } => {
            format!("values {}", format_list(rows, |row| format!("({})", format_list(row, format_expr))))
        }
        QueryBody::SetOp(s) => {
            let op = format!("{}{}", s.op.as_str().to_lowercase(), if s.all { "-all" } else { "" });
            format!("{{{}}} {op} {{{}}}", format_query(&s.left), format_query(&s.right))
        }
    };
    if !q.order_by.is_empty() {
        text += &format!(" order[{}]", format_list(&q.order_by, format_sort_key));
    }
    if let Some(count) = &q.limit.count {
        text += &format!(" limit {}{}", format_expr(count), if q.limit.with_ties { " ties" } else { "" });
    }
    if let Some(offset) = &q.limit.offset {
        text += &format!(" offset {}", format_expr(offset));
    }
    for lock in &q.locking {
        text += &format!(" {}", lock.strength.as_str().to_lowercase());
        if !lock.locked_relations.is_empty() {
            text += &format!(" of {}", format_list(&lock.locked_relations, ObjectName::to_dotted_string));
        }
        if lock.wait != LockWait::Block {
            text += &format!(" {:?}", lock.wait).to_lowercase();
        }
    }
    text
}

fn format_select(s: &Select) -> String {
    let mut text = "select".to_string();
    match &s.distinct {
        None => {}
        Some(Distinct::All) => text += " distinct",
        Some(Distinct::On(keys)) => text += &format!(" distinct-on({})", format_list(keys, format_expr)),
    }
    text += &format!(" [{}]", format_list(&s.targets, format_target));
    if !s.from.is_empty() {
        text += &format!(" from {}", format_list(&s.from, format_table_ref));
    }
    if let Some(e) = &s.where_clause {
        text += &format!(" where {}", format_expr(e));
    }
    if !s.group_by.is_empty() {
        let distinct = if s.group_distinct { "distinct " } else { "" };
        text += &format!(" group[{distinct}{}]", format_list(&s.group_by, format_group_by));
    }
    if let Some(e) = &s.having {
        text += &format!(" having {}", format_expr(e));
    }
    if !s.windows.is_empty() {
        text += &format!(" window[{}]", format_list(&s.windows, format_window));
    }
    text
}

fn format_assign_target(a: &AssignTarget) -> String {
    format!("{}{}", a.column.as_str(), format_indirection(&a.path))
}

fn format_assignment(a: &Assignment) -> String {
    match a {
        Assignment::Single { target, value } => {
            format!("{}={}", format_assign_target(target), format_expr(value))
        }
        Assignment::Multiple { targets, source } => {
            format!("({})={}", format_list(targets, format_assign_target), format_expr(source))
        }
    }
}

fn format_trailing_clauses(from: &[TableRef], filter: &Option<Expr>, returning: &Returning) -> String {
    let mut text = String::new();
    if !from.is_empty() {
        text += &format!(" from {}", format_list(from, format_table_ref));
    }
    if let Some(e) = filter {
        text += &format!(" where {}", format_expr(e));
    }
    if !returning.targets.is_empty() {
        text += &format!(" returning [{}]", format_list(&returning.targets, format_target));
    }
    text
}

fn format_relation(r: &RelationName) -> String {
    format_table_ref(&TableRef::Relation { relation: r.clone(), sample: None })
}

fn format_on_conflict(c: &OnConflict) -> String {
    let target = match &c.target {
        None => String::new(),
        Some(ConflictTarget::Constraint { name, .. }) => format!(" constraint {}", name.as_str()),
        Some(ConflictTarget::Columns { elements, where_clause, .. }) => {
            let filter =
                where_clause.as_ref().map_or(String::new(), |e| format!(" where {}", format_expr(e)));
            format!(" ({}){filter}", format_list(elements, |e| format_expr(&e.expr)))
        }
    };
    match &c.update {
        None => format!(" conflict{target} nothing"),
        Some(update) => {
            let filter =
                update.where_clause.as_ref().map_or(String::new(), |e| format!(" where {}", format_expr(e)));
            format!(" conflict{target} set [{}]{filter}", format_list(&update.set, format_assignment))
        }
    }
}

pub fn format_dml(statement: &DmlStatement) -> String {
    match statement {
        DmlStatement::Select(q) => format_query(q),
        DmlStatement::Insert(i) => {
            let with = i.with.as_ref().map_or(String::new(), format_with);
            let columns = match i.columns.is_empty() {
                true => String::new(),
                false => format!(" ({})", format_list(&i.columns, format_assign_target)),
            };
            let overriding = i.overriding_system.map_or("", |s| if s { " system" } else { " user" });
            let source = i.source.as_ref().map_or("default".into(), format_query);
            let conflict = i.on_conflict.as_ref().map_or(String::new(), format_on_conflict);
            let returning = format_trailing_clauses(&[], &None, &i.returning);
            format!(
                "{with}insert {}{columns}{overriding} {source}{conflict}{returning}",
                format_relation(&i.relation)
            )
        }
        DmlStatement::Update(u) => {
            let with = u.with.as_ref().map_or(String::new(), format_with);
            let set = format_list(&u.set, format_assignment);
            let tail = format_trailing_clauses(&u.from, &u.where_clause, &u.returning);
            format!("{with}update {} set [{set}]{tail}", format_relation(&u.relation))
        }
        DmlStatement::Delete(d) => {
            let with = d.with.as_ref().map_or(String::new(), format_with);
            format!(
                "{with}delete {}{}",
                format_relation(&d.relation),
                format_trailing_clauses(&d.using, &d.where_clause, &d.returning)
            )
        }
        DmlStatement::Stored(text) => text.to_string(),
        DmlStatement::Merge(m) => {
            let with = m.with.as_ref().map_or(String::new(), format_with);
            format!("{with}merge {} {:?}", format_relation(&m.relation), m.whens)
        }
    }
}
