//! Helpers for writing SQL functions as closures. Every such function runs inside [`catch_unwind_as_error`].

use crate::model::Geometry;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_extensions::calls::{build_array, build_record};
use redoubt_extensions::definition::{Aggregate, ExtensionDefinition};
use redoubt_functions::extension::{ExtensionSymbol, FromDatum, IntoDatum};
use redoubt_functions::{
    AggState, ArrayValue, CallContext, Datum, Env, FinalFn, InternalState, TransFn, interrupts, types,
};
use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Builds a `ScalarFn` from a closure with typed arguments: `scalar!(|g: Geometry| ...)`, or `scalar!(ctx, |g:
/// Geometry| ...)`.
#[macro_export]
macro_rules! scalar {
    ($($closure:tt)+) => { $crate::guarded!(redoubt_functions::extension::IntoDatum::into_datum; $($closure)+) };
}

/// Builds an `SrfFn` from a closure with typed arguments that returns an iterable.
#[macro_export]
macro_rules! set {
    ($($closure:tt)+) => { $crate::guarded!(redoubt_extensions::calls::build_rows; $($closure)+) };
}

/// Builds the `FinalFn` of an aggregate whose transition function is [`collect_rows_transition`]: `gathered!(ctx,
/// |rows| ...)`. Each row contains the aggregate's arguments.
#[macro_export]
macro_rules! gathered {
    ($ctx:pat, |$rows:ident| $body:expr) => {
        |$ctx, state, _| {
            let $rows = $crate::calls::collected_rows(state);
            $crate::calls::catch_unwind_as_error(|| {
                redoubt_functions::extension::IntoDatum::into_datum($body)
            })
        }
    };
}

/// The common implementation of [`scalar`] and [`set`].
#[macro_export]
macro_rules! guarded {
    ($result:path; || $body:expr) => { |_, _| $crate::calls::catch_unwind_as_error(|| $result($body)) };
    ($result:path; |$($name:ident: $type:ty),+| $body:expr) => {
        $crate::guarded!($result; _ctx, |$($name: $type),+| $body)
    };
    ($result:path; $ctx:ident, |$($name:ident: $type:ty),+| $body:expr) => {
        |$ctx, args| $crate::calls::catch_unwind_as_error(|| {
            let mut positions = 0..;
            $(let $name: $type = $crate::calls::argument(args, positions.next().unwrap_or(0))?;)+
            $result($body)
        })
    };
}

/// The number of work steps between interrupt checks. A step takes tens of nanoseconds and allocates at most a few
/// hundred bytes.
const STEPS_PER_INTERRUPT_CHECK: usize = 4096;

thread_local! {
    /// The number of work steps since interrupts were last checked.
    static STEPS_SINCE_INTERRUPT_CHECK: Cell<usize> = const { Cell::new(0) };
    static IS_CATCHING_UNWIND: Cell<bool> = const { Cell::new(false) };
}

/// Runs code that calls [`count_steps_and_check_interrupts`] or a geometry library, and converts unwinding into an
/// error. Panics are converted too, because the libraries panic on some invalid shapes. That is safe, because the
/// libraries hold no server state that could be left inconsistent.
pub fn catch_unwind_as_error<T>(run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
    let was_guarded = IS_CATCHING_UNWIND.replace(true);
    if !was_guarded {
        STEPS_SINCE_INTERRUPT_CHECK.take();
    }
    let outcome = catch_unwind(AssertUnwindSafe(run));
    IS_CATCHING_UNWIND.with(|is_guarded| is_guarded.set(was_guarded));
    outcome.unwrap_or_else(|payload| Err(unwind_payload_to_error(payload)))
}

#[cold]
fn unwind_payload_to_error(payload: Box<dyn Any + Send>) -> PgError {
    payload.downcast::<PgError>().map(|interrupt| *interrupt).unwrap_or_else(|panic| {
        let reason = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied());
        postgis_error("could not compute with this geometry").detail(reason.unwrap_or_default())
    })
}

/// Counts steps of work, and checks for interrupts every few thousand steps. If the statement must be aborted, it
/// unwinds to [`catch_unwind_as_error`]. It can therefore be used where no error can be returned: in iterators, in
/// comparison functions, and in R-tree callbacks.
#[inline]
pub fn count_steps_and_check_interrupts(steps: usize) {
    STEPS_SINCE_INTERRUPT_CHECK.with(|sum| {
        sum.set(sum.get().wrapping_add(steps));
        if sum.get() >= STEPS_PER_INTERRUPT_CHECK {
            unwind_if_interrupted();
        }
    });
}

#[cold]
fn unwind_if_interrupted() {
    STEPS_SINCE_INTERRUPT_CHECK.set(0);
    if IS_CATCHING_UNWIND.get()
        && let Err(interrupt) = interrupts::check()
    {
        resume_unwind(Box::new(interrupt));
    }
}

/// Wraps an iterator so that each item counts as one step for [`count_steps_and_check_interrupts`].
pub fn interruptible<T>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    items.into_iter().inspect(|_| count_steps_and_check_interrupts(1))
}

/// Returns the argument at `position`. A missing argument reads as NULL, so one closure with `Option` parameters can
/// implement several overloads.
pub fn argument<'a, T: FromDatum<'a>>(args: &'a [Datum], position: usize) -> PgResult<T> {
    if position < args.len() {
        redoubt_functions::extension::arg(args, position)
    } else {
        T::from_datum(&Datum::Null)
    }
}

/// Returns an error with SQLSTATE `XX000`, which PostGIS uses for most of its errors.
pub fn postgis_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INTERNAL_ERROR, message)
}

/// Sends a NOTICE.
pub fn notice(env: &dyn Env, message: impl Into<String>) {
    env.send_notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
}

/// The non-NULL elements of a `geometry[]`.
pub struct Geometries(pub Vec<Geometry>);

impl Geometries {
    /// Collects the non-NULL values of an aggregate's first argument.
    pub fn from_rows(rows: &[Vec<Datum>]) -> PgResult<Geometries> {
        Self::decode(rows.iter().filter_map(|row| row.first()))
    }

    fn decode<'a>(values: impl Iterator<Item = &'a Datum>) -> PgResult<Geometries> {
        values
            .filter(|value| !value.is_null())
            .map(Geometry::from_datum)
            .collect::<PgResult<_>>()
            .map(Geometries)
    }
}

impl FromDatum<'_> for Geometries {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        Self::decode(<&ArrayValue>::from_datum(datum)?.elems.iter())
    }
}

/// Builds the result of a function that returns an array.
pub fn result_array(
    ctx: &CallContext<'_>,
    elements: impl IntoIterator<Item = impl IntoDatum>,
) -> PgResult<ArrayValue> {
    let info =
        ctx.env.type_info(ctx.result_type)?.ok_or_else(|| PgError::internal("a result has no type"))?;
    build_array(info.elem, elements)
}

/// Builds the result of a function that returns a composite type or has OUT arguments.
pub fn result_row(ctx: &CallContext<'_>, fields: Vec<Datum>) -> PgResult<Datum> {
    Ok(match ctx.result_desc {
        Some(desc) if ctx.result_type == types::RECORD => build_record(types::RECORD, desc, fields),
        _ => build_record(ctx.result_type, &ctx.env.composite_desc(ctx.result_type)?, fields),
    })
}

/// Declares an aggregate with an `internal` state, and its transition and final functions. Overloads may share these
/// functions by using the same names.
pub fn declare_aggregate(
    x: &mut ExtensionDefinition,
    signature: &str,
    transition: (&'static str, TransFn),
    last: (&'static str, FinalFn),
) {
    x.aggregate(
        signature,
        Aggregate { transition_function: transition.0, final_function: Some(last.0), initial_state: None },
    );
    let declared = x.functions.pop().expect("it was just declared");
    let inputs = Vec::from_iter(declared.input_types()).join(", ");
    x.declare_function(
        &format!("{}(internal, {inputs}) internal", transition.0),
        Some(ExtensionSymbol::Transition(transition.1)),
    )
    .mark_called_on_null_input();
    if x.functions.iter().all(|function| function.name != last.0) {
        x.declare_function(
            &format!("{}(internal) {}", last.0, declared.result_type),
            Some(ExtensionSymbol::Final(last.1)),
        )
        .mark_called_on_null_input();
    }
    x.functions.push(declared);
}

/// A `TransFn` that stores every input row in the aggregate's state.
pub fn collect_rows_transition(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let gathered = state.get_or_init(|_| Ok(CollectedRows::default()))?;
    gathered.memory_bytes +=
        size_of::<Vec<Datum>>() + size_of_val(args) + args.iter().map(Datum::payload_bytes).sum::<usize>();
    gathered.rows.push(args.to_vec());
    Ok(())
}

/// Returns the rows that [`collect_rows_transition`] has stored.
pub fn collected_rows(state: &AggState) -> &[Vec<Datum>] {
    state.get::<CollectedRows>().map_or(&[], |gathered| &gathered.rows)
}

#[derive(Clone, Default)]
struct CollectedRows {
    rows: Vec<Vec<Datum>>,
    memory_bytes: usize,
}

impl InternalState for CollectedRows {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.memory_bytes
    }
}
