//! Operators: from a symbol and the operands' types to a call
//! (PostgreSQL's src/backend/parser/parse_oper.c).

use crate::analyzer::Analyzer;
use crate::calls::candidate::Candidate;
use crate::query::{Call, CallForm, Expr};
use crate::types::coerce::CoercionContext;
use redoubt_catalog::rows::PgOperator;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{Ident, OpName};
use std::sync::Arc;

impl Analyzer<'_> {
    /// Builds the operator call for `left symbol right` or `symbol right` (PostgreSQL's `make_op`). The position
    /// arguments locate the operator and its operands in the SQL text.
    pub(crate) fn make_op(
        &mut self,
        name: &OpName,
        left: Option<Expr>,
        right: Expr,
        position: usize,
        operand_positions: (usize, usize),
    ) -> PgResult<Expr> {
        let left_type = left.as_ref().map(|left| left.ty().type_oid);
        let operator = self.find_operator(name, left_type, right.ty().type_oid, Some(position))?;
        let (args, positions) = match left {
            Some(left) => (vec![left, right], vec![operand_positions.0, operand_positions.1]),
            None => (vec![right], vec![operand_positions.1]),
        };
        let call = self.make_operator_call(&operator, args, &positions, position)?;
        if call.returns_set {
            self.check_srf_call_placement(position)?;
        }
        Ok(Expr::Call(Box::new(call)))
    }

    /// Casts the operands to the operator's types and makes the call.
    pub(crate) fn make_operator_call(
        &mut self,
        operator: &PgOperator,
        args: Vec<Expr>,
        positions: &[usize],
        position: usize,
    ) -> PgResult<Call> {
        if operator.oprcode == 0 {
            return Err(PgError::new(
                code::UNDEFINED_FUNCTION,
                format!("operator is only a shell: {}", self.operator_signature(&operator.oprname, &args)?),
            )
            .at(Some(position)));
        }
        let actual: Vec<Oid> = args.iter().map(|arg| arg.ty().type_oid).collect();
        let mut declared = if actual.len() == 2 {
            vec![operator.oprleft, operator.oprright]
        } else {
            vec![operator.oprright]
        };
        let result = self.resolve_polymorphic_types(&actual, &mut declared, operator.oprresult)?;
        let args = self.coerce_args(args, &declared, positions)?;
        let proc = self.require_proc(operator.oprcode)?;
        let collation = self.common_collation(&args)?;
        let ty = self.default_column_type(result)?.with_collation(collation);
        Ok(Call {
            arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
            ty,
            input_collation: collation,
            form: CallForm::Operator { oid: operator.oid, symbol: operator.oprname.clone() },
            position: Some(position),
            ..self.make_call(&proc, args)
        })
    }

    /// Casts arguments, implicitly, to declared types.
    pub(crate) fn coerce_args(
        &mut self,
        args: Vec<Expr>,
        declared: &[Oid],
        positions: &[usize],
    ) -> PgResult<Vec<Expr>> {
        args.into_iter()
            .zip(declared)
            .enumerate()
            .map(|(index, (arg, declared))| {
                let position = positions.get(index).copied();
                self.coerce(arg, *declared, -1, CoercionContext::Implicit, false, position)
            })
            .collect()
    }

    /// Looks up the operator for these operand types. Fails with PostgreSQL's error if there is none (`oper`,
    /// `left_oper`).
    pub(crate) fn find_operator(
        &self,
        name: &OpName,
        left: Option<Oid>,
        right: Oid,
        position: Option<usize>,
    ) -> PgResult<Arc<PgOperator>> {
        // An unknown literal is first assumed to have the other operand's type.
        let (exact_left, exact_right) = match left {
            Some(types::UNKNOWN) if right != types::UNKNOWN => (right, right),
            Some(left) if right == types::UNKNOWN => (left, left),
            Some(left) => (left, right),
            None => (0, right),
        };
        let exact = |l: Oid, r: Oid| {
            self.visible_operators(name, |o| (o.oprleft, o.oprright) == (l, r)).map(|mut found| found.pop())
        };
        if let Some(found) = exact(exact_left, exact_right)? {
            return Ok(found);
        }
        if left.is_some() {
            let (l, r) =
                (self.catalog.base_type(exact_left, -1)?.0, self.catalog.base_type(exact_right, -1)?.0);
            if (l, r) != (exact_left, exact_right)
                && let Some(found) = exact(l, r)?
            {
                return Ok(found);
            }
        }
        let actual: Vec<Oid> = left.into_iter().chain([right]).collect();
        let candidates = self
            .visible_operators(name, |o| (o.oprleft != 0) == left.is_some())?
            .into_iter()
            .map(|operator| Candidate {
                arg_types: if left.is_some() {
                    vec![operator.oprleft, operator.oprright]
                } else {
                    vec![operator.oprright]
                },
                function_or_operator: operator,
            })
            .collect();
        let mut matching = self.matching_candidates(&actual, candidates)?;
        if matching.len() == 1 {
            return Ok(matching.pop().expect("there is one").function_or_operator);
        }
        let ambiguous = !matching.is_empty();
        if ambiguous && let Some(best) = self.select_candidate(&actual, matching)? {
            return Ok(best.function_or_operator);
        }
        Err(self.operator_error(name, left, right, ambiguous)?.at(position))
    }

    /// Builds an operator call for syntax that cannot schema-qualify the operator: NULLIF, IS DISTINCT FROM, CASE,
    /// USING and row comparisons. It differs from [`Analyzer::make_op`] only when the search path is just `pg_catalog`,
    /// as during the restore of a dump. The operator for an extension's type is then looked up in that type's schema.
    /// Without that lookup, `citext` would be compared as `text`, for example.
    pub(crate) fn make_implicit_operator_call(
        &mut self,
        name: &OpName,
        left: Expr,
        right: Expr,
        position: usize,
        operand_positions: (usize, usize),
    ) -> PgResult<Expr> {
        let mut name = name.clone();
        if name.schema.is_empty() && self.search_path == [crate::relations::view::PG_CATALOG_NAMESPACE] {
            let [own, other] = [&left, &right].map(|side| self.catalog.base_type(side.ty().type_oid, -1));
            let own = own?.0;
            if own == other?.0 && self.type_info(own)?.extension.is_some() {
                let schema = self.catalog.namespace_by_oid(self.catalog.require_type(own)?.typnamespace)?;
                name.schema
                    .extend(schema.map(|schema| Ident { name: schema.nspname.clone(), pos: position }));
            }
        }
        self.make_op(&name, Some(left), right, position, operand_positions)
    }

    fn operator_error(
        &self,
        name: &OpName,
        left: Option<Oid>,
        right: Oid,
        ambiguous: bool,
    ) -> PgResult<PgError> {
        let symbol: String = name
            .schema
            .iter()
            .map(|part| format!("{}.", part.name))
            .chain([name.symbol.to_string()])
            .collect();
        let left = left.map(|oid| self.type_name(oid)).transpose()?;
        let right = self.type_name(right)?;
        let (signature, plural) = match left {
            Some(left) => (format!("{left} {symbol} {right}"), true),
            None => (format!("{symbol} {right}"), false),
        };
        let casts = if plural {
            "types. You might need to add explicit type casts."
        } else {
            "type. You might need to add an explicit type cast."
        };
        Ok(if ambiguous {
            PgError::new(code::AMBIGUOUS_FUNCTION, format!("operator is not unique: {signature}")).hint(
                "Could not choose a best candidate operator. You might need to add explicit type casts.",
            )
        } else {
            PgError::new(code::UNDEFINED_FUNCTION, format!("operator does not exist: {signature}"))
                .hint(format!("No operator matches the given name and argument {casts}"))
        })
    }

    fn operator_signature(&self, symbol: &str, args: &[Expr]) -> PgResult<String> {
        let names: Vec<String> =
            args.iter().map(|arg| self.type_name(arg.ty().type_oid)).collect::<PgResult<_>>()?;
        Ok(match names.as_slice() {
            [right] => format!("{symbol} {right}"),
            _ => format!("{} {symbol} {}", names[0], names[1]),
        })
    }

    /// Operators of this name in the search path. Among several with the same operand types, the first in the path
    /// wins.
    fn visible_operators(
        &self,
        name: &OpName,
        is_match: impl Fn(&PgOperator) -> bool,
    ) -> PgResult<Vec<Arc<PgOperator>>> {
        let parts = name.schema.iter().map(|part| part.as_str()).chain([&*name.symbol]);
        self.catalog.check_database_qualifier(parts, false)?;
        let named = name
            .schema
            .last()
            .map(|schema| self.lookup_explicit_namespace(&schema.name, schema.pos))
            .transpose()?;
        let path = if named.is_some() { named.as_slice() } else { self.search_path };
        let all = self.catalog.operators_by_name(&name.symbol)?;
        let mut found: Vec<Arc<PgOperator>> = Vec::new();
        for schema in path {
            let mut own = all.iter().filter(|o| o.oprnamespace == *schema && is_match(o)).peekable();
            if own.peek().is_none() || named.is_none() && self.is_temp_schema(*schema)? {
                continue;
            }
            // Only operators from earlier schemas can hide another.
            let earlier = found.len();
            for operator in own {
                if !found[..earlier]
                    .iter()
                    .any(|f| f.oprleft == operator.oprleft && f.oprright == operator.oprright)
                {
                    found.push(operator.clone());
                }
            }
        }
        Ok(found)
    }

    /// Builds the expression for `x op ANY (array)` or `x op ALL (array)` (`make_scalar_array_op`).
    pub(crate) fn make_scalar_array_op(
        &mut self,
        name: &OpName,
        any: bool,
        left: Expr,
        right: Expr,
        position: usize,
        operand_positions: (usize, usize),
    ) -> PgResult<Expr> {
        let wrong = |message: &str| PgError::new(code::WRONG_OBJECT_TYPE, message).at(Some(position));
        let array = right.ty().type_oid;
        let element = if array == types::UNKNOWN {
            types::UNKNOWN
        } else {
            self.catalog
                .array_element(array)?
                .ok_or_else(|| wrong("op ANY/ALL (array) requires array on right side"))?
        };
        let operator = self.find_operator(name, Some(left.ty().type_oid), element, Some(position))?;
        let actual = [left.ty().type_oid, element];
        let mut declared = vec![operator.oprleft, operator.oprright];
        let result = self.resolve_polymorphic_types(&actual, &mut declared, operator.oprresult)?;
        if result != types::BOOL {
            return Err(wrong("op ANY/ALL (array) requires operator to yield boolean"));
        }
        let proc = self.require_proc(operator.oprcode)?;
        if proc.proretset {
            return Err(wrong("op ANY/ALL (array) requires operator not to return a set"));
        }
        // If the operator's right operand is polymorphic, the array is passed without a cast.
        let is_of_arrays = operator.oprright == types::ANYARRAY;
        let array_type = if (declared[1] == element || is_of_arrays) && element != types::UNKNOWN {
            self.catalog.base_type(array, -1)?.0
        } else {
            self.catalog.array_type(declared[1])?.ok_or_else(|| {
                PgError::new(code::UNDEFINED_OBJECT, "could not find array type").at(Some(position))
            })?
        };
        let positions = [operand_positions.0, operand_positions.1];
        let args = self.coerce_args(vec![left, right], &[declared[0], array_type], &positions)?;
        let collation = self.common_collation(&args)?;
        let call = Call {
            arg_types: declared,
            ty: self.default_column_type(types::BOOL)?,
            input_collation: collation,
            form: CallForm::Operator { oid: operator.oid, symbol: operator.oprname.clone() },
            position: Some(position),
            ..self.make_call(&proc, args)
        };
        Ok(Expr::ScalarArrayOp { call: Box::new(call), any })
    }

    /// The default `<`, `=` and `>` of a type, for ORDER BY, GROUP BY and DISTINCT
    /// (`get_sort_group_operators`).
    pub(crate) fn sort_group_operators(
        &self,
        type_oid: Oid,
        position: Option<usize>,
    ) -> PgResult<(Oid, Oid, Oid)> {
        let found = self.catalog.sort_operators(type_oid)?;
        if found.less == 0 || found.equal == 0 || found.greater == 0 {
            return Err(PgError::new(
                code::UNDEFINED_FUNCTION,
                format!("could not identify an ordering operator for type {}", self.type_name(type_oid)?),
            )
            .hint("Use an explicit ordering operator or modify the query.")
            .at(position));
        }
        Ok((found.less, found.equal, found.greater))
    }
}
