//! The programs of a function's expressions and casts, linked to its variables and kept from call to call. One check stands
//! for all that are self-contained: see the README.

use super::expression::{Shape, Value};
use super::machine::Machine;
use super::program::{Function, Slot};
use redoubt_analyze::properties::Effect;
use redoubt_analyze::query::{Call, ColumnType, Expr};
use redoubt_analyze::visit;
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_exec::LinkedProgram;
use redoubt_functions::{Datum, Oid, Settings, TupleDesc};
use redoubt_plan::RowProgram;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_version::is_built_in;
use std::sync::Arc;

/// How many activations a function keeps. It has more than one only if it calls itself.
const MAX_IDLE: usize = 32;
/// The generation of a program that has to be checked by itself. Real ones begin behind it.
const UNMARKED: u64 = 0;
/// A call's generation while its stamp may have changed.
pub(super) const UNVERIFIED: u64 = u64::MAX;

/// The types and modifiers that a cast leads from and to.
pub(super) type CastKey = ((Oid, i32), (Oid, i32));

/// What a call takes over from an earlier one.
#[derive(Default)]
pub(super) struct Activation {
    /// The variables, and behind them the programs' regions. The machine has them while it runs.
    values: Vec<Datum>,
    /// By the expressions' numbers, and behind those the casts.
    programs: Vec<Option<Box<Linked>>>,
    casts: Vec<CastKey>,
    /// What the programs of the present generation were checked under.
    stamp: Option<Stamp>,
    generation: u64,
    /// The columns of the query's row that each row variable was last given.
    pub row_descs: Vec<Option<TupleDesc>>,
}

struct Linked {
    program: LinkedProgram,
    ty: ColumnType,
    /// Of the variables whose types can change.
    shapes: Vec<(Slot, Shape)>,
    generation: u64,
}

/// All that decides what an expression means, besides its variables' types.
struct Stamp {
    catalogs: CatalogState,
    search_path: Arc<[String]>,
    user: Oid,
    formats: Arc<Settings>,
}

impl Stamp {
    /// Nothing if others have changed the catalogs since the environment's scope was made.
    fn of(env: &StatementEnv<'_>) -> Option<Stamp> {
        let (catalogs, settings) = (env.catalog.state()?, env.tx.settings);
        let (search_path, formats) = (settings.search_path(), settings.formats());
        Some(Stamp { catalogs, search_path, user: env.facts.user_oid(), formats })
    }

    fn holds(&self, env: &StatementEnv<'_>) -> bool {
        let settings = env.tx.settings.borrow();
        let search_path = settings.search_path();
        env.catalog.state() == Some(self.catalogs)
            && self.user == env.facts.user_oid()
            && Arc::ptr_eq(&self.formats, settings.formats())
            && (Arc::ptr_eq(&self.search_path, search_path) || self.search_path == *search_path)
    }
}

impl Function {
    /// An activation and its values, with all variables NULL.
    pub(super) fn activate(&self) -> (Box<Activation>, Vec<Datum>) {
        let idle = self.idle.lock().pop();
        let mut activation = idle.unwrap_or_else(|| {
            let values = vec![Datum::Null; self.variables.len()];
            let programs = (0..self.programs).map(|_| None).collect();
            Box::new(Activation { values, programs, ..Activation::default() })
        });
        let values = std::mem::take(&mut activation.values);
        (activation, values)
    }

    /// Keeps them for another call.
    pub(super) fn deactivate(&self, mut activation: Box<Activation>, mut values: Vec<Datum>) {
        values[..self.variables.len()].iter_mut().for_each(|value| value.set(Datum::Null));
        activation.values = values;
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE {
            idle.push(activation);
        }
    }
}

impl Activation {
    /// The number of a cast's program.
    pub fn number_of_cast(&mut self, key: CastKey) -> usize {
        let first = self.programs.len() - self.casts.len();
        first
            + self.casts.iter().position(|known| *known == key).unwrap_or_else(|| {
                self.casts.push(key);
                self.programs.push(None);
                self.casts.len() - 1
            })
    }

    #[inline(always)]
    fn linked(&mut self, number: usize) -> &mut Linked {
        self.programs[number].as_mut().expect("the program was linked")
    }
}

impl Machine<'_> {
    /// Whether a program is self-contained and still good, so that [`Machine::run_ready`] may follow.
    #[inline(always)]
    pub fn is_ready(&mut self, number: usize) -> PgResult<bool> {
        match &self.activation.programs[number] {
            Some(linked) if linked.generation == self.verified.get() && linked.shapes.is_empty() => Ok(true),
            Some(linked) if linked.generation != UNMARKED => self.check_ready(number),
            _ => Ok(false),
        }
    }

    #[inline(never)]
    fn check_ready(&mut self, number: usize) -> PgResult<bool> {
        let generation = self.activation.generation;
        let fits = self.activation.programs[number].as_ref().is_some_and(|linked| {
            linked.generation == generation
                && linked.shapes.iter().all(|(slot, shape)| shape.fits(self, *slot))
        });
        if !fits || self.verified.get() == generation {
            return Ok(fits);
        }
        self.verified_env = self.current_callers_env();
        let holds = match self.verified_env {
            Some(env) => self.has_stamp_of(env),
            None => {
                let scope = self.kept_access()?;
                self.has_stamp_of(&scope.env())
            }
        };
        if holds {
            self.verified.set(generation);
        }
        Ok(holds)
    }

    fn has_stamp_of(&self, env: &StatementEnv<'_>) -> bool {
        self.activation.stamp.as_ref().is_some_and(|stamp| stamp.holds(env))
    }

    /// Runs a program that is ready. Its value stays in the slot that is returned, until it is taken.
    #[inline(always)]
    pub fn run_ready(&mut self, number: usize) -> PgResult<(Slot, ColumnType)> {
        let linked = self.activation.linked(number);
        let output = match self.verified_env {
            Some(env) => linked.program.run(&mut self.values, env)?,
            None => {
                let scope = self.scope.as_ref().expect("the stamp was verified in a scope");
                run_in_scope(&mut linked.program, &mut self.values, scope)?
            }
        };
        Ok((output, linked.ty))
    }

    /// Runs a program that was found good in this scope.
    pub fn run_linked(&mut self, number: usize, scope: &StatementScope<'_>) -> PgResult<Value> {
        let linked = self.activation.linked(number);
        let output = (run_in_scope(&mut linked.program, &mut self.values, scope)?, linked.ty);
        Ok(self.take_output(output))
    }

    #[inline]
    pub fn take_output(&mut self, (slot, ty): (Slot, ColumnType)) -> Value {
        Value { datum: std::mem::replace(&mut self.values[slot], Datum::Null), ty }
    }

    /// Where a program's columns go that are no variables.
    pub fn own_columns(&mut self, number: usize) -> &mut [Datum] {
        &mut self.values[self.activation.linked(number).program.own_columns()]
    }

    /// Puts a program whose first columns are these variables under a number, unless it is there.
    pub fn link(
        &mut self,
        number: usize,
        source: &Arc<RowProgram>,
        ty: ColumnType,
        variables: impl Iterator<Item = Slot>,
    ) {
        let place = &mut self.activation.programs[number];
        if place.as_ref().is_none_or(|linked| !Arc::ptr_eq(linked.program.source(), source)) {
            let replaced = place.take().map(|linked| linked.program);
            let program =
                LinkedProgram::new(source.clone(), &Vec::from_iter(variables), &mut self.values, replaced);
            *place = Some(Box::new(Linked { program, ty, shapes: Vec::new(), generation: UNMARKED }));
        }
    }

    /// Notes that a self-contained program is good in the kept scope, since whose making no user's code has run.
    pub fn mark(&mut self, number: usize, scope: &StatementScope<'_>, variables: impl Iterator<Item = Slot>) {
        let env = scope.env();
        if !self.has_stamp_of(&env) {
            let Some(stamp) = Stamp::of(&env) else { return };
            self.activation.stamp = Some(stamp);
            self.activation.generation += 1;
        }
        let shapes = variables.map(|slot| (slot, Shape::of(self, slot)));
        let shapes = shapes.filter(|(_, shape)| !matches!(shape, Shape::Fixed)).collect();
        let generation = self.activation.generation;
        let linked = self.activation.linked(number);
        (linked.shapes, linked.generation) = (shapes, generation);
        self.verified.set(generation);
        self.verified_env = None;
        self.is_scope_fresh.set(true);
    }
}

/// Whether an expression runs no user's code, changes nothing and reads no table, so that it needs no snapshot.
pub(super) fn is_self_contained(expr: &Expr) -> bool {
    !visit::any(expr, &mut |node, _| match node {
        // A domain has constraints.
        Expr::Relabel { ty, .. } | Expr::CoerceViaIo { ty, .. } => !is_built_in(ty.type_oid),
        _ => !visit::own_calls(node).all(is_self_contained_call),
    })
}

fn is_self_contained_call(call: &Call) -> bool {
    /// `textanycat`, `anytextcat`, `concat_ws`, `row_to_json`, `to_json`, `json_build_object`, `jsonb_build_object` and
    /// `to_jsonb`, which are stable only because they print their arguments.
    const PRINTING: [Oid; 8] = [2003, 2004, 3059, 3155, 3176, 3200, 3273, 3787];
    // Those that are written in SQL cast to text, for which a user's type may have a function.
    let may_cast = call.function.is_none() && !call.arg_types.iter().copied().all(is_built_in);
    let reads_no_table = call.properties.is_immutable()
        || matches!(call.properties.effect, Effect::ReadsSettings | Effect::Independent)
        || PRINTING.contains(&call.proc_oid) && !may_cast;
    call.proc_oid != 0 && is_built_in(call.proc_oid) && reads_no_table
}

#[inline(never)]
fn run_in_scope(
    program: &mut LinkedProgram,
    values: &mut [Datum],
    scope: &StatementScope<'_>,
) -> PgResult<Slot> {
    program.run(values, &scope.env())
}
