//! Declarations of an extension's SQL objects, each together with the code that implements it.
//!
//! Types are named as in `pg_type`, with `[]` for arrays. A signature looks like `each(hs hstore, out key text, out
//! value text) setof record`; `name type = 0` gives an argument a default.

#![allow(missing_docs, reason = "most names are those of CREATE FUNCTION and its kin")]

use crate::Extension;
use crate::calls::{call_built_in, scalar};
use redoubt_catalog::{BTREE, GIN, GIST, HASH};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{ExtensionSymbol, ExtensionType, arg};
use redoubt_functions::{
    CallContext, Datum, GinClass, GistClass, Oid, RegKind, ScalarFn, SrfFn, compare, io,
};
use redoubt_version::PostgresVersion;

/// The usual names of a B-tree operator class's operators, in order of strategy number.
pub const COMPARISON_OPERATORS: [&str; 5] = ["<", "<=", "=", ">=", ">"];

#[derive(Default)]
pub struct ExtensionDefinition {
    /// The PostgreSQL major version that selects which version of the extension is defined. In an upgraded cluster this
    /// may be earlier than the cluster's own version.
    pub postgres_version: PostgresVersion,
    /// The other extensions that this extension depends on.
    pub required_extensions: &'static [&'static str],
    /// Whether this extension version has gained functions or operator classes since an earlier Redoubt release, so
    /// that existing installations may lack them.
    pub may_have_missing_objects: bool,
    /// SQL scripts that run after the declared objects have been created, to add tables, views and PL/pgSQL functions.
    /// `@extschema@` is replaced by the extension's schema, and makes the extension non-relocatable.
    pub scripts: Vec<&'static str>,
    pub types: Vec<BaseType>,
    pub domains: Vec<Domain>,
    /// Binary-coercible assignment casts, as (source type, target type).
    pub binary_casts: Vec<(&'static str, &'static str)>,
    /// Composite types, as (name, columns).
    pub composites: Vec<(String, Vec<Argument>)>,
    pub functions: Vec<Function>,
    pub operator_classes: Vec<OperatorClass>,
    /// Text search templates, as (name, dictionary options). Each also gets a dictionary with the same name.
    pub dictionaries: Vec<(&'static str, &'static str)>,
    /// Index access methods, as (name, the engine's internal OID for the method, handler function).
    pub access_methods: Vec<(&'static str, Oid, &'static str)>,
}

pub struct BaseType {
    pub name: &'static str,
    /// Whether the type is in the string category and is collatable.
    pub is_string_category: bool,
    /// The delimiter between elements in arrays of this type.
    pub delimiter: char,
    /// The type's TOAST storage strategy (`pg_type.typstorage`).
    pub storage: char,
    pub comment: Option<&'static str>,
}

pub struct Domain {
    pub name: &'static str,
    pub base_type_name: &'static str,
    /// The domain's CHECK constraints, as (name, condition). Conditions are SQL, written as for
    /// [`ExtensionDefinition::sql_function`].
    pub checks: &'static [(&'static str, &'static str)],
}

pub struct Argument {
    pub name: String,
    pub type_name: String,
    pub is_output: bool,
    pub default: Option<String>,
}

pub struct Function {
    pub name: String,
    pub arguments: Vec<Argument>,
    pub result_type: String,
    pub returns_set: bool,
    /// The Rust implementation. `None` for aggregates, SQL functions, and functions that the session implements.
    pub implementation: Option<ExtensionSymbol>,
    /// For a function written in SQL, the expression that it returns.
    pub body: Option<&'static str>,
    /// A suffix that is appended to the function's symbol (`pg_proc.prosrc`), to give a changed implementation a new
    /// symbol. A database then uses the new implementation only after updating the extension.
    pub symbol_suffix: &'static str,
    pub volatility: char,
    pub strict: bool,
    /// `pg_proc.procost`, if it differs from the language's default.
    pub cost: Option<f32>,
    /// The name of the function's planner support function, which must be declared first.
    pub support_function: Option<&'static str>,
    pub operators: Vec<Operator>,
    /// `pg_cast.castcontext`, if the function implements a cast from its first argument type to its result type.
    pub cast_context: Option<char>,
    pub aggregate: Option<Aggregate>,
    /// If set, a view with the function's name is created, which calls the function with these arguments.
    pub wrapper_view_arguments: Option<&'static str>,
    /// Whether `PUBLIC` may execute the function.
    pub is_executable_by_public: bool,
    /// Whether the function is implemented. False for a stub that only raises error `0A000`.
    pub is_implemented: bool,
}

/// An operator implemented by a function, with the same argument types. An empty string means that there is no
/// commutator, negator or estimator.
#[derive(Default)]
pub struct Operator {
    pub name: String,
    pub commutator: String,
    pub negator: &'static str,
    /// The name prefix of the operator's selectivity estimators.
    pub selectivity_fn_prefix: &'static str,
}

/// An aggregate, given by the names of its functions. Its state type is the transition function's result type.
pub struct Aggregate {
    pub transition_function: &'static str,
    pub final_function: Option<&'static str>,
    pub initial_state: Option<&'static str>,
}

/// An operator class.
pub struct OperatorClass {
    pub name: String,
    /// The operator family. If `None`, the class gets its own family with the same name.
    pub family: Option<&'static str>,
    pub method: Oid,
    pub type_name: &'static str,
    /// The type that the catalogs show for index columns of this class, if it differs from the indexed type.
    pub key_type: Option<&'static str>,
    /// The type of the left operand of the class's operators.
    pub left_type: &'static str,
    pub is_default: bool,
    /// The operators, as (strategy number, name, right operand type).
    pub operators: Vec<(i16, &'static str, &'static str)>,
    /// The support functions, as (support number, name).
    pub support_functions: Vec<(i16, String)>,
}

impl ExtensionDefinition {
    /// Declares a function. It is immutable and strict unless the caller changes that through the returned `Function`.
    pub fn function(&mut self, signature: &str, code: ScalarFn) -> &mut Function {
        self.declare_function(signature, Some(ExtensionSymbol::Scalar(code)))
    }

    /// Declares a function that returns the SQL expression `body`. In `body`, `@name` is replaced by the schema of the
    /// extension `name`. Calls in the body must pass exactly the declared argument types. Otherwise a user could create
    /// an overload in that schema that matches better.
    pub fn sql_function(&mut self, signature: &str, body: &'static str) -> &mut Function {
        let function = self.declare_function(signature, None);
        function.body = Some(body);
        function
    }

    pub fn set_returning_function(&mut self, signature: &str, code: SrfFn) -> &mut Function {
        self.declare_function(signature, Some(ExtensionSymbol::SetReturning(code)))
    }

    /// Declares a stub function that raises error `0A000`, so that objects that refer to it can still be restored.
    pub fn unsupported_function(&mut self, signature: &str) -> &mut Function {
        fn raise_unsupported<T>(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<T> {
            let name = ctx.env.reg_name(RegKind::Procedure, ctx.function_oid)?.unwrap_or_default();
            Err(PgError::unsupported(format!("function {name}")))
        }
        let function = self.declare_function(signature, None);
        function.implementation = Some(if function.returns_set {
            ExtensionSymbol::SetReturning(raise_unsupported)
        } else {
            ExtensionSymbol::Scalar(raise_unsupported)
        });
        function.is_implemented = false;
        function
    }

    pub fn aggregate(&mut self, signature: &str, aggregate: Aggregate) {
        self.declare_function(signature, None).mark_called_on_null_input().aggregate = Some(aggregate);
    }

    pub fn declare_function(
        &mut self,
        signature: &str,
        implementation: Option<ExtensionSymbol>,
    ) -> &mut Function {
        let (name, rest) = signature.split_once('(').expect("a signature has arguments");
        let (list, result) = rest.split_once(") ").expect("a signature has a result");
        self.functions.push_mut(Function {
            name: name.into(),
            arguments: parse_arguments(list),
            result_type: result.trim_start_matches("setof ").into(),
            returns_set: result.starts_with("setof "),
            implementation,
            body: None,
            symbol_suffix: "",
            volatility: 'i',
            strict: true,
            cost: None,
            support_function: None,
            operators: Vec::new(),
            cast_context: None,
            aggregate: None,
            wrapper_view_arguments: None,
            is_executable_by_public: true,
            is_implemented: true,
        })
    }

    /// Declares a base type with its four I/O functions. If a function `NAME_typmod_in` is declared, the type accepts a
    /// type modifier, which `NAME_typmod_out` prints.
    pub fn base_type(&mut self, code: &'static ExtensionType) -> &mut BaseType {
        let name = code.name;
        self.unsupported_function(&format!("{name}_recv(internal) {name}"));
        self.function(&format!("{name}_send({name}) bytea"), |ctx, args| {
            let mut out = Vec::new();
            io::send(arg(args, 0)?, ctx.arg_type(0)?, ctx.env, &mut out)?;
            Ok(Datum::Bytea(out.into()))
        });
        self.define_text_only_type(code)
    }

    /// Declares a base type that has no binary format.
    pub fn define_text_only_type(&mut self, code: &'static ExtensionType) -> &mut BaseType {
        self.declare_type(code.name, code)
    }

    /// Declares a placeholder type that serves as the key type of an operator class. It has no values.
    pub fn placeholder_key_type(&mut self, name: &'static str) -> &mut BaseType {
        let base = self.declare_type(name, &crate::index::PLACEHOLDER_KEY_TYPE);
        base.storage = 'p';
        base
    }

    fn declare_type(&mut self, name: &'static str, code: &'static ExtensionType) -> &mut BaseType {
        let input: ScalarFn = scalar!(ctx, |text: &str| io::input(ctx.result_type, -1, text, ctx.env));
        self.declare_function(
            &format!("{name}_in(cstring) {name}"),
            Some(ExtensionSymbol::Input(input, code)),
        );
        let output: ScalarFn =
            scalar!(ctx, |value: &Datum| io::output_string(value, ctx.arg_type(0)?, ctx.env));
        self.function(&format!("{name}_out({name}) cstring"), output);
        self.types.push_mut(BaseType {
            name,
            is_string_category: false,
            delimiter: ',',
            storage: 'x',
            comment: None,
        })
    }

    pub fn composite_type(&mut self, name: String, columns: &str) {
        self.composites.push((name, parse_arguments(columns)));
    }

    /// Declares the operators `=` and `<>` for a type. They compare the values' sort keys.
    pub fn define_equality_operators(&mut self, name: &str) {
        let equal: ScalarFn = scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_eq());
        self.function(&format!("{name}_eq({name}, {name}) bool"), equal)
            .comparison_operator("=", "=", "<>", "eq");
        let unequal: ScalarFn = scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_ne());
        self.function(&format!("{name}_ne({name}, {name}) bool"), unequal)
            .comparison_operator("<>", "<>", "=", "neq");
    }

    /// Declares a B-tree operator class, and its comparison operators other than `=` and `<>`. They compare the values'
    /// sort keys, and their functions are named `PREFIX_lt` and so on.
    pub fn define_btree_opclass(
        &mut self,
        class: &str,
        name: &'static str,
        prefix: &str,
        operators: [&'static str; 5],
    ) -> &mut OperatorClass {
        self.btree_class_with_collation::<false>(class, name, prefix, operators)
    }

    /// Like [`ExtensionDefinition::define_btree_opclass`], but if `COLLATED` is true the sort keys are compared as text under
    /// the call's collation.
    pub(crate) fn btree_class_with_collation<const COLLATED: bool>(
        &mut self,
        class: &str,
        name: &'static str,
        prefix: &str,
        operators: [&'static str; 5],
    ) -> &mut OperatorClass {
        let [lt, le, _, ge, gt] = operators;
        let mut add = |suffix, code: ScalarFn, [own, commutator, negator]: [&'static str; 3], estimator| {
            let signature = format!("{prefix}_{suffix}({name}, {name}) bool");
            self.function(&signature, code).comparison_operator(own, commutator, negator, estimator);
        };
        add(
            "lt",
            scalar!(ctx, |a: &Datum, b: &Datum| compare_with_collation::<COLLATED>(ctx, a, b)?.is_lt()),
            [lt, gt, ge],
            "scalarlt",
        );
        add(
            "le",
            scalar!(ctx, |a: &Datum, b: &Datum| compare_with_collation::<COLLATED>(ctx, a, b)?.is_le()),
            [le, ge, gt],
            "scalarle",
        );
        add(
            "ge",
            scalar!(ctx, |a: &Datum, b: &Datum| compare_with_collation::<COLLATED>(ctx, a, b)?.is_ge()),
            [ge, le, lt],
            "scalarge",
        );
        add(
            "gt",
            scalar!(ctx, |a: &Datum, b: &Datum| compare_with_collation::<COLLATED>(ctx, a, b)?.is_gt()),
            [gt, lt, le],
            "scalargt",
        );
        self.function(
            &format!("{prefix}_cmp({name}, {name}) int4"),
            scalar!(ctx, |a: &Datum, b: &Datum| compare_with_collation::<COLLATED>(ctx, a, b)? as i32),
        );
        self.operator_class(class, BTREE, name, vec![(1, format!("{prefix}_cmp"))])
            .with_strategy_operators(&operators)
    }

    /// Declares functions that hash a type's values by their sort keys, and the hash operator class that uses them.
    pub fn define_hash_opclass(&mut self, class: &str, name: &'static str, function: &str) {
        self.function(&format!("{function}({name}) int4"), |ctx, args| {
            hash_extension_value(ctx, "hashvarlena", args)
        });
        let extended = format!("{function}_extended");
        self.function(&format!("{extended}({name}, int8) int8"), |ctx, args| {
            hash_extension_value(ctx, "hashvarlenaextended", args)
        });
        self.operator_class(class, HASH, name, vec![(1, function.into()), (2, extended)])
            .with_strategy_operators(&["="]);
    }

    pub fn gist_class(
        &mut self,
        class: &str,
        name: &'static str,
        code: &'static dyn GistClass,
    ) -> &mut OperatorClass {
        let support = format!("{class}_consistent");
        self.declare_function(&format!("{support}(internal) bool"), Some(ExtensionSymbol::Gist(code)));
        self.operator_class(class, GIST, name, vec![(1, support)])
    }

    pub fn gin_class(
        &mut self,
        class: &str,
        name: &'static str,
        code: &'static dyn GinClass,
    ) -> &mut OperatorClass {
        let support = format!("{class}_extract_value");
        self.declare_function(&format!("{support}(internal) internal"), Some(ExtensionSymbol::Gin(code)));
        self.operator_class(class, GIN, name, vec![(2, support)])
    }

    pub fn operator_class(
        &mut self,
        name: &str,
        method: Oid,
        type_name: &'static str,
        support_functions: Vec<(i16, String)>,
    ) -> &mut OperatorClass {
        let (name, operators) = (name.into(), Vec::new());
        self.operator_classes.push_mut(OperatorClass {
            name,
            family: None,
            method,
            type_name,
            key_type: None,
            left_type: type_name,
            is_default: true,
            operators,
            support_functions,
        })
    }
}

impl Function {
    pub fn input_types(&self) -> impl Iterator<Item = &str> {
        self.arguments.iter().filter(|argument| !argument.is_output).map(|argument| &*argument.type_name)
    }

    /// Returns the function's `pg_proc.prosrc`. Existing databases store this symbol, so a function signature must
    /// never be removed once it has been released.
    pub fn symbol(&self, extension: &Extension) -> String {
        format!(
            "{}:{}({}){}",
            extension.name,
            self.name,
            Vec::from_iter(self.input_types()).join(","),
            self.symbol_suffix
        )
    }

    pub fn cost(&mut self, cost: f32) -> &mut Self {
        self.cost = Some(cost);
        self
    }

    pub fn with_support_function(&mut self, function: &'static str) -> &mut Self {
        self.support_function = Some(function);
        self
    }

    pub fn stable(&mut self) -> &mut Self {
        self.volatility = 's';
        self
    }

    pub fn volatile(&mut self) -> &mut Self {
        self.volatility = 'v';
        self
    }

    pub fn mark_called_on_null_input(&mut self) -> &mut Self {
        self.strict = false;
        self
    }

    pub fn implicit_cast(&mut self) {
        self.cast_context = Some('i');
    }

    pub fn assignment_cast(&mut self) {
        self.cast_context = Some('a');
    }

    pub fn explicit_cast(&mut self) {
        self.cast_context = Some('e');
    }

    pub fn define_operator(&mut self, name: &str) -> &mut Self {
        self.operator_with_commutator(name, "")
    }

    /// Declares an operator for this function, with the given commutator.
    pub fn operator_with_commutator(&mut self, name: &str, commutator: &str) -> &mut Self {
        let estimator = if self.result_type == "bool" { "matching" } else { "" };
        self.comparison_operator(name, commutator, "", estimator)
    }

    pub fn comparison_operator(
        &mut self,
        name: &str,
        commutator: &str,
        negator: &'static str,
        estimator_prefix: &'static str,
    ) -> &mut Self {
        self.operators.push(Operator {
            name: name.into(),
            commutator: commutator.into(),
            negator,
            selectivity_fn_prefix: estimator_prefix,
        });
        self
    }
}

impl OperatorClass {
    pub fn with_key_type(&mut self, key_type: &'static str) -> &mut Self {
        self.key_type = Some(key_type);
        self
    }

    /// Adds operators between two values of the class's type, with strategy numbers counting from 1.
    pub fn with_strategy_operators(&mut self, names: &[&'static str]) -> &mut Self {
        self.operators.extend((1..).zip(names).map(|(strategy, name)| (strategy, *name, self.left_type)));
        self
    }

    pub fn with_operators(&mut self, operators: &[(i16, &'static str, &'static str)]) -> &mut Self {
        self.operators.extend(operators);
        self
    }

    pub fn mark_non_default(&mut self) -> &mut Self {
        self.is_default = false;
        self
    }
}

/// Compares two values of an extension type, without needing the type's OID.
pub fn compare_extension_values(a: &Datum, b: &Datum) -> std::cmp::Ordering {
    compare::cmp(0, a, b)
}

/// Compares two values of an extension type. If `COLLATED` is true, they are compared as text under the call's
/// collation, or the database's if the inputs' collations conflict.
pub(crate) fn compare_with_collation<const COLLATED: bool>(
    ctx: &CallContext<'_>,
    a: &Datum,
    b: &Datum,
) -> PgResult<std::cmp::Ordering> {
    use redoubt_functions::collation::{
        DEFAULT_OID, INDETERMINATE_COLLATION_OID, ValueOrder, ordering_collator,
    };
    if !COLLATED {
        return Ok(compare_extension_values(a, b));
    }
    let collation = if ctx.collation == INDETERMINATE_COLLATION_OID { DEFAULT_OID } else { ctx.collation };
    Ok(ValueOrder { type_oid: 0, collator: ordering_collator(ctx.env, collation)? }.compare(a, b))
}

fn hash_extension_value(ctx: &CallContext<'_>, symbol: &str, args: &[Datum]) -> PgResult<Datum> {
    let key = Datum::Bytea(arg::<&Datum>(args, 0)?.as_extension()?.0.into());
    call_built_in(ctx, symbol, &[&[key], &args[1..]].concat())
}

fn parse_arguments(list: &str) -> Vec<Argument> {
    let one = |text: &str| {
        let (text, default) =
            text.split_once(" = ").map_or((text, None), |(text, value)| (text, Some(value.into())));
        let named = text.trim_start_matches("out ");
        let (name, type_name) = named.split_once(' ').unwrap_or(("", named));
        Argument { name: name.into(), type_name: type_name.into(), is_output: named != text, default }
    };
    list.split_terminator(", ").map(one).collect()
}
