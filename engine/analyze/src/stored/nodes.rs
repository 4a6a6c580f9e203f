//! The stored fields of each node. Their names and order are an on-disk format: keep them even if the tree's fields are
//! renamed or reordered.
//!
//! In the lists below, fields after a semicolon are not stored. They are source positions, or are filled in by the
//! deserializer, the rewriter or the planner.

use super::codec::{Reader, StoredFields, StoredNode, Writer};
use super::range_table::{StoredEntry, StoredRteKind};
use super::{RangeBoundValue, StoredBound};
use crate::clauses::conflict::InferenceElement;
use crate::clauses::group_by::GroupingItem;
use crate::query::*;
use crate::relations::rule::RuleAction;
use redoubt_error::PgResult;

macro_rules! structs {
    ($as:ident for $($name:ident { $($field:ident $(as $label:ident)?),* $(; $($unstored:ident),*)? })*) => {$(
        impl $as for $name {
            fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
                writer.append('(')?;
                $(writer.write_field([$(stringify!($label),)? stringify!($field)][0], &self.$field)?;)*
                writer.append(')')
            }

            fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
                reader.expect('(')?;
                let node = Self {
                    $($field: reader.read_field([$(stringify!($label),)? stringify!($field)][0])?,)*
                    $($($unstored: Default::default(),)*)?
                };
                reader.expect(')').map(|()| node)
            }
        }
    )*};
}

macro_rules! enums {
    ($as:ident for $($name:ident {
        $($variant:ident $(($($item:ident),*))? $({ $($field:ident),* $(; $unstored:ident)? })?),* $(,)?
    })*) => {$(
        impl $as for $name {
            fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
                match self {$(
                    Self::$variant $(($($item),*))? $({ $($field,)* .. })? => {
                        writer.append(concat!(stringify!($variant), "("))?;
                        $($(writer.write_field(stringify!($item), $item)?;)*)?
                        $($(writer.write_field(stringify!($field), $field)?;)*)?
                    }
                )*}
                writer.append(')')
            }

            fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
                // A separate function per variant keeps stack frames small when reading a deep tree.
                let read: fn(&mut Reader<'_, '_>) -> PgResult<Self> = match reader.read_word() {
                    $(stringify!($variant) => |reader| {
                        reader.expect('(')?;
                        Ok(Self::$variant
                            $(($(reader.read_field(stringify!($item))?),*))?
                            $({ $($field: reader.read_field(stringify!($field))?,)* $($unstored: Default::default())? })?)
                    },)*
                    _ => return Err(reader.corruption_error()),
                };
                let node = read(reader)?;
                reader.expect(')').map(|()| node)
            }
        }
    )*};
}

structs! { StoredFields for
    Query {
        command, jointree, target_list, result_relation, on_conflict, returning, merge, group_by, grouping_sets,
        having, has_aggs, windows, has_target_srfs, distinct, sort, limit_offset, limit_count, with_ties, row_marks,
        set_operation, constraint_deps, overriding_system, written_groups;
        ctes, rtable, view_check_options, policy_checks, rule_queries, hints
    }
    Cte { name, query, recursive, materialized, references, column_names, columns, written, has_column_list }
    Call {
        proc_oid, name, strict, properties as volatility, returns_set, variadic, args, arg_types, ty, input_collation, form;
        function, position
    }
}

structs! { StoredNode for
    StoredEntry {
        source, alias, column_names, columns, lateral, in_from_clause, required_perms, selected_columns,
        modified_columns, also_updated, sample, only, repeats_name, repeats_columns
    }
    MergeWhenClause { kind, condition, command, assigned, overriding_system }
    TableSample { method, args }
    ColumnType { type_oid, typmod, collation }
    RangeFunction { call, columns, converts_fields }
    FromExpr { items, quals }
    TargetEntry { expr, name, junk, target_attno, origin }
    SortGroup { target, descending, nulls_first, sort_operator, eq_operator }
    RowMark { rt, strength, wait }
    OriginalGroupBy { items, is_distinct }
    UnexpandedCte { plain, clauses, marks, path }
    OnConflict { target, set, do_update, where_clause, excluded_rt; arbiter_indexes }
    ConflictTarget { elements, condition, constraint }
    InferenceElement { expr, collation, opclass }
    WindowClause { name, partition_by, order_by, frame, base, copies_order; run_conditions }
    WindowFrame { mode, start, end, exclude, omits_end, repeats_default }
    FieldOrElementAssignment { old, part, new, ty }
    Var { rt, attno, type_oid, typmod, collation, levels_up; position }
    Aggregate {
        proc_oid, args, direct_args, arg_types, star, distinct, order_by, filter, ty, input_collation, levels_up;
        name, position, identity
    }
    OrderKey { expr, descending, nulls_first, sort_operator, eq_operator }
    WindowFunc { proc_oid, args, arg_types, filter, is_aggregate, star, window, ty, input_collation; name, position, identity }
    SubLink { kind, query, tests, ty, assignment; identity }
    SubLinkTest { left, call }
}

enums! { StoredFields for
    Expr {
        Const { value, ty },
        Var(var),
        Param { number, ty },
        Call(call),
        Relabel { arg, ty, explicit },
        CoerceViaIo { arg, ty, explicit },
        ArrayCoerce { arg, element, ty },
        And(args),
        Or(args),
        Not(arg),
        IsNull { arg, negated, row },
        BooleanTest { arg, value, negated },
        Distinct { equality, negated },
        NullIf { equality, ty },
        Case { arg, whens, otherwise, ty },
        CaseTest(ty),
        Placeholder { presence, value },
        Coalesce { args, ty },
        MinMax { greatest, args, ty },
        ScalarArrayOp { call, any },
        Array { elements, element_type, multidim, ty },
        Row { fields, ty, names },
        RowCompare { calls, equalities, op },
        FieldSelect { name, arg, field, ty },
        Subscript { arg, indexes, slice, ty },
        Store(store),
        Aggregate(call),
        Grouping { keys, levels_up },
        WindowFunc(call),
        SubLink(link),
        SqlValue { function, ty },
        SetToDefault(ty),
        Collate { arg, collation; position },
    }
}

enums! { StoredNode for
    GroupingItem { Keys(keys), Rollup(parts), Cube(parts), Sets(items) }
    StoredRteKind {
        Relation(relid),
        Subquery(query),
        Join(origins),
        Function { functions, with_ordinality },
        Values(rows),
        Cte { name, levels_up, index, self_reference },
        Excluded,
        Returned(row),
    }
    CommandType { Select, Insert, Update, Delete, Merge }
    ReturningRelation { Old, New, MergeAction }
    MatchKind { Matched, NotMatchedBySource, NotMatchedByTarget }
    MergeCommand { Nothing, Insert, Update, Delete }
    SampleMethod { Bernoulli, System, SystemRows(handler), SystemTime(handler) }
    FromItem { Rte(rt), Join { kind, left, right, quals, rt, using } }
    JoinKind { Inner, Left, Right, Full }
    Distinct { All(keys), On(keys) }
    LockStrength { KeyShare, Share, NoKeyUpdate, Update }
    LockWait { Block, Error, Skip }
    SetOperation { Leaf(rt), Node { op, all, left, right, columns, keys } }
    SetOp { Union, Intersect, Except }
    FrameMode { Rows, Range, Groups }
    FrameBound { UnboundedPreceding, Preceding(offset), CurrentRow, Following(offset), UnboundedFollowing }
    FrameExclude { NoOthers, CurrentRow, Group, Ties }
    AssignedPart { Field(attno), Subscript { indexes, slice } }
    RowCompareOp { Less, LessEqual, GreaterEqual, Greater }
    CallForm { Function, SqlSyntax, Named(written), Operator { oid, symbol }, ExplicitCast, ImplicitCast }
    SubLinkKind { Exists, Any, All, Expr, Array, RowCompare }
    SqlValueFunction {
        CurrentDate, CurrentTime, CurrentTimestamp, LocalTime, LocalTimestamp, CurrentRole, CurrentUser, User,
        SessionUser, CurrentCatalog, CurrentSchema,
    }
    RuleAction { Query(query), Notify { channel, payload } }
    StoredBound { Default, Hash(modulus, remainder), List(values), Range(from, to) }
    RangeBoundValue { Min, Value(value), Max }
}
