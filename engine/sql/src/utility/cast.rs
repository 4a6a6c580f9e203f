//! CREATE and DROP of casts and transforms.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;

impl Cursor<'_> {
    pub(super) fn parse_create_cast(&mut self) -> PgResult<UtilityStatement> {
        self.expect("cast")?;
        let (source, target) = self.parse_cast_types()?;
        let method = match self.expect_one_of(&["with", "without"])? {
            "without" => {
                self.expect("function")?;
                CastMethod::Binary
            }
            _ if self.eat("inout") => CastMethod::InOut,
            _ => {
                self.expect("function")?;
                CastMethod::Function(self.parse_function_with_args()?)
            }
        };
        let context = match self.eat("as") {
            false => CastContext::Explicit,
            true if self.eat("implicit") => CastContext::Implicit,
            true => {
                self.expect("assignment")?;
                CastContext::Assignment
            }
        };
        Ok(UtilityStatement::CreateCast(CreateCast { source, target, method, context }))
    }

    pub(super) fn parse_drop_cast(&mut self) -> PgResult<UtilityStatement> {
        self.expect("cast")?;
        let if_exists = self.parse_if_exists()?;
        let (source, target) = self.parse_cast_types()?;
        let behavior = self.parse_drop_behavior();
        Ok(UtilityStatement::DropCast { source, target, if_exists, behavior })
    }

    pub(super) fn parse_create_transform(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        let (name, mut functions) = (self.parse_transform_name()?, Box::new([None, None]));
        self.expect_lparen()?;
        self.parse_comma_list(|c| {
            let at = usize::from(c.at("to"));
            if functions[at].is_some() {
                return c.fail_unexpected();
            }
            c.expect_one_of(&["from", "to"])?;
            c.expect_seq(&["sql", "with", "function"])?;
            functions[at] = Some(c.parse_function_with_args()?);
            Ok(())
        })?;
        self.expect_rparen()?;
        Ok(ObjectStatement::CreateTransform { name, or_replace, functions }.into())
    }

    pub(super) fn parse_drop_transform(&mut self) -> PgResult<UtilityStatement> {
        self.expect("transform")?;
        let (if_exists, name) = (self.parse_if_exists()?, self.parse_transform_name()?);
        Ok(ObjectStatement::DropTransform { name, if_exists, behavior: self.parse_drop_behavior() }.into())
    }

    pub(super) fn parse_transform_name(&mut self) -> PgResult<TransformName> {
        self.expect("for")?;
        let type_name = self.parse_type_name()?;
        self.expect("language")?;
        Ok(TransformName { type_name, language: self.parse_col_id()? })
    }

    /// Parses the types of a cast: `(source AS target)`.
    pub(super) fn parse_cast_types(&mut self) -> PgResult<(TypeName, TypeName)> {
        self.expect_lparen()?;
        let source = self.parse_type_name()?;
        self.expect("as")?;
        let target = self.parse_type_name()?;
        self.expect_rparen()?;
        Ok((source, target))
    }
}
