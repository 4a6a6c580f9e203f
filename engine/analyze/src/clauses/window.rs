//! Windows: OVER and the WINDOW clause (PostgreSQL's transformWindowDefinitions and
//! transformWindowFuncCall).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::agg::CallKind;
use crate::clauses::sort_group::contains_node;
use crate::clauses::target::{TargetList, first_matching_position};
use crate::query::{Expr, FrameBound, FrameExclude, FrameMode, Query, SortGroup, WindowClause, WindowFrame};
use crate::visit;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;

/// The support function number of `in_range` in a B-tree operator class. Frames with RANGE offsets need that function.
const IN_RANGE_SUPPORT_NUMBER: i16 = 3;

impl Analyzer<'_> {
    /// Returns the index of the window that an OVER clause refers to. A definition written inside OVER is appended to
    /// those of the WINDOW clause. Equal definitions are merged later, once all are known.
    pub(crate) fn register_window_func(
        &mut self,
        spec: &ast::WindowSpec,
        position: usize,
    ) -> PgResult<usize> {
        self.check_call_allowed(CallKind::Window, 0, position)?;
        let level = self.current_level();
        level.has_window_funcs = true;
        let specs = &mut level.scope.window_specs;
        let Some(name) = &spec.name else {
            specs.push(spec.clone());
            return Ok(specs.len() - 1);
        };
        specs
            .iter()
            .position(|known| known.name.as_ref() == Some(name))
            .ok_or_else(|| missing_window_error(name, spec.pos))
    }

    /// Analyzes all window definitions of the level, after its window functions are known.
    pub(crate) fn transform_window_clauses(&mut self, targets: &mut TargetList) -> PgResult<()> {
        let specs = std::mem::take(&mut self.current_level().scope.window_specs);
        for spec in &specs {
            let window = self.transform_window_clause(spec, &specs, targets)?;
            self.current_level().windows.push(window);
        }
        Ok(())
    }

    /// Finds the ORDER BY keys that repeat a window call of the select list, and makes each refer to that output
    /// column. DISTINCT requires this. It is a separate step because window definitions can be compared only after they
    /// are analyzed.
    pub(crate) fn match_sort_keys_to_window_calls(
        &mut self,
        sort: &mut [SortGroup],
        targets: &mut TargetList,
    ) -> PgResult<()> {
        if !self.current_level().has_window_funcs || sort.iter().all(|key| !targets.entries[key.target].junk)
        {
            return Ok(());
        }
        self.transform_window_clauses(targets)?;
        let windows = &self.current_level().windows;
        let mut exprs = Vec::from_iter(targets.entries.iter().map(|entry| entry.expr.clone()));
        for expr in &mut exprs {
            visit::rewrite(expr, 0, &mut |node, depth| {
                if let (Expr::WindowFunc(call), 0) = (node, depth) {
                    let first =
                        windows.iter().position(|window| windows_equivalent(window, &windows[call.window]));
                    call.window = first.unwrap_or(call.window);
                }
                depth == 0
            });
        }
        for key in sort.iter_mut().filter(|key| targets.entries[key.target].junk) {
            key.target = exprs.iter().position(|expr| *expr == exprs[key.target]).unwrap_or(key.target);
        }
        Ok(())
    }

    fn transform_window_clause(
        &mut self,
        spec: &ast::WindowSpec,
        specs: &[ast::WindowSpec],
        targets: &mut TargetList,
    ) -> PgResult<WindowClause> {
        let refuse = |message: String| Err(PgError::new(code::WINDOWING_ERROR, message).at(Some(spec.pos)));
        let known = self.current_level().windows.len();
        let earlier = |name: &ast::Ident| specs[..known].iter().position(|s| s.name.as_ref() == Some(name));
        if let Some(name) = &spec.name
            && earlier(name).is_some()
        {
            return refuse(format!("window \"{}\" is already defined", name.name));
        }
        let base = match &spec.refname {
            None => None,
            Some(name) => {
                let index = earlier(name).ok_or_else(|| missing_window_error(name, spec.pos))?;
                Some((
                    name.name.clone(),
                    self.current_level().windows[index].clone(),
                    specs[index].frame.is_some(),
                ))
            }
        };
        let mut order_by = self.transform_sort_clause(&spec.order_by, targets, ParseExprKind::WindowOrder)?;
        let mut partition_by = self.transform_partition_clause(&spec.partition_by, targets, &order_by)?;
        let copies_order = base.is_some() && order_by.is_empty();
        if let Some((name, window, has_frame)) = base {
            if !partition_by.is_empty() {
                return refuse(format!("cannot override PARTITION BY clause of window \"{name}\""));
            }
            if !order_by.is_empty() && !window.order_by.is_empty() {
                return refuse(format!("cannot override ORDER BY clause of window \"{name}\""));
            }
            if has_frame {
                let message = format!("cannot copy window \"{name}\" because it has a frame clause");
                let error = PgError::new(code::WINDOWING_ERROR, message).at(Some(spec.pos));
                let more = spec.name.is_some() || !order_by.is_empty() || spec.frame.is_some();
                return Err(if more {
                    error
                } else {
                    error.hint("Omit the parentheses in this OVER clause.")
                });
            }
            partition_by = window.partition_by;
            if order_by.is_empty() {
                order_by = window.order_by;
            }
        }
        let frame = self.transform_frame(spec, &order_by, targets)?;
        Ok(WindowClause {
            run_conditions: Vec::new(),
            name: spec.name.as_ref().map(|name| name.name.clone()),
            base: spec.refname.as_ref().map(|name| name.name.clone()),
            copies_order,
            partition_by,
            order_by,
            frame,
        })
    }

    fn transform_frame(
        &mut self,
        spec: &ast::WindowSpec,
        order_by: &[SortGroup],
        targets: &TargetList,
    ) -> PgResult<WindowFrame> {
        let Some(raw) = &spec.frame else {
            return Ok(WindowFrame {
                mode: FrameMode::Range,
                start: FrameBound::UnboundedPreceding,
                end: FrameBound::CurrentRow,
                exclude: FrameExclude::NoOthers,
                omits_end: false,
                repeats_default: false,
            });
        };
        let refuse = |message: &str| Err(PgError::new(code::WINDOWING_ERROR, message).at(Some(spec.pos)));
        let is_offset = |bound: &ast::FrameBound| {
            matches!(bound, ast::FrameBound::Preceding(_) | ast::FrameBound::Following(_))
        };
        let has_offset = is_offset(&raw.start) || raw.end.as_ref().is_some_and(is_offset);
        if raw.mode == ast::FrameMode::Range && has_offset && order_by.len() != 1 {
            return refuse("RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column");
        }
        if raw.mode == ast::FrameMode::Groups && order_by.is_empty() {
            return refuse("GROUPS mode requires an ORDER BY clause");
        }
        let start = self.transform_frame_bound(&raw.start, raw.mode, order_by, targets)?;
        let end = match &raw.end {
            Some(end) => self.transform_frame_bound(end, raw.mode, order_by, targets)?,
            None => FrameBound::CurrentRow,
        };
        let frame = WindowFrame {
            omits_end: raw.end.is_none(),
            repeats_default: false,
            mode: match raw.mode {
                ast::FrameMode::Rows => FrameMode::Rows,
                ast::FrameMode::Range => FrameMode::Range,
                ast::FrameMode::Groups => FrameMode::Groups,
            },
            start,
            end,
            exclude: match raw.exclude {
                ast::FrameExclude::NoOthers => FrameExclude::NoOthers,
                ast::FrameExclude::CurrentRow => FrameExclude::CurrentRow,
                ast::FrameExclude::Group => FrameExclude::Group,
                ast::FrameExclude::Ties => FrameExclude::Ties,
            },
        };
        Ok(WindowFrame { repeats_default: frame.is_default(), ..frame })
    }

    fn transform_frame_bound(
        &mut self,
        raw: &ast::FrameBound,
        mode: ast::FrameMode,
        order_by: &[SortGroup],
        targets: &TargetList,
    ) -> PgResult<FrameBound> {
        Ok(match raw {
            ast::FrameBound::UnboundedPreceding => FrameBound::UnboundedPreceding,
            ast::FrameBound::CurrentRow => FrameBound::CurrentRow,
            ast::FrameBound::UnboundedFollowing => FrameBound::UnboundedFollowing,
            ast::FrameBound::Preceding(offset) => {
                FrameBound::Preceding(Box::new(self.transform_frame_offset(offset, mode, order_by, targets)?))
            }
            ast::FrameBound::Following(offset) => {
                FrameBound::Following(Box::new(self.transform_frame_offset(offset, mode, order_by, targets)?))
            }
        })
    }

    /// Analyzes a window frame's offset. For ROWS and GROUPS it is coerced to `int8`, and for RANGE to a type that can
    /// be added to the sort column (`transformFrameOffset`).
    fn transform_frame_offset(
        &mut self,
        raw: &ast::Expr,
        mode: ast::FrameMode,
        order_by: &[SortGroup],
        targets: &TargetList,
    ) -> PgResult<Expr> {
        let (construct, words) = match mode {
            ast::FrameMode::Rows => ("ROWS", "window ROWS"),
            ast::FrameMode::Range => ("RANGE", "window RANGE"),
            ast::FrameMode::Groups => ("GROUPS", "window GROUPS"),
        };
        let position = raw.location();
        self.current_level().scope.frame_clause_name = words;
        let offset = self.transform_expr(raw, ParseExprKind::WindowFrame)?;
        let target = match mode {
            ast::FrameMode::Range => self.range_offset_type(&offset, &order_by[0], targets, position)?,
            _ => types::INT8,
        };
        let offset = self.coerce_to_specific_type(offset, target, construct, position)?;
        let own = |node: &Expr, depth: usize| matches!(node, Expr::Var(var) if var.levels_up == depth);
        if contains_node(&offset, &own) {
            let message = format!("argument of {construct} must not contain variables");
            return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message)
                .at(first_matching_position(&offset, &own)));
        }
        Ok(offset)
    }

    fn range_offset_type(
        &mut self,
        offset: &Expr,
        key: &SortGroup,
        targets: &TargetList,
        position: usize,
    ) -> PgResult<u32> {
        let column = targets.entries[key.target].expr.ty().type_oid;
        // The sort operator determines the operator family and the input type.
        let families = self.catalog.families_of_operator(key.sort_operator)?;
        let ordering = families.iter().find(|row| row.amopmethod == redoubt_catalog::BTREE);
        let (family, input) = ordering.map_or((0, column), |row| (row.amopfamily, row.amoplefttype));
        let source = offset.ty().type_oid;
        let preferred = if source == types::UNKNOWN { input } else { source };
        let (mut count, mut matching, mut chosen) = (0, 0, 0);
        for proc in self.catalog.procs_of_family(family)?.iter() {
            if proc.amproclefttype != input || proc.amprocnum != IN_RANGE_SUPPORT_NUMBER {
                continue;
            }
            count += 1;
            let target = proc.amprocrighttype;
            if self.can_coerce_types(&[source], &[target], crate::types::coerce::CoercionContext::Implicit)? {
                matching += 1;
                if chosen != preferred {
                    chosen = target;
                }
            }
        }
        let words = "RANGE with offset PRECEDING/FOLLOWING";
        let refuse = |message: String| PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position));
        let pair = |column: String, offset: String| format!("column type {column} and offset type {offset}");
        let (column_name, source_name) = (self.type_name(input)?, self.type_name(source)?);
        if count == 0 {
            return Err(refuse(format!("{words} is not supported for column type {column_name}")));
        }
        if matching == 0 {
            return Err(refuse(format!("{words} is not supported for {}", pair(column_name, source_name)))
                .hint("Cast the offset value to an appropriate type."));
        }
        if matching != 1 && chosen != preferred {
            return Err(refuse(format!(
                "{words} has multiple interpretations for {}",
                pair(column_name, source_name)
            ))
            .hint("Cast the offset value to the exact intended type."));
        }
        Ok(chosen)
    }

    /// Merges identical window definitions, so that their functions share one pass, and checks that window functions
    /// are not nested.
    pub(crate) fn merge_identical_windows(&mut self, query: &mut Query) -> PgResult<()> {
        if !self.current_level().has_window_funcs {
            return Ok(());
        }
        for entry in &query.target_list {
            check_no_nested_window_calls(&entry.expr)?;
        }
        let mut kept: Vec<WindowClause> = Vec::new();
        let mut numbers = Vec::with_capacity(query.windows.len());
        for window in std::mem::take(&mut query.windows) {
            // A named window is always kept; an unnamed one may be merged into any earlier one.
            let same = if window.name.is_some() {
                None
            } else {
                kept.iter().position(|k| windows_equal_as_written(k, &window))
            };
            numbers.push(same.unwrap_or_else(|| {
                kept.push(window);
                kept.len() - 1
            }));
        }
        query.windows = kept;
        for entry in &mut query.target_list {
            visit::rewrite(&mut entry.expr, 0, &mut |node, depth| {
                if let Expr::WindowFunc(function) = node
                    && depth == 0
                {
                    function.window = numbers[function.window];
                }
                true
            });
        }
        Ok(())
    }
}

fn missing_window_error(name: &ast::Ident, position: usize) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("window \"{}\" does not exist", name.name))
        .at(Some(position))
}

/// Rejects nested window calls. A window function's arguments may contain aggregates, but not other window functions.
fn check_no_nested_window_calls(expr: &Expr) -> PgResult<()> {
    let mut error = None;
    visit::visit(expr, 0, &mut |node, depth| {
        if let Expr::WindowFunc(function) = node
            && depth == 0
        {
            let inner = |node: &Expr, depth: usize| matches!(node, Expr::WindowFunc(_)) && depth == 0;
            if let Some(arg) = function.args.iter().find(|arg| contains_node(arg, &inner)) {
                let message = "window function calls cannot be nested";
                let at = first_matching_position(arg, &inner);
                error.get_or_insert(PgError::new(code::WINDOWING_ERROR, message).at(at));
            }
        }
        error.is_none() && depth == 0
    });
    error.map_or(Ok(()), Err)
}

fn windows_equal_as_written(a: &WindowClause, b: &WindowClause) -> bool {
    windows_equivalent(a, b) && a.base == b.base && a.frame == b.frame
}

fn windows_equivalent(a: &WindowClause, b: &WindowClause) -> bool {
    a.partition_by == b.partition_by
        && a.order_by == b.order_by
        && a.frame.mode == b.frame.mode
        && a.frame.exclude == b.frame.exclude
        && a.frame.start == b.frame.start
        && a.frame.end == b.frame.end
}
