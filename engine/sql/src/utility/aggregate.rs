//! CREATE AGGREGATE and CREATE OPERATOR.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_aggregate(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        self.expect("aggregate")?;
        let name = self.parse_function_name()?;
        // In the old syntax, the argument type is an item of the definition list.
        let is_old = matches!(self.peek_nth(1), Token::Word(_)) && *self.peek_nth(2) == Token::Eq;
        let (params, direct_arg_count) =
            if is_old { (None, None) } else { self.parse_aggregate_parameters()? };
        let definition = self.parse_definition_list()?;
        let create = CreateAggregate { or_replace, name, params, direct_arg_count, definition };
        Ok(UtilityStatement::CreateAggregate(create))
    }

    /// Parses `(*)`, `(types)` or `(direct ORDER BY types)`. Also returns the number of direct arguments of an
    /// ordered-set aggregate.
    pub(super) fn parse_aggregate_parameters(
        &mut self,
    ) -> PgResult<(Option<Vec<FunctionParameter>>, Option<usize>)> {
        self.expect_lparen()?;
        if self.eat_token(&Token::Mul) {
            self.expect_rparen()?;
            return Ok((Some(Vec::new()), None));
        }
        let mut params = match self.at("order") {
            true => Vec::new(),
            false => self.parse_comma_list(|c| c.parse_function_parameter(false))?,
        };
        let mut direct = None;
        if self.eat("order") {
            self.expect("by")?;
            direct = Some(params.len());
            let sorted = self.parse_comma_list(|c| c.parse_function_parameter(false))?;
            let is_variadic = |param: &FunctionParameter| param.mode == ParameterMode::Variadic;
            if params.last().is_some_and(is_variadic) {
                let same = |a: &FunctionParameter, b: &FunctionParameter| {
                    a.type_name.name.to_dotted_string() == b.type_name.name.to_dotted_string()
                };
                if sorted.len() != 1
                    || !is_variadic(&sorted[0])
                    || !same(&params[params.len() - 1], &sorted[0])
                {
                    let message = "an ordered-set aggregate with a VARIADIC direct argument must have one VARIADIC \
                                   aggregated argument of the same data type";
                    let at = sorted[0].type_name.pos;
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(at)));
                }
            } else {
                params.extend(sorted);
            }
        }
        self.expect_rparen()?;
        Ok((Some(params), direct))
    }

    pub(super) fn parse_create_operator(&mut self) -> PgResult<UtilityStatement> {
        self.expect("operator")?;
        let pos = self.pos();
        let name = self.parse_any_operator()?;
        let definition = self.parse_definition_list()?;
        Ok(UtilityStatement::CreateOperator(CreateOperator { name, definition, pos }))
    }
}
