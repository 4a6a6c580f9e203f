//! ALTER: dispatch on the object type, and the forms that many object types share.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

/// Relation kinds, whose ALTER statements accept the commands of ALTER TABLE.
const RELATION_KINDS: &[(&[&str], ObjectType)] = &[
    (&["table"], ObjectType::Table),
    (&["index"], ObjectType::Index),
    (&["sequence"], ObjectType::Sequence),
    (&["view"], ObjectType::View),
    (&["materialized", "view"], ObjectType::MaterializedView),
    (&["foreign", "table"], ObjectType::ForeignTable),
];

/// Object types that ALTER identifies by a qualified name. Each has its keywords, and the statement name to show in a
/// "not implemented" error.
const NAMED_OBJECT_TYPES: &[(&[&str], (ObjectType, &str))] = &[
    (&["access", "method"], (ObjectType::AccessMethod, "ALTER ACCESS METHOD")),
    (&["collation"], (ObjectType::Collation, "ALTER COLLATION")),
    (&["conversion"], (ObjectType::Conversion, "ALTER CONVERSION")),
    (&["event", "trigger"], (ObjectType::EventTrigger, "ALTER EVENT TRIGGER")),
    (&["foreign", "data", "wrapper"], (ObjectType::ForeignDataWrapper, "ALTER FOREIGN DATA WRAPPER")),
    (&["language"], (ObjectType::Language, "ALTER LANGUAGE")),
    (&["procedural", "language"], (ObjectType::Language, "ALTER LANGUAGE")),
    (&["publication"], (ObjectType::Publication, "ALTER PUBLICATION")),
    (&["schema"], (ObjectType::Schema, "ALTER SCHEMA")),
    (&["server"], (ObjectType::ForeignServer, "ALTER SERVER")),
    (&["statistics"], (ObjectType::Statistics, "ALTER STATISTICS")),
    (&["subscription"], (ObjectType::Subscription, "ALTER SUBSCRIPTION")),
    (&["tablespace"], (ObjectType::Tablespace, "ALTER TABLESPACE")),
    (
        &["text", "search", "configuration"],
        (ObjectType::TextSearchConfiguration, "ALTER TEXT SEARCH CONFIGURATION"),
    ),
    (&["text", "search", "dictionary"], (ObjectType::TextSearchDictionary, "ALTER TEXT SEARCH DICTIONARY")),
    (&["text", "search", "parser"], (ObjectType::TextSearchParser, "ALTER TEXT SEARCH PARSER")),
    (&["text", "search", "template"], (ObjectType::TextSearchTemplate, "ALTER TEXT SEARCH TEMPLATE")),
];

impl Cursor<'_> {
    pub(super) fn parse_alter(&mut self) -> PgResult<UtilityStatement> {
        self.expect("alter")?;
        if let Some((words, object)) = RELATION_KINDS.iter().find(|(words, _)| self.at_seq(words)) {
            words.iter().for_each(|_| self.advance());
            return self.parse_alter_relation(*object);
        }
        if let Some((object, what)) = self.parse_object_type_keywords(NAMED_OBJECT_TYPES)? {
            if object == ObjectType::Statistics && self.parse_if_exists()? {
                let name = self.parse_any_name()?;
                return self.parse_alter_statistics(name, true);
            }
            let target = ObjectRef::from_name(self.parse_any_name()?);
            return match self.parse_generic_alter_action(object, target.clone())? {
                Some(statement) => Ok(statement),
                None if matches!(
                    object,
                    ObjectType::TextSearchConfiguration | ObjectType::TextSearchDictionary
                ) =>
                {
                    self.parse_alter_text_search(object, target.name)
                }
                None if object == ObjectType::Collation => {
                    self.expect_seq(&["refresh", "version"])?;
                    Ok(UtilityStatement::CollationOrOpclass(
                        CollationOrOpclassStatement::RefreshCollation(target.name).into(),
                    ))
                }
                None => self.parse_alter_catalog_object(object, target.name, what),
            };
        }
        match self.peek_word() {
            Some("user") if self.at_nth(1, "mapping") => self.parse_user_mapping(ListAction::Set),
            Some("role" | "user" | "group") => self.parse_alter_role(),
            Some("database") => self.parse_alter_database(),
            Some("default") => self.parse_alter_default_privileges(),
            Some("extension") => self.parse_alter_extension(),
            Some("domain") => self.parse_alter_domain(),
            Some("type") => self.parse_alter_type(),
            Some("function" | "procedure" | "routine" | "aggregate") => self.parse_alter_function(),
            Some("operator") => self.parse_alter_operator(),
            Some("trigger" | "rule" | "policy") => self.parse_alter_trigger_rule_or_policy(),
            Some("system") => {
                self.advance();
                self.parse_set_or_reset().map(UtilityStatement::AlterSystem)
            }
            Some("large") => self.parse_alter_large_object(),
            _ => self.fail_unexpected(),
        }
    }

    /// Parses RENAME TO, OWNER TO or SET SCHEMA, which nearly every object type supports.
    fn parse_generic_alter_action(
        &mut self,
        object: ObjectType,
        target: ObjectRef,
    ) -> PgResult<Option<UtilityStatement>> {
        if self.eat_seq(&["rename", "to"]) {
            return Ok(Some(UtilityStatement::Rename(Rename {
                object,
                relation_kind: object,
                target,
                subname: None,
                new_name: self.parse_col_id()?,
                if_exists: false,
                only: false,
                behavior: DropBehavior::Restrict,
            })));
        }
        if self.eat_phrase_if_started(&["owner", "to"])? {
            let new_owner = self.parse_role_spec()?;
            return Ok(Some(UtilityStatement::AlterOwner { object, target, new_owner }));
        }
        if self.eat_seq(&["set", "schema"]) {
            let new_schema = self.parse_col_id()?;
            let if_exists = false;
            return Ok(Some(UtilityStatement::AlterObjectSchema { object, target, if_exists, new_schema }));
        }
        Ok(None)
    }

    fn parse_alter_relation(&mut self, object: ObjectType) -> PgResult<UtilityStatement> {
        if object != ObjectType::Sequence && self.at_seq(&["all", "in"]) {
            return self.parse_move_all_in_tablespace(object);
        }
        let concurrently = object == ObjectType::Table && self.eat("concurrently");
        let if_exists = self.parse_if_exists()?;
        let relation = match object {
            ObjectType::Table | ObjectType::ForeignTable => self.parse_relation_expr()?,
            _ => RelationName { name: self.parse_qualified_name()?, inherit: true, alias: None },
        };
        if concurrently && self.at("rename") {
            return self.skip_unimplemented("ALTER TABLE CONCURRENTLY ... RENAME");
        }
        if concurrently && self.at_seq(&["set", "schema"]) {
            return self.skip_unimplemented("ALTER TABLE CONCURRENTLY ... SET SCHEMA");
        }
        let target = || ObjectRef::from_name(relation.name.clone());
        if self.eat("rename") {
            return self.parse_rename_in_relation(object, target(), if_exists, !relation.inherit);
        }
        if self.at_seq(&["set", "schema"]) {
            self.advance();
            self.advance();
            let new_schema = self.parse_col_id()?;
            return Ok(UtilityStatement::AlterObjectSchema {
                object,
                target: target(),
                if_exists,
                new_schema,
            });
        }
        let is_option = self.at_any(&[
            "as",
            "cache",
            "cycle",
            "no",
            "increment",
            "maxvalue",
            "minvalue",
            "owned",
            "sequence",
            "start",
            "restart",
        ]);
        if object == ObjectType::Sequence && is_option {
            let options = self.parse_sequence_options()?;
            return Ok(UtilityStatement::AlterSequence(AlterSequence {
                name: relation.name,
                if_exists,
                options,
            }));
        }
        if object == ObjectType::Index && self.at("depends") {
            return self.skip_unimplemented("ALTER INDEX DEPENDS ON EXTENSION");
        }
        if object == ObjectType::MaterializedView && self.at_any(&["depends", "no"]) {
            return self.skip_unimplemented("ALTER MATERIALIZED VIEW DEPENDS ON EXTENSION");
        }
        let commands = self.parse_alter_table_commands()?;
        Ok(UtilityStatement::AlterTable(AlterTable {
            object,
            if_exists,
            relation,
            commands,
            cascade: false,
            concurrently,
        }))
    }

    /// Parses the rest of `ALTER TABLE name RENAME`.
    fn parse_rename_in_relation(
        &mut self,
        relation_kind: ObjectType,
        target: ObjectRef,
        if_exists: bool,
        only: bool,
    ) -> PgResult<UtilityStatement> {
        let (object, subname) = if self.eat("to") {
            (relation_kind, None)
        } else if self.at("constraint") && relation_kind == ObjectType::Table {
            self.advance();
            (ObjectType::TableConstraint, Some(self.parse_col_id()?))
        } else {
            self.eat("column");
            (ObjectType::Column, Some(self.parse_col_id()?))
        };
        if subname.is_some() {
            self.expect("to")?;
        }
        let new_name = self.parse_col_id()?;
        Ok(UtilityStatement::Rename(Rename {
            object,
            relation_kind,
            target,
            subname,
            new_name,
            if_exists,
            only,
            behavior: DropBehavior::Restrict,
        }))
    }

    fn parse_alter_database(&mut self) -> PgResult<UtilityStatement> {
        self.expect("database")?;
        let name = self.parse_col_id()?;
        if self.eat_seq(&["set", "tablespace"]) {
            return Ok(UtilityStatement::AlterDatabaseTablespace { name, tablespace: self.parse_col_id()? });
        }
        let target = ObjectRef::from_name(ObjectName { parts: vec![name.clone()] });
        if let Some(statement) = self.parse_generic_alter_action(ObjectType::Database, target)? {
            return Ok(statement);
        }
        if self.eat_phrase_if_started(&["refresh", "collation", "version"])? {
            return Ok(UtilityStatement::CollationOrOpclass(
                CollationOrOpclassStatement::RefreshDatabase(name).into(),
            ));
        }
        if self.at_any(&["set", "reset"]) {
            return Ok(UtilityStatement::AlterDatabaseSet { name, setting: self.parse_set_or_reset()? });
        }
        self.eat("with");
        let options = self.parse_database_options()?;
        if options.is_empty() {
            return self.fail_unexpected();
        }
        Ok(UtilityStatement::AlterDatabase { name, options })
    }

    fn parse_alter_domain(&mut self) -> PgResult<UtilityStatement> {
        self.expect("domain")?;
        let name = self.parse_any_name()?;
        if self.eat_seq(&["rename", "constraint"]) {
            let subname = Some(self.parse_col_id()?);
            self.expect("to")?;
            return Ok(UtilityStatement::Rename(Rename {
                object: ObjectType::DomainConstraint,
                relation_kind: ObjectType::Domain,
                target: ObjectRef::from_name(name),
                subname,
                new_name: self.parse_col_id()?,
                if_exists: false,
                only: false,
                behavior: DropBehavior::Restrict,
            }));
        }
        if let Some(statement) =
            self.parse_generic_alter_action(ObjectType::Domain, ObjectRef::from_name(name.clone()))?
        {
            return Ok(statement);
        }
        Ok(UtilityStatement::AlterDomain { name, command: self.parse_alter_domain_command()? })
    }

    fn parse_alter_type(&mut self) -> PgResult<UtilityStatement> {
        self.expect("type")?;
        let name = self.parse_any_name()?;
        if let Some(statement) =
            self.parse_generic_alter_action(ObjectType::Type, ObjectRef::from_name(name.clone()))?
        {
            return Ok(statement);
        }
        if self.eat_seq(&["rename", "value"]) {
            let old = self.parse_string()?;
            self.expect("to")?;
            return Ok(UtilityStatement::AlterEnum(AlterEnum::RenameValue {
                name,
                old,
                new: self.parse_string()?,
            }));
        }
        if self.eat_seq(&["rename", "attribute"]) {
            let subname = Some(self.parse_col_id()?);
            self.expect("to")?;
            let new_name = self.parse_col_id()?;
            return Ok(UtilityStatement::Rename(Rename {
                object: ObjectType::Column,
                relation_kind: ObjectType::Type,
                target: ObjectRef::from_name(name),
                subname,
                new_name,
                if_exists: false,
                only: false,
                behavior: self.parse_drop_behavior(),
            }));
        }
        if self.eat_seq(&["add", "value"]) {
            let if_not_exists = self.parse_if_not_exists()?;
            let label = self.parse_string()?;
            let neighbour = match self.at_any(&["before", "after"]) {
                true => {
                    let after = self.expect_one_of(&["before", "after"])? == "after";
                    Some((self.parse_string()?, after))
                }
                false => None,
            };
            let add =
                AlterEnum::AddValue { name, if_not_exists, label, neighbor_label_and_is_after: neighbour };
            return Ok(UtilityStatement::AlterEnum(add));
        }
        if self.at("set") && *self.peek_nth(1) == Token::LParen {
            self.advance();
            return Ok(UtilityStatement::Object(
                ObjectStatement::AlterBaseType { name, options: self.parse_definition_list()? }.into(),
            ));
        }
        let mut cascade = true;
        let commands = self.parse_comma_list(|c| {
            let mut command = c.parse_alter_attribute()?;
            let said = c.parse_drop_behavior();
            if let AlterTableCommand::DropColumn { behavior, .. } = &mut command {
                *behavior = said;
            }
            cascade &= said == DropBehavior::Cascade;
            Ok(command)
        })?;
        let relation = RelationName { name, inherit: true, alias: None };
        Ok(UtilityStatement::AlterTable(AlterTable {
            object: ObjectType::Type,
            if_exists: false,
            relation,
            commands,
            cascade,
            concurrently: false,
        }))
    }

    /// Parses ADD, DROP or ALTER ATTRIBUTE of a composite type.
    fn parse_alter_attribute(&mut self) -> PgResult<AlterTableCommand> {
        let word = self.expect_one_of(&["add", "drop", "alter"])?;
        self.expect("attribute")?;
        Ok(match word {
            "add" => {
                let column = self.parse_type_attribute()?;
                AlterTableCommand::AddColumn { if_not_exists: false, column }
            }
            "drop" => {
                let if_exists = self.parse_if_exists()?;
                let name = self.parse_col_id()?;
                AlterTableCommand::DropColumn { if_exists, name, behavior: DropBehavior::Restrict }
            }
            _ => {
                let name = self.parse_col_id()?;
                self.eat_seq(&["set", "data"]);
                self.expect("type")?;
                let type_name = self.parse_type_name()?;
                let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
                AlterTableCommand::AlterType { name, type_name, collation, using: None }
            }
        })
    }

    fn parse_alter_function(&mut self) -> PgResult<UtilityStatement> {
        let word = self.expect_one_of(&["function", "procedure", "routine", "aggregate"])?;
        let object = match word {
            "function" => ObjectType::Function,
            "procedure" => ObjectType::Procedure,
            "routine" => ObjectType::Routine,
            _ => ObjectType::Aggregate,
        };
        let target = match object {
            ObjectType::Aggregate => self.parse_aggregate_with_args()?,
            _ => self.parse_function_with_args()?,
        };
        match self.parse_generic_alter_action(object, target.clone())? {
            Some(statement) => Ok(statement),
            None if self.at_any(&["depends", "no"]) => {
                self.skip_unimplemented("ALTER FUNCTION ... DEPENDS ON EXTENSION")
            }
            None => self.parse_alter_function_options(object, target),
        }
    }

    fn parse_alter_operator(&mut self) -> PgResult<UtilityStatement> {
        self.expect("operator")?;
        let object = match self.peek_word() {
            Some("class") => ObjectType::OperatorClass,
            Some("family") => ObjectType::OperatorFamily,
            _ => {
                let target = self.parse_operator_with_args()?;
                return match self.parse_generic_alter_action(ObjectType::Operator, target.clone())? {
                    Some(statement) => Ok(statement),
                    None => {
                        self.expect("set")?;
                        let options = self.parse_definition_list()?;
                        Ok(UtilityStatement::AlterOperator { target, options })
                    }
                };
            }
        };
        self.advance();
        let name = self.parse_any_name()?;
        let target = self.parse_using_access_method(name)?;
        match self.parse_generic_alter_action(object, target.clone())? {
            Some(statement) => Ok(statement),
            None if object == ObjectType::OperatorClass => self.fail_unexpected(),
            None => Ok(UtilityStatement::CollationOrOpclass(self.parse_alter_opfamily(target)?.into())),
        }
    }

    fn parse_alter_trigger_rule_or_policy(&mut self) -> PgResult<UtilityStatement> {
        let (object, what) = match self.expect_one_of(&["trigger", "rule", "policy"])? {
            "trigger" => (ObjectType::Trigger, "ALTER TRIGGER"),
            "rule" => (ObjectType::Rule, "ALTER RULE"),
            _ => (ObjectType::Policy, "ALTER POLICY"),
        };
        let target = self.parse_name_on_relation()?;
        match self.parse_generic_alter_action(object, target.clone())? {
            Some(statement) => Ok(statement),
            None if object == ObjectType::Policy => {
                Ok(UtilityStatement::AlterPolicy(Box::new(self.parse_policy_clauses(target)?)))
            }
            None => self.skip_unimplemented(what),
        }
    }
}
