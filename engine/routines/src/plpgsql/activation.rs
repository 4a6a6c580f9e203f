//! Activation records of PL/pgSQL functions. Each holds a function's compiled expressions and casts, bound to its
//! variables, and is reused across calls. Compiled expressions that run no user code and read no table are called
//! self-contained, and are all revalidated by a single check; see the README.

use super::expression::{PlannedVariableType, TypedValue};
use super::machine::Machine;
use super::program::{CompiledFunction, Slot};
use redoubt_analyze::properties::FunctionEffect;
use redoubt_analyze::query::{Call, ColumnType, Expr};
use redoubt_analyze::visit;
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_exec::SharedFrameProgram;
use redoubt_functions::{Datum, Oid, Settings, TupleDesc};
use redoubt_plan::RowProgram;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_version::is_built_in;
use std::sync::Arc;

/// The maximum number of unused activation records (variable storage and compiled expressions) that a function caches
/// for later calls. Only a recursive function has more than one.
const MAX_IDLE_ACTIVATIONS: usize = 32;
/// The generation number (validation tag) of a compiled expression that must be validated individually before each run.
/// Other expressions are validated together, and share a higher generation number.
const VALIDATE_INDIVIDUALLY_GENERATION: u64 = 0;
/// The value of `Machine::verified_generation` while the catalogs, search path, user or settings may have changed since
/// the function's compiled expressions were last validated.
pub(super) const UNVERIFIED_GENERATION: u64 = u64::MAX;

/// The source and target of a cast, each as (type, type modifier).
pub(super) type CastKey = ((Oid, i32), (Oid, i32));

/// The activation record of a PL/pgSQL call: the storage for its variables, and its compiled expressions linked to that
/// storage. Later calls reuse it.
#[derive(Default)]
pub(super) struct Activation {
    /// The function's variables, followed by the intermediate values of its compiled expressions. During a call they
    /// are moved into the interpreter state (`Machine`).
    values: Vec<Datum>,
    /// The compiled expressions and casts that are linked to this call's variables. The expressions come first, each at
    /// its `program_index`, and the casts follow.
    programs: Vec<Option<Box<ActivationProgram>>>,
    cast_keys: Vec<CastKey>,
    /// The catalog state, search path, user and settings under which the compiled expressions were last validated. It
    /// applies only to expressions that are marked with the current `generation`.
    validated_environment: Option<EnvironmentSnapshot>,
    generation: u64,
    /// For each row variable, the descriptor of the query row that was last assigned to it.
    pub row_descs: Vec<Option<TupleDesc>>,
}

struct ActivationProgram {
    program: SharedFrameProgram,
    ty: ColumnType,
    /// Each variable whose type can change, with the type that it had when the expression was compiled.
    variable_types: Vec<(Slot, PlannedVariableType)>,
    generation: u64,
}

/// A record of the catalog state, search path, user and settings: everything that determines the meaning of an
/// expression, apart from the types of its variables.
struct EnvironmentSnapshot {
    catalog_state: CatalogState,
    search_path: Arc<[String]>,
    user: Oid,
    format_settings: Arc<Settings>,
}

impl EnvironmentSnapshot {
    /// Captures the catalog state, search path, user and settings of `env`. Returns `None` if other sessions have
    /// changed the catalogs since the environment's scope was created.
    fn capture(env: &StatementEnv<'_>) -> Option<EnvironmentSnapshot> {
        let (catalog_state, settings) = (env.catalog.state()?, env.tx.settings);
        let (search_path, format_settings) = (settings.search_path(), settings.formats());
        Some(EnvironmentSnapshot {
            catalog_state,
            search_path,
            user: env.session_info.user_oid(),
            format_settings,
        })
    }

    fn matches(&self, env: &StatementEnv<'_>) -> bool {
        let settings = env.tx.settings.borrow();
        let search_path = settings.search_path();
        env.catalog.state() == Some(self.catalog_state)
            && self.user == env.session_info.user_oid()
            && Arc::ptr_eq(&self.format_settings, settings.formats())
            && (Arc::ptr_eq(&self.search_path, search_path) || self.search_path == *search_path)
    }
}

impl CompiledFunction {
    /// Returns an activation record (variable storage and compiled expressions) for a call, reusing an idle one if
    /// possible. The variables' values are returned separately, all set to NULL.
    pub(super) fn acquire_activation(&self) -> (Box<Activation>, Vec<Datum>) {
        let idle = self.idle_activations.lock().pop();
        let mut activation = idle.unwrap_or_else(|| {
            let values = vec![Datum::Null; self.variables.len()];
            let programs = (0..self.program_count).map(|_| None).collect();
            Box::new(Activation { values, programs, ..Activation::default() })
        });
        let values = std::mem::take(&mut activation.values);
        (activation, values)
    }

    /// Puts an activation record (variable storage and compiled expressions) and its array of values back into the
    /// function's cache, for reuse by a later call.
    pub(super) fn release_activation(&self, mut activation: Box<Activation>, mut values: Vec<Datum>) {
        values[..self.variables.len()].iter_mut().for_each(|value| value.set(Datum::Null));
        activation.values = values;
        let mut idle = self.idle_activations.lock();
        if idle.len() < MAX_IDLE_ACTIVATIONS {
            idle.push(activation);
        }
    }
}

impl Activation {
    /// Returns the index of a cast's compiled program in this activation record, allocating a new index if necessary.
    pub fn cast_program_index(&mut self, key: CastKey) -> usize {
        let first = self.programs.len() - self.cast_keys.len();
        first
            + self.cast_keys.iter().position(|known| *known == key).unwrap_or_else(|| {
                self.cast_keys.push(key);
                self.programs.push(None);
                self.cast_keys.len() - 1
            })
    }

    #[inline(always)]
    fn linked_program(&mut self, number: usize) -> &mut ActivationProgram {
        self.programs[number].as_mut().expect("the program was linked")
    }
}

impl Machine<'_> {
    /// Whether a compiled expression is still valid and needs no snapshot, so that it can be run with
    /// [`Machine::run_verified_program`].
    #[inline(always)]
    pub fn is_program_verified(&mut self, number: usize) -> PgResult<bool> {
        match &self.activation.programs[number] {
            Some(linked)
                if linked.generation == self.verified_generation.get()
                    && linked.variable_types.is_empty() =>
            {
                Ok(true)
            }
            Some(linked) if linked.generation != VALIDATE_INDIVIDUALLY_GENERATION => {
                self.reverify_program(number)
            }
            _ => Ok(false),
        }
    }

    #[inline(never)]
    fn reverify_program(&mut self, number: usize) -> PgResult<bool> {
        let generation = self.activation.generation;
        let fits = self.activation.programs[number].as_ref().is_some_and(|linked| {
            linked.generation == generation
                && linked.variable_types.iter().all(|(slot, shape)| shape.matches(self, *slot))
        });
        if !fits || self.verified_generation.get() == generation {
            return Ok(fits);
        }
        self.verified_env = self.caller_env_if_current();
        let holds = match self.verified_env {
            Some(env) => self.is_environment_unchanged(env),
            None => {
                let scope = self.cached_scope()?;
                self.is_environment_unchanged(&scope.env())
            }
        };
        if holds {
            self.verified_generation.set(generation);
        }
        Ok(holds)
    }

    fn is_environment_unchanged(&self, env: &StatementEnv<'_>) -> bool {
        self.activation.validated_environment.as_ref().is_some_and(|stamp| stamp.matches(env))
    }

    /// Runs a compiled expression that `is_program_verified` has found to be still valid. Returns the result's index
    /// among the call's values, and its type. The result stays there until `take_output` is called.
    #[inline(always)]
    pub fn run_verified_program(&mut self, number: usize) -> PgResult<(Slot, ColumnType)> {
        let linked = self.activation.linked_program(number);
        let output = match self.verified_env {
            Some(env) => linked.program.run(&mut self.values, env)?,
            None => {
                let scope = self.cached_scope.as_ref().expect("the stamp was verified in a scope");
                run_in_scope(&mut linked.program, &mut self.values, scope)?
            }
        };
        Ok((output, linked.ty))
    }

    /// Runs the compiled expression at index `number`, which must have been validated in `scope`.
    pub fn run_linked_program(&mut self, number: usize, scope: &StatementScope<'_>) -> PgResult<TypedValue> {
        let linked = self.activation.linked_program(number);
        let output = (run_in_scope(&mut linked.program, &mut self.values, scope)?, linked.ty);
        Ok(self.take_output(output))
    }

    #[inline]
    pub fn take_output(&mut self, (slot, ty): (Slot, ColumnType)) -> TypedValue {
        TypedValue { datum: std::mem::replace(&mut self.values[slot], Datum::Null), ty }
    }

    /// Returns the storage for those inputs of a compiled expression that are not PL/pgSQL variables.
    pub fn non_variable_input_slots(&mut self, number: usize) -> &mut [Datum] {
        &mut self.values[self.activation.linked_program(number).program.copied_column_slots()]
    }

    /// Binds a compiled expression to this call's variables, so that its leading inputs are read from `variables`, and
    /// stores it at index `number`. Does nothing if the same expression is already stored there.
    pub fn link_program(
        &mut self,
        number: usize,
        source: &Arc<RowProgram>,
        ty: ColumnType,
        variables: impl Iterator<Item = Slot>,
    ) {
        let place = &mut self.activation.programs[number];
        if place.as_ref().is_none_or(|linked| !Arc::ptr_eq(linked.program.unrelocated_program(), source)) {
            let replaced = place.take().map(|linked| linked.program);
            let program = SharedFrameProgram::new(
                source.clone(),
                &Vec::from_iter(variables),
                &mut self.values,
                replaced,
            );
            *place = Some(Box::new(ActivationProgram {
                program,
                ty,
                variable_types: Vec::new(),
                generation: VALIDATE_INDIVIDUALLY_GENERATION,
            }));
        }
    }

    /// Records that a compiled expression has been found valid in the cached statement scope. The expression must need
    /// no snapshot. The caller must ensure that no user code has run since that scope was created.
    pub fn mark_program_verified(
        &mut self,
        number: usize,
        scope: &StatementScope<'_>,
        variables: impl Iterator<Item = Slot>,
    ) {
        let env = scope.env();
        if !self.is_environment_unchanged(&env) {
            let Some(stamp) = EnvironmentSnapshot::capture(&env) else { return };
            self.activation.validated_environment = Some(stamp);
            self.activation.generation += 1;
        }
        let shapes = variables.map(|slot| (slot, PlannedVariableType::from_variable(self, slot)));
        let shapes = shapes.filter(|(_, shape)| !matches!(shape, PlannedVariableType::Fixed)).collect();
        let generation = self.activation.generation;
        let linked = self.activation.linked_program(number);
        (linked.variable_types, linked.generation) = (shapes, generation);
        self.verified_generation.set(generation);
        self.verified_env = None;
        self.is_cached_scope_current.set(true);
    }
}

/// Whether an expression runs no user code, has no side effects and reads no table, so that it needs no snapshot.
pub(super) fn needs_no_snapshot(expr: &Expr) -> bool {
    !visit::any_node(expr, &mut |node, _| match node {
        // A cast to a user-defined type may check the constraints of a domain.
        Expr::Relabel { ty, .. } | Expr::CoerceViaIo { ty, .. } => !is_built_in(ty.type_oid),
        _ => !visit::calls_made_by_node(node).all(call_needs_no_snapshot),
    })
}

fn call_needs_no_snapshot(call: &Call) -> bool {
    /// The OIDs of `textanycat`, `anytextcat`, `concat_ws`, `row_to_json`, `to_json`, `json_build_object`,
    /// `jsonb_build_object` and `to_jsonb`. The only reason why these are STABLE rather than IMMUTABLE is that they
    /// convert their arguments to text.
    const TEXT_CONVERSION_FUNCTIONS: [Oid; 8] = [2003, 2004, 3059, 3155, 3176, 3200, 3273, 3787];
    // Those that are written in SQL use a cast to text, which for a user-defined type may call a user-defined function.
    let may_cast = call.function.is_none() && !call.arg_types.iter().copied().all(is_built_in);
    let reads_no_table = call.properties.is_immutable()
        || matches!(call.properties.effect, FunctionEffect::ReadsSettings | FunctionEffect::Independent)
        || TEXT_CONVERSION_FUNCTIONS.contains(&call.proc_oid) && !may_cast;
    call.proc_oid != 0 && is_built_in(call.proc_oid) && reads_no_table
}

#[inline(never)]
fn run_in_scope(
    program: &mut SharedFrameProgram,
    values: &mut [Datum],
    scope: &StatementScope<'_>,
) -> PgResult<Slot> {
    program.run(values, &scope.env())
}
