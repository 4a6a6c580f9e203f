//! The objects of an extension, each declared together with its code.
//!
//! Types are named as in `pg_type`, with `[]` for arrays. A signature reads
//! `each(hs hstore, out key text, out value text) setof record`; `name type = 0` gives a default.

#![allow(missing_docs, reason = "most names are those of CREATE FUNCTION and its kin")]

use crate::Extension;
use crate::calls::{call, scalar};
use redoubt_catalog::{BTREE, GIN, GIST, HASH};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{Code, ExtensionType, arg};
use redoubt_functions::{
    CallContext, Datum, GinClass, GistClass, Oid, RegKind, ScalarFn, SrfFn, compare, io,
};
use redoubt_version::PostgresVersion;

/// The operators of a B-tree class in the order of their strategies, as most types call them.
pub const COMPARISONS: [&str; 5] = ["<", "<=", "=", ">=", ">"];

#[derive(Default)]
pub struct Definition {
    /// Whose version of the extension this is. An upgraded cluster may have an earlier one than its own.
    pub postgres: PostgresVersion,
    /// The extensions whose objects it uses.
    pub requires: &'static [&'static str],
    /// Whether a release has installed this version with fewer functions and operator classes.
    pub has_grown: bool,
    /// SQL that runs once the declared objects exist, for tables, views and PL/pgSQL. `@extschema@` is the extension's
    /// schema, which it then cannot leave.
    pub scripts: Vec<&'static str>,
    pub types: Vec<BaseType>,
    pub domains: Vec<Domain>,
    /// Assignment casts that keep the value as it is: source and target.
    pub binary_casts: Vec<(&'static str, &'static str)>,
    /// Composite types: names and columns.
    pub composites: Vec<(String, Vec<Argument>)>,
    pub functions: Vec<Function>,
    pub classes: Vec<OperatorClass>,
    /// Text search templates, each with a dictionary of its name: that name, and the dictionary's options.
    pub dictionaries: Vec<(&'static str, &'static str)>,
    /// Index access methods: name, the OID that the engine knows it by, handler function.
    pub access_methods: Vec<(&'static str, Oid, &'static str)>,
}

pub struct BaseType {
    pub name: &'static str,
    /// Of the string category, and collatable.
    pub is_string: bool,
    /// What separates the elements of its arrays.
    pub delimiter: char,
    /// `pg_type.typstorage`.
    pub storage: char,
    pub comment: Option<&'static str>,
}

pub struct Domain {
    pub name: &'static str,
    pub base: &'static str,
    /// Names, and conditions in SQL as for [`Definition::sql_function`].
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
    pub result: String,
    pub returns_set: bool,
    /// None for an aggregate, and where the session has the code.
    pub code: Option<Code>,
    /// The expression that it returns, if it is written in SQL.
    pub body: Option<&'static str>,
    /// Ends its symbol, where databases that have not updated the extension must not get the new code.
    pub revision: &'static str,
    pub volatility: char,
    pub strict: bool,
    /// `pg_proc.procost`, if not that of its language.
    pub cost: Option<f32>,
    /// The name of its planner support function, which is declared before it.
    pub support: Option<&'static str>,
    pub operators: Vec<Operator>,
    /// `pg_cast.castcontext`, if it casts its first argument to its result.
    pub cast: Option<char>,
    pub aggregate: Option<Aggregate>,
    /// The arguments with which a view of its name shows its result.
    pub view: Option<&'static str>,
    /// Whether everybody may call it.
    pub is_public: bool,
    /// False if it only answers `0A000`.
    pub is_built: bool,
}

/// An operator over its function's arguments. Empty names stand for none.
#[derive(Default)]
pub struct Operator {
    pub name: String,
    pub commutator: String,
    pub negator: &'static str,
    /// What the names of its selectivity estimators begin with.
    pub estimator: &'static str,
}

/// An aggregate by the names of its functions. The state is the transition function's result.
pub struct Aggregate {
    pub transition: &'static str,
    pub last: Option<&'static str>,
    pub initial: Option<&'static str>,
}

/// An operator class.
pub struct OperatorClass {
    pub name: String,
    /// Its family, unless it is alone in one of its own name.
    pub family: Option<&'static str>,
    pub method: Oid,
    pub type_name: &'static str,
    /// The type that its index columns show in the catalogs, if not that of the values.
    pub key_type: Option<&'static str>,
    /// The left operand of its operators.
    pub left: &'static str,
    pub is_default: bool,
    /// Strategy, name, right operand.
    pub operators: Vec<(i16, &'static str, &'static str)>,
    /// Support functions by number.
    pub support: Vec<(i16, String)>,
}

impl Definition {
    /// A function: immutable and strict, unless the caller goes on to say otherwise.
    pub fn function(&mut self, signature: &str, code: ScalarFn) -> &mut Function {
        self.declare(signature, Some(Code::Scalar(code)))
    }

    /// A function that returns an SQL expression, in which `@name` is the schema of the extension `name`. The arguments of its
    /// calls must have exactly the declared types, so that nobody's overload in such a schema fits better.
    pub fn sql_function(&mut self, signature: &str, body: &'static str) -> &mut Function {
        let function = self.declare(signature, None);
        function.body = Some(body);
        function
    }

    pub fn set_function(&mut self, signature: &str, code: SrfFn) -> &mut Function {
        self.declare(signature, Some(Code::Set(code)))
    }

    /// A function that answers `0A000`, so that what refers to it can be restored all the same.
    pub fn not_built(&mut self, signature: &str) -> &mut Function {
        fn refuse<T>(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<T> {
            let name = ctx.env.reg_name(RegKind::Procedure, ctx.function)?.unwrap_or_default();
            Err(PgError::unsupported(format!("function {name}")))
        }
        let function = self.declare(signature, None);
        function.code = Some(if function.returns_set { Code::Set(refuse) } else { Code::Scalar(refuse) });
        function.is_built = false;
        function
    }

    pub fn aggregate(&mut self, signature: &str, aggregate: Aggregate) {
        self.declare(signature, None).called_on_null().aggregate = Some(aggregate);
    }

    pub fn declare(&mut self, signature: &str, code: Option<Code>) -> &mut Function {
        let (name, rest) = signature.split_once('(').expect("a signature has arguments");
        let (list, result) = rest.split_once(") ").expect("a signature has a result");
        self.functions.push_mut(Function {
            name: name.into(),
            arguments: arguments(list),
            result: result.trim_start_matches("setof ").into(),
            returns_set: result.starts_with("setof "),
            code,
            body: None,
            revision: "",
            volatility: 'i',
            strict: true,
            cost: None,
            support: None,
            operators: Vec::new(),
            cast: None,
            aggregate: None,
            view: None,
            is_public: true,
            is_built: true,
        })
    }

    /// A base type with its four I/O functions. A function `NAME_typmod_in` gives it a modifier, and
    /// `NAME_typmod_out` prints that.
    pub fn base_type(&mut self, code: &'static ExtensionType) -> &mut BaseType {
        let name = code.name;
        self.not_built(&format!("{name}_recv(internal) {name}"));
        self.function(&format!("{name}_send({name}) bytea"), |ctx, args| {
            let mut out = Vec::new();
            io::send(arg(args, 0)?, ctx.arg_type(0)?, ctx.env, &mut out)?;
            Ok(Datum::Bytea(out.into()))
        });
        self.text_only_type(code)
    }

    /// A base type without a binary format.
    pub fn text_only_type(&mut self, code: &'static ExtensionType) -> &mut BaseType {
        self.type_named(code.name, code)
    }

    /// A type that only stands for the keys of an operator class. It has no values.
    pub fn key_type(&mut self, name: &'static str) -> &mut BaseType {
        let base = self.type_named(name, &crate::index::KEY);
        base.storage = 'p';
        base
    }

    fn type_named(&mut self, name: &'static str, code: &'static ExtensionType) -> &mut BaseType {
        let input: ScalarFn = scalar!(ctx, |text: &str| io::input(ctx.result_type, -1, text, ctx.env));
        self.declare(&format!("{name}_in(cstring) {name}"), Some(Code::Input(input, code)));
        let output: ScalarFn =
            scalar!(ctx, |value: &Datum| io::output_string(value, ctx.arg_type(0)?, ctx.env));
        self.function(&format!("{name}_out({name}) cstring"), output);
        self.types.push_mut(BaseType { name, is_string: false, delimiter: ',', storage: 'x', comment: None })
    }

    pub fn composite(&mut self, name: String, columns: &str) {
        self.composites.push((name, arguments(columns)));
    }

    /// `=` and `<>` by the values' keys.
    pub fn equality(&mut self, name: &str) {
        let equal: ScalarFn = scalar!(|a: &Datum, b: &Datum| order(a, b).is_eq());
        self.function(&format!("{name}_eq({name}, {name}) bool"), equal).comparison("=", "=", "<>", "eq");
        let unequal: ScalarFn = scalar!(|a: &Datum, b: &Datum| order(a, b).is_ne());
        self.function(&format!("{name}_ne({name}, {name}) bool"), unequal).comparison("<>", "<>", "=", "neq");
    }

    /// The other comparisons by the values' keys, as functions `PREFIX_lt` and so on, and their B-tree class.
    pub fn btree_class(
        &mut self,
        class: &str,
        name: &'static str,
        prefix: &str,
        operators: [&'static str; 5],
    ) -> &mut OperatorClass {
        self.btree_class_by::<false>(class, name, prefix, operators)
    }

    /// As [`Definition::btree_class`]; if `COLLATED`, the keys are text under the call's collation.
    pub(crate) fn btree_class_by<const COLLATED: bool>(
        &mut self,
        class: &str,
        name: &'static str,
        prefix: &str,
        operators: [&'static str; 5],
    ) -> &mut OperatorClass {
        let [lt, le, _, ge, gt] = operators;
        let mut add = |suffix, code: ScalarFn, [own, commutator, negator]: [&'static str; 3], estimator| {
            let signature = format!("{prefix}_{suffix}({name}, {name}) bool");
            self.function(&signature, code).comparison(own, commutator, negator, estimator);
        };
        add(
            "lt",
            scalar!(ctx, |a: &Datum, b: &Datum| order_in::<COLLATED>(ctx, a, b)?.is_lt()),
            [lt, gt, ge],
            "scalarlt",
        );
        add(
            "le",
            scalar!(ctx, |a: &Datum, b: &Datum| order_in::<COLLATED>(ctx, a, b)?.is_le()),
            [le, ge, gt],
            "scalarle",
        );
        add(
            "ge",
            scalar!(ctx, |a: &Datum, b: &Datum| order_in::<COLLATED>(ctx, a, b)?.is_ge()),
            [ge, le, lt],
            "scalarge",
        );
        add(
            "gt",
            scalar!(ctx, |a: &Datum, b: &Datum| order_in::<COLLATED>(ctx, a, b)?.is_gt()),
            [gt, lt, le],
            "scalargt",
        );
        self.function(
            &format!("{prefix}_cmp({name}, {name}) int4"),
            scalar!(ctx, |a: &Datum, b: &Datum| order_in::<COLLATED>(ctx, a, b)? as i32),
        );
        self.class(class, BTREE, name, vec![(1, format!("{prefix}_cmp"))]).numbered(&operators)
    }

    /// Hash functions of the values' keys, and their class.
    pub fn hash_class(&mut self, class: &str, name: &'static str, function: &str) {
        self.function(&format!("{function}({name}) int4"), |ctx, args| hash(ctx, "hashvarlena", args));
        let extended = format!("{function}_extended");
        self.function(&format!("{extended}({name}, int8) int8"), |ctx, args| {
            hash(ctx, "hashvarlenaextended", args)
        });
        self.class(class, HASH, name, vec![(1, function.into()), (2, extended)]).numbered(&["="]);
    }

    pub fn gist_class(
        &mut self,
        class: &str,
        name: &'static str,
        code: &'static dyn GistClass,
    ) -> &mut OperatorClass {
        let support = format!("{class}_consistent");
        self.declare(&format!("{support}(internal) bool"), Some(Code::Gist(code)));
        self.class(class, GIST, name, vec![(1, support)])
    }

    pub fn gin_class(
        &mut self,
        class: &str,
        name: &'static str,
        code: &'static dyn GinClass,
    ) -> &mut OperatorClass {
        let support = format!("{class}_extract_value");
        self.declare(&format!("{support}(internal) internal"), Some(Code::Gin(code)));
        self.class(class, GIN, name, vec![(2, support)])
    }

    pub fn class(
        &mut self,
        name: &str,
        method: Oid,
        type_name: &'static str,
        support: Vec<(i16, String)>,
    ) -> &mut OperatorClass {
        let (name, operators) = (name.into(), Vec::new());
        self.classes.push_mut(OperatorClass {
            name,
            family: None,
            method,
            type_name,
            key_type: None,
            left: type_name,
            is_default: true,
            operators,
            support,
        })
    }
}

impl Function {
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        self.arguments.iter().filter(|argument| !argument.is_output).map(|argument| &*argument.type_name)
    }

    /// Its `pg_proc.prosrc`. Databases keep it, so a released signature must stay declared.
    pub fn symbol(&self, extension: &Extension) -> String {
        format!(
            "{}:{}({}){}",
            extension.name,
            self.name,
            Vec::from_iter(self.inputs()).join(","),
            self.revision
        )
    }

    pub fn cost(&mut self, cost: f32) -> &mut Self {
        self.cost = Some(cost);
        self
    }

    pub fn support(&mut self, function: &'static str) -> &mut Self {
        self.support = Some(function);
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

    pub fn called_on_null(&mut self) -> &mut Self {
        self.strict = false;
        self
    }

    pub fn implicit_cast(&mut self) {
        self.cast = Some('i');
    }

    pub fn assignment_cast(&mut self) {
        self.cast = Some('a');
    }

    pub fn explicit_cast(&mut self) {
        self.cast = Some('e');
    }

    pub fn operator(&mut self, name: &str) -> &mut Self {
        self.commuting(name, "")
    }

    /// An operator with a commutator.
    pub fn commuting(&mut self, name: &str, commutator: &str) -> &mut Self {
        let estimator = if self.result == "bool" { "matching" } else { "" };
        self.comparison(name, commutator, "", estimator)
    }

    pub fn comparison(
        &mut self,
        name: &str,
        commutator: &str,
        negator: &'static str,
        estimator: &'static str,
    ) -> &mut Self {
        self.operators.push(Operator {
            name: name.into(),
            commutator: commutator.into(),
            negator,
            estimator,
        });
        self
    }
}

impl OperatorClass {
    pub fn storing(&mut self, key_type: &'static str) -> &mut Self {
        self.key_type = Some(key_type);
        self
    }

    /// Operators between two values of its type, with strategies from 1.
    pub fn numbered(&mut self, names: &[&'static str]) -> &mut Self {
        self.operators.extend((1..).zip(names).map(|(strategy, name)| (strategy, *name, self.left)));
        self
    }

    pub fn with(&mut self, operators: &[(i16, &'static str, &'static str)]) -> &mut Self {
        self.operators.extend(operators);
        self
    }

    pub fn not_default(&mut self) -> &mut Self {
        self.is_default = false;
        self
    }
}

/// The order of two values of an extension's type, which needs no OID.
pub fn order(a: &Datum, b: &Datum) -> std::cmp::Ordering {
    compare::cmp(0, a, b)
}

/// As [`order`]; if `COLLATED`, under the call's collation, or the database's where the inputs disagree.
pub(crate) fn order_in<const COLLATED: bool>(
    ctx: &CallContext<'_>,
    a: &Datum,
    b: &Datum,
) -> PgResult<std::cmp::Ordering> {
    use redoubt_functions::collation::{DEFAULT, INDETERMINATE, ValueOrder, for_order};
    if !COLLATED {
        return Ok(order(a, b));
    }
    let collation = if ctx.collation == INDETERMINATE { DEFAULT } else { ctx.collation };
    Ok(ValueOrder { type_oid: 0, collator: for_order(ctx.env, collation)? }.compare(a, b))
}

fn hash(ctx: &CallContext<'_>, symbol: &str, args: &[Datum]) -> PgResult<Datum> {
    let key = Datum::Bytea(arg::<&Datum>(args, 0)?.as_extension()?.0.into());
    call(ctx, symbol, &[&[key], &args[1..]].concat())
}

fn arguments(list: &str) -> Vec<Argument> {
    let one = |text: &str| {
        let (text, default) =
            text.split_once(" = ").map_or((text, None), |(text, value)| (text, Some(value.into())));
        let named = text.trim_start_matches("out ");
        let (name, type_name) = named.split_once(' ').unwrap_or(("", named));
        Argument { name: name.into(), type_name: type_name.into(), is_output: named != text, default }
    };
    list.split_terminator(", ").map(one).collect()
}
