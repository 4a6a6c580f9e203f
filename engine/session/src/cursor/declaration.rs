//! Validates the options of DECLARE, and chooses how a cursor scrolls backward.

use super::ScrollMethod;
use redoubt_error::{PgError, PgResult, code};
use redoubt_plan::{NodeId, NodeKind, Plan};
use redoubt_sql::tree::DeclareCursor;
use redoubt_statement::running::changes_rows;

/// Rejects incompatible options, and chooses how the cursor scrolls backward.
pub(super) fn check_declaration(declare: &DeclareCursor, plan: &Plan) -> PgResult<ScrollMethod> {
    let has = |test: fn(&NodeKind) -> bool| plan.nodes.iter().any(|node| test(&node.kind));
    if changes_rows(plan) {
        let message = "DECLARE CURSOR must not contain data-modifying statements in WITH";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let locks = has(|kind| matches!(kind, NodeKind::LockRows(_)));
    if locks {
        let strength = locking_clause_text(declare);
        let refuse = |code, what: &str, rest: &str, kind: &str| {
            let message = format!("DECLARE {what} ... {strength} is {rest}");
            Err(PgError::new(code, message).detail(format!("{kind} cursors must be READ ONLY.")))
        };
        if declare.hold {
            return refuse(code::FEATURE_NOT_SUPPORTED, "CURSOR WITH HOLD", "not supported", "Holdable");
        }
        if declare.scroll == Some(true) {
            return refuse(code::FEATURE_NOT_SUPPORTED, "SCROLL CURSOR", "not supported", "Scrollable");
        }
        if declare.insensitive == Some(true) {
            let code = code::INVALID_CURSOR_DEFINITION;
            return refuse(code, "INSENSITIVE CURSOR", "not valid", "Insensitive");
        }
    }
    Ok(choose_scroll_method(declare.scroll, plan, locks))
}

pub(super) fn choose_scroll_method(scroll: Option<bool>, plan: &Plan, locks: bool) -> ScrollMethod {
    match scroll {
        Some(true) if matches!(plan.nodes[plan.root.index()].kind, NodeKind::Material(_)) => {
            ScrollMethod::Rescan
        }
        Some(true) => ScrollMethod::Materialize,
        Some(false) => ScrollMethod::Never,
        None if !locks && supports_backward_scan(plan, plan.root) => ScrollMethod::Rescan,
        None => ScrollMethod::Never,
    }
}

fn locking_clause_text(declare: &DeclareCursor) -> &'static str {
    use redoubt_sql::tree::LockStrength as S;
    match declare.query.locking.first().map(|locking| locking.strength) {
        Some(S::KeyShare) => "FOR KEY SHARE",
        Some(S::Share) => "FOR SHARE",
        Some(S::NoKeyUpdate) => "FOR NO KEY UPDATE",
        _ => "FOR UPDATE",
    }
}

/// Whether PostgreSQL can run this plan backward (see its `ExecSupportsBackwardScan`).
pub(super) fn supports_backward_scan(plan: &Plan, id: NodeId) -> bool {
    match &plan.nodes[id.index()].kind {
        NodeKind::SeqScan(_)
        | NodeKind::IndexScan(_)
        | NodeKind::ForeignScan(_)
        | NodeKind::TidScan(_)
        | NodeKind::FunctionScan(_)
        | NodeKind::TuplestoreScan(_)
        | NodeKind::ValuesScan(_)
        | NodeKind::CteScan(_)
        | NodeKind::Material(_)
        | NodeKind::Sort { .. } => true,
        NodeKind::Result { child, .. } => child.is_some_and(|child| supports_backward_scan(plan, child)),
        NodeKind::SubqueryScan { child, .. } => supports_backward_scan(plan, *child),
        NodeKind::Limit(node) => supports_backward_scan(plan, node.child),
        NodeKind::Append { children, .. } => {
            children.iter().all(|child| supports_backward_scan(plan, *child))
        }
        _ => false,
    }
}
