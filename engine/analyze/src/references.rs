//! Collects the dependencies of stored expressions and queries, for `pg_depend` (PostgreSQL's
//! `recordDependencyOnSingleRelExpr` and `recordDependencyOnExpr`).

use crate::query::{AssignedPart, CallForm, Distinct, Expr, Query, RteKind};
use crate::visit;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_functions::{Datum, Oid, types};
use redoubt_version::is_built_in;

/// The columns and objects that an expression over one table refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// Attribute numbers of the table's columns, ascending, each once; 0 stands for its whole row.
    pub columns: Vec<i16>,
    /// The functions, operators, types and collations referred to.
    pub objects: Vec<ObjectAddress>,
}

impl References {
    /// Merges in the references of another expression.
    pub fn merge_from(&mut self, other: References) {
        self.columns.extend(other.columns);
        self.objects.extend(other.objects);
        self.sort_and_dedup();
    }

    fn sort_and_dedup(&mut self) {
        self.columns.sort_unstable();
        self.columns.dedup();
        self.objects.sort_unstable();
        self.objects.dedup();
    }
}

/// Collects the columns and objects that an expression over one table refers to. The table must have range-table
/// index 0.
pub fn expr_references(expr: &Expr) -> References {
    let mut found = References::default();
    visit::rewrite(&mut expr.clone(), 0, &mut |node, _| {
        match node {
            Expr::Var(var) if var.attno >= 0 => found.columns.push(var.attno),
            node => collect_node_references(node, &mut found.objects),
        }
        true
    });
    found.sort_and_dedup();
    found
}

/// Collects everything that a query references: relations and the columns read, functions, operators, types and
/// collations. The references of views that it uses are not included.
pub fn query_references(query: &Query) -> Vec<ObjectAddress> {
    let mut found = Vec::new();
    let mut own = query.clone();
    visit::for_each_query(&mut own, 0, &mut |query, _| {
        let arbiter = query.on_conflict.iter().filter_map(|conflict| conflict.target.as_ref());
        let constraints = query.constraint_deps.iter().chain(arbiter.map(|target| &target.constraint));
        found.extend(constraints.map(|oid| ObjectAddress::new(class::CONSTRAINT, *oid)));
        let distinct = query.distinct.iter().flat_map(|(Distinct::All(keys) | Distinct::On(keys))| keys);
        let windows =
            query.windows.iter().flat_map(|window| window.partition_by.iter().chain(&window.order_by));
        for key in query.sort.iter().chain(&query.group_by).chain(distinct).chain(windows) {
            found.extend(
                [key.sort_operator, key.eq_operator].map(|oid| ObjectAddress::new(class::OPERATOR, oid)),
            );
        }
        for entry in &mut query.rtable {
            if let RteKind::Function { functions, .. } = &entry.kind {
                let defined =
                    functions.iter().filter(|function| function.call.ty().type_oid == types::RECORD);
                for column in defined.flat_map(|function| &function.columns) {
                    found.extend([
                        ObjectAddress::type_(column.type_oid),
                        ObjectAddress::new(class::COLLATION, column.collation),
                    ]);
                }
                let fields = functions.iter().flat_map(|function| {
                    (1..=function.columns.len() as i16)
                        .map(|field| field_address(function.call.ty().type_oid, field))
                });
                found.extend(
                    fields
                        .zip(1..)
                        .filter(|(_, attno)| entry.selected_columns.contains(attno))
                        .filter_map(|(field, _)| field),
                );
            }
            if let Some(handler) = entry.sample.as_ref().and_then(|sample| sample.method.handler()) {
                found.push(ObjectAddress::new(class::PROC, handler));
            }
            if entry.perms_relid == 0 {
                continue;
            }
            found.push(ObjectAddress::relation(entry.perms_relid));
            let columns = entry
                .selected_columns
                .iter()
                .chain(&entry.modified_columns)
                .chain(&entry.also_updated)
                .filter(|attnum| **attnum > 0);
            found.extend(columns.map(|attnum| ObjectAddress::column(entry.perms_relid, *attnum)));
            if matches!(entry.kind, RteKind::Subquery(_)) {
                // Replace the view's query, so that the ongoing walk does not descend into it.
                entry.kind = RteKind::Excluded;
            }
        }
    });
    visit::rewrite_query(&mut own, 0, &mut |node, _| {
        collect_node_references(node, &mut found);
        true
    });
    found.sort_unstable();
    found.dedup();
    found
}

/// Collects everything that a policy's condition references: columns of its table, and the objects that its subqueries
/// read.
pub fn policy_references(expr: &Expr, table: Oid) -> Vec<ObjectAddress> {
    let mut found = Vec::new();
    visit::rewrite(&mut expr.clone(), 0, &mut |node, depth| {
        match node {
            Expr::Var(var) if var.levels_up == depth && var.attno > 0 => {
                found.push(ObjectAddress::column(table, var.attno))
            }
            _ if depth > 0 => {}
            Expr::SubLink(link) => {
                found
                    .extend(link.tests.iter().map(|test| called_object(&test.call.form, test.call.proc_oid)));
                found.extend(query_references(&link.query));
            }
            node => collect_node_references(node, &mut found),
        }
        true
    });
    found
}

/// Collects the objects that one expression node references, except columns. It also clears a call's default arguments,
/// because the function, not the call, depends on the objects in them.
fn collect_node_references(node: &mut Expr, found: &mut Vec<ObjectAddress>) {
    if let Expr::Call(call) = node {
        call.replace_default_args_with_nulls();
    }
    // A child row converted to its parent's type follows the parent's current columns, so it depends on none of them.
    if let Some(row) = crate::types::parent_row::child_row_of_parent_cast(node) {
        *node = Expr::Relabel { arg: Box::new(row.clone()), ty: node.ty(), explicit: true };
    }
    let node = &*node;
    found.extend(visit::calls_made_by_node(node).map(|call| called_object(&call.form, call.proc_oid)));
    match node {
        Expr::Aggregate(aggregate) => {
            found.push(ObjectAddress::new(class::PROC, aggregate.proc_oid));
            found.extend(
                aggregate.order_by.iter().map(|key| ObjectAddress::new(class::OPERATOR, key.sort_operator)),
            );
        }
        Expr::WindowFunc(function) => found.push(ObjectAddress::new(class::PROC, function.proc_oid)),
        Expr::Const { ty, value } => {
            found.push(ObjectAddress::type_(ty.type_oid));
            found.extend(reg_constant_object(ty.type_oid, value));
        }
        Expr::Relabel { ty, .. }
        | Expr::CoerceViaIo { ty, .. }
        | Expr::ArrayCoerce { ty, .. }
        | Expr::Array { ty, .. }
        | Expr::Row { ty, .. } => found.push(ObjectAddress::type_(ty.type_oid)),
        Expr::FieldSelect { arg, field, .. } => found.extend(field_address(arg.ty().type_oid, *field)),
        Expr::Store(store) => {
            found.push(ObjectAddress::type_(store.ty.type_oid));
            if let AssignedPart::Field(field) = store.part {
                found.extend(field_address(store.ty.type_oid, field));
            }
        }
        Expr::Collate { .. } => found.push(ObjectAddress::new(class::COLLATION, node.ty().collation)),
        _ => {}
    }
}

/// The object that a constant of a reg* type names: `nextval('s'::regclass)` depends on `s`.
fn reg_constant_object(type_oid: Oid, value: &Datum) -> Option<ObjectAddress> {
    let class = match type_oid {
        types::REGCLASS => class::RELATION,
        types::REGCONFIG => class::TS_CONFIG,
        types::REGDICTIONARY => class::TS_DICT,
        types::REGNAMESPACE => class::NAMESPACE,
        types::REGCOLLATION => class::COLLATION,
        types::REGTYPE => class::TYPE,
        types::REGPROC | types::REGPROCEDURE => class::PROC,
        types::REGOPER | types::REGOPERATOR => class::OPERATOR,
        _ => return None,
    };
    value.as_oid().ok().map(|oid| ObjectAddress::new(class, oid))
}

fn called_object(form: &CallForm, function: Oid) -> ObjectAddress {
    match form {
        CallForm::Operator { oid, .. } => ObjectAddress::new(class::OPERATOR, *oid),
        _ => ObjectAddress::new(class::PROC, function),
    }
}

/// The address of a field of a user-defined type. The catalog records it as a column of the type's relation.
fn field_address(type_oid: Oid, field: i16) -> Option<ObjectAddress> {
    (!is_built_in(type_oid)).then(|| ObjectAddress { sub_id: field.into(), ..ObjectAddress::type_(type_oid) })
}
