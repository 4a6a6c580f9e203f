//! Prints the definition of a window for EXPLAIN.

use super::{ColumnPrefix, Explainer, Property};
use crate::window::{BuiltinWindow as B, WindowAgg, WindowFunction};
use redoubt_analyze::query::{FrameBound, FrameExclude, FrameMode};
use redoubt_error::PgResult;
use redoubt_functions::quote_identifier;

impl Explainer<'_> {
    pub(super) fn window_definition(&self, window: &WindowAgg) -> PgResult<Option<(&'static str, Property)>> {
        if !redoubt_version::Behavior::RevisedExplain.is_enabled() {
            return Ok(None);
        }
        let mut parts = Vec::new();
        for (words, keys) in [("PARTITION BY", &window.partition_keys), ("ORDER BY", &window.peer_keys)] {
            if let Property::List(keys) = self.group_key_list(keys)?
                && !keys.is_empty()
            {
                parts.push(format!("{words} {}", keys.join(", ")));
            }
        }
        parts.extend(self.frame_clause(window)?);
        Ok(Some((
            "Window",
            Property::Text(format!("{} AS ({})", quote_identifier(&window.name), parts.join(" "))),
        )))
    }

    fn frame_clause(&self, window: &WindowAgg) -> PgResult<Option<String>> {
        let ignores_frame = |function: &WindowFunction| {
            matches!(
                function,
                WindowFunction::Builtin {
                    kind: B::RowNumber | B::Rank | B::DenseRank | B::PercentRank | B::CumeDist | B::Ntile,
                    ..
                }
            )
        };
        if window.calls.iter().all(|call| ignores_frame(&call.function)) {
            return Ok(Some("ROWS UNBOUNDED PRECEDING".into()));
        }
        let bound = |bound: &FrameBound| -> PgResult<String> {
            Ok(match bound {
                FrameBound::UnboundedPreceding => "UNBOUNDED PRECEDING".into(),
                FrameBound::Preceding(offset) => {
                    self.printer().print_expr(offset, ColumnPrefix::IfMultipleRelations)? + " PRECEDING"
                }
                FrameBound::CurrentRow => "CURRENT ROW".into(),
                FrameBound::Following(offset) => {
                    self.printer().print_expr(offset, ColumnPrefix::IfMultipleRelations)? + " FOLLOWING"
                }
                FrameBound::UnboundedFollowing => "UNBOUNDED FOLLOWING".into(),
            })
        };
        let exclusion = match window.frame.exclude {
            FrameExclude::NoOthers => "",
            FrameExclude::CurrentRow => " EXCLUDE CURRENT ROW",
            FrameExclude::Group => " EXCLUDE GROUP",
            FrameExclude::Ties => " EXCLUDE TIES",
        };
        let mode = match (window.frame.mode, &*window.bounds, exclusion) {
            (FrameMode::Range, [FrameBound::UnboundedPreceding, FrameBound::CurrentRow], "") => {
                return Ok(None);
            }
            (FrameMode::Range, ..) => "RANGE",
            (FrameMode::Rows, ..) => "ROWS",
            (FrameMode::Groups, ..) => "GROUPS",
        };
        Ok(Some(format!(
            "{mode} BETWEEN {} AND {}{exclusion}",
            bound(&window.bounds[0])?,
            bound(&window.bounds[1])?
        )))
    }
}
