//! CREATE COLLATION; CREATE OPERATOR CLASS; CREATE and ALTER OPERATOR FAMILY.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_collation(&mut self) -> PgResult<CollationOrOpclassStatement> {
        self.expect("collation")?;
        let (if_not_exists, name, pos) = (self.parse_if_not_exists()?, self.parse_any_name()?, self.pos());
        let options = if self.at("from") {
            let (name, source) =
                (self.parse_col_label()?, TypeName::from_name(self.parse_any_name()?, Vec::new()));
            vec![DefElem { namespace: None, name, value: Some(DefValue::Type(source)), pos }]
        } else {
            self.parse_definition_list()?
        };
        Ok(CollationOrOpclassStatement::CreateCollation { name, if_not_exists, options })
    }

    pub(super) fn parse_create_opclass_or_family(&mut self) -> PgResult<CollationOrOpclassStatement> {
        self.expect("operator")?;
        let (kind, name) = (self.expect_one_of(&["class", "family"])?, self.parse_any_name()?);
        if kind == "family" {
            return self.parse_using_access_method(name).map(CollationOrOpclassStatement::CreateFamily);
        }
        let is_default = self.eat("default");
        self.expect_seq(&["for", "type"])?;
        let (input, class) = (self.parse_type_name()?, self.parse_using_access_method(name)?);
        let family = if self.eat("family") { Some(self.parse_any_name()?) } else { None };
        self.expect("as")?;
        let (mut members, mut storage) = (Vec::new(), None);
        loop {
            if !self.eat("storage") {
                members.push(self.parse_family_member(true)?);
            } else if storage.replace(self.parse_type_name()?).is_some() {
                return Err(PgError::new(
                    code::INVALID_OBJECT_DEFINITION,
                    "storage type specified more than once",
                ));
            }
            if !self.eat_token(&Token::Comma) {
                let create = CreateOperatorClass { class, is_default, input, family, members, storage };
                return Ok(CollationOrOpclassStatement::CreateClass(create.into()));
            }
        }
    }

    pub(super) fn parse_alter_opfamily(
        &mut self,
        family: ObjectRef,
    ) -> PgResult<CollationOrOpclassStatement> {
        let adds = self.expect_one_of(&["add", "drop"])? == "add";
        let members = self.parse_comma_list(|c| c.parse_family_member(adds))?;
        Ok(if adds {
            CollationOrOpclassStatement::AddToFamily(family, members)
        } else {
            CollationOrOpclassStatement::DropFromFamily(family, members)
        })
    }

    pub(super) fn parse_using_access_method(&mut self, name: ObjectName) -> PgResult<ObjectRef> {
        self.expect("using")?;
        Ok(ObjectRef { name, args: None, parent: Some(ObjectName { parts: vec![self.parse_col_id()?] }) })
    }

    fn parse_family_member(&mut self, is_new: bool) -> PgResult<FamilyMember> {
        if is_new && self.at("storage") {
            return Err(PgError::new(
                code::SYNTAX_ERROR,
                "STORAGE cannot be specified in ALTER OPERATOR FAMILY",
            ));
        }
        let is_operator = self.expect_one_of(&["operator", "function"])? == "operator";
        let Ok(number) = self.parse_numeric_only()?.parse() else { return self.fail_unexpected() };
        let mut member =
            FamilyMember { is_operator, number, types: Vec::new(), object: None, sort_family: None };
        if is_new && is_operator {
            let (pos, OpName { schema: mut parts, symbol }) = (self.pos(), self.parse_any_operator()?);
            parts.push(Ident { name: symbol, pos });
            member.object = Some(ObjectRef::from_name(ObjectName { parts }));
        }
        if !is_new || *self.peek() == Token::LParen {
            self.expect_lparen()?;
            member.types = self.parse_comma_list(Self::parse_type_name)?;
            self.expect_rparen()?;
        }
        if is_new && !is_operator {
            member.object = Some(self.parse_function_with_args()?);
        } else if is_new && self.eat("for") && !self.eat("search") {
            self.expect_seq(&["order", "by"])?;
            member.sort_family = Some(self.parse_any_name()?);
        }
        Ok(member)
    }
}
