//! An EXISTS that could not become a join scans its table for every outer row. If no index helps and only equalities
//! link it with that row, it is asked as `(outer values) IN (SELECT ...) IS TRUE`, which is hashed once.

use super::clause::{conjuncts, operator_of};
use super::equivalence::strip_relabel;
use super::sublink::{outer_ranges, simplify_exists};
use super::{cost, inspect};
use crate::builder::Builder;
use crate::facts::operator_call;
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::Oid;

/// What a hashed row takes besides its keys.
const ENTRY_BYTES: f64 = 32.0;
/// For so many outer rows a scan each is bearable. For more, PostgreSQL hashes too, whatever the conditions are.
const FEW_ROWS: f64 = 20.0;

impl Builder<'_> {
    /// The hashed form of a subquery, if it has one that pays.
    pub(crate) fn hashed_exists(&self, link: &SubLink) -> PgResult<Option<Expr>> {
        let (SubLinkKind::Exists, &[FromItem::Rte(range)]) = (link.kind, &link.query.jointree.items[..])
        else {
            return Ok(None);
        };
        let RangeKind::Relation { relid, relkind: 'r', .. } = self.ranges[range].kind else {
            return Ok(None);
        };
        let mut query = link.query.clone();
        simplify_exists(&mut query);
        let is_plain =
            super::pullup::is_plain(&query) && query.target_list.is_empty() && query.limit_count.is_none();
        let Some(condition) =
            query.jointree.quals.take().filter(|condition| is_plain && !inspect::is_volatile(condition))
        else {
            return Ok(None);
        };
        let (mut conditions, mut rest, mut tests) = (Vec::new(), Vec::new(), Vec::new());
        conjuncts(condition, &mut conditions);
        let (catalog, settings) = (self.ctx.catalog, self.ctx.settings);
        let indexes = catalog.indexes(relid)?;
        for condition in conditions {
            let Some((test, expr)) = self.link_of(&condition, range)? else {
                rest.push(condition);
                continue;
            };
            let Expr::Var(var) = strip_relabel(&expr) else { return Ok(None) };
            if var.attno <= 0
                || indexes.iter().flat_map(|index| &index.columns).any(|column| column.attno == var.attno)
            {
                return Ok(None);
            }
            query.target_list.push(TargetEntry {
                expr,
                name: "".into(),
                junk: false,
                target_attno: 0,
                origin: (0, 0),
            });
            tests.push(test);
        }
        if self.expression_rows <= FEW_ROWS && rest.iter().any(may_rely_on_link) {
            return Ok(None);
        }
        query.jointree.quals = Some(Expr::And(rest));
        let fits = self.hashed_bytes(range, relid, &query.target_list)?
            <= settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
        if !fits
            || !outer_ranges(&query).is_empty()
            || !self.hashable_tests(&tests)?
            || catalog.inheritance_tree(relid)?.is_some()
        {
            return Ok(None);
        }
        let any = Expr::SubLink(Box::new(SubLink {
            identity: link.identity,
            kind: SubLinkKind::Any,
            query,
            tests,
            ty: BOOL_TYPE,
            assignment: None,
        }));
        Ok(Some(Expr::BooleanTest { arg: Box::new(any), value: Some(true), negated: false }))
    }

    /// The estimated size of a hash table of these columns, which is at most that of the table.
    fn hashed_bytes(&self, range: usize, relid: Oid, keys: &[TargetEntry]) -> PgResult<f64> {
        let mut row_bytes = ENTRY_BYTES;
        for key in keys {
            let Expr::Var(var) = strip_relabel(&key.expr) else { continue };
            let stats = self.ctx.catalog.column_stats(relid, var.attno)?;
            row_bytes += f64::from(stats.map_or(cost::type_width(key.expr.ty()), |stats| stats.width));
        }
        let size = self.ctx.catalog.relation_size(relid)?;
        let columns = self.ranges[range].columns.iter().filter(|ty| ty.type_oid != 0);
        let (_, rows) = cost::table_size(&size, columns.map(|ty| cost::type_width(*ty)).sum());
        Ok((rows * row_bytes).min(f64::from(size.pages) * cost::PAGE_BYTES))
    }

    /// A comparison of an outer column with something of `range`: as a test of IN, and that something.
    fn link_of(&self, condition: &Expr, range: usize) -> PgResult<Option<(SubLinkTest, Expr)>> {
        let Some((call, operator)) = operator_of(condition) else { return Ok(None) };
        let is_outer = |expr: &Expr| matches!(strip_relabel(expr), Expr::Var(var) if var.rt != range);
        let is_own =
            |expr: &Expr| visit::any(expr, &mut |node, _| matches!(node, Expr::Var(var) if var.rt == range));
        let (outer, own, operator) = match &call.args[..] {
            [a, b] if is_outer(a) && is_own(b) => (a, b, operator),
            [a, b] if is_outer(b) && is_own(a) => {
                (b, a, self.ctx.catalog.operator(operator)?.map_or(0, |facts| facts.commutator))
            }
            _ => return Ok(None),
        };
        Ok(
            match operator_call(
                self.ctx.catalog,
                operator,
                outer.clone(),
                Expr::CaseTest(own.ty()),
                call.input_collation,
            )? {
                Some(Expr::Call(call)) => {
                    Some((SubLinkTest { left: outer.clone(), call: *call }, own.clone()))
                }
                _ => None,
            },
        )
    }
}

/// Whether a condition parses text or divides by a column. That commonly works only for the rows that the outer row is
/// linked with, and hashing would try it on all.
fn may_rely_on_link(condition: &Expr) -> bool {
    let has_column = |expr: &Expr| visit::any(expr, &mut |node, _| matches!(node, Expr::Var(_)));
    visit::any(condition, &mut |node, _| match node {
        Expr::CoerceViaIo { arg, ty, .. } => ty.type_oid != redoubt_functions::types::TEXT && has_column(arg),
        Expr::Call(call) => {
            matches!(super::sublink::symbol(call), "/" | "%") && call.args.last().is_some_and(has_column)
        }
        _ => false,
    })
}
