//! WHERE CURRENT OF, represented as `ctid = cursor_row(name, tableoid)`. The session implements that function; it has
//! no catalog entry.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::make_var;
use crate::properties::{FunctionProperties, Volatility};
use crate::query::{Call, CallForm, Expr, Position};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, types};
use redoubt_sql::tree as ast;

const CTID_ATTNO: i16 = -1;
const TABLEOID_ATTNO: i16 = -6;

impl Call {
    /// Whether this is a call of the internal `cursor_row` function, which returns the TID of a cursor's current row
    /// for WHERE CURRENT OF. The function has no OID, so it is identified by name.
    pub fn is_cursor_row_call(&self) -> bool {
        self.proc_oid == 0 && &*self.name == "cursor_row"
    }
}

impl Expr {
    /// The `cursor_row` call, if this expression is a WHERE CURRENT OF condition.
    pub fn as_current_of_call(&self) -> Option<&Call> {
        let Expr::Call(equality) = self else { return None };
        match equality.args.get(1)? {
            Expr::Call(call) if call.is_cursor_row_call() => Some(call),
            _ => None,
        }
    }
}

impl Analyzer<'_> {
    /// Analyzes the WHERE clause of UPDATE or DELETE, whose target is the range-table entry `rt`.
    pub(crate) fn transform_where_or_current_of(
        &mut self,
        raw: Option<&ast::Expr>,
        target: &Relation,
        rt: usize,
    ) -> PgResult<Option<Expr>> {
        let Some(&ast::Expr::CurrentOf { ref cursor, pos }) = raw else {
            return self.transform_condition(raw, ParseExprKind::Where, "WHERE");
        };
        if target.kind == RelKind::View {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "WHERE CURRENT OF on a view is not implemented",
            ));
        }
        let name = match self.resolve_variable_star(&ast::ColumnRef {
            parts: vec![cursor.clone()],
            star: false,
            pos,
        })? {
            Some(variable) if variable.ty().type_oid == types::REFCURSOR => variable,
            _ => Expr::Const {
                value: Datum::text(cursor.as_str()),
                ty: self.default_column_type(types::REFCURSOR)?,
            },
        };
        let column = |attno, ty| Expr::Var(make_var(rt, attno, ty, 0, Position::default()));
        let ty = self.default_column_type(types::TID)?;
        let row = Expr::Call(Box::new(Call {
            proc_oid: 0,
            function: None,
            name: "cursor_row".into(),
            strict: false,
            properties: FunctionProperties::native(Volatility::Volatile),
            returns_set: false,
            variadic: false,
            args: vec![name, column(TABLEOID_ATTNO, self.default_column_type(types::OID)?)],
            arg_types: vec![types::REFCURSOR, types::OID],
            ty,
            input_collation: 0,
            form: CallForm::Function,
            position: None,
        }));
        self.make_op(&ast::OpName::unqualified("="), Some(column(CTID_ATTNO, ty)), row, pos, (pos, pos))
            .map(Some)
    }
}
