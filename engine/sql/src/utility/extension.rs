//! ALTER EXTENSION.

use crate::cursor::Cursor;
use crate::tree::{AlterExtension, ObjectType, UtilityStatement};
use redoubt_error::{PgError, PgResult, code};

impl Cursor<'_> {
    pub(super) fn alter_extension(&mut self) -> PgResult<UtilityStatement> {
        self.expect("extension")?;
        let name = self.col_id()?;
        let action = match self.expect_one(&["update", "set", "add", "drop"])? {
            "update" => AlterExtension::Update(self.eat("to").then(|| self.boolean_or_string()).transpose()?),
            "set" => AlterExtension::SetSchema(self.expect("schema").and_then(|()| self.col_id())?),
            verb => self.extension_member(verb == "add")?,
        };
        Ok(UtilityStatement::AlterExtension { name, action: Box::new(action) })
    }

    fn extension_member(&mut self, add: bool) -> PgResult<AlterExtension> {
        use ObjectType as O;
        if self.at_any(&["column", "constraint", "large", "policy", "rule", "trigger"]) {
            return self.unexpected();
        }
        let (object, target) = self.commented_object()?;
        if matches!(object, O::Database | O::Extension | O::Index | O::Role | O::Tablespace) {
            return Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                "cannot add an object of this type to an extension",
            ));
        }
        Ok(AlterExtension::Member { add, object, target })
    }
}
