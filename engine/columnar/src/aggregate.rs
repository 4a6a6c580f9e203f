//! PostgreSQL's aggregates as DataFusion aggregate functions.
//!
//! DataFusion's built-in aggregates are not used, because its sums wrap around and its averages are floats. The common
//! integer aggregates, `min` and `max` have dedicated accumulators ([`crate::accumulate`]), which support partial
//! aggregation and spilling. All others run the row executor's transition functions over the rows in order
//! ([`crate::transition`]).

use crate::accumulate::{Average, Counting, Extreme, First, Summing};
use crate::accumulate_distinct::DistinctCounts;
use crate::accumulate_numeric::ExactSums;
use crate::error::to_datafusion;
use crate::evaluate::Surroundings;
use crate::repr::Repr;
use crate::transition::Transitions;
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
pub(crate) enum Kind {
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
    /// Any other call, identified by its plan node and its index there. It runs the row executor's functions.
    #[serde(skip)]
    Call(NodeId, usize),
}

impl Kind {
    /// Chooses the implementation for an aggregate call.
    pub(crate) fn of_call(call: &AggCall, proc_oid: Oid, arg: Option<Repr>, node: NodeId, at: usize) -> Kind {
        const COUNT_ROWS: Oid = 2803;
        const COUNT_VALUES: Oid = 2147;
        let plain = call.distinct.is_none() && call.order.is_empty();
        let is_by_bytes =
            matches!(call.distinct.as_deref(), Some([equality]) if equality.type_oid != types::BPCHAR);
        match (proc_oid, arg) {
            (COUNT_ROWS, _) if plain => Kind::CountRows,
            (COUNT_VALUES, Some(_)) if plain => Kind::CountValues,
            (COUNT_VALUES, Some(repr)) if is_by_bytes && (repr.is_integer() || repr == Repr::Text) => {
                Kind::CountDistinct
            }
            (2108, Some(Repr::Int4)) | (2109, Some(Repr::Int2)) if plain => Kind::SumInt8,
            (2107, Some(Repr::Int8)) if plain => Kind::SumNumeric,
            (2100, Some(Repr::Int8)) | (2101, Some(Repr::Int4)) | (2102, Some(Repr::Int2)) if plain => {
                Kind::Average
            }
            (2114, Some(Repr::Numeric)) if plain => Kind::SumExact,
            (2103, Some(Repr::Numeric)) if plain => Kind::AverageExact,
            // DISTINCT does not affect `min` and `max`.
            (oid, Some(repr)) if MINIMA.contains(&oid) && has_order(repr) && !call.collated => Kind::Min,
            (oid, Some(repr)) if MAXIMA.contains(&oid) && has_order(repr) && !call.collated => Kind::Max,
            _ => Kind::Call(node, at),
        }
    }

    /// Whether the aggregate supports partial aggregation: states computed separately can be merged.
    pub(crate) fn has_parts(self) -> bool {
        !matches!(self, Kind::Call(..) | Kind::CountDistinct)
    }
}

/// The OIDs of `min` for int8, int4, int2, oid, date, timestamp, timestamptz and text.
const MINIMA: [Oid; 8] = [2131, 2132, 2133, 2134, 2138, 2142, 2143, 2145];
/// The OIDs of `max` for the same types.
const MAXIMA: [Oid; 8] = [2115, 2116, 2117, 2118, 2122, 2126, 2127, 2129];

fn has_order(repr: Repr) -> bool {
    repr.is_identity() && !matches!(repr, Repr::Bool | Repr::Uuid | Repr::Bytea)
}

/// An aggregate function, with the Arrow layouts of its arguments and result.
pub(crate) struct PgAggregate {
    pub kind: Kind,
    pub args: Vec<Repr>,
    pub result: Repr,
    pub around: Arc<Surroundings>,
    signature: Signature,
}

impl PgAggregate {
    pub(crate) fn new(kind: Kind, args: Vec<Repr>, result: Repr, around: Arc<Surroundings>) -> Self {
        PgAggregate { kind, args, result, around, signature: Signature::variadic_any(Volatility::Immutable) }
    }

    /// Returns the column types of a partial state.
    fn state(&self) -> Vec<DataType> {
        let (count, sum, value) = (DataType::Int64, Decimal128Type::DATA_TYPE, self.result.data_type());
        match self.kind {
            Kind::CountRows | Kind::CountValues | Kind::CountDistinct => vec![count],
            Kind::SumInt8 | Kind::SumNumeric => vec![sum],
            Kind::Average => vec![count, sum],
            // The row count, the scaled-integer sum, its scale, and the sum of the values that are not scaled integers.
            Kind::SumExact | Kind::AverageExact => {
                vec![count, sum, DataType::Int32, Repr::Encoded.data_type()]
            }
            Kind::Min | Kind::Max | Kind::Call(..) => vec![value],
            // The value, and a flag for whether it has been set, since the value itself may be NULL.
            Kind::First => vec![value, DataType::Boolean],
        }
    }

    pub(crate) fn groups(&self) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(match self.kind {
            Kind::CountRows => Box::new(Counting::new(false)),
            Kind::CountValues => Box::new(Counting::new(true)),
            Kind::CountDistinct => Box::new(DistinctCounts::default()),
            Kind::SumInt8 => Box::new(Summing::new(Repr::Int8)),
            Kind::SumNumeric => Box::new(Summing::new(Repr::Numeric)),
            Kind::Average => Box::new(Average::new()),
            Kind::SumExact => Box::new(ExactSums::new(false)),
            Kind::AverageExact => Box::new(ExactSums::new(true)),
            Kind::Min => Box::new(Extreme::new(self.result, false)),
            Kind::Max => Box::new(Extreme::new(self.result, true)),
            Kind::First => Box::new(First::new(self.result)),
            Kind::Call(node, at) => Box::new(
                Transitions::new(self.around.clone(), node, at, self.args.clone(), self.result)
                    .map_err(to_datafusion)?,
            ),
        })
    }
}

impl fmt::Debug for PgAggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PgAggregate({:?} of {:?} as {:?})", self.kind, self.args, self.result)
    }
}

impl PartialEq for PgAggregate {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.args, self.result) == (other.kind, &other.args, other.result)
            && Arc::ptr_eq(&self.around, &other.around)
    }
}

impl Eq for PgAggregate {}

impl Hash for PgAggregate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.kind, &self.args, self.result).hash(state);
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
        Ok(self.result.data_type())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let fields = self.state().into_iter().enumerate();
        Ok(fields
            .map(|(at, column)| Arc::new(Field::new(format!("{}[{at}]", args.name), column, true)))
            .collect())
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        self.groups()
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(OneGroup { groups: std::sync::Mutex::new(self.groups()?), kind: self.kind }))
    }

    fn order_sensitivity(&self) -> datafusion_expr::utils::AggregateOrderSensitivity {
        datafusion_expr::utils::AggregateOrderSensitivity::Insensitive
    }
}

/// The accumulator for an aggregate without GROUP BY, which has a single group.
struct OneGroup {
    // DataFusion requires accumulators to be Sync, though it never shares one. The row executor's states are not Sync.
    groups: std::sync::Mutex<Box<dyn GroupsAccumulator>>,
    kind: Kind,
}

impl OneGroup {
    fn groups(&mut self) -> Result<&mut dyn GroupsAccumulator> {
        match self.groups.get_mut() {
            Ok(groups) => Ok(&mut **groups),
            Err(_) => Err(to_datafusion(PgError::internal("an accumulator has panicked before"))),
        }
    }
}

impl fmt::Debug for OneGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OneGroup({:?})", self.kind)
    }
}

fn rows_of(values: &[ArrayRef]) -> Vec<usize> {
    vec![0; values.first().map_or(0, |array| array.len())]
}

impl Accumulator for OneGroup {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.groups()?.update_batch(values, &rows_of(values), None, 1)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.groups()?.merge_batch(states, &rows_of(states), 1)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let groups = self.groups()?;
        // If there were no input rows, the group has not been created yet.
        groups.update_batch(&[], &[], None, 1)?;
        ScalarValue::try_from_array(&groups.evaluate(EmitTo::All)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let groups = self.groups()?;
        groups.update_batch(&[], &[], None, 1)?;
        groups.state(EmitTo::All)?.iter().map(|array| ScalarValue::try_from_array(array, 0)).collect()
    }

    fn size(&self) -> usize {
        self.groups.lock().map_or(0, |groups| groups.size())
    }
}
