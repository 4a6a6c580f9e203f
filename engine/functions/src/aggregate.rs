//! Transition and final functions of aggregates.
//!
//! An aggregate is defined by its `pg_aggregate` row: `aggtransfn` folds rows into a state, and `aggfinalfn` turns the
//! state into the result. Functions whose state is an ordinary value (`int4larger`, any SQL function) are
//! built-in functions, and the executor calls them like any other function. This module holds those that use an
//! internal state, or that are faster when they update the state in place.
//!
//! The executor handles strictness here too: a strict transition function must not be called for a row with a NULL
//! argument, and while the state is NULL, the first argument becomes the state and the function is not called.

pub(crate) mod collect;
pub(crate) mod float;
mod inline;
mod interval;
pub(crate) mod numeric;
pub(crate) mod simple;

pub use inline::InlineTransition;

use crate::extension::{self, ExtensionSymbol};
use crate::{CallContext, Datum};
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;
use std::any::Any;
use std::sync::LazyLock;

/// The state of an aggregate whose transition type is `internal`, or whose SQL state is held as a Rust value for speed.
pub trait InternalState: Any + Send {
    /// Returns a copy of the state, for window frames and ordered-set functions that continue to accumulate.
    fn copy(&self) -> Box<dyn InternalState>;

    /// Returns the state as an SQL value, if the aggregate declares an SQL type such as `float8[]` for its state.
    fn to_datum(&self) -> Option<Datum> {
        None
    }

    /// The size in bytes of the part of the state that grows with the number of input rows; 0 for states of a fixed
    /// size. Must be cheap, because it is called after every row.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// An aggregate's running state.
pub enum AggState {
    /// An SQL value. It is NULL before the first row, unless `agginitval` gives an initial value.
    Value(Datum),
    /// A state private to the aggregate's own functions. It counts as a non-NULL value.
    Internal(Box<dyn InternalState>),
}

impl AggState {
    /// Whether the state is SQL NULL, which matters for strict transition functions.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, AggState::Value(Datum::Null))
    }

    /// Returns the state as an SQL value, for final functions outside this module and for aggregates without a final
    /// function. Returns `None` for an internal state that has no SQL form.
    pub fn to_datum(&self) -> Option<Datum> {
        match self {
            AggState::Value(datum) => Some(datum.clone()),
            AggState::Internal(state) => state.to_datum(),
        }
    }

    /// Returns the size in bytes of the state's heap memory, counting only the memory that grows with the number of
    /// input rows.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        match self {
            AggState::Internal(state) => state.heap_bytes(),
            // Ordinary transition functions may build up arrays. Element payloads are not counted, because that would
            // visit every element.
            AggState::Value(Datum::Array(array)) => array.elems.len() * size_of::<Datum>(),
            AggState::Value(Datum::Text(text)) => text.len(),
            AggState::Value(_) => 0,
        }
    }

    /// Returns the internal state, if it has type `T`.
    pub fn get<T: InternalState>(&self) -> Option<&T> {
        match self {
            AggState::Internal(state) => (&**state as &dyn Any).downcast_ref(),
            AggState::Value(_) => None,
        }
    }

    /// Like [`AggState::get`], for modifying the state.
    #[inline]
    fn get_mut<T: InternalState>(&mut self) -> Option<&mut T> {
        match self {
            AggState::Internal(state) => (&mut **state as &mut dyn Any).downcast_mut(),
            AggState::Value(_) => None,
        }
    }

    /// Returns the internal (Rust) state. If the state is still an SQL value, first converts it with `make`.
    pub fn get_or_init<T: InternalState>(
        &mut self,
        make: impl FnOnce(&Datum) -> PgResult<T>,
    ) -> PgResult<&mut T> {
        if let AggState::Value(datum) = self {
            let made = make(datum)?;
            *self = AggState::Internal(Box::new(made));
        }
        match self {
            AggState::Internal(state) => (&mut **state as &mut dyn Any)
                .downcast_mut()
                .ok_or_else(|| redoubt_error::PgError::internal("aggregate state of another function")),
            AggState::Value(_) => unreachable!("the state was just made"),
        }
    }
}

impl Clone for AggState {
    fn clone(&self) -> Self {
        match self {
            AggState::Value(datum) => AggState::Value(datum.clone()),
            AggState::Internal(state) => AggState::Internal(state.copy()),
        }
    }
}

/// An aggregate's transition function, which folds one row into the state. Neither the arguments nor the context's
/// argument types include the state. An inverse transition function that cannot remove a row sets the state to NULL,
/// and the executor then recomputes the frame.
pub type TransFn = fn(&CallContext<'_>, &mut AggState, &[Datum]) -> PgResult<()>;

/// An aggregate's final function, which computes the result from the state and leaves the state usable. `args` are the
/// direct arguments of an ordered-set aggregate.
pub type FinalFn = fn(&CallContext<'_>, &AggState, &[Datum]) -> PgResult<Datum>;

/// Merges a second state into the first (`aggcombinefn`).
pub type CombineFn = fn(&CallContext<'_>, &mut AggState, &AggState) -> PgResult<()>;

/// The transition functions of one submodule, by `pg_proc.prosrc`.
pub(crate) type TransitionFnTable = &'static [(&'static str, TransFn)];
/// The final functions of one submodule, by `pg_proc.prosrc`.
pub(crate) type FinalFnTable = &'static [(&'static str, FinalFn)];
/// The combine functions of one submodule, by `pg_proc.prosrc`.
pub(crate) type CombineFnTable = &'static [(&'static str, CombineFn)];

static TRANSITION_FNS: LazyLock<FxHashMap<&'static str, TransFn>> = LazyLock::new(|| {
    let families: [TransitionFnTable; _] = [
        crate::aggregate::simple::TRANSITION_FNS,
        crate::aggregate::interval::TRANSITION_FNS,
        crate::aggregate::numeric::TRANSITION_FNS,
        crate::aggregate::float::TRANSITION_FNS,
        crate::aggregate::collect::TRANSITION_FNS,
        crate::json::aggregates::TRANSITION_FNS,
        crate::range::ops::TRANSITION_FNS,
    ];
    families.into_iter().flatten().copied().collect()
});

static FINAL_FNS: LazyLock<FxHashMap<&'static str, FinalFn>> = LazyLock::new(|| {
    let families: [FinalFnTable; _] = [
        crate::aggregate::simple::FINAL_FNS,
        crate::aggregate::interval::FINAL_FNS,
        crate::aggregate::numeric::FINAL_FNS,
        crate::aggregate::float::FINAL_FNS,
        crate::aggregate::collect::FINAL_FNS,
        crate::json::aggregates::FINAL_FNS,
        crate::range::ops::FINAL_FNS,
    ];
    families.into_iter().flatten().copied().collect()
});

static COMBINE_FNS: LazyLock<FxHashMap<&'static str, CombineFn>> = LazyLock::new(|| {
    let families: [CombineFnTable; 2] =
        [crate::aggregate::numeric::COMBINE_FNS, crate::aggregate::float::COMBINE_FNS];
    families.into_iter().flatten().copied().collect()
});

/// Looks a transition function (or an inverse one, `aggminvtransfn`) up by `pg_proc.prosrc`.
///
/// `None` means that it is an ordinary function of the state: look it up with
/// [`crate::find_builtin_by_prosrc`] and pass the state as its first argument.
pub fn transition_function(prosrc: &str) -> Option<TransFn> {
    TRANSITION_FNS.get(prosrc).copied().or_else(|| match extension::lookup_symbol(prosrc)? {
        ExtensionSymbol::Transition(function) => Some(function),
        _ => None,
    })
}

/// Looks up a final function by `pg_proc.prosrc`. `None` means that it is an ordinary scalar function, to be looked up
/// with [`crate::find_builtin_by_prosrc`] instead.
pub fn final_function(prosrc: &str) -> Option<FinalFn> {
    FINAL_FNS.get(prosrc).copied().or_else(|| match extension::lookup_symbol(prosrc)? {
        ExtensionSymbol::Final(function) => Some(function),
        _ => None,
    })
}

/// Looks up a combine function by `pg_proc.prosrc`. `None` means that it is an ordinary scalar function, to be looked
/// up with [`crate::find_builtin_by_prosrc`] instead.
pub fn combine_function(prosrc: &str) -> Option<CombineFn> {
    COMBINE_FNS.get(prosrc).copied()
}
