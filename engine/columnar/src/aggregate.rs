//! PostgreSQL's aggregates as DataFusion aggregate functions.
//!
//! DataFusion's built-in aggregates are not used, because its sums wrap around and its averages are floats. The common
//! integer aggregates, `min` and `max` have dedicated accumulators ([`crate::accumulate`]), which support partial
//! aggregation and spilling. All others run the row executor's transition functions over the rows in order
//! ([`crate::transition`]).

use crate::accumulate::{
    CountAccumulator, FirstValueAccumulator, IntegerAvgAccumulator, IntegerSumAccumulator, MinMaxAccumulator,
};
use crate::accumulate_distinct::DistinctCounts;
use crate::accumulate_numeric::NumericSumAccumulator;
use crate::error::to_datafusion;
use crate::evaluate::EvalContext;
use crate::repr::ArrowRepr;
use crate::transition::TransitionAccumulator;
use arrow::array::ArrayRef;
use arrow::datatypes::{ArrowPrimitiveType, DataType, Decimal128Type, Field, FieldRef};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion_expr::{Accumulator, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility};
use redoubt_error::PgError;
use redoubt_functions::{Oid, types};
use redoubt_plan::NodeId;
use redoubt_plan::aggregate::AggCall;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Selects the implementation of an aggregate call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(crate) enum AggregateKind {
    /// `count(*)`.
    CountRows,
    /// `count(x)`.
    CountValues,
    /// `count(DISTINCT x)` of integers and strings.
    CountDistinct,
    /// `sum` of int2 or int4, returning int8.
    SumInt8,
    /// `sum` of int8, returning numeric.
    SumNumeric,
    /// `avg` of an integer type, returning numeric.
    Average,
    /// `sum` of numerics.
    SumExact,
    /// `avg` of numerics.
    AverageExact,
    /// `min` of a type that Arrow orders as PostgreSQL does.
    Min,
    /// `max` of a type that Arrow orders as PostgreSQL does.
    Max,
    /// The value in the group's first row. Used for keys and for columns that are functionally dependent on the keys.
    First,
    /// Any other aggregate call, computed with the row executor's transition functions. Holds its plan node and its
    /// index among that node's calls.
    #[serde(skip)]
    Call(NodeId, usize),
}

impl AggregateKind {
    /// Chooses the implementation for an aggregate call.
    pub(crate) fn for_call(
        call: &AggCall,
        proc_oid: Oid,
        arg: Option<ArrowRepr>,
        node: NodeId,
        at: usize,
    ) -> AggregateKind {
        const COUNT_STAR_OID: Oid = 2803;
        const COUNT_ANY_OID: Oid = 2147;
        let plain = call.distinct_equalities.is_none() && call.order.is_empty();
        let is_by_bytes = matches!(call.distinct_equalities.as_deref(), Some([equality]) if equality.type_oid != types::BPCHAR);
        match (proc_oid, arg) {
            (COUNT_STAR_OID, _) if plain => AggregateKind::CountRows,
            (COUNT_ANY_OID, Some(_)) if plain => AggregateKind::CountValues,
            (COUNT_ANY_OID, Some(repr)) if is_by_bytes && (repr.is_integer() || repr == ArrowRepr::Text) => {
                AggregateKind::CountDistinct
            }
            (2108, Some(ArrowRepr::Int4)) | (2109, Some(ArrowRepr::Int2)) if plain => AggregateKind::SumInt8,
            (2107, Some(ArrowRepr::Int8)) if plain => AggregateKind::SumNumeric,
            (2100, Some(ArrowRepr::Int8)) | (2101, Some(ArrowRepr::Int4)) | (2102, Some(ArrowRepr::Int2))
                if plain =>
            {
                AggregateKind::Average
            }
            (2114, Some(ArrowRepr::Numeric)) if plain => AggregateKind::SumExact,
            (2103, Some(ArrowRepr::Numeric)) if plain => AggregateKind::AverageExact,
            // DISTINCT does not affect `min` and `max`.
            (oid, Some(repr))
                if MIN_AGGREGATE_OIDS.contains(&oid) && has_native_order(repr) && !call.uses_collation =>
            {
                AggregateKind::Min
            }
            (oid, Some(repr))
                if MAX_AGGREGATE_OIDS.contains(&oid) && has_native_order(repr) && !call.uses_collation =>
            {
                AggregateKind::Max
            }
            _ => AggregateKind::Call(node, at),
        }
    }

    /// Whether the aggregate supports partial aggregation: states computed separately can be merged.
    pub(crate) fn supports_partial_aggregation(self) -> bool {
        !matches!(self, AggregateKind::Call(..) | AggregateKind::CountDistinct)
    }
}

/// The OIDs of `min` for int8, int4, int2, oid, date, timestamp, timestamptz and text.
const MIN_AGGREGATE_OIDS: [Oid; 8] = [2131, 2132, 2133, 2134, 2138, 2142, 2143, 2145];
/// The OIDs of `max` for int8, int4, int2, oid, date, timestamp, timestamptz and text.
const MAX_AGGREGATE_OIDS: [Oid; 8] = [2115, 2116, 2117, 2118, 2122, 2126, 2127, 2129];

fn has_native_order(repr: ArrowRepr) -> bool {
    repr.is_natively_comparable() && !matches!(repr, ArrowRepr::Bool | ArrowRepr::Uuid | ArrowRepr::Bytea)
}

/// An aggregate function, with the Arrow layouts of its arguments and result.
pub(crate) struct PgAggregate {
    pub kind: AggregateKind,
    pub arg_reprs: Vec<ArrowRepr>,
    pub result_repr: ArrowRepr,
    pub eval_context: Arc<EvalContext>,
    signature: Signature,
}

impl PgAggregate {
    pub(crate) fn new(
        kind: AggregateKind,
        arg_reprs: Vec<ArrowRepr>,
        result_repr: ArrowRepr,
        eval_context: Arc<EvalContext>,
    ) -> Self {
        PgAggregate {
            kind,
            arg_reprs,
            result_repr,
            eval_context,
            signature: Signature::variadic_any(Volatility::Immutable),
        }
    }

    /// Returns the column types of a partial state.
    fn state_types(&self) -> Vec<DataType> {
        let (count, sum, value) = (DataType::Int64, Decimal128Type::DATA_TYPE, self.result_repr.data_type());
        match self.kind {
            AggregateKind::CountRows | AggregateKind::CountValues | AggregateKind::CountDistinct => {
                vec![count]
            }
            AggregateKind::SumInt8 | AggregateKind::SumNumeric => vec![sum],
            AggregateKind::Average => vec![count, sum],
            // The row count, the scaled-integer sum, its scale, and the sum of the values that are not scaled integers.
            AggregateKind::SumExact | AggregateKind::AverageExact => {
                vec![count, sum, DataType::Int32, ArrowRepr::Encoded.data_type()]
            }
            AggregateKind::Min | AggregateKind::Max | AggregateKind::Call(..) => vec![value],
            // The value, and a flag for whether it has been set, since the value itself may be NULL.
            AggregateKind::First => vec![value, DataType::Boolean],
        }
    }

    pub(crate) fn new_accumulator(&self) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(match self.kind {
            AggregateKind::CountRows => Box::new(CountAccumulator::new(false)),
            AggregateKind::CountValues => Box::new(CountAccumulator::new(true)),
            AggregateKind::CountDistinct => Box::new(DistinctCounts::default()),
            AggregateKind::SumInt8 => Box::new(IntegerSumAccumulator::new(ArrowRepr::Int8)),
            AggregateKind::SumNumeric => Box::new(IntegerSumAccumulator::new(ArrowRepr::Numeric)),
            AggregateKind::Average => Box::new(IntegerAvgAccumulator::new()),
            AggregateKind::SumExact => Box::new(NumericSumAccumulator::new(false)),
            AggregateKind::AverageExact => Box::new(NumericSumAccumulator::new(true)),
            AggregateKind::Min => Box::new(MinMaxAccumulator::new(self.result_repr, false)),
            AggregateKind::Max => Box::new(MinMaxAccumulator::new(self.result_repr, true)),
            AggregateKind::First => Box::new(FirstValueAccumulator::new(self.result_repr)),
            AggregateKind::Call(node, at) => Box::new(
                TransitionAccumulator::new(
                    self.eval_context.clone(),
                    node,
                    at,
                    self.arg_reprs.clone(),
                    self.result_repr,
                )
                .map_err(to_datafusion)?,
            ),
        })
    }
}

impl fmt::Debug for PgAggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PgAggregate({:?} of {:?} as {:?})", self.kind, self.arg_reprs, self.result_repr)
    }
}

impl PartialEq for PgAggregate {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.arg_reprs, self.result_repr) == (other.kind, &other.arg_reprs, other.result_repr)
            && Arc::ptr_eq(&self.eval_context, &other.eval_context)
    }
}

impl Eq for PgAggregate {}

impl Hash for PgAggregate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.kind, &self.arg_reprs, self.result_repr).hash(state);
    }
}

impl AggregateUDFImpl for PgAggregate {
    fn name(&self) -> &str {
        "pg_aggregate"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result_repr.data_type())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let fields = self.state_types().into_iter().enumerate();
        Ok(fields
            .map(|(at, column)| Arc::new(Field::new(format!("{}[{at}]", args.name), column, true)))
            .collect())
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        self.new_accumulator()
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(SingleGroupAccumulator {
            inner: std::sync::Mutex::new(self.new_accumulator()?),
            kind: self.kind,
        }))
    }

    fn order_sensitivity(&self) -> datafusion_expr::utils::AggregateOrderSensitivity {
        datafusion_expr::utils::AggregateOrderSensitivity::Insensitive
    }
}

/// The accumulator for an aggregate without GROUP BY, which has a single group.
struct SingleGroupAccumulator {
    // DataFusion requires accumulators to be Sync, though it never shares one. The row executor's states are not Sync.
    inner: std::sync::Mutex<Box<dyn GroupsAccumulator>>,
    kind: AggregateKind,
}

impl SingleGroupAccumulator {
    fn inner_mut(&mut self) -> Result<&mut dyn GroupsAccumulator> {
        match self.inner.get_mut() {
            Ok(groups) => Ok(&mut **groups),
            Err(_) => Err(to_datafusion(PgError::internal("an accumulator has panicked before"))),
        }
    }
}

impl fmt::Debug for SingleGroupAccumulator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SingleGroupAccumulator({:?})", self.kind)
    }
}

fn all_rows_in_group_zero(values: &[ArrayRef]) -> Vec<usize> {
    vec![0; values.first().map_or(0, |array| array.len())]
}

impl Accumulator for SingleGroupAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner_mut()?.update_batch(values, &all_rows_in_group_zero(values), None, 1)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner_mut()?.merge_batch(states, &all_rows_in_group_zero(states), 1)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let groups = self.inner_mut()?;
        // If there were no input rows, the group has not been created yet.
        groups.update_batch(&[], &[], None, 1)?;
        ScalarValue::try_from_array(&groups.evaluate(EmitTo::All)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let groups = self.inner_mut()?;
        groups.update_batch(&[], &[], None, 1)?;
        groups.state(EmitTo::All)?.iter().map(|array| ScalarValue::try_from_array(array, 0)).collect()
    }

    fn size(&self) -> usize {
        self.inner.lock().map_or(0, |groups| groups.size())
    }
}
