//! Translates a sequential scan's filter into conditions that storage nodes can evaluate. The executor still applies
//! the whole filter to the rows that it receives.

mod roles;

use redoubt_access::{Heap, Pushdown, PushdownCondition};
use redoubt_analyze::query::{Call, Expr};
use redoubt_functions::{Datum, Env, collation};
use redoubt_page::filter::{
    MAX_TESTS, OUTCOME_EQUAL_BIT, OUTCOME_GREATER_BIT, OUTCOME_LESS_BIT, OUTCOME_NULL_BIT,
};
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::program::{Comparison, FastOp};
use redoubt_plan::scan::{BitmapIndexScan, IndexCondition, IndexTest};
use redoubt_plan::{NodeId, NodeKind, Plan};

use crate::ExecContext;

/// The minimum number of blocks in a scan that uses pushdown. Smaller scans do not even check the pushdown setting.
const MIN_PUSHDOWN_BLOCKS: u32 = 16;
/// Conditions nested more deeply than this are not pushed down.
const MAX_CONDITION_DEPTH: u32 = 16;
const ANY_NON_NULL_ORDERING: u8 = OUTCOME_LESS_BIT | OUTCOME_EQUAL_BIT | OUTCOME_GREATER_BIT;
const DAY_US: i64 = 86_400_000_000;

/// The values of `redoubt.storage_pushdown`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushdownMode {
    /// Push down for large tables, if rows can be filtered out or aggregated.
    Auto,
    /// Push down wherever possible.
    On,
    /// Never push down.
    Off,
}

impl PushdownMode {
    /// Parses the setting's value.
    pub fn from_setting(name: &str) -> Self {
        match name {
            "on" => Self::On,
            "off" => Self::Off,
            _ => Self::Auto,
        }
    }
}

/// Returns what a Seq Scan of this heap should push down, if anything. `frame` contains the statement's parameters.
pub fn pushdown_for_scan(
    ctx: &ExecContext<'_>,
    plan: &Plan,
    id: NodeId,
    frame: &[Datum],
    heap: &Heap,
) -> Option<Pushdown> {
    let node = &plan.nodes[id.index()];
    let NodeKind::SeqScan(redoubt_plan::scan::SeqScan { scan, sample: None }) = &node.kind else {
        return None;
    };
    let is_forced = match (heap.nblocks() >= MIN_PUSHDOWN_BLOCKS && !heap.is_temporary())
        .then(|| ctx.storage.session_interface.pushdown_mode())?
    {
        PushdownMode::On => true,
        PushdownMode::Auto if heap.is_worth_pushdown() => false,
        _ => return None,
    };
    let translator = PushdownTranslator { env: ctx.env, plan, frame, range_table_index: scan.rt_index };
    // A conjunct that may fail or have side effects must still see the rows that later conjuncts reject.
    let conjuncts = node.filter.iter().flat_map(|filter| &filter.exprs);
    let conditions: Vec<PushdownCondition> =
        conjuncts.clone().map_while(|expr| translator.translate_condition(expr, false, 0)).collect();
    let roles =
        translator.column_aggregation_roles(id, scan).filter(|_| conditions.len() == conjuncts.count());
    let pushdown = match scan.whole_row_slot {
        Some(_) => Pushdown::new(&conditions, 0..redoubt_access::MAX_COLUMNS, None),
        None => Pushdown::new(&conditions, scan.columns.iter().map(|(attno, _)| *attno as usize - 1), roles),
    };
    pushdown.filter(|pushdown| {
        is_forced
            || pushdown.can_filter_rows()
            || pushdown.can_pre_aggregate() && heap.is_mostly_all_visible()
    })
}

/// Returns the conditions that a Seq Scan can test locally on stored bytes, before it decodes a row.
pub(crate) fn prefilter_conditions(x: &crate::exec::Exec<'_>, id: NodeId) -> Option<Pushdown> {
    let node = &x.plan.nodes[id.index()];
    let NodeKind::SeqScan(redoubt_plan::scan::SeqScan { scan, sample: None }) = &node.kind else {
        return None;
    };
    let filter = node
        .filter
        .as_ref()
        .filter(|_| x.ctx.storage.session_interface.pushdown_mode() != PushdownMode::Off)?;
    let translator = PushdownTranslator {
        env: x.ctx.env,
        plan: x.plan,
        frame: &x.frame,
        range_table_index: scan.rt_index,
    };
    let conditions: Vec<_> =
        filter.exprs.iter().map_while(|expr| translator.translate_condition(expr, false, 0)).collect();
    Pushdown::new(&conditions, 0..0, None).filter(Pushdown::can_filter_rows)
}

/// Returns those of an index scan's conditions that can be tested on the stored bytes of rows. `operands` has the
/// value that the scan has computed for each of them, if it has one.
pub(crate) fn index_prefilter_conditions(
    x: &crate::exec::Exec<'_>,
    node: &BitmapIndexScan,
    operands: Vec<Option<Datum>>,
) -> Option<Pushdown> {
    if x.ctx.storage.session_interface.pushdown_mode() == PushdownMode::Off {
        return None;
    }
    let translator = PushdownTranslator {
        env: x.ctx.env,
        plan: x.plan,
        frame: &x.frame,
        range_table_index: node.rt_index,
    };
    let translate = |((expr, condition), operand): ((&Expr, &IndexCondition), Option<Datum>)| {
        let (Expr::Call(call), IndexTest::Compare { type_oid, .. }) = (expr, &condition.test) else {
            return None;
        };
        let [left, right] = call.args.as_slice() else { return None };
        let side = usize::from(translator.as_column(left).is_some());
        let ty = Some([left, right][side].ty()).filter(|ty| ty.type_oid == *type_oid)?;
        let mut call = call.clone();
        call.args[side] = Expr::Const { value: operand?, ty };
        translator.translate_condition(&Expr::Call(call), false, 0)
    };
    let conditions =
        Vec::from_iter(node.exprs.iter().zip(&node.conditions).zip(operands).filter_map(translate));
    Pushdown::new(&conditions, 0..0, None).filter(Pushdown::can_filter_rows)
}

/// Returns the pushdown statistics for EXPLAIN ANALYZE, or `None` if the storage nodes have not filtered any page.
pub fn pushdown_detail(pushdown: &Pushdown) -> Option<NodeDetail> {
    let (filtered_pages, bytes) =
        (pushdown.filtered_scan().filtered_pages(), pushdown.filtered_scan().received_bytes());
    let aggregated_pages = pushdown.filtered_scan().aggregated_pages();
    (filtered_pages > 0).then(|| NodeDetail::Pushdown {
        filtered_pages,
        aggregated_pages,
        transferred_kib: bytes.div_ceil(1024),
    })
}

struct PushdownTranslator<'a> {
    env: &'a dyn Env,
    plan: &'a Plan,
    frame: &'a [Datum],
    range_table_index: usize,
}

/// The kind of operands that a comparison operator takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OperandKind {
    Plain,
    Text,
    BlankPadded,
    DateAndTimestamp,
}

/// An always-true condition. It replaces a condition that has no side effects and cannot fail, but that storage nodes
/// cannot evaluate.
const ALWAYS_TRUE: PushdownCondition = PushdownCondition::All(Vec::new());

impl PushdownTranslator<'_> {
    /// Translates an expression to a condition that holds whenever the expression is true (or, with `is_negated`,
    /// whenever it is false). Returns `None` unless the expression is known to have no side effects and raise no
    /// errors.
    fn translate_condition(&self, expr: &Expr, is_negated: bool, depth: u32) -> Option<PushdownCondition> {
        let join = |is_all: bool, terms| {
            if is_all != is_negated { PushdownCondition::All(terms) } else { PushdownCondition::Any(terms) }
        };
        let test = |expr, accepted_orderings, value| {
            Some(PushdownCondition::Compare {
                column: self.as_column(expr)?,
                accepted_orderings,
                value,
                ignores_trailing_spaces: false,
            })
        };
        match expr {
            _ if depth == MAX_CONDITION_DEPTH => None,
            Expr::And(terms) | Expr::Or(terms) => {
                let terms = terms.iter().map(|term| self.translate_condition(term, is_negated, depth + 1));
                Some(join(matches!(expr, Expr::And(_)), terms.collect::<Option<_>>()?))
            }
            Expr::Not(term) => self.translate_condition(term, !is_negated, depth + 1),
            Expr::Var(_) => test(expr, OUTCOME_EQUAL_BIT, Datum::Bool(!is_negated)),
            Expr::IsNull { arg, negated, row: false } => test(
                arg,
                if *negated == is_negated { OUTCOME_NULL_BIT } else { ANY_NON_NULL_ORDERING },
                Datum::Null,
            ),
            Expr::Call(call) => {
                let (operands, passing) = self.classify_comparison(call, is_negated)?;
                let [left, right] = call.args.as_slice() else { return None };
                let mirrored = passing & OUTCOME_EQUAL_BIT
                    | (passing & OUTCOME_LESS_BIT) << 2
                    | (passing & OUTCOME_GREATER_BIT) >> 2;
                Some(match (self.as_column(left), self.as_column(right)) {
                    (Some(column), None) => {
                        make_comparison(column, operands, passing, self.as_constant(right)?)
                    }
                    (None, Some(column)) => {
                        make_comparison(column, operands, mirrored, self.as_constant(left)?)
                    }
                    (Some(_), Some(_)) => ALWAYS_TRUE,
                    (None, None) => return None,
                })
            }
            Expr::ScalarArrayOp { call, any } => {
                let ((operands, passing), column) =
                    (self.classify_comparison(call, is_negated)?, self.as_column(call.args.first()?)?);
                let term = |value| make_comparison(column, operands, passing, value);
                Some(match self.as_constant(call.args.get(1)?)? {
                    Datum::Array(array) if array.elems.len() <= MAX_TESTS => {
                        join(!any, array.elems.iter().map(term).collect())
                    }
                    _ => ALWAYS_TRUE,
                })
            }
            _ => None,
        }
    }

    fn as_column(&self, expr: &Expr) -> Option<u16> {
        match strip_relabels(expr) {
            Expr::Var(var) if var.rt == self.range_table_index && var.levels_up == 0 => {
                u16::try_from(var.attno - 1).ok()
            }
            _ => None,
        }
    }

    fn as_constant<'e>(&'e self, expr: &'e Expr) -> Option<&'e Datum> {
        match strip_relabels(expr) {
            Expr::Const { value, .. } => Some(value),
            Expr::Param { number, .. } => {
                self.frame.get((*self.plan.param_slots.get(number.checked_sub(1)?)?)?.index())
            }
            _ => None,
        }
    }

    /// Recognises a built-in comparison operator. Returns the kind of its operands, and a bit mask of the orderings
    /// (less, equal, greater) for which it is true or, with `is_negated`, false.
    fn classify_comparison(&self, call: &Call, is_negated: bool) -> Option<(OperandKind, u8)> {
        use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
        let (operands, comparison) = match call.proc_oid as usize {
            bpchar @ 1048..=1053 => (OperandKind::BlankPadded, [Eq, Lt, Le, Gt, Ge, Ne][bpchar - 1048]),
            numeric @ 1718..=1723 => (OperandKind::Plain, [Eq, Ne, Gt, Ge, Lt, Le][numeric - 1718]),
            date @ 2338..=2343 => (OperandKind::DateAndTimestamp, [Lt, Le, Eq, Gt, Ge, Ne][date - 2338]),
            uuid @ 2954..=2959 => (OperandKind::Plain, [Lt, Le, Eq, Ge, Gt, Ne][uuid - 2954]),
            _ => match FastOp::for_function_oid(call.proc_oid)? {
                FastOp::Text(how) => (OperandKind::Text, how),
                FastOp::Int(how)
                | FastOp::Float(how)
                | FastOp::Date(how)
                | FastOp::Timestamp(how)
                | FastOp::Bool(how) => (OperandKind::Plain, how),
                _ => return None,
            },
        };
        let collator = if matches!(comparison, Eq | Ne) {
            collation::equality_collator
        } else {
            collation::ordering_collator
        };
        if matches!(operands, OperandKind::Text | OperandKind::BlankPadded)
            && collator(self.env, call.input_collation).ok()?.is_some()
        {
            return None;
        }
        let passing = match comparison {
            Eq => OUTCOME_EQUAL_BIT,
            Ne => OUTCOME_LESS_BIT | OUTCOME_GREATER_BIT,
            Lt => OUTCOME_LESS_BIT,
            Le => OUTCOME_LESS_BIT | OUTCOME_EQUAL_BIT,
            Gt => OUTCOME_GREATER_BIT,
            Ge => OUTCOME_GREATER_BIT | OUTCOME_EQUAL_BIT,
        };
        Some((operands, if is_negated { passing ^ ANY_NON_NULL_ORDERING } else { passing }))
    }
}

fn make_comparison(
    column: u16,
    operands: OperandKind,
    accepted_orderings: u8,
    value: &Datum,
) -> PushdownCondition {
    let (passing, value) = match (operands, value) {
        (_, Datum::Null)
        | (OperandKind::DateAndTimestamp, Datum::Date(_) | Datum::Timestamp(i64::MIN | i64::MAX)) => {
            return ALWAYS_TRUE;
        }
        (OperandKind::DateAndTimestamp, Datum::Timestamp(us)) => {
            // For a timestamp after midnight, the date of the same day compares as less.
            let passing = if us % DAY_US == 0 {
                accepted_orderings
            } else {
                accepted_orderings & !OUTCOME_EQUAL_BIT | (accepted_orderings & OUTCOME_LESS_BIT) << 1
            };
            (passing, Datum::Date(us.div_euclid(DAY_US) as i32))
        }
        _ => (accepted_orderings, value.clone()),
    };
    PushdownCondition::Compare {
        column,
        accepted_orderings: passing,
        value,
        ignores_trailing_spaces: operands == OperandKind::BlankPadded,
    }
}

/// Strips COLLATE clauses and binary-compatible casts between string types from an expression. Other casts are kept,
/// because they might check or change the value.
fn strip_relabels(mut expr: &Expr) -> &Expr {
    use redoubt_functions::types::{BPCHAR, TEXT, VARCHAR};
    loop {
        expr = match expr {
            Expr::Collate { arg, .. } => arg,
            Expr::Relabel { arg, ty, .. } if matches!(ty.type_oid, BPCHAR | TEXT | VARCHAR) => arg,
            _ => return expr,
        };
    }
}
