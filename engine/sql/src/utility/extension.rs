//! ALTER EXTENSION.

use crate::cursor::Cursor;
use crate::tree::{AlterExtension, ObjectType, UtilityStatement};
use redoubt_error::{PgError, PgResult, code};

impl Cursor<'_> {
    pub(super) fn parse_alter_extension(&mut self) -> PgResult<UtilityStatement> {
        self.expect("extension")?;
        let name = self.parse_col_id()?;
        let action = match self.expect_one_of(&["update", "set", "add", "drop"])? {
            "update" => {
                AlterExtension::Update(self.eat("to").then(|| self.parse_boolean_or_string()).transpose()?)
            }
            "set" => AlterExtension::SetSchema(self.expect("schema").and_then(|()| self.parse_col_id())?),
            verb => self.parse_extension_member(verb == "add")?,
        };
        Ok(UtilityStatement::AlterExtension { name, action: Box::new(action) })
    }

    fn parse_extension_member(&mut self, add: bool) -> PgResult<AlterExtension> {
        use ObjectType as O;
        if self.at_any(&["column", "constraint", "large", "policy", "rule", "trigger"]) {
            return self.fail_unexpected();
        }
        let (object, target) = self.parse_commented_object()?;
        if matches!(object, O::Database | O::Extension | O::Index | O::Role | O::Tablespace) {
            return Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                "cannot add an object of this type to an extension",
            ));
        }
        Ok(AlterExtension::Member { is_add: add, object, target })
    }
}
