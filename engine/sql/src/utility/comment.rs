//! Parsing of COMMENT ON and SECURITY LABEL.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;

/// The object types that COMMENT ON identifies by a qualified name, with their keywords.
const NAMED_OBJECT_TYPES: &[(&[&str], ObjectType)] = &[
    (&["access", "method"], ObjectType::AccessMethod),
    (&["collation"], ObjectType::Collation),
    (&["column"], ObjectType::Column),
    (&["conversion"], ObjectType::Conversion),
    (&["database"], ObjectType::Database),
    (&["event", "trigger"], ObjectType::EventTrigger),
    (&["extension"], ObjectType::Extension),
    (&["foreign", "data", "wrapper"], ObjectType::ForeignDataWrapper),
    (&["foreign", "table"], ObjectType::ForeignTable),
    (&["index"], ObjectType::Index),
    (&["language"], ObjectType::Language),
    (&["materialized", "view"], ObjectType::MaterializedView),
    (&["procedural", "language"], ObjectType::Language),
    (&["publication"], ObjectType::Publication),
    (&["role"], ObjectType::Role),
    (&["schema"], ObjectType::Schema),
    (&["sequence"], ObjectType::Sequence),
    (&["server"], ObjectType::ForeignServer),
    (&["statistics"], ObjectType::Statistics),
    (&["subscription"], ObjectType::Subscription),
    (&["table"], ObjectType::Table),
    (&["tablespace"], ObjectType::Tablespace),
    (&["text", "search", "configuration"], ObjectType::TextSearchConfiguration),
    (&["text", "search", "dictionary"], ObjectType::TextSearchDictionary),
    (&["text", "search", "parser"], ObjectType::TextSearchParser),
    (&["text", "search", "template"], ObjectType::TextSearchTemplate),
    (&["view"], ObjectType::View),
];

impl Cursor<'_> {
    pub(super) fn parse_comment(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["comment", "on"])?;
        let (object, target) = self.parse_commented_object()?;
        self.expect("is")?;
        let text = if self.eat("null") { None } else { Some(self.parse_string()?) };
        Ok(UtilityStatement::Comment { object, target, text })
    }

    pub(super) fn parse_security_label(&mut self) -> PgResult<UtilityStatement> {
        self.expect_seq(&["security", "label"])?;
        let provider = if self.eat("for") { Some(self.parse_boolean_or_string()?) } else { None };
        self.expect("on")?;
        let (object, target) = self.parse_commented_object()?;
        self.expect("is")?;
        let label = if self.eat("null") { None } else { Some(self.parse_string()?) };
        Ok(UtilityStatement::SecurityLabel { provider, object, target, label })
    }

    pub(super) fn parse_commented_object(&mut self) -> PgResult<(ObjectType, CommentTarget)> {
        use ObjectType as O;
        if let Some(object) = self.parse_object_type_keywords(NAMED_OBJECT_TYPES)? {
            let name = self.parse_any_name()?;
            return Ok((object, CommentTarget::Object(ObjectRef::from_name(name))));
        }
        let word = self.expect_one_of(&[
            "type",
            "domain",
            "aggregate",
            "function",
            "procedure",
            "routine",
            "operator",
            "constraint",
            "policy",
            "rule",
            "trigger",
            "cast",
            "large",
            "transform",
        ])?;
        let named = |object, target| Ok((object, CommentTarget::Object(target)));
        match word {
            "type" => Ok((O::Type, CommentTarget::Type(self.parse_type_name()?))),
            "domain" => Ok((O::Domain, CommentTarget::Type(self.parse_type_name()?))),
            "aggregate" => named(O::Aggregate, self.parse_aggregate_with_args()?),
            "function" => named(O::Function, self.parse_function_with_args()?),
            "procedure" => named(O::Procedure, self.parse_function_with_args()?),
            "routine" => named(O::Routine, self.parse_function_with_args()?),
            "operator" => self.parse_commented_operator(),
            "constraint" => self.parse_commented_constraint(),
            "policy" => named(O::Policy, self.parse_name_on_relation()?),
            "rule" => named(O::Rule, self.parse_name_on_relation()?),
            "trigger" => named(O::Trigger, self.parse_name_on_relation()?),
            "cast" => {
                let (source, target) = self.parse_cast_types()?;
                Ok((O::Cast, CommentTarget::Cast { source, target }))
            }
            "large" => {
                self.expect("object")?;
                Ok((O::LargeObject, CommentTarget::LargeObject(self.parse_numeric_only()?)))
            }
            _ => Ok((O::Transform, CommentTarget::Transform(self.parse_transform_name()?))),
        }
    }

    fn parse_commented_operator(&mut self) -> PgResult<(ObjectType, CommentTarget)> {
        let object = match self.peek_word() {
            Some("class") => ObjectType::OperatorClass,
            Some("family") => ObjectType::OperatorFamily,
            _ => {
                return Ok((ObjectType::Operator, CommentTarget::Object(self.parse_operator_with_args()?)));
            }
        };
        self.advance();
        let name = self.parse_any_name()?;
        Ok((object, CommentTarget::Object(self.parse_using_access_method(name)?)))
    }

    fn parse_commented_constraint(&mut self) -> PgResult<(ObjectType, CommentTarget)> {
        let constraint = self.parse_col_id()?;
        self.expect("on")?;
        if self.at("domain") && self.is_col_id_at_offset(1) {
            self.advance();
            let domain = TypeName::from_name(self.parse_any_name()?, Vec::new());
            return Ok((
                ObjectType::DomainConstraint,
                CommentTarget::DomainConstraint { constraint, domain },
            ));
        }
        let parent = Some(self.parse_any_name()?);
        let name = ObjectName { parts: vec![constraint] };
        Ok((ObjectType::TableConstraint, CommentTarget::Object(ObjectRef { name, args: None, parent })))
    }
}
