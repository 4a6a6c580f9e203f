//! Compiled expressions: flat programs that work on the frame, an execution's array of values. A slot is a position in
//! the frame.
//!
//! A program is a list of steps that the executor runs from the first to the last, with forward jumps for everything
//! that SQL evaluates lazily (AND, OR, CASE, COALESCE). It follows the idea of PostgreSQL's `ExprState` steps
//! (src/include/executor/execExpr.h), except that operands are slots. Columns therefore need no fetch step. Constants
//! cost nothing, because their slots are filled in when the frame is made. A program never recurses, however deep its
//! expression was.

mod slots;

pub use slots::SlotUse;

use crate::slot::Slot;
use crate::subplan::SubPlanId;
use redoubt_functions::extension::TextSubscriptHandler;
use redoubt_functions::{Oid, ScalarFn, TupleDesc};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A compiled expression or list of expressions. If DataFusion can run the program, it can also be serialized.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Program {
    /// The steps, in execution order.
    pub steps: Box<[Step]>,
}

impl Program {
    /// Appends another program, adjusting its jump targets.
    pub fn append(&mut self, other: Program) {
        if self.steps.is_empty() {
            *self = other;
            return;
        }
        let base = self.steps.len() as u32;
        let mut steps = std::mem::take(&mut self.steps).into_vec();
        steps.extend(other.steps.into_vec().into_iter().map(|mut step| {
            match &mut step {
                Step::And { end, .. } | Step::Or { end, .. } => *end += base,
                Step::Jump(to) | Step::JumpUnless { to, .. } | Step::JumpIfNotNull { to, .. } => *to += base,
                _ => {}
            }
            step
        }));
        self.steps = steps.into();
    }
}

/// An expression with the slot that holds its value once its program has run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CompiledValue {
    /// The steps that compute the value. Empty for a column, parameter or constant.
    pub program: Program,
    /// The slot that holds the value after the program has run.
    pub slot: Slot,
}

impl CompiledValue {
    /// Returns a value that is already in a slot and needs no program.
    pub fn from_slot(slot: Slot) -> CompiledValue {
        CompiledValue { program: Program::default(), slot }
    }
}

/// The context that a call site passes to its function in addition to the arguments.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CallSite {
    /// Actual argument types.
    pub arg_types: Box<[Oid]>,
    /// The result's type.
    pub result_type: Oid,
    /// The columns of a column definition list, for a function in FROM.
    #[serde(skip)]
    pub result_desc: Option<TupleDesc>,
    /// The collation the function runs under.
    pub collation: Oid,
    /// Whether the call was written with VARIADIC, or an array was built for a VARIADIC parameter.
    pub variadic: bool,
    /// `pg_proc.oid`, for privileges and messages.
    pub proc_oid: Oid,
    /// `pg_proc.proname`.
    #[serde(skip)]
    pub name: Arc<str>,
}

/// The number of a call site in `Plan::call_sites`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSiteId(pub u32);

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Comparison {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// Built-in operators that have a specialized step, which the interpreter evaluates inline without gathering arguments.
/// All are strict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FastOp {
    /// A comparison of two integers, in any combination of int2, int4 and int8.
    Int(Comparison),
    /// A comparison of two float8 values. NaN is equal to itself and greater than all other values.
    Float(Comparison),
    /// A comparison of two text values in the C collation, or of two names.
    Text(Comparison),
    /// A comparison of two OIDs.
    Oid(Comparison),
    /// A comparison of two dates.
    Date(Comparison),
    /// A comparison of two timestamps, with or without time zone.
    Timestamp(Comparison),
    /// A comparison of two booleans.
    Bool(Comparison),
    /// int4 + int4.
    Int4Add,
    /// int4 - int4.
    Int4Sub,
    /// int4 * int4.
    Int4Mul,
    /// A sum with an int8 on at least one side.
    Int8Add,
    /// A difference with an int8 on at least one side.
    Int8Sub,
    /// A product with an int8 on at least one side.
    Int8Mul,
}

/// One step of a compiled expression. In each variant, `out` is the slot for the result, and a jump target is the index
/// of the step to continue at.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Step {
    /// Copies a slot.
    Copy {
        /// The slot to copy from.
        from: Slot,
        /// The slot to copy to.
        to: Slot,
    },
    /// Calls a function on `count` consecutive slots.
    Call {
        /// The function to call.
        #[serde(with = "redoubt_functions::by_name::function")]
        function: ScalarFn,
        /// The slot of the first argument.
        args: Slot,
        /// Number of arguments.
        count: u16,
        /// Whether the result is NULL if any argument is NULL.
        strict: bool,
        /// The slot for the result.
        out: Slot,
        /// The call site of the function.
        site: CallSiteId,
    },
    /// Evaluates a built-in operator inline, without a function call.
    Fast {
        /// The operator to evaluate.
        op: FastOp,
        /// The slot of the left operand.
        left: Slot,
        /// The slot of the right operand.
        right: Slot,
        /// The slot for the result.
        out: Slot,
    },
    /// Fails with `0A000` in place of a function that is not implemented. The error is raised only when the call is
    /// reached, so an unused branch is harmless.
    #[serde(skip)]
    Unsupported(Arc<str>),
    /// Jumps unconditionally.
    Jump(u32),
    /// Jumps unless the condition is true.
    JumpUnless {
        /// The slot of the condition.
        condition: Slot,
        /// The index of the step to jump to.
        to: u32,
    },
    /// Jumps if the value is not NULL.
    JumpIfNotNull {
        /// The slot of the value to test.
        value: Slot,
        /// The index of the step to jump to.
        to: u32,
    },
    /// One conjunct of a filter. Ends the program and rejects the row unless the condition is true.
    Require(Slot),
    /// One argument of an AND. Jumps past the AND as soon as the result is false.
    And {
        /// The slot of the argument.
        arg: Slot,
        /// The slot that accumulates the result of the AND.
        out: Slot,
        /// Whether this is the first argument.
        first: bool,
        /// The first step after the AND.
        end: u32,
    },
    /// One argument of an OR. Jumps past the OR as soon as the result is true.
    Or {
        /// The slot of the argument.
        arg: Slot,
        /// The slot that accumulates the result of the OR.
        out: Slot,
        /// Whether this is the first argument.
        first: bool,
        /// The first step after the OR.
        end: u32,
    },
    /// Negates a boolean value (NOT).
    Not {
        /// The slot of the argument.
        arg: Slot,
        /// The slot for the result.
        out: Slot,
    },
    /// `IS [NOT] NULL` of a value that is not a row.
    IsNull {
        /// The slot of the value to test.
        arg: Slot,
        /// Whether the test is IS NOT NULL.
        negated: bool,
        /// The slot for the result.
        out: Slot,
    },
    /// `IS [NOT] NULL` of a row, which tests that all fields are NULL, or that none is.
    RowIsNull {
        /// The slot of the row to test.
        arg: Slot,
        /// Whether the test is IS NOT NULL.
        negated: bool,
        /// The slot for the result.
        out: Slot,
    },
    /// Evaluates `IS [NOT] TRUE`, `IS [NOT] FALSE` or `IS [NOT] UNKNOWN`.
    BooleanTest {
        /// The slot of the value to test.
        arg: Slot,
        /// The truth value to test for, or `None` for UNKNOWN.
        value: Option<bool>,
        /// Whether the test is negated, as in IS NOT TRUE.
        negated: bool,
        /// The slot for the result.
        out: Slot,
    },
    /// `IS [NOT] DISTINCT FROM`. Two NULLs are not distinct, and NULL is distinct from any other value. Otherwise the
    /// equality function decides.
    Distinct {
        /// The equality function.
        #[serde(with = "redoubt_functions::by_name::function")]
        function: ScalarFn,
        /// The first of the two consecutive argument slots.
        args: Slot,
        /// Whether the test is IS NOT DISTINCT FROM.
        negated: bool,
        /// The slot for the result.
        out: Slot,
        /// The call site of the equality function.
        site: CallSiteId,
    },
    /// Evaluates NULLIF, which returns NULL if its two arguments are equal, and otherwise the first.
    NullIf {
        /// The equality function.
        #[serde(with = "redoubt_functions::by_name::function")]
        function: ScalarFn,
        /// The first of the two consecutive argument slots.
        args: Slot,
        /// The slot for the result.
        out: Slot,
        /// The call site of the equality function.
        site: CallSiteId,
    },
    /// GREATEST or LEAST over consecutive slots.
    MinMax {
        /// True for GREATEST, false for LEAST.
        greatest: bool,
        /// The slot of the first argument.
        args: Slot,
        /// Number of arguments.
        count: u16,
        /// The type of the arguments.
        type_oid: Oid,
        /// The slot for the result.
        out: Slot,
    },
    /// `scalar op ANY|ALL (array)`.
    ArrayOp(Box<ArrayOp>),
    /// ARRAY[...] over consecutive slots.
    MakeArray {
        /// The slot of the first element.
        args: Slot,
        /// Number of elements.
        count: u32,
        /// Element type.
        element_type: Oid,
        /// Whether the elements are themselves arrays, with one dimension fewer than the result.
        multidim: bool,
        /// The slot for the result.
        out: Slot,
    },
    /// ROW(...) over consecutive slots.
    #[serde(skip)]
    MakeRow(Box<MakeRow>),
    /// Selects a field of a composite value. The result is NULL if the composite is NULL.
    Field {
        /// The slot of the composite value.
        arg: Slot,
        /// Attribute number, 1-based.
        field: i16,
        /// The type and type modifier that the plan expects the field to have.
        ty: (Oid, i32),
        /// The slot for the result.
        out: Slot,
    },
    /// Fetches an element or a slice, as in `a[i]` or `a[i:j]`.
    Subscript(Box<SubscriptOp>),
    /// Builds a copy of a value with one field, element or slice replaced.
    #[serde(skip)]
    Store(Box<PartialAssignOp>),
    /// An I/O conversion cast, which goes through the text representation.
    ViaText {
        /// The slot of the value to convert.
        arg: Slot,
        /// The source type.
        from: Oid,
        /// The target type.
        to: Oid,
        /// The type modifier of the result.
        typmod: i32,
        /// The slot for the result.
        out: Slot,
    },
    /// A cast of every element of an array.
    #[serde(skip)]
    ArrayCast(Box<ArrayCast>),
    /// Evaluates a subquery.
    SubPlan {
        /// The subplan to evaluate.
        id: SubPlanId,
        /// The slot for the result.
        out: Slot,
    },
    /// Checks a value against a domain's constraints; it passes through unchanged.
    CheckDomain {
        /// The slot of the value to check, which has the domain's base type.
        arg: Slot,
        /// The OID of the domain.
        domain: Oid,
        /// The slot for the result.
        out: Slot,
    },
}

/// The operands of a step that evaluates `scalar op ANY|ALL (array)`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ArrayOp {
    /// The operator that compares the scalar with one element.
    #[serde(with = "redoubt_functions::by_name::function")]
    pub function: ScalarFn,
    /// Whether the operator is strict.
    pub strict: bool,
    /// The first of the operator's two argument slots. This one holds the scalar operand of `scalar op ANY|ALL
    /// (array)`.
    pub args: Slot,
    /// The slot of the array.
    pub array: Slot,
    /// True for ANY, false for ALL.
    pub any: bool,
    /// The slot for the result.
    pub out: Slot,
    /// The call site of the operator.
    pub site: CallSiteId,
    /// Set if the array can be searched through a hash table, because only elements equal to the scalar affect the
    /// result. Holds the type by which elements are hashed, and the index of the per-execution cache for the hash
    /// table. A long array is hashed the second time that it is seen.
    pub hashed: Option<(Oid, u32)>,
}

/// The operands of a step that evaluates a ROW(...) constructor.
#[derive(Debug, Clone)]
pub struct MakeRow {
    /// The slot of the first field.
    pub first_field_slot: Slot,
    /// Number of fields.
    pub field_count: u32,
    /// The row's type: `record` or a named composite type.
    pub type_oid: Oid,
    /// The fields' descriptor.
    pub desc: TupleDesc,
    /// The slot for the result.
    pub out: Slot,
}

/// The operands of a step that fetches an element or a slice by subscripts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SubscriptOp {
    /// How an extension's type is subscripted.
    #[serde(skip)]
    pub extension: Option<TextSubscriptHandler>,
    /// The slot of the subscripted value.
    pub container: Slot,
    /// The container's type.
    pub container_type: Oid,
    /// The result's type.
    pub result_type: Oid,
    /// The slots of the lower and upper subscripts.
    pub indexes: Box<[(Option<Slot>, Option<Slot>)]>,
    /// Whether this is a slice.
    pub slice: bool,
    /// The slot for the result.
    pub out: Slot,
}

/// The operands of a step that replaces a field, element or slice of a value.
#[derive(Debug, Clone)]
pub struct PartialAssignOp {
    /// The slot of the value before the assignment.
    pub old_value: Slot,
    /// The part to replace.
    pub part: AssignmentTarget,
    /// The slot of the new value for the replaced part.
    pub new_part: Slot,
    /// The slot for the result.
    pub out: Slot,
}

/// The part of a value that an assignment replaces.
#[derive(Debug, Clone)]
pub enum AssignmentTarget {
    /// A field of a composite, by attribute number.
    Field {
        /// The field's attribute number.
        field: i16,
        /// The composite type, which is needed to build a row if the old value is NULL.
        type_oid: Oid,
        /// The columns of the composite type.
        desc: TupleDesc,
    },
    /// An element or a slice.
    Subscript {
        /// The slots of the lower and upper subscripts.
        indexes: Box<[(Option<Slot>, Option<Slot>)]>,
        /// Whether this is a slice.
        slice: bool,
        /// The kind of container.
        container: SubscriptContainer,
    },
}

/// The kinds of values that can be subscripted.
#[derive(Clone, Copy, Debug)]
pub enum SubscriptContainer {
    /// An array of this element type.
    Array(Oid),
    /// A type of fixed length, such as `point`.
    FixedLength,
    /// A `jsonb` value.
    Jsonb,
    /// An extension's type.
    Extension(TextSubscriptHandler),
}

/// A cast applied to each element of an array.
#[derive(Debug, Clone)]
pub struct ArrayCast {
    /// The slot of the array.
    pub arg: Slot,
    /// The slot that holds each element while it is cast.
    pub element_slot: Slot,
    /// The compiled cast of one element.
    pub cast: CompiledValue,
    /// Element type of the result.
    pub element_type: Oid,
    /// The slot for the result.
    pub out: Slot,
}

impl FastOp {
    /// Returns the specialized operator for a function, by `pg_proc.oid`. Its operands need not be in adjacent slots.
    pub fn for_function_oid(proc_oid: Oid) -> Option<FastOp> {
        use Comparison::*;
        Some(match proc_oid {
            60 => FastOp::Bool(Eq),
            84 => FastOp::Bool(Ne),
            63 | 65 | 158 | 159 | 467 | 474 | 852 | 1850 | 1856 => FastOp::Int(Eq),
            144 | 145 | 164 | 165 | 468 | 475 | 853 | 1851 | 1857 => FastOp::Int(Ne),
            64 | 66 | 160 | 161 | 469 | 476 | 854 | 1852 | 1858 => FastOp::Int(Lt),
            146 | 147 | 162 | 163 | 470 | 477 | 855 | 1853 | 1859 => FastOp::Int(Gt),
            148 | 149 | 166 | 167 | 471 | 478 | 856 | 1854 | 1860 => FastOp::Int(Le),
            150 | 151 | 168 | 169 | 472 | 479 | 857 | 1855 | 1861 => FastOp::Int(Ge),
            177 => FastOp::Int4Add,
            181 => FastOp::Int4Sub,
            141 => FastOp::Int4Mul,
            463 | 1274 | 1278 => FastOp::Int8Add,
            464 | 1275 | 1279 => FastOp::Int8Sub,
            465 | 1276 | 1280 => FastOp::Int8Mul,
            293 => FastOp::Float(Eq),
            294 => FastOp::Float(Ne),
            295 => FastOp::Float(Lt),
            296 => FastOp::Float(Le),
            297 => FastOp::Float(Gt),
            298 => FastOp::Float(Ge),
            _ => return FastOp::from_text_oid_or_datetime_comparison(proc_oid),
        })
    }

    fn from_text_oid_or_datetime_comparison(proc_oid: Oid) -> Option<FastOp> {
        use Comparison::*;
        Some(match proc_oid {
            62 | 67 => FastOp::Text(Eq),
            157 | 659 => FastOp::Text(Ne),
            740 => FastOp::Text(Lt),
            741 => FastOp::Text(Le),
            742 => FastOp::Text(Gt),
            743 => FastOp::Text(Ge),
            184 => FastOp::Oid(Eq),
            185 => FastOp::Oid(Ne),
            716 => FastOp::Oid(Lt),
            717 => FastOp::Oid(Le),
            1638 => FastOp::Oid(Gt),
            1639 => FastOp::Oid(Ge),
            1086 => FastOp::Date(Eq),
            1087 => FastOp::Date(Lt),
            1088 => FastOp::Date(Le),
            1089 => FastOp::Date(Gt),
            1090 => FastOp::Date(Ge),
            1091 => FastOp::Date(Ne),
            1152 | 2052 => FastOp::Timestamp(Eq),
            1153 | 2053 => FastOp::Timestamp(Ne),
            1154 | 2054 => FastOp::Timestamp(Lt),
            1155 | 2055 => FastOp::Timestamp(Le),
            1156 | 2056 => FastOp::Timestamp(Ge),
            1157 | 2057 => FastOp::Timestamp(Gt),
            _ => return None,
        })
    }
}
