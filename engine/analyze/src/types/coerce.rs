//! Type coercion: which casts apply where, and how they are written into the tree.
//!
//! The rules are PostgreSQL's (documentation, "Type Conversion"; src/backend/parser/parse_coerce.c).

use crate::analyzer::Analyzer;
use crate::query::{BOOL_TYPE, Call, CallForm, ColumnType, Expr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TypeRef, io, types};

/// The context of a coercion, which determines the casts allowed (`CoercionContext`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoercionContext {
    /// Allows only implicit casts.
    Implicit,
    /// Allows implicit casts and assignment casts.
    Assignment,
    /// Allows any cast, because the query requests it explicitly.
    Explicit,
}

/// How a value is converted from one type to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoercionPath {
    /// No conversion is possible.
    None,
    /// The types are binary-compatible, so the value is only relabeled.
    Relabel,
    /// Conversion by the cast function with this OID.
    Function(Oid),
    /// An array conversion, applied element by element.
    Array,
    /// Conversion through text output and input.
    ViaIo,
}

impl Analyzer<'_> {
    pub(crate) fn type_info(&self, oid: Oid) -> PgResult<TypeRef> {
        self.catalog.require_type_info(oid)
    }

    /// The type's SQL name, for messages (`format_type_be`).
    pub(crate) fn type_name(&self, oid: Oid) -> PgResult<String> {
        self.env.type_name(oid, -1)
    }

    /// Returns the column type for `oid`, with no type modifier and with the type's default collation.
    pub(crate) fn default_column_type(&self, oid: Oid) -> PgResult<ColumnType> {
        Ok(ColumnType { type_oid: oid, typmod: -1, collation: self.type_info(oid)?.collation })
    }

    /// Whether each of `inputs` can be coerced to the corresponding type in `targets` (`can_coerce_type`).
    pub(crate) fn can_coerce_types(
        &self,
        inputs: &[Oid],
        targets: &[Oid],
        context: CoercionContext,
    ) -> PgResult<bool> {
        let mut generic = false;
        for (&input, &target) in inputs.iter().zip(targets) {
            if input == target || target == types::ANY || input == types::UNKNOWN {
                continue;
            }
            if is_polymorphic(target) {
                generic = true;
                continue;
            }
            if self.find_coercion_path(target, input, context)? != CoercionPath::None {
                continue;
            }
            if self.is_record_compatible(input, target)? {
                continue;
            }
            return Ok(false);
        }
        Ok(!generic || self.polymorphic_args_consistent(inputs, targets)?)
    }

    /// Whether the types are compatible as row types: RECORD and a named composite, a child and its parent's row type,
    /// or a composite array and RECORD[].
    fn is_record_compatible(&self, input: Oid, target: Oid) -> PgResult<bool> {
        let (from, to) = (self.type_info(input)?, self.type_info(target)?);
        Ok((input == types::RECORD && matches!(to.typtype, 'c' | 'd') && self.is_composite(target)?)
            || (target == types::RECORD && from.typtype == 'c')
            || (from.typtype == 'c' && to.typtype == 'c' && self.row_type_descends_from(input, target)?)
            || (target == types::RECORD_ARRAY
                && from.is_array()
                && self.type_info(from.elem)?.typtype == 'c'))
    }

    /// Finds the way to convert `source` to `target` in this context (`find_coercion_pathway`).
    pub(crate) fn find_coercion_path(
        &self,
        target: Oid,
        source: Oid,
        context: CoercionContext,
    ) -> PgResult<CoercionPath> {
        let (source, target) = (self.catalog.base_type(source, -1)?.0, self.catalog.base_type(target, -1)?.0);
        if source == target {
            return Ok(CoercionPath::Relabel);
        }
        if let Some(cast) = self.catalog.cast(source, target)? {
            let allowed = match cast.castcontext {
                'i' => CoercionContext::Implicit,
                'a' => CoercionContext::Assignment,
                _ => CoercionContext::Explicit,
            };
            if context < allowed {
                return Ok(CoercionPath::None);
            }
            return Ok(match cast.castmethod {
                'f' => CoercionPath::Function(cast.castfunc),
                'i' => CoercionPath::ViaIo,
                _ => CoercionPath::Relabel,
            });
        }
        let (from, to) = (self.type_info(source)?, self.type_info(target)?);
        // Element-wise coercion may produce an array from an oidvector or int2vector, but never the reverse.
        let vectors = [types::OIDVECTOR, types::INT2VECTOR];
        if to.is_array() && from.is_array() && !vectors.contains(&target) {
            let element = self.find_coercion_path(to.elem, from.elem, context)?;
            if element != CoercionPath::None {
                return Ok(if element == CoercionPath::Relabel && from.elem == to.elem {
                    CoercionPath::Relabel
                } else {
                    CoercionPath::Array
                });
            }
        }
        // Anything may be assigned to a string type, and cast from one explicitly.
        if context >= CoercionContext::Assignment && to.category == 'S' {
            return Ok(CoercionPath::ViaIo);
        }
        if context >= CoercionContext::Explicit && from.category == 'S' {
            return Ok(CoercionPath::ViaIo);
        }
        if self.catalog.is_binary_coercible(source, target)? {
            return Ok(CoercionPath::Relabel);
        }
        Ok(CoercionPath::None)
    }

    /// Casts to a type and modifier, or returns `None` if no cast applies (`coerce_to_target_type`).
    pub(crate) fn coerce_to_target(
        &mut self,
        expr: Expr,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Option<Expr>> {
        let source = expr.ty().type_oid;
        if !self.can_coerce_types(&[source], &[target], context)? {
            return Ok(None);
        }
        // A top-level COLLATE stays on top of the cast.
        let (inner, collation) = match expr {
            Expr::Collate { arg, collation, position } => (*arg, Some((collation, position))),
            other => (other, None),
        };
        let coerced = self.coerce(inner, target, typmod, context, explicit, position)?;
        // A domain's own modifier was already applied during the coercion to the domain.
        let coerced = match typmod {
            ..0 => coerced,
            _ => self.coerce_typmod(coerced, target, typmod, context, explicit, position)?,
        };
        let collatable = self.type_info(target)?.is_collatable();
        Ok(Some(match collation {
            Some((collation, position)) if collatable => {
                Expr::Collate { arg: Box::new(coerced), collation, position }
            }
            _ => coerced,
        }))
    }

    /// Casts to a type. The caller must have checked that the cast is possible (`coerce_type`). The modifier is used
    /// for constants only; [`Analyzer::coerce_typmod`] applies it to other values.
    pub(crate) fn coerce(
        &mut self,
        expr: Expr,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let source = expr.ty();
        if source.type_oid == target
            || matches!(
                target,
                types::ANY
                    | types::ANYELEMENT
                    | types::ANYNONARRAY
                    | types::ANYCOMPATIBLE
                    | types::ANYCOMPATIBLENONARRAY
            )
        {
            return Ok(expr);
        }
        if is_polymorphic(target) && source.type_oid != types::UNKNOWN {
            return self.coerce_to_any_array(expr, target);
        }
        if source.type_oid == types::UNKNOWN && !matches!(expr, Expr::Collate { .. }) {
            match expr {
                Expr::Const { value, .. } => {
                    return self.coerce_literal(value, target, typmod, context, explicit, position);
                }
                Expr::Param { number, .. } if self.params.can_infer_types() => {
                    self.params.set_inferred_type(number, target, position)?;
                    return Ok(Expr::Param { number, ty: self.default_column_type(target)? });
                }
                expr => {
                    let ty = self.default_column_type(self.catalog.base_type(target, -1)?.0)?;
                    let through = Expr::CoerceViaIo { arg: Box::new(expr), ty, explicit };
                    return self.coerce_to_domain(through, target, context, explicit, position);
                }
            }
        }
        if let Expr::Collate { arg, collation, position: at } = expr {
            let arg = self.coerce(*arg, target, typmod, context, explicit, position)?;
            return Ok(if self.type_info(target)?.is_collatable() {
                Expr::Collate { arg: Box::new(arg), collation, position: at }
            } else {
                arg
            });
        }
        // Keep the row's specific type instead of widening it to RECORD.
        if matches!(target, types::RECORD | types::RECORD_ARRAY)
            && self.is_record_compatible(source.type_oid, target)?
        {
            return Ok(expr);
        }
        let base = self.catalog.base_type(target, -1)?.0;
        let coerced = match self.find_coercion_path(target, source.type_oid, context)? {
            CoercionPath::Relabel => {
                // Integers and OIDs have different datum representations, so relabel a domain to its base type before
                // converting.
                let under = self.catalog.base_type(source.type_oid, -1)?.0;
                let converts = (under == types::INT4) != (base == types::INT4);
                let expr = if converts { self.relabel(expr, under, false)? } else { expr };
                self.relabel(expr, base, explicit)?
            }
            CoercionPath::Function(function) => {
                self.make_cast_call(expr, function, base, typmod, context, explicit, position)?
            }
            CoercionPath::ViaIo => Expr::CoerceViaIo {
                arg: Box::new(expr),
                ty: self.default_column_type(base)?.with_collation(source.collation),
                explicit,
            },
            CoercionPath::Array => {
                self.coerce_array_elements(expr, base, typmod, context, explicit, position)?
            }
            CoercionPath::None => {
                // For an explicit cast, the caller sets the error position to the cast itself.
                let at = if explicit { None } else { position };
                self.coerce_record(expr, base, context, at)?
            }
        };
        self.coerce_to_domain(coerced, target, context, explicit, position)
    }

    fn relabel(&self, expr: Expr, target: Oid, explicit: bool) -> PgResult<Expr> {
        if expr.ty().type_oid == target {
            return Ok(expr);
        }
        let ty = self.default_column_type(target)?.with_collation(expr.ty().collation);
        Ok(Expr::Relabel { arg: Box::new(expr), ty, explicit })
    }

    /// Coerces to ANYARRAY or a similar pseudo-type: the value is unchanged, except that a domain is relabeled to its
    /// base type.
    fn coerce_to_any_array(&self, expr: Expr, _target: Oid) -> PgResult<Expr> {
        let source = expr.ty().type_oid;
        let base = self.catalog.base_type(source, -1)?.0;
        if base == source { Ok(expr) } else { self.relabel(expr, base, false) }
    }

    /// Coerces a value of a domain's base type to the domain. The domain's modifier is applied, and its constraints are
    /// checked at evaluation time (`coerce_to_domain`).
    pub(crate) fn coerce_to_domain(
        &mut self,
        expr: Expr,
        target: Oid,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        if self.type_info(target)?.typtype != 'd' {
            return Ok(expr);
        }
        let expr = self.coerce_typmod(expr, target, -1, context, explicit, position)?;
        let ty = self.default_column_type(target)?;
        // A domain's own collation replaces the value's.
        let ty = if ty.collation == redoubt_functions::collation::DEFAULT_OID {
            ty.with_collation(expr.ty().collation)
        } else {
            ty
        };
        Ok(Expr::Relabel { arg: Box::new(expr), ty, explicit })
    }

    /// Converts a literal of unknown type during analysis, using the target type's input function. Errors point at the
    /// literal.
    fn coerce_literal(
        &mut self,
        value: Datum,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let (base, base_typmod) = self.catalog.base_type(target, typmod)?;
        let mut ty = self.default_column_type(base)?;
        // Only interval's modifier is passed to the input function, because it can change the meaning of fields. Others
        // are applied afterwards, so that the cast's own rules truncate or reject a literal too long for varchar(n).
        let input_typmod = if base == types::INTERVAL { base_typmod } else { -1 };
        ty.typmod = input_typmod;
        let value = match value {
            Datum::Null => Datum::Null,
            Datum::Text(text) => {
                self.parse_literal_value(base, input_typmod, &text).map_err(|error| error.at(position))?
            }
            other => return Err(other.type_mismatch_error("unknown literal")),
        };
        self.coerce_to_domain(Expr::Const { value, ty }, target, context, explicit, position)
    }

    /// Converts a literal with its type's input function. A schema-qualified `regclass` literal is instead looked up
    /// like a table in FROM. As a result, such a literal in a stored definition needs no USAGE privilege on its schema.
    fn parse_literal_value(&self, type_oid: Oid, typmod: i32, text: &str) -> PgResult<Datum> {
        if type_oid == types::REGCLASS
            && let Ok([schema, name]) = redoubt_catalog::regnames::split_name(text).as_deref()
            && let Some(schema) = self.lookup_namespace(schema)?
            && let Some(oid) = self.catalog.relation_oid(schema, name)?
        {
            return Ok(Datum::Oid(oid));
        }
        // Any position in the error is relative to the literal, so drop it.
        io::input(type_oid, typmod, text, self.env).map_err(|error| match error.fields().position {
            Some(_) => crate::without_position(error),
            None => error,
        })
    }

    #[allow(clippy::too_many_arguments)] // It mirrors coerce, whose arguments it passes on.
    fn make_cast_call(
        &mut self,
        expr: Expr,
        function: Oid,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let proc = self.require_proc(function)?;
        let mut args = vec![expr];
        // Cast functions may take the modifier and whether the cast was explicit.
        if proc.pronargs >= 2 {
            args.push(make_const(Datum::Int4(typmod), types::INT4));
        }
        if proc.pronargs >= 3 {
            args.push(make_const(Datum::Bool(context == CoercionContext::Explicit), types::BOOL));
        }
        let mut ty = self.default_column_type(target)?.with_collation(args[0].ty().collation);
        if proc.pronargs >= 2 {
            ty.typmod = typmod;
        }
        let form = if explicit { CallForm::ExplicitCast } else { CallForm::ImplicitCast };
        Ok(Expr::Call(Box::new(Call {
            arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
            input_collation: args[0].ty().collation,
            ty,
            form,
            position,
            ..self.make_call(&proc, args)
        })))
    }

    fn coerce_array_elements(
        &mut self,
        expr: Expr,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let source = self.catalog.base_type(expr.ty().type_oid, -1)?.0;
        let (from, to) = (self.type_info(source)?.elem, self.type_info(target)?.elem);
        let test = Expr::CaseTest(ColumnType { typmod: expr.ty().typmod, ..self.default_column_type(from)? });
        let element = self.coerce(test, to, typmod, context, explicit, position)?;
        let element = self.coerce_typmod(element, to, typmod, context, explicit, position)?;
        let ty = ColumnType { typmod: element.ty().typmod, ..self.default_column_type(target)? }
            .with_collation(expr.ty().collation);
        Ok(Expr::ArrayCoerce { arg: Box::new(expr), element: Box::new(element), ty })
    }

    /// Coerces between RECORD and a named composite type.
    fn coerce_record(
        &mut self,
        expr: Expr,
        target: Oid,
        context: CoercionContext,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let source = expr.ty().type_oid;
        if self.row_type_descends_from(source, target)? {
            return self.convert_to_parent_row(expr, target);
        }
        let Expr::Row { fields, .. } = expr else {
            if source == types::RECORD {
                let message = format!("cannot cast type record to {}", self.type_name(target)?);
                return Err(PgError::new(code::CANNOT_COERCE, message).at(position));
            }
            return Err(PgError::internal(format!(
                "failed to find conversion function from {} to {}",
                self.type_name(source)?,
                self.type_name(target)?
            )));
        };
        let desc = self.row_type_desc(target)?;
        let cannot = |detail: String, name: String| {
            PgError::new(code::CANNOT_COERCE, format!("cannot cast type record to {name}"))
                .detail(detail)
                .at(position)
        };
        let mut fields = fields.into_iter();
        let mut coerced = Vec::with_capacity(desc.attrs.len());
        for (index, attribute) in desc.attrs.iter().enumerate() {
            if attribute.dropped {
                coerced.push(make_const(Datum::Null, types::INT4));
                continue;
            }
            let Some(field) = fields.next() else {
                return Err(cannot("Input has too few columns.".into(), self.type_name(target)?));
            };
            let from = field.ty().type_oid;
            match self.coerce_to_target(
                field,
                attribute.type_oid,
                attribute.typmod,
                context,
                false,
                position,
            )? {
                Some(field) => coerced.push(field),
                None => {
                    let detail = format!(
                        "Cannot cast type {} to {} in column {}.",
                        self.type_name(from)?,
                        self.type_name(attribute.type_oid)?,
                        index + 1
                    );
                    return Err(cannot(detail, self.type_name(target)?));
                }
            }
        }
        if fields.next().is_some() {
            return Err(cannot("Input has too many columns.".into(), self.type_name(target)?));
        }
        Ok(Expr::Row { fields: coerced, ty: self.default_column_type(target)?, names: Vec::new() })
    }

    /// Applies a type modifier through the type's length coercion function (`coerce_type_typmod`).
    pub(crate) fn coerce_typmod(
        &mut self,
        expr: Expr,
        target: Oid,
        typmod: i32,
        context: CoercionContext,
        explicit: bool,
        position: Option<usize>,
    ) -> PgResult<Expr> {
        let (base, typmod) = self.catalog.base_type(target, typmod)?;
        if typmod < 0 || expr.ty().typmod == typmod {
            return Ok(expr);
        }
        let info = self.type_info(base)?;
        if info.is_array() && self.length_coercion_function(info.elem)?.is_some() {
            let element = self.type_info(info.elem)?.oid;
            let test =
                Expr::CaseTest(ColumnType { typmod: expr.ty().typmod, ..self.default_column_type(element)? });
            let element = self.coerce_typmod(test, element, typmod, context, explicit, position)?;
            let ty = ColumnType { typmod, ..expr.ty() };
            return Ok(Expr::ArrayCoerce { arg: Box::new(expr), element: Box::new(element), ty });
        }
        match self.length_coercion_function(base)? {
            None => Ok(expr),
            Some(function) => self.make_cast_call(expr, function, base, typmod, context, explicit, position),
        }
    }

    /// Finds a type's length coercion function: its cast to itself, which applies modifiers.
    fn length_coercion_function(&self, type_oid: Oid) -> PgResult<Option<Oid>> {
        let cast = self.catalog.cast(type_oid, type_oid)?;
        Ok(cast.filter(|cast| cast.castfunc != 0).map(|cast| cast.castfunc))
    }

    /// Coerces a condition to boolean (`coerce_to_boolean`).
    pub(crate) fn coerce_to_boolean(
        &mut self,
        expr: Expr,
        construct: &str,
        position: usize,
    ) -> PgResult<Expr> {
        self.coerce_to_specific_type(expr, types::BOOL, construct, position)
    }

    /// Coerces an expression to the type that `construct` requires (`coerce_to_specific_type`).
    pub(crate) fn coerce_to_specific_type(
        &mut self,
        expr: Expr,
        target: Oid,
        construct: &str,
        position: usize,
    ) -> PgResult<Expr> {
        let source = expr.ty().type_oid;
        let mismatch =
            |message: String| Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(position)));
        if source != target {
            return match self.coerce_to_target(
                expr,
                target,
                -1,
                CoercionContext::Assignment,
                false,
                Some(position),
            )? {
                Some(expr) => self.reject_set_returning(expr, construct, position),
                None => mismatch(format!(
                    "argument of {construct} must be type {}, not type {}",
                    self.type_name(target)?,
                    self.type_name(source)?
                )),
            };
        }
        self.reject_set_returning(expr, construct, position)
    }

    fn reject_set_returning(&self, expr: Expr, construct: &str, position: usize) -> PgResult<Expr> {
        if matches!(&expr, Expr::Call(call) if call.returns_set) {
            let message = format!("argument of {construct} must not return a set");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(position)));
        }
        Ok(expr)
    }
}

/// Builds a constant with no type modifier or collation.
pub(crate) fn make_const(value: Datum, type_oid: Oid) -> Expr {
    if type_oid == types::BOOL {
        return Expr::Const { value, ty: BOOL_TYPE };
    }
    Expr::Const { value, ty: ColumnType { type_oid, typmod: -1, collation: 0 } }
}

/// Whether `oid` is a polymorphic pseudo-type, which is resolved from the actual argument types.
pub fn is_polymorphic(oid: Oid) -> bool {
    matches!(
        oid,
        types::ANYELEMENT
            | types::ANYARRAY
            | types::ANYNONARRAY
            | types::ANYENUM
            | types::ANYRANGE
            | types::ANYMULTIRANGE
            | types::ANYCOMPATIBLE
            | types::ANYCOMPATIBLEARRAY
            | types::ANYCOMPATIBLENONARRAY
            | types::ANYCOMPATIBLERANGE
            | types::ANYCOMPATIBLEMULTIRANGE
    )
}
