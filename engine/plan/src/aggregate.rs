//! The Aggregate plan node and its aggregate calls.

use crate::node::{GroupKey, KeyEquality, NodeId, SortKey};
use crate::program::{CallSiteId, CompiledValue, Program};
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::Expr;
use redoubt_functions::{Datum, FinalFn, Oid, ScalarFn, TransFn};

/// How groups are formed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AggStrategy {
    /// A single group over all rows, even if the input is empty. If all grouping sets are empty, one such group per
    /// set.
    Plain,
    /// Groups are formed from input that is sorted by the keys.
    Sorted,
    /// Groups are collected in a hash table.
    Hashed,
    /// Some grouping sets are computed from sorted input, and the others in hash tables.
    Mixed,
}

/// An aggregate node.
#[derive(Debug)]
pub struct Aggregation {
    /// The input node.
    pub child: NodeId,
    /// How groups are formed.
    pub strategy: AggStrategy,
    /// All grouping keys.
    pub keys: Vec<GroupKey>,
    /// The output slot of each grouping key. These differ from the input slots, which already hold the next row when a
    /// group is emitted.
    pub key_output_slots: Vec<Slot>,
    /// Columns that are functionally dependent on the keys, as (input slot, output slot). They are copied from each
    /// group's first row.
    pub dependent_columns: Vec<(Slot, Slot)>,
    /// The aggregate calls. Identical calls are evaluated only once.
    pub calls: Vec<AggCall>,
    /// Grouping sets, if there are any.
    pub grouping_sets: Option<GroupingSets>,
    /// Estimated number of groups, to size the hash table.
    pub estimated_groups: f64,
}

impl Aggregation {
    /// If this aggregation only removes duplicates, makes it keep the `needed` value slots of each group's first row,
    /// including row marks. Such a node returns the first row in the slots that its input used.
    pub(crate) fn preserve_needed_slots(&mut self, needed: &SlotSet, input: &SlotSet) {
        if self.keys.first().is_some_and(|key| key.slot == self.key_output_slots[0]) {
            let kept =
                needed.iter().filter(|slot| input.contains(*slot) && !self.key_output_slots.contains(slot));
            self.dependent_columns = kept.map(|slot| (slot, slot)).collect();
        }
    }
}

/// The grouping sets of an Aggregate node. The groups of each set are emitted in turn.
#[derive(Debug)]
pub struct GroupingSets {
    /// For each set, a flag per key that says whether the set groups by that key.
    pub key_flags_by_set: Vec<Box<[bool]>>,
    /// The sorted passes over the input. Each computes the sets that are prefixes of its sort order.
    pub sorted_passes: Vec<SortedPass>,
    /// The hashed sets, as (set number, key numbers). They are all computed in the first pass.
    pub hashed_sets: Vec<(usize, Vec<usize>)>,
    /// For each GROUPING() call, its key numbers (most significant first) and the slot for the resulting bit mask.
    pub grouping_calls: Vec<(Box<[usize]>, Slot)>,
}

/// One sorted pass over the input.
#[derive(Debug)]
pub struct SortedPass {
    /// The sort order. The input arrives in the order of the first pass, and the node sorts it again for each later
    /// pass.
    pub sort_keys: Vec<SortKey>,
    /// The numbers of the grouping keys, in sort order.
    pub key_indexes: Vec<usize>,
    /// The sets computed in this pass, as (set number, number of leading keys), longest first.
    pub grouping_sets_and_key_counts: Vec<(usize, usize)>,
}

/// One aggregate call.
#[derive(Debug)]
pub struct AggCall {
    /// The FILTER condition. Rows for which it is not true are skipped.
    pub filter: Option<CompiledValue>,
    /// Computes the arguments and the sort keys.
    pub program: Program,
    /// The value slot just before that of the first argument. The transition state is passed in this slot if the
    /// transition function is an ordinary scalar function.
    pub state_slot: Slot,
    /// The number of aggregated arguments, excluding sort keys that are not arguments.
    pub arg_count: u16,
    /// The transition function, which adds a row to the state.
    pub transition: TransitionFunction,
    /// Whether the transition function is strict: rows with NULL arguments are skipped, and the first argument becomes
    /// the state if there is no initial value.
    pub strict: bool,
    /// The initial state.
    pub initial_state: Datum,
    /// The state's type.
    pub state_type: Oid,
    /// The call site of the transition function. Its `arg_types` include the type of the state.
    pub transition_site: CallSiteId,
    /// The inverse transition function, which removes a row from the state. Used in windows with a moving frame.
    pub inverse: Option<(TransitionFunction, CallSiteId)>,
    /// The final function, which computes the result from the state, if the aggregate has one.
    pub finalizer: Option<Finalizer>,
    /// For a DISTINCT aggregate, the equality comparison of each argument.
    pub distinct_equalities: Option<Vec<KeyEquality>>,
    /// The sort order of the aggregate's input: the call's ORDER BY, or the order that DISTINCT needs.
    pub order: Vec<SortKey>,
    /// Whether the call compares strings under a collation other than code point order.
    pub uses_collation: bool,
    /// Whether this is a hypothetical-set aggregate, whose last direct arguments form a row to be ranked in `order`.
    pub is_hypothetical: bool,
    /// The slots to save for each row when the input has to be sorted first.
    pub input_slots: Box<[Slot]>,
    /// The slot for the result.
    pub out: Slot,
    /// The result's type.
    pub result_type: Oid,
    /// The expression of the call, for EXPLAIN.
    pub expr: Expr,
}

/// A transition function.
#[derive(Clone, Copy, Debug)]
pub enum TransitionFunction {
    /// A function that updates an internal state in place.
    State(TransFn),
    /// An ordinary function of the state and the arguments.
    Scalar(ScalarFn),
}

/// A final function.
#[derive(Debug)]
pub struct Finalizer {
    /// The implementation of the final function.
    pub function: FinalFunction,
    /// Whether the function is strict, and so is not called on a NULL state.
    pub strict: bool,
    /// Computes the direct arguments of an ordered-set aggregate.
    pub direct_args_program: Program,
    /// The slot that passes the state to an ordinary scalar function. The direct arguments and dummy NULLs are in the
    /// following slots.
    pub state_slot: Slot,
    /// The number of direct arguments and dummy NULLs.
    pub extra_arg_count: u16,
    /// The call site of the final function.
    pub site: CallSiteId,
}

/// The two kinds of final function.
#[derive(Clone, Copy, Debug)]
pub enum FinalFunction {
    /// A function that reads an internal state.
    FromInternalState(FinalFn),
    /// An ordinary function of the state.
    Scalar(ScalarFn),
}
