//! Structural equality of expressions: PostgreSQL's `equal()` for the analyzer and the planner.
//!
//! Positions, names and call syntax are ignored: `a + b` equals `int4pl(a, b)`.

use crate::query::*;
use redoubt_functions::{Datum, Oid, compare};

/// Whether two expressions are equal, so that one can be substituted for the other.
pub fn exprs_equal(a: &Expr, b: &Expr) -> bool {
    match (a, b) {
        (Expr::Const { value: a, ty: ta }, Expr::Const { value: b, ty: tb }) => {
            ta == tb && datums_identical(ta.type_oid, a, b)
        }
        (Expr::Var(a), Expr::Var(b)) => a.rt == b.rt && a.attno == b.attno && a.levels_up == b.levels_up,
        (Expr::Param { number: a, ty: ta }, Expr::Param { number: b, ty: tb }) => a == b && ta == tb,
        (Expr::Call(a), Expr::Call(b)) => calls_equal(a, b),
        (Expr::Relabel { arg: a, ty: ta, .. }, Expr::Relabel { arg: b, ty: tb, .. })
        | (Expr::CoerceViaIo { arg: a, ty: ta, .. }, Expr::CoerceViaIo { arg: b, ty: tb, .. }) => {
            ta == tb && exprs_equal(a, b)
        }
        (
            Expr::ArrayCoerce { arg: a, element: ea, ty: ta },
            Expr::ArrayCoerce { arg: b, element: eb, ty: tb },
        ) => ta == tb && exprs_equal(a, b) && exprs_equal(ea, eb),
        (Expr::And(a), Expr::And(b)) => expr_lists_equal(a, b),
        (Expr::Or(a), Expr::Or(b)) => or_args_equal(a, b),
        (Expr::Not(a), Expr::Not(b)) => exprs_equal(a, b),
        (Expr::IsNull { arg: a, negated: na, row: ra }, Expr::IsNull { arg: b, negated: nb, row: rb }) => {
            na == nb && ra == rb && exprs_equal(a, b)
        }
        (
            Expr::BooleanTest { arg: a, value: va, negated: na },
            Expr::BooleanTest { arg: b, value: vb, negated: nb },
        ) => va == vb && na == nb && exprs_equal(a, b),
        (Expr::Distinct { equality: a, negated: na }, Expr::Distinct { equality: b, negated: nb }) => {
            na == nb && calls_equal(a, b)
        }
        (Expr::NullIf { equality: a, .. }, Expr::NullIf { equality: b, .. }) => calls_equal(a, b),
        (Expr::Case { .. }, Expr::Case { .. }) => case_exprs_equal(a, b),
        (Expr::Placeholder { presence: pa, value: a }, Expr::Placeholder { presence: pb, value: b }) => {
            exprs_equal(pa, pb) && exprs_equal(a, b)
        }
        (Expr::CaseTest(a), Expr::CaseTest(b)) => a == b,
        (Expr::Collate { arg: a, collation: ca, .. }, Expr::Collate { arg: b, collation: cb, .. }) => {
            ca == cb && exprs_equal(a, b)
        }
        _ => remaining_node_kinds_equal(a, b),
    }
}

/// Whether two OR expressions have the same operands. `(a OR b) OR c` counts as equal to `a OR b OR c`, because dumping
/// and restoring turns the first into the second.
fn or_args_equal(mut a: &[Expr], mut b: &[Expr]) -> bool {
    loop {
        match (a, b) {
            ([Expr::Or(inner)], _) => a = inner,
            (_, [Expr::Or(inner)]) => b = inner,
            ([before_a @ .., last_a], [before_b @ .., last_b]) if exprs_equal(last_a, last_b) => {
                (a, b) = (before_a, before_b)
            }
            _ => return a.is_empty() && b.is_empty(),
        }
    }
}

fn remaining_node_kinds_equal(a: &Expr, b: &Expr) -> bool {
    match (a, b) {
        (Expr::Coalesce { args: a, ty: ta }, Expr::Coalesce { args: b, ty: tb }) => {
            ta == tb && expr_lists_equal(a, b)
        }
        (Expr::MinMax { args: a, ty: ta, greatest: ga }, Expr::MinMax { args: b, ty: tb, greatest: gb }) => {
            ga == gb && ta == tb && expr_lists_equal(a, b)
        }
        (Expr::ScalarArrayOp { call: a, any: x }, Expr::ScalarArrayOp { call: b, any: y }) => {
            x == y && calls_equal(a, b)
        }
        (
            Expr::Array { elements: a, ty: ta, multidim: ma, .. },
            Expr::Array { elements: b, ty: tb, multidim: mb, .. },
        ) => ta == tb && ma == mb && expr_lists_equal(a, b),
        (Expr::Row { fields: a, ty: ta, names: na }, Expr::Row { fields: b, ty: tb, names: nb }) => {
            // A record's names are part of its value.
            ta == tb
                && (na == nb || ta.type_oid != redoubt_functions::types::RECORD)
                && expr_lists_equal(a, b)
        }
        (Expr::RowCompare { calls: a, op: oa, .. }, Expr::RowCompare { calls: b, op: ob, .. }) => {
            oa == ob && a.len() == b.len() && a.iter().zip(b).all(|(a, b)| calls_equal(a, b))
        }
        (Expr::FieldSelect { arg: a, field: fa, .. }, Expr::FieldSelect { arg: b, field: fb, .. }) => {
            fa == fb && exprs_equal(a, b)
        }
        (
            Expr::Subscript { arg: a, indexes: ia, slice: sa, .. },
            Expr::Subscript { arg: b, indexes: ib, slice: sb, .. },
        ) => {
            sa == sb
                && exprs_equal(a, b)
                && ia.len() == ib.len()
                && ia
                    .iter()
                    .zip(ib)
                    .all(|(a, b)| optional_exprs_equal(&a.0, &b.0) && optional_exprs_equal(&a.1, &b.1))
        }
        (Expr::Aggregate(a), Expr::Aggregate(b)) => aggregates_equal(a, b),
        (Expr::Grouping { keys: a, levels_up: la }, Expr::Grouping { keys: b, levels_up: lb }) => {
            a == b && la == lb
        }
        (Expr::WindowFunc(a), Expr::WindowFunc(b)) => {
            a.proc_oid == b.proc_oid
                && a.identity == b.identity
                && a.window == b.window
                && a.star == b.star
                && expr_lists_equal(&a.args, &b.args)
                && optional_exprs_equal(&a.filter, &b.filter)
        }
        (Expr::SqlValue { function: a, ty: ta }, Expr::SqlValue { function: b, ty: tb }) => {
            a == b && ta == tb
        }
        (Expr::SubLink(a), Expr::SubLink(b)) => a == b,
        (Expr::Store(a), Expr::Store(b)) => a == b,
        (Expr::SetToDefault(a), Expr::SetToDefault(b)) => a == b,
        _ => false,
    }
}

fn case_exprs_equal(a: &Expr, b: &Expr) -> bool {
    let (
        Expr::Case { arg: a, whens: wa, otherwise: oa, ty: ta },
        Expr::Case { arg: b, whens: wb, otherwise: ob, ty: tb },
    ) = (a, b)
    else {
        return false;
    };
    let same_args = match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => exprs_equal(a, b),
        _ => false,
    };
    same_args
        && ta == tb
        && wa.len() == wb.len()
        && wa.iter().zip(wb).all(|(a, b)| exprs_equal(&a.0, &b.0) && exprs_equal(&a.1, &b.1))
        && exprs_equal(oa, ob)
}

/// Whether two calls invoke the same function with the same arguments.
pub fn calls_equal(a: &Call, b: &Call) -> bool {
    a.proc_oid == b.proc_oid
        && (a.proc_oid != 0 || a.name == b.name)
        && a.ty.type_oid == b.ty.type_oid
        && a.variadic == b.variadic
        && a.input_collation == b.input_collation
        && expr_lists_equal(&a.args, &b.args)
}

/// Whether two aggregate calls compute the same result.
pub fn aggregates_equal(a: &Aggregate, b: &Aggregate) -> bool {
    a.proc_oid == b.proc_oid
        && a.star == b.star
        && a.identity == b.identity
        && a.distinct == b.distinct
        && a.levels_up == b.levels_up
        && a.input_collation == b.input_collation
        && a.arg_types == b.arg_types
        && expr_lists_equal(&a.args, &b.args)
        && optional_exprs_equal(&a.filter, &b.filter)
        && a.order_by.len() == b.order_by.len()
        && a.order_by.iter().zip(&b.order_by).all(|(a, b)| {
            a.sort_operator == b.sort_operator
                && a.nulls_first == b.nulls_first
                && exprs_equal(&a.expr, &b.expr)
        })
}

/// Whether two expression lists are equal element by element.
pub fn expr_lists_equal(a: &[Expr], b: &[Expr]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| exprs_equal(a, b))
}

fn optional_exprs_equal(a: &Option<Expr>, b: &Option<Expr>) -> bool {
    match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => exprs_equal(a, b),
        _ => false,
    }
}

/// Whether two constants are identical. This is stricter than SQL equality, under which 1.0 equals 1.00.
pub fn datums_identical(type_oid: Oid, a: &Datum, b: &Datum) -> bool {
    use Datum::*;
    match (a, b) {
        (Null, Null) | (Void, Void) => true,
        (Null, _) | (_, Null) => false,
        (Extension { .. }, Extension { .. }) => a.as_extension().ok() == b.as_extension().ok(),
        (Text(a), Text(b)) => a == b,
        (Float4(a), Float4(b)) => a.to_bits() == b.to_bits(),
        (Float8(a), Float8(b)) => a.to_bits() == b.to_bits(),
        (Interval(a), Interval(b)) => a == b,
        (Numeric(a), Numeric(b)) => a == b && a.binary_header() == b.binary_header(),
        (Jsonb(a), Jsonb(b)) => a.as_bytes() == b.as_bytes(),
        (TsQuery(a), TsQuery(b)) => a.to_bytes() == b.to_bytes(),
        (TsVector(a), TsVector(b)) => a.as_bytes() == b.as_bytes(),
        (Array(a), Array(b)) => {
            a.elem_type == b.elem_type
                && a.dims == b.dims
                && a.elems.iter().zip(&b.elems).all(|(x, y)| datums_identical(a.elem_type, x, y))
        }
        (Record(a), Record(b)) => {
            let mut fields = a.desc.attrs.iter().zip(a.fields.iter().zip(&b.fields));
            // The type of an anonymous record does not describe its columns, so compare them too.
            let mut columns = a.desc.attrs.iter().zip(b.desc.attrs.iter());
            a.fields.len() == b.fields.len()
                && (a.type_oid != redoubt_functions::types::RECORD
                    || columns.all(|(x, y)| {
                        (&x.name, x.type_oid, x.collation) == (&y.name, y.type_oid, y.collation)
                    }))
                && fields.all(|(column, (x, y))| datums_identical(column.type_oid, x, y))
        }
        (Range(x), Range(y)) | (Multirange(x), Multirange(y)) => {
            let ends =
                x.spans.iter().zip(&y.spans).flat_map(|(x, y)| [(&x.lower, &y.lower), (&x.upper, &y.upper)]);
            let mut values = ends.filter_map(|(x, y)| x.value().zip(y.value()));
            x.type_oid == y.type_oid
                && compare::eq(type_oid, a, b)
                && values.all(|(a, b)| datums_identical(x.subtype, a, b))
        }
        _ if std::mem::discriminant(a) != std::mem::discriminant(b) => false,
        _ => compare::eq(type_oid, a, b),
    }
}

// All other query tree types derive their equality from these three implementations.
impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        exprs_equal(self, other)
    }
}

impl PartialEq for Call {
    fn eq(&self, other: &Self) -> bool {
        calls_equal(self, other)
    }
}

impl PartialEq for RteKind {
    fn eq(&self, other: &Self) -> bool {
        use RteKind::*;
        match (self, other) {
            (Relation { relid: a, .. }, Relation { relid: b, .. }) => a == b,
            (Past(a), Past(b)) => (a.relid, a.moment_us, a.only) == (b.relid, b.moment_us, b.only),
            (Subquery(a), Subquery(b)) => a == b,
            (
                Function { functions: a, with_ordinality: x },
                Function { functions: b, with_ordinality: y },
            ) => (a, x) == (b, y),
            (Values(a), Values(b)) => a == b,
            (
                Cte { index: a, levels_up: x, outer_references: p, .. },
                Cte { index: b, levels_up: y, outer_references: q, .. },
            ) => (a, x, p) == (b, y, q),
            (Returned(a), Returned(b)) => a == b,
            (Join, Join) | (Excluded, Excluded) => true,
            _ => false,
        }
    }
}
