//! CREATE: dispatch on the object type, and the simpler statements.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create(&mut self) -> PgResult<UtilityStatement> {
        self.expect("create")?;
        let or_replace = self.eat_phrase_if_started(&["or", "replace"])?;
        if self.eat("transform") {
            return self.parse_create_transform(or_replace);
        }
        if self.at_any(&["trusted", "procedural", "language"]) {
            return self.parse_create_language(or_replace);
        }
        if or_replace {
            return match self.peek_word() {
                Some("function" | "procedure") => self.parse_create_function(true),
                Some("aggregate") => self.parse_create_aggregate(true),
                Some("trigger" | "constraint") => self.parse_create_trigger(true),
                Some("rule") => self.parse_create_rule(true),
                _ => {
                    let persistence = self.parse_persistence();
                    self.parse_create_view(true, persistence)
                }
            };
        }
        match self.peek_word() {
            Some("function" | "procedure") => self.parse_create_function(false),
            Some("trigger" | "constraint") => self.parse_create_trigger(false),
            Some("policy") => self.parse_create_policy(),
            Some("rule") => self.parse_create_rule(false),
            Some("event") => self.parse_create_event_trigger(),
            Some("subscription") => self.parse_create_subscription(),
            Some("publication") => self.parse_create_publication(),
            Some("statistics") => self.parse_create_statistics(),
            Some("foreign") => self.parse_create_foreign(),
            Some("server") => self.parse_create_server(),
            Some("user") if self.at_nth(1, "mapping") => self.parse_user_mapping(ListAction::Add),
            Some("unique" | "index") => self.parse_create_index(),
            Some("schema") => self.parse_create_schema(),
            Some("database") => self.parse_create_database(),
            Some("role" | "user" | "group") => self.parse_create_role(),
            Some("type") => self.parse_create_type(),
            Some("domain") => self.parse_create_domain(),
            Some("text") => self.parse_create_text_search(),
            Some("access") => self.parse_create_access_method(),
            Some("default" | "conversion") => self.parse_create_conversion(),
            Some("cast") => self.parse_create_cast(),
            Some("aggregate") => self.parse_create_aggregate(false),
            Some("collation") => {
                Ok(UtilityStatement::CollationOrOpclass(self.parse_create_collation()?.into()))
            }
            Some("operator") if matches!(self.peek_word_nth(1), Some("class" | "family")) => {
                Ok(UtilityStatement::CollationOrOpclass(self.parse_create_opclass_or_family()?.into()))
            }
            Some("operator") => self.parse_create_operator(),
            Some("extension") => self.parse_create_extension(),
            Some("tablespace") => self.parse_create_tablespace(),
            _ => {
                let persistence = self.parse_persistence();
                match self.peek_word() {
                    Some("table") => self.parse_create_table(persistence),
                    Some("sequence") => self.parse_create_sequence(persistence),
                    Some("materialized") if persistence != Persistence::Temporary => {
                        self.parse_create_materialized_view(persistence)
                    }
                    Some("view" | "recursive") => self.parse_create_view(false, persistence),
                    _ => self.fail_unexpected(),
                }
            }
        }
    }

    /// Parses the optional TEMP, TEMPORARY or UNLOGGED keyword, ignoring LOCAL and GLOBAL.
    fn parse_persistence(&mut self) -> Persistence {
        if self.at_any(&["local", "global"]) && matches!(self.peek_word_nth(1), Some("temp" | "temporary")) {
            self.advance();
        }
        if self.eat("temp") || self.eat("temporary") {
            return Persistence::Temporary;
        }
        if self.eat("unlogged") { Persistence::Unlogged } else { Persistence::Permanent }
    }

    fn parse_create_index(&mut self) -> PgResult<UtilityStatement> {
        let unique = self.eat("unique");
        self.expect("index")?;
        let concurrently = self.eat("concurrently");
        let if_not_exists = self.parse_if_not_exists()?;
        let name = if self.at("on") && !if_not_exists { None } else { Some(self.parse_col_id()?) };
        self.expect("on")?;
        let relation = self.parse_relation_expr()?;
        let method = if self.eat("using") { Some(self.parse_col_id()?) } else { None };
        self.expect_lparen()?;
        let columns = self.parse_comma_list(Self::parse_index_element)?;
        self.expect_rparen()?;
        let include = match self.eat("include") {
            true => {
                self.expect_lparen()?;
                let include = self.parse_comma_list(Self::parse_index_element)?;
                self.expect_rparen()?;
                include
            }
            false => Vec::new(),
        };
        let nulls_not_distinct = self.parse_nulls_not_distinct()?;
        let options = if self.eat("with") { self.parse_reloptions()? } else { Vec::new() };
        let tablespace = if self.eat("tablespace") { Some(self.parse_col_id()?) } else { None };
        let where_clause = if self.eat("where") { Some(self.parse_expr()?) } else { None };
        Ok(UtilityStatement::CreateIndex(CreateIndex {
            unique,
            concurrently,
            if_not_exists,
            name,
            relation,
            method,
            columns,
            include,
            nulls_not_distinct,
            options,
            tablespace,
            where_clause,
        }))
    }

    fn parse_create_view(
        &mut self,
        or_replace: bool,
        persistence: Persistence,
    ) -> PgResult<UtilityStatement> {
        let recursive = self.eat("recursive");
        self.expect("view")?;
        let name = self.parse_qualified_name()?;
        let columns = match recursive {
            true => self.parse_column_list()?,
            false => self.parse_optional_column_list()?,
        };
        let options = if self.eat("with") { self.parse_reloptions()? } else { Vec::new() };
        self.expect("as")?;
        let start = self.pos();
        let query = Box::new(self.parse_query()?);
        let query_range = start..self.last_token_end();
        let check_option = match self.eat("with") {
            true => {
                let local = self.eat("local");
                if !local {
                    self.eat("cascaded");
                }
                self.expect_seq(&["check", "option"])?;
                Some(if local { CheckOption::Local } else { CheckOption::Cascaded })
            }
            false => None,
        };
        Ok(UtilityStatement::CreateView(CreateView {
            or_replace,
            persistence,
            recursive,
            name,
            columns,
            options,
            query,
            query_range,
            check_option,
        }))
    }

    fn parse_create_materialized_view(&mut self, persistence: Persistence) -> PgResult<UtilityStatement> {
        self.expect_seq(&["materialized", "view"])?;
        let if_not_exists = self.parse_if_not_exists()?;
        let name = self.parse_qualified_name()?;
        let columns = self.parse_optional_column_list()?;
        let table = CreateTable {
            name,
            persistence,
            if_not_exists,
            elements: Vec::new(),
            inherits: Vec::new(),
            partition_of: None,
            partition_by: None,
            of_type: None,
            access_method: None,
            options: Vec::new(),
            on_commit: OnCommit::None,
            tablespace: None,
        };
        self.parse_create_table_as(table, columns, true)
    }

    fn parse_create_sequence(&mut self, persistence: Persistence) -> PgResult<UtilityStatement> {
        self.expect("sequence")?;
        let if_not_exists = self.parse_if_not_exists()?;
        let name = self.parse_qualified_name()?;
        let options = self.parse_sequence_options()?;
        Ok(UtilityStatement::CreateSequence(CreateSequence { name, persistence, if_not_exists, options }))
    }

    fn parse_create_schema(&mut self) -> PgResult<UtilityStatement> {
        self.expect("schema")?;
        let if_not_exists = self.parse_if_not_exists()?;
        let name = if self.at("authorization") { None } else { Some(self.parse_col_id()?) };
        let authorization = if self.eat("authorization") { Some(self.parse_role_spec()?) } else { None };
        let mut elements = Vec::new();
        while self.at_any(&["create", "grant"]) {
            elements.push(self.parse_statement()?);
        }
        if if_not_exists && let Some(first) = elements.first() {
            let message = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
            let error = redoubt_error::PgError::new(redoubt_error::code::FEATURE_NOT_SUPPORTED, message);
            return Err(error.at(Some(first.text_range.start)));
        }
        Ok(UtilityStatement::CreateSchema(CreateSchema { name, if_not_exists, authorization, elements }))
    }

    fn parse_create_database(&mut self) -> PgResult<UtilityStatement> {
        self.expect("database")?;
        let name = self.parse_col_id()?;
        self.eat("with");
        let options = self.parse_database_options()?;
        Ok(UtilityStatement::CreateDatabase { name, options })
    }

    /// Parses any number of database options of the form `name [=] value`.
    pub(super) fn parse_database_options(&mut self) -> PgResult<Vec<DefElem>> {
        let mut options = Vec::new();
        while matches!(self.peek(), Token::Word(_)) {
            let pos = self.pos();
            let name = match self.eat_phrase_if_started(&["connection", "limit"])? {
                true => Ident { name: "connection_limit".into(), pos },
                false => self.parse_col_id()?,
            };
            self.eat_token(&Token::Eq);
            let is_default = self.eat("default");
            let value = match self.peek() {
                _ if is_default => None,
                Token::Number(..) | Token::Plus | Token::Minus => {
                    let text = self.parse_numeric_only()?;
                    Some(text.parse().map_or(DefValue::Number(text.clone()), DefValue::Integer))
                }
                _ => Some(DefValue::String(self.parse_boolean_or_string()?)),
            };
            options.push(DefElem { namespace: None, name, value, pos });
        }
        Ok(options)
    }

    fn parse_create_extension(&mut self) -> PgResult<UtilityStatement> {
        self.expect("extension")?;
        let if_not_exists = self.parse_if_not_exists()?;
        let name = self.parse_col_id()?;
        self.eat("with");
        let mut options = Vec::new();
        while self.at_any(&["schema", "version", "cascade"]) {
            let option = self.parse_col_label()?;
            let pos = option.pos;
            let value = match option.as_str() {
                "cascade" => None,
                "schema" => Some(DefValue::String(self.parse_col_id()?.name.to_string())),
                _ => Some(DefValue::String(self.parse_boolean_or_string()?)),
            };
            options.push(DefElem { namespace: None, name: option, value, pos });
        }
        Ok(UtilityStatement::CreateExtension { name, if_not_exists, options })
    }

    fn parse_create_tablespace(&mut self) -> PgResult<UtilityStatement> {
        self.expect("tablespace")?;
        let name = self.parse_col_id()?;
        let owner = if self.eat("owner") { Some(self.parse_role_spec()?) } else { None };
        self.expect("location")?;
        let location = self.parse_string()?;
        let options = self.parse_with_reloptions()?;
        Ok(ObjectStatement::CreateTablespace { name, owner, location, options }.into())
    }
}
