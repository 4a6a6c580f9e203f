//! Decides which operators of a family its indexes can evaluate.
//!
//! An index does not call an operator. It runs the code that is named by the support function of its operator class.
//! That code maps each strategy number to a fixed operator. A family member that a user added is therefore usable only
//! if it duplicates a *supplied* member, one that came with the server or an extension. Both members must have the same
//! function, strategy number and operator class code.

use super::CatalogReader;
use crate::metadata::{ExclusionOperator, PlanCatalog, SupportFunction};
use crate::prune::EQUAL_STRATEGY;
use redoubt_catalog::rows::PgAmop;
use redoubt_catalog::{BLOOM, BTREE, GIN, HASH, Index, IndexMethod, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_version::is_built_in;
use std::sync::Arc;

impl CatalogReader<'_> {
    /// Whether an index can evaluate the operator of this family member. A search with the member's strategy must
    /// return exactly the rows that the operator accepts, or the order that it defines.
    pub(super) fn index_can_evaluate(&self, member: &PgAmop) -> PgResult<bool> {
        let method = IndexMethod::implementation_oid(member.amopmethod);
        // Hash and bloom indexes call the class's hash function, and a B-tree's comparison was checked when the index
        // was created.
        let follows_class =
            matches!(method, HASH | BLOOM) || method == BTREE && member.amoplefttype == member.amoprighttype;
        if is_built_in(member.oid) || follows_class {
            return Ok(true);
        }
        let Some(function) = self.operator_symbol(member)? else { return Ok(false) };
        let code = self.class_support_symbols(member)?;
        match Vec::from_iter(code.iter().map(|symbol| &**symbol))[..] {
            ["brin_minmax_opcinfo" | "brin_minmax_multi_opcinfo"] => {
                return self.agrees_with_default_btree(member, member.amopstrategy);
            }
            ["brin_bloom_opcinfo"] if member.amopstrategy == 1 => {
                return self.agrees_with_default_btree(member, EQUAL_STRATEGY.into());
            }
            _ if self.is_builtin_or_extension_member(member)? => return Ok(true),
            _ => {}
        }
        for class in self.view.opclasses_of_method(method)?.iter() {
            for other in self.members_with_strategy(class.opcfamily, member.amopstrategy)? {
                if self.operator_symbol(&other)?.as_ref() == Some(&function)
                    && (other.amopfamily == member.amopfamily || self.class_support_symbols(&other)? == code)
                    && self.is_builtin_or_extension_member(&other)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the operator family that defines the order of an index column's keys, and whether the column's class
    /// reverses that order.
    pub(super) fn key_family(
        &self,
        method: Oid,
        column: &redoubt_catalog::IndexColumn,
    ) -> PgResult<(Oid, bool)> {
        let is_users = method == BTREE && !is_built_in(column.opclass);
        let order =
            if is_users { self.view.derive_sort_order(column.opfamily, column.input_type)? } else { None };
        Ok(order.map_or((column.opfamily, false), |order| (order.family, order.is_reversed)))
    }

    /// Returns the implementation of a function that is called by its OID, outside a plan.
    ///
    /// # Errors
    /// `0A000` if the function is not implemented.
    pub fn support_function(&self, oid: Oid) -> PgResult<SupportFunction> {
        let (symbol, _) = self.function_symbol(oid)?;
        let function = self.host.internal_function(&symbol).map(|function| (function, oid));
        function.ok_or_else(|| PgError::unsupported(format!("function {symbol}")))
    }

    /// Returns the operators of the exclusion constraint that an index enforces, or an empty list.
    pub(super) fn exclusion_operators(
        &self,
        relation: &Relation,
        index: &Index,
    ) -> PgResult<Vec<ExclusionOperator>> {
        if !index.row.indisexclusion {
            return Ok(Vec::new());
        }
        let operators = relation.exclusion_operators(index.oid).unwrap_or_default();
        if operators.len() != index.key_column_count {
            let message = format!("index \"{}\" lacks the operators of its constraint", index.name);
            return Err(PgError::internal(message));
        }
        let columns = index.columns.iter().zip(operators);
        columns
            .map(|(column, &oid)| {
                let lost = || PgError::internal(format!("cache lookup failed for operator {oid}"));
                let operator = self.view.operator_by_oid(oid)?.ok_or_else(lost)?;
                let member = self.view.strategy_in_family(oid, column.opfamily)?.ok_or_else(lost)?;
                Ok(ExclusionOperator {
                    strategy: self.index_can_evaluate(&member)?.then_some(member.amopstrategy),
                    function: self.support_function(operator.oprcode)?,
                    type_oid: column.type_oid,
                })
            })
            .collect()
    }

    /// Returns the distance operator by which indexes of a vector operator family order rows, or 0.
    pub(super) fn distance_operator(&self, family: Oid) -> PgResult<Oid> {
        for member in self.view.operators_of_family(family)?.iter() {
            if self.index_can_evaluate(member)? {
                return Ok(member.amopopr);
            }
        }
        Ok(0)
    }

    /// Whether the function behind an operator family member also implements the strategy `strategy` in the default
    /// B-tree family of the member's type. This matters because BRIN summarizes every type in that family's order.
    fn agrees_with_default_btree(&self, member: &PgAmop, strategy: i16) -> PgResult<bool> {
        for other in self.members_with_strategy(self.default_btree_family(member.amoplefttype)?, strategy)? {
            if self.operator_symbol(&other)? == self.operator_symbol(member)?
                && self.index_can_evaluate(&other)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn members_with_strategy(&self, family: Oid, strategy: i16) -> PgResult<Vec<Arc<PgAmop>>> {
        Ok(self
            .view
            .operators_of_family(family)?
            .iter()
            .filter(|row| row.amopstrategy == strategy)
            .cloned()
            .collect())
    }

    fn is_builtin_or_extension_member(&self, member: &PgAmop) -> PgResult<bool> {
        let read = || Ok(self.view.extension_of_amop(member.oid)?.map(Arc::new));
        Ok(is_built_in(member.oid)
            || self.host.cache().extension_by_amop_oid.get_or_read(self, member.oid, read)?.is_some())
    }

    /// Returns the C symbol of the operator's function, or `None` if the function is written in SQL or PL/pgSQL.
    fn operator_symbol(&self, member: &PgAmop) -> PgResult<Option<Arc<str>>> {
        let function = self.view.operator_by_oid(member.amopopr)?.map_or(0, |row| row.oprcode);
        Ok(self.proc(function)?.filter(|proc| proc.properties.is_native).map(|proc| proc.prosrc.clone()))
    }

    /// Returns the support function symbols of the operator classes that an operator family member applies to. A member
    /// applies to the class for its left operand type. If there is no such class (as for a polymorphic operator), it
    /// applies to all classes of its family.
    fn class_support_symbols(&self, member: &PgAmop) -> PgResult<Vec<Arc<str>>> {
        let number = if member.amopmethod == GIN { 2 } else { 1 };
        let mut rows = self.view.procs_of_family(member.amopfamily)?.to_vec();
        rows.retain(|row| row.amprocnum == number && row.amproclefttype == row.amprocrighttype);
        if rows.iter().any(|row| row.amproclefttype == member.amoplefttype) {
            rows.retain(|row| row.amproclefttype == member.amoplefttype);
        }
        let mut symbols =
            rows.iter().map(|row| Ok(self.function_symbol(row.amproc)?.0)).collect::<PgResult<Vec<_>>>()?;
        symbols.dedup();
        Ok(symbols)
    }
}
